//! `grpc.health.v1`: the readiness of this replica.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use muster_replica::Replica;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// How often the readiness is checked.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthState {
    Serving,
    NotServing,
    /// Not serving. Watches end, because an open stream would delay the shutdown.
    Draining,
}

#[derive(Debug)]
pub(crate) struct Health(watch::Sender<HealthState>);

impl Default for Health {
    fn default() -> Health {
        Health(watch::Sender::new(HealthState::NotServing))
    }
}

impl Health {
    pub(crate) fn service(&self) -> HealthServer<HealthService> {
        HealthServer::new(HealthService(self.0.subscribe()))
    }

    /// Updates the health from the readiness of `replica`; never returns.
    pub(crate) async fn follow_readiness(self, replica: Replica) -> ! {
        let mut interval = tokio::time::interval(INTERVAL);
        loop {
            interval.tick().await;
            self.set(match replica.unready_reason() {
                None => HealthState::Serving,
                Some(_) if replica.is_draining() => HealthState::Draining,
                Some(_) => HealthState::NotServing,
            });
        }
    }

    fn set(&self, state: HealthState) {
        self.0.send_if_modified(|current| std::mem::replace(current, state) != state);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct HealthService(watch::Receiver<HealthState>);

/// The name of the whole server. Single services have no health status.
const SERVER: &str = "";

#[tonic::async_trait]
impl health_server::Health for HealthService {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        if request.get_ref().service != SERVER {
            return Err(Status::not_found("service not registered"));
        }
        let state = *self.0.borrow();
        Ok(Response::new(response(status(state))))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let is_known = request.get_ref().service == SERVER;
        Ok(Response::new(status_stream(self.0.clone(), is_known).boxed()))
    }
}

/// The current status and each change, until the replica drains.
fn status_stream(
    states: watch::Receiver<HealthState>,
    is_known: bool,
) -> impl futures::Stream<Item = Result<HealthCheckResponse, Status>> {
    stream::unfold((states, None), move |(mut states, last)| async move {
        loop {
            let state = *states.borrow_and_update();
            let now = if is_known { status(state) } else { ServingStatus::ServiceUnknown };
            if last != Some(now) {
                return Some((Ok(response(now)), (states, Some(now))));
            }
            if state == HealthState::Draining {
                return None;
            }
            states.changed().await.ok()?;
        }
    })
}

fn status(state: HealthState) -> ServingStatus {
    match state {
        HealthState::Serving => ServingStatus::Serving,
        HealthState::NotServing | HealthState::Draining => ServingStatus::NotServing,
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use health_server::Health as _;

    use super::*;

    #[tokio::test]
    async fn a_watch_returns_changes_and_ends_when_the_replica_drains() {
        let health = Health::default();
        let service = HealthService(health.0.subscribe());
        let watch = async |name: &str| {
            let request = Request::new(HealthCheckRequest { service: name.to_owned() });
            service
                .watch(request)
                .await
                .unwrap()
                .into_inner()
                .map(|response| response.unwrap().status())
        };
        let (mut server, mut unknown) = (watch("").await, watch("nothing.API").await);
        assert_eq!(server.next().await, Some(ServingStatus::NotServing));
        assert_eq!(unknown.next().await, Some(ServingStatus::ServiceUnknown));
        health.set(HealthState::Serving);
        assert_eq!(server.next().await, Some(ServingStatus::Serving));
        health.set(HealthState::Serving);
        assert_eq!(server.next().now_or_never(), None, "nothing changed");
        assert_eq!(unknown.next().now_or_never(), None);
        health.set(HealthState::Draining);
        assert_eq!(server.next().await, Some(ServingStatus::NotServing));
        assert_eq!((server.next().await, unknown.next().await), (None, None));
    }
}
