//! Streams of a server that continue at another replica after the connection has failed.

use std::ops::ControlFlow;
use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use muster_base::secrets::entropy;
use muster_system::saturating_cast;
use muster_text::escape::escape;
use tokio::time::{sleep, sleep_until, timeout};
use tonic::{Code, Status, Streaming};

use super::fleet_failure;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Connection;
use crate::output::{self, Failure};

const TICK: Duration = Duration::from_secs(1);
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

pub(super) trait Subscription {
    type Message;

    /// Starts the stream after the last received message.
    async fn open(&self, server: &Server) -> Result<Streaming<Self::Message>, Status>;

    /// Breaks if nothing reads the output any more.
    fn receive(&mut self, message: Self::Message) -> Result<ControlFlow<()>, Failure>;

    /// Is called about every second while no message arrives.
    async fn tick(&mut self, server: &Server) -> Result<ControlFlow<()>, Failure>;
}

/// Receives messages until the command is interrupted, which is no failure. `what` is the text of
/// a failure before the name of the server.
pub(super) async fn follow(
    connection: &Connection,
    invocation: &Invocation,
    what: &str,
    subscription: &mut impl Subscription,
) -> Result<(), Failure> {
    let deadline = async {
        match invocation.deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        ended = receive_all(connection, invocation, what, subscription) => ended,
        Ok(()) = tokio::signal::ctrl_c() => Ok(()),
        () = deadline => Err(Failure::new("the time limit of --rpc-timeout has passed")),
    }
}

async fn receive_all(
    connection: &Connection,
    invocation: &Invocation,
    what: &str,
    subscription: &mut impl Subscription,
) -> Result<(), Failure> {
    let mut server = connection.connect(invocation).await?;
    let mut delays = RETRY_DELAYS;
    let mut has_started = false;
    loop {
        let end = receive_stream(&server, subscription).await?;
        let StreamEnd::Failed { status, had_message } = end else { return Ok(()) };
        has_started |= had_message;
        if !has_started || !is_temporary(&status) {
            return Err(fleet_failure(&server, what, &status));
        }

        if had_message {
            delays = RETRY_DELAYS;
            let address = server.replica_address();
            let reason = escape(status.message());
            output::write_stderr_line(&format!(
                "warning: the stream of {address} has ended, reconnecting: {reason}"
            ));
        }
        server = reconnect(connection, invocation, &mut delays).await?;
    }
}

enum StreamEnd {
    /// Nothing reads the output any more.
    OutputClosed,
    Failed {
        status: Status,
        had_message: bool,
    },
}

async fn receive_stream(
    server: &Server,
    subscription: &mut impl Subscription,
) -> Result<StreamEnd, Failure> {
    let mut had_message = false;
    let mut stream = match subscription.open(server).await {
        Ok(stream) => stream,
        Err(status) => return Ok(StreamEnd::Failed { status, had_message }),
    };

    loop {
        let next = match timeout(TICK, stream.message()).await {
            Err(_) => subscription.tick(server).await?,
            Ok(Ok(Some(message))) => {
                had_message = true;
                subscription.receive(message)?
            }
            Ok(Ok(None)) => {
                let status = Status::unavailable("the server ended the stream");
                return Ok(StreamEnd::Failed { status, had_message });
            }
            Ok(Err(status)) => return Ok(StreamEnd::Failed { status, had_message }),
        };
        if next.is_break() {
            return Ok(StreamEnd::OutputClosed);
        }
    }
}

async fn reconnect(
    connection: &Connection,
    invocation: &Invocation,
    delays: &mut Backoff,
) -> Result<Server, Failure> {
    let mut is_reported = false;
    loop {
        sleep(random_part(delays.next_delay())).await;
        match connection.connect(invocation).await {
            Err(failure) if failure.is_no_response() => {
                if !is_reported {
                    output::write_stderr_line(&format!("{}, retrying", failure.text()));
                    is_reported = true;
                }
            }
            connected => return connected,
        }
    }
}

/// Spreads the connections of many clients after a replica has stopped.
fn random_part(delay: Duration) -> Duration {
    let milliseconds = saturating_cast::<u64>(delay.as_millis());
    Duration::from_millis(entropy::seed() % milliseconds.saturating_add(1))
}

/// Whether the request can succeed later or at another replica.
fn is_temporary(status: &Status) -> bool {
    !crate::client::remote::needs_login(status)
        && matches!(
            status.code(),
            Code::Unavailable
                | Code::Unknown
                | Code::Internal
                | Code::Cancelled
                | Code::DeadlineExceeded
                | Code::ResourceExhausted
        )
}
