//! The gRPC health service of the agent. A probe selects liveness or readiness by a service name.

use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::server::{HealthReporter, health_reporter};

use crate::{AgentError, AgentOptions, server_builder};

const LIVENESS_SERVICE: &str = "";
const READINESS_SERVICE: &str = "ready";

pub(crate) struct Readiness(HealthReporter);

impl Readiness {
    /// Readiness is never taken back: an agent keeps enforcing locks while Muster is away.
    pub(crate) async fn set_ready(&self) {
        self.0.set_service_status(READINESS_SERVICE, ServingStatus::Serving).await;
    }
}

pub(crate) async fn service() -> (Readiness, HealthServer<impl Health>) {
    let (reporter, service) = health_reporter();
    reporter.set_service_status(LIVENESS_SERVICE, ServingStatus::Serving).await;
    reporter.set_service_status(READINESS_SERVICE, ServingStatus::NotServing).await;
    (Readiness(reporter), service)
}

/// Answers only probes until `stop`, for an agent that waits for its enrollment.
pub async fn serve_unready(
    options: &AgentOptions,
    stop: impl Future<Output = ()>,
) -> Result<(), AgentError> {
    let address = options.listen;
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|source| AgentError::Listen { address, source })?;

    let (_, health) = service().await;
    let serving = server_builder(options)?
        .add_service(health)
        .serve_with_incoming(TcpListenerStream::new(listener));
    tokio::select! {
        served = serving => Ok(served?),
        () = stop => Ok(()),
    }
}
