//! Agents for benchmarks. They send the requests of a real agent, but have no pachd.

use std::time::Duration;

use muster_base::runtime::backoff::Backoff;
use muster_base::secrets::entropy;
use muster_cli::output::Failure;
use muster_proto::v1::agent_client::AgentClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{EnrollRequest, SyncReport, SyncRequest, SyncResponse, SyncRevisions};
use tonic::Status;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;

use super::load::in_parallel;
use super::organization::Organization;
use super::session::{request_failure, signed};

const ENROLLMENTS_IN_FLIGHT: usize = 64;

/// How long the server may keep a call while it has nothing new.
const SYNC_WAIT: Duration = Duration::from_secs(12);

/// As in a real agent. Without them, an overloaded server would get ever more requests.
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));

pub(super) struct SimulatedAgent {
    /// The next request.
    request: SyncRequest,
    retry_delays: Backoff,
}

impl SimulatedAgent {
    /// Enrolls new clusters, and returns their agents.
    pub(super) async fn enroll(
        count: u32,
        organization: Option<&Organization>,
        channels: &[Channel],
        token: &MetadataValue<Ascii>,
    ) -> Result<Vec<SimulatedAgent>, Failure> {
        let run = entropy::uuid();
        let secret = entropy::url_secret();
        let id = |number: u64| format!("bench-{run}-{number}");

        let enroll = |channel, number| {
            let request = EnrollRequest {
                id: id(number),
                address: "grpc://localhost:30650".to_owned(),
                agent_secret: secret.clone(),
                labels: organization
                    .iter()
                    .map(|organization| organization.label(number))
                    .collect(),
                ..EnrollRequest::default()
            };
            let request = signed(request, token);
            async move { ManagementClient::new(channel).enroll(request).await.map(drop) }
        };
        in_parallel(channels, count.into(), ENROLLMENTS_IN_FLIGHT, enroll)
            .await
            .map_err(|status| request_failure("enroll a cluster", &status))?;

        let mut agents = Vec::new();
        for number in 0..count.into() {
            let request =
                SyncRequest { id: id(number), secret: secret.clone(), ..SyncRequest::default() };
            agents.push(SimulatedAgent { request, retry_delays: RETRY_DELAYS });
        }
        Ok(agents)
    }

    pub(super) fn cluster_id(&self) -> &str {
        &self.request.id
    }

    pub(super) fn secret(&self) -> &str {
        &self.request.secret
    }

    /// Fetches changes. The next call reports them as applied.
    pub(super) async fn sync(&mut self, channel: Channel) -> Result<SyncResponse, Status> {
        let response = AgentClient::new(channel).sync(self.request.clone()).await?.into_inner();
        self.retry_delays = RETRY_DELAYS;

        let SyncRevisions { policies, locks, license, .. } = response.revisions.unwrap_or_default();
        let report = Some(SyncReport { policies, locks, license, ..SyncReport::default() });
        let is_acknowledged = report == self.request.report;
        self.request.wait = if is_acknowledged { SYNC_WAIT.try_into().ok() } else { None };
        self.request.received = response.revisions;
        self.request.report = report;
        Ok(response)
    }

    pub(super) async fn pause_after_failure(&mut self) {
        let delay = self.retry_delays.next_delay().mul_f64(rand::random_range(0.5..1.0));
        tokio::time::sleep(delay).await;
    }
}
