//! A gRPC channel that moves to another replica, and repeats a request there if that is safe.

use std::error::Error;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::Channel;
use tonic::{Code, ConnectError, Status};
use tower::{BoxError, Service, ServiceExt as _};

use super::{Found, ProxyAnswer, Servers};
use crate::net::dial::DialError;

/// A replica that has not answered for this long is checked before the next request. It may have
/// failed while a person read a plan, and a write that it swallows could not be repeated.
const TRUST_TIME: Duration = Duration::from_secs(3);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const REPETITIONS_MAX: usize = 2;
/// A replica's own words for a request without an effect. The code alone does not suffice, because a
/// proxy also sends `UNAVAILABLE` if the replica fails after the write.
const NOT_DONE: &str = "nothing was done";

/// Whether the RPC with this path may be executed twice.
pub type IsRepeatable = fn(&str) -> bool;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct ServerChannel(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Fixed(Channel),
    Failover(Arc<Failover>),
}

#[derive(Debug)]
struct Failover {
    servers: Servers,
    /// The channel never moves to another server than its first one.
    server_id: String,
    is_repeatable: IsRepeatable,
    last_answer: Mutex<Option<LastAnswer>>,
}

#[derive(Clone, Debug)]
struct LastAnswer {
    channel: Channel,
    at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Answered,
    NotDone,
    MayBeDone,
}

impl ServerChannel {
    /// A channel that stays with one address.
    pub fn fixed(channel: Channel) -> ServerChannel {
        ServerChannel(Kind::Fixed(channel))
    }

    /// Looks for a replica for at most `limit`. `on_failure` gets the reasons of failed attempts.
    pub async fn connect(
        mut servers: Servers,
        is_repeatable: IsRepeatable,
        limit: Duration,
        on_failure: impl Fn(&str),
    ) -> Result<(ServerChannel, Found), DialError> {
        let found = Box::pin(servers.search("", limit, on_failure)).await?;
        if found.known.is_empty() && found.discovery.is_none() && servers.given.len() == 1 {
            return Ok((ServerChannel::fixed(found.channel.clone()), found));
        }

        servers.known = found.known.clone();
        let server_id = found.server_id.clone();
        let failover =
            Failover { servers, server_id, is_repeatable, last_answer: Mutex::default() };
        failover.trust(found.channel.clone());
        Ok((ServerChannel(Kind::Failover(Arc::new(failover))), found))
    }
}

impl Service<Request<Body>> for ServerChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self.0.clone() {
            Kind::Fixed(channel) => Box::pin(send_once(channel, request)),
            Kind::Failover(failover) => Box::pin(async move { failover.send(request).await }),
        }
    }
}

async fn send_once(channel: Channel, request: Request<Body>) -> Result<Response<Body>, Status> {
    let response = channel.oneshot(request).await;
    let response = response.map_err(|error| Status::from_error(BoxError::from(error)))?;
    match ProxyAnswer::of_response(&response) {
        Some(answer) => Err(answer.into()),
        None => Ok(response),
    }
}

impl Failover {
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let is_repeatable = (self.is_repeatable)(request.uri().path());
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let mut channel = self.checked_channel().await?;

        let mut repetitions = 0;
        loop {
            let request = Request::from_parts(head.clone(), Body::new(Full::new(body.clone())));
            let result = send_once(channel.clone(), request).await;
            let outcome = Outcome::of(&result);
            if outcome == Outcome::Answered {
                self.trust(channel);
                return result;
            }

            *self.last_answer.lock() = None;
            let is_safe = is_repeatable || outcome == Outcome::NotDone;
            if !is_safe || repetitions == REPETITIONS_MAX {
                return result;
            }
            repetitions += 1;
            match self.search().await {
                Ok(found) if found.discovery.as_ref().is_none_or(|it| it.has_quorum) => {
                    channel = found.channel;
                }
                Ok(_) | Err(_) => return result,
            }
        }
    }

    async fn checked_channel(&self) -> Result<Channel, Status> {
        let last_answer = self.last_answer.lock().clone();
        if let Some(last) = last_answer
            && last.at.elapsed() < TRUST_TIME
        {
            return Ok(last.channel);
        }
        match self.search().await {
            Ok(found) => Ok(found.channel),
            Err(DialError::OnlyProxy { answer, .. }) => Err(answer.into()),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn search(&self) -> Result<Found, DialError> {
        let found = self.servers.search(&self.server_id, SEARCH_TIMEOUT, |_| ()).await?;
        self.trust(found.channel.clone());
        Ok(found)
    }

    fn trust(&self, channel: Channel) {
        *self.last_answer.lock() = Some(LastAnswer { channel, at: Instant::now() });
    }
}

impl Outcome {
    fn of(result: &Result<Response<Body>, Status>) -> Outcome {
        let response = match result {
            Ok(response) => response,
            Err(status) if was_never_sent(status) => return Outcome::NotDone,
            Err(_) => return Outcome::MayBeDone,
        };
        if response.status().is_server_error() {
            return Outcome::MayBeDone;
        }

        match Status::from_header_map(response.headers()) {
            Some(status)
                if status.code() == Code::Unavailable && status.message().contains(NOT_DONE) =>
            {
                Outcome::NotDone
            }
            Some(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                Outcome::MayBeDone
            }
            Some(_) | None => Outcome::Answered,
        }
    }
}

fn was_never_sent(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(<dyn Error>::is::<ConnectError>)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replicas_refusal_or_a_failed_connection_proves_that_nothing_was_done() {
        let answer = |status: Status| Outcome::of(&Ok(status.into_http()));
        assert_eq!(answer(Status::unavailable("no quorum, nothing was done")), Outcome::NotDone);
        assert_eq!(answer(Status::unavailable("upstream reset")), Outcome::MayBeDone);
        assert_eq!(answer(Status::deadline_exceeded("timeout")), Outcome::MayBeDone);
        assert_eq!(answer(Status::not_found("nothing was done")), Outcome::Answered);

        let refused = Status::from_error(Box::new(ConnectError("refused".into())));
        assert_eq!(Outcome::of(&Err(refused)), Outcome::NotDone);
        assert_eq!(Outcome::of(&Err(Status::from_error("reset".into()))), Outcome::MayBeDone);
    }
}
