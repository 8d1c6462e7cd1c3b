//! Streams of responses. A stream holds a concurrency permit and often an old state, so it ends
//! with an error when it is not read, when its caller has lost access, or when the replica cannot
//! know that any more because it has lost the quorum.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use muster_replica::Call;
use muster_state::State;
use muster_state::auth::principal::Principal;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::middleware::admission::RequestAdmission;
use super::middleware::concurrency::{CallerLimits, CallerPermit, RequestPermit};
use super::search::Search;

/// How often a stream checks the caller's access, and looks for changes of the state.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A replica confirms its state every second. After this time without that, a stream asks a quorum.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(3);
/// How long a stream then waits for the quorum: longer than an election usually takes.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;

/// Admits the streams of one kind.
#[derive(Clone)]
pub(super) struct StreamAdmission {
    pub(super) admission: RequestAdmission,
    pub(super) principals: CallerLimits<String>,
}

/// A stream whose caller is authorized.
pub(super) struct AdmittedStream {
    streams: StreamAdmission,
    call: Call,
    _permit: RequestPermit,
    principal_permit: Option<CallerPermit<String>>,
}

/// The handle with which the producer of a stream sends its messages.
pub(super) struct StreamSender<T> {
    streams: StreamAdmission,
    call: Call,
    messages: mpsc::Sender<T>,
}

impl StreamAdmission {
    /// Admits and authorizes a request. Also returns the current state.
    pub(super) async fn admit<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(AdmittedStream, State), Status> {
        let (permit, call) = self.admission.admit(request)?;
        let (state, principal) = self.admission.current_state(&call).await?;
        Ok((self.count(permit, call, &principal)?, state))
    }

    /// As [`StreamAdmission::admit`], with the state that the caller requests: for a stream that
    /// does not follow changes, and has no secrets.
    pub(super) async fn admit_read<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(AdmittedStream, State), Status> {
        let (permit, call) = self.admission.admit(request)?;
        let state = self.admission.requested_state(&call).await?.state;
        let principal = self.admission.authorize(&state, &call)?;
        Ok((self.count(permit, call, &principal)?, state))
    }

    fn count(
        &self,
        permit: RequestPermit,
        call: Call,
        principal: &Principal,
    ) -> Result<AdmittedStream, Status> {
        let principal_permit = match principal {
            // While auth is off, callers cannot be told apart.
            Principal::Unauthenticated => None,
            Principal::TokenOwner(_) | Principal::Internal(_) => {
                Some(self.principals.acquire(principal.name().to_owned())?)
            }
        };
        Ok(AdmittedStream { streams: self.clone(), call, _permit: permit, principal_permit })
    }
}

impl AdmittedStream {
    /// Runs `produce` in a task, until it returns or the stream must end.
    pub(super) fn respond<T, F>(
        mut self,
        produce: impl FnOnce(StreamSender<T>) -> F,
    ) -> Response<ResponseStream<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (messages, received) = mpsc::channel(1);
        // The end has its own channel, so that a stream that is not read can end.
        let (mut end, ended) = oneshot::channel();
        // An ended stream keeps its last messages until they are read, so it counts for its principal.
        let principal_permit = self.principal_permit.take();

        let streams = self.streams.clone();
        let call = self.call.clone();
        let produced = produce(StreamSender { streams, call, messages });
        tokio::spawn(async move {
            let result = tokio::select! {
                result = produced => result,
                status = self.access_lost() => Err(status),
                () = end.closed() => return,
            };
            // The client may have gone.
            let _sent = end.send(result);
        });

        let aborted = |_| Err(Status::internal("the stream was aborted"));
        let error = stream::once(async move {
            let _permit = principal_permit;
            ended.await.unwrap_or_else(aborted)
        });
        let error = error.filter_map(|result| std::future::ready(result.err().map(Err)));
        Response::new(ReceiverStream::new(received).map(Ok).chain(error).boxed())
    }

    /// Waits until the caller has no access any more, or that cannot be known.
    async fn access_lost(&self) -> Status {
        let admission = &self.streams.admission;
        let reader = &admission.server.reader;
        loop {
            sleep(POLL_INTERVAL).await;
            if reader.max_age().is_none_or(|age| age > UNCONFIRMED_MAX)
                && reader.read_linearizable(Instant::now() + QUORUM_TIMEOUT).await.is_err()
            {
                return Status::unavailable(
                    "this replica cannot reach a majority of the voters: resume the stream at another replica",
                );
            }
            if let Err(status) = reader.with_local(|state| admission.authorize(state, &self.call)) {
                return status;
            }
        }
    }
}

impl<T> StreamSender<T> {
    pub(super) fn admission(&self) -> &RequestAdmission {
        &self.streams.admission
    }

    /// Waits for the client as long as a request may take.
    pub(super) async fn send(&self, message: T) -> Result<(), Status> {
        match timeout(self.admission().timeout.0, self.messages.send(message)).await {
            Ok(sent) => sent.map_err(|_| Status::cancelled("the client has gone")),
            Err(_) => Err(Status::deadline_exceeded(
                "the client did not read the stream within the request timeout of the server",
            )),
        }
    }

    /// As [`RequestAdmission::search`]. Each search of a stream may take as long as a request.
    pub(super) async fn search<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Search) -> R + Send + 'static,
    ) -> Result<R, Status> {
        let admission = self.admission();
        admission.concurrency.searches.run(Instant::now() + admission.timeout.0, work).await
    }

    /// The local state a moment later, for a stream that follows the changes.
    pub(super) async fn next_state(&self) -> Result<State, Status> {
        sleep(POLL_INTERVAL).await;
        if self.admission().server.replica.is_draining() {
            return Err(Status::unavailable(
                "this replica is shutting down: resume the stream at another replica",
            ));
        }
        let state = self.admission().server.reader.local();
        // The caller must see nothing that happened after its token was revoked.
        self.admission().authorize(&state, &self.call)?;
        Ok(state)
    }
}
