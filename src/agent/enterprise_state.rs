//! The enterprise state of this cluster, in memory and on disk.
//!
//! The *enterprise state* says whether the cluster is licensed. It follows from the agent's record,
//! which activations and the responses to heartbeats change. Every change is on disk before a
//! reader can see it.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use muster_base::runtime::clock::Clock;
use muster_base::runtime::{clock, supervisor};
use muster_pachyderm::enterprise_v2::State;
use muster_types::v1::ProbeOutcome;
use prost_types::Timestamp;
use tokio::sync::{Mutex, Notify};
use tonic::Status;
use tracing::{error, info, warn};

use super::heartbeat::{self, AcceptedHeartbeat};
use super::probes::PachdSession;
use super::record::{AgentRecord, LicenseServerCredentials, RecordFile};
use super::report::{HeartbeatContent, ReportSettings};
use super::server_dialer::ServerDialer;

/// The connection timeout while a client of the agent's API waits for the result.
pub(super) const INTERACTIVE_DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The text with which a license server rejects an unknown id or a wrong secret.
const INVALID_ID_OR_SECRET: &str = "cluster ID or secret is not valid";

#[derive(Debug)]
pub(super) struct EnterpriseState {
    file: RecordFile,
    record: ArcSwap<AgentRecord>,
    /// Serializes changes of the state.
    change_lock: Mutex<()>,
    /// Notified when the license server changes, to send a heartbeat immediately.
    pub(super) license_server_changed: Notify,
    clock: Arc<dyn Clock>,
    dialer: ServerDialer,
    report_settings: ReportSettings,
}

#[derive(Debug)]
pub(super) enum HeartbeatOutcome {
    /// No license server is configured.
    NotActivated,
    /// The license was updated. Contains the interval that the license server recommends.
    Accepted(Option<Duration>),
    /// The id or secret is invalid: enterprise features are disabled.
    Rejected,
    /// Any other error; nothing changed.
    Failed(Status),
}

impl EnterpriseState {
    pub(super) fn new(
        file: RecordFile,
        record: AgentRecord,
        clock: Arc<dyn Clock>,
        dialer: ServerDialer,
        report_settings: ReportSettings,
    ) -> Self {
        EnterpriseState {
            file,
            record: ArcSwap::from_pointee(record),
            change_lock: Mutex::new(()),
            license_server_changed: Notify::new(),
            clock,
            dialer,
            report_settings,
        }
    }

    pub(super) fn record(&self) -> Arc<AgentRecord> {
        self.record.load_full()
    }

    pub(super) fn now(&self) -> Timestamp {
        clock::to_message(self.clock.now())
    }

    pub(super) fn state(&self) -> State {
        self.record.load().state(&self.now())
    }

    /// Activates the enterprise features, if a heartbeat to the license server succeeds.
    pub(super) async fn activate(
        &self,
        credentials: LicenseServerCredentials,
    ) -> Result<(), Status> {
        let content = Box::pin(self.heartbeat_content());
        let AcceptedHeartbeat { license, .. } =
            heartbeat::send(&credentials, content, &self.dialer, INTERACTIVE_DIAL_TIMEOUT).await?;
        let now_us = self.clock.now().0;
        info!(
            id = %credentials.id,
            license_server = %credentials.license_server,
            "registered with a license server"
        );

        self.change(move |record| {
            record.credentials = Some(credentials);
            record.heartbeat_accepted(license, now_us);
        })
        .await?;
        self.license_server_changed.notify_one();
        Ok(())
    }

    /// Removes the license server and the license.
    pub(super) async fn deactivate(&self) -> Result<(), Status> {
        self.change(AgentRecord::deactivate).await?;
        info!("enterprise features deactivated");
        self.license_server_changed.notify_one();
        Ok(())
    }

    /// Sends a heartbeat and saves the result. `Err` only means that saving has failed.
    pub(super) async fn send_heartbeat(
        &self,
        dial_timeout: Duration,
    ) -> Result<HeartbeatOutcome, Status> {
        let Some(credentials) = self.record.load().credentials.clone() else {
            return Ok(HeartbeatOutcome::NotActivated);
        };

        let content = Box::pin(self.heartbeat_content());
        let result = heartbeat::send(&credentials, content, &self.dialer, dial_timeout).await;
        let now_us = self.clock.now().0;

        match result {
            Ok(AcceptedHeartbeat { license, interval }) => {
                self.change_if_current(&credentials, move |record| {
                    record.heartbeat_accepted(license, now_us);
                })
                .await?;
                Ok(HeartbeatOutcome::Accepted(interval))
            }
            Err(status) if status.message().contains(INVALID_ID_OR_SECRET) => {
                error!(
                    reason = status.message(),
                    "heartbeat rejected by the license server, enterprise features are \
                     disabled: register this cluster again"
                );
                self.change_if_current(&credentials, AgentRecord::heartbeat_rejected).await?;
                Ok(HeartbeatOutcome::Rejected)
            }
            Err(status) => {
                warn!(
                    reason = status.message(),
                    "heartbeat failed, keeping the last known license state"
                );
                Ok(HeartbeatOutcome::Failed(status))
            }
        }
    }

    /// What the next heartbeat reports. If pachd cannot be used, the heartbeat has that problem and
    /// the last known status.
    async fn heartbeat_content(&self) -> HeartbeatContent {
        let last_status = self.record.load().pachd.clone();
        let Some(pachd) = &self.report_settings.pachd else {
            return self.report_settings.content(None, String::new(), Vec::new());
        };

        let probes = &self.report_settings.probes;
        let (channel, status) = match pachd.status(last_status.as_ref()).await {
            Ok(connected) => connected,
            Err(problem) => {
                warn!(address = %pachd.address, problem, "the cluster is not available");
                return self.report_settings.content(
                    last_status.as_ref(),
                    problem,
                    probes.skipped(),
                );
            }
        };

        let session = PachdSession { channel, token: pachd.token(), has_auth: status.auth_enabled };
        let results = Box::pin(probes.run(&session, self.now().seconds)).await;
        let failure = results.iter().find(|result| result.outcome() == ProbeOutcome::Failed);
        let problem = failure.map_or_default(|failure| failure.detail.clone());
        if !problem.is_empty() {
            warn!(address = %pachd.address, problem, "a probe of the cluster failed");
        }

        let content = self.report_settings.content(Some(&status), problem, results);
        if last_status.as_ref() != Some(&status) {
            // A failure to save is logged, and the next heartbeat tries again.
            let _unsaved = self.change(|record| record.pachd = Some(status)).await;
        }
        content
    }

    async fn change(&self, change: impl FnOnce(&mut AgentRecord)) -> Result<(), Status> {
        let _guard = self.change_lock.lock().await;
        let mut record = AgentRecord::clone(&self.record.load());
        change(&mut record);
        self.save(record).await
    }

    /// Applies the response to a heartbeat that was sent with `credentials`. The response is
    /// ignored if the credentials were replaced or removed in the meantime.
    async fn change_if_current(
        &self,
        credentials: &LicenseServerCredentials,
        change: impl FnOnce(&mut AgentRecord),
    ) -> Result<(), Status> {
        let _guard = self.change_lock.lock().await;
        let mut record = AgentRecord::clone(&self.record.load());
        if record.credentials.as_ref() != Some(credentials) {
            return Ok(());
        }

        change(&mut record);
        self.save(record).await
    }

    /// Saves the record to disk, and then in memory. The caller holds `change_lock`.
    async fn save(&self, record: AgentRecord) -> Result<(), Status> {
        let file = self.file.clone();
        let copy = record.clone();
        if let Err(error) = supervisor::blocking(move || file.write(&copy)).await {
            error!(%error, "cannot save the agent's state");
            return Err(Status::internal(error.to_string()));
        }

        self.record.store(Arc::new(record));
        Ok(())
    }
}
