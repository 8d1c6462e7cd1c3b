//! The enterprise state of this cluster, in memory and on disk.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use muster_base::runtime::clock::Clock;
use muster_base::runtime::{clock, supervisor};
use muster_pachyderm::enterprise_v2::State;
use prost_types::Timestamp;
use tokio::sync::{Mutex, Notify};
use tonic::Status;
use tracing::{error, info, warn};

use super::heartbeat::{self, AcceptedHeartbeat};
use super::record::{AgentRecord, LicenseServerCredentials, RecordError, RecordFile};
use super::report::{HeartbeatContent, ReportSettings};
use super::server_dialer::ServerDialer;

/// The connection timeout while a caller waits.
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
    report: ReportSettings,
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
        report: ReportSettings,
    ) -> Self {
        EnterpriseState {
            file,
            record: ArcSwap::from_pointee(record),
            change_lock: Mutex::new(()),
            license_server_changed: Notify::new(),
            clock,
            dialer,
            report,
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
        let content = self.heartbeat_content().await;
        let AcceptedHeartbeat { license, .. } =
            heartbeat::send(&credentials, content, &self.dialer, INTERACTIVE_DIAL_TIMEOUT).await?;
        let now = self.clock.now().0;
        info!(
            id = %credentials.id,
            license_server = %credentials.license_server,
            "registered with a license server"
        );
        self.change(move |record| {
            record.tie = Some(credentials);
            record.heartbeat_accepted(license, now);
            true
        })
        .await?;
        self.license_server_changed.notify_one();
        Ok(())
    }

    /// Removes the license server and the license.
    pub(super) async fn deactivate(&self) -> Result<(), Status> {
        self.change(|record| {
            record.deactivate();
            true
        })
        .await?;
        info!("enterprise features deactivated");
        self.license_server_changed.notify_one();
        Ok(())
    }

    /// Sends a heartbeat and saves the result.
    pub(super) async fn send_heartbeat(
        &self,
        dial_timeout: Duration,
    ) -> Result<HeartbeatOutcome, Status> {
        let Some(credentials) = self.record.load().tie.clone() else {
            return Ok(HeartbeatOutcome::NotActivated);
        };
        let content = self.heartbeat_content().await;
        let result = heartbeat::send(&credentials, content, &self.dialer, dial_timeout).await;
        let now = self.clock.now().0;
        // Ignore the response if the license server was changed in the meantime.
        let is_current = move |record: &AgentRecord| record.tie.as_ref() == Some(&credentials);
        match result {
            Ok(AcceptedHeartbeat { license, interval }) => {
                self.change(move |record| {
                    let is_current = is_current(record);
                    if is_current {
                        record.heartbeat_accepted(license, now);
                    }
                    is_current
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
                self.change(move |record| {
                    let is_current = is_current(record);
                    if is_current {
                        record.heartbeat_rejected();
                    }
                    is_current
                })
                .await?;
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

    /// What the next heartbeat reports. If there is a pachd, asks it first; if that fails, its last
    /// known status is reported with the problem.
    async fn heartbeat_content(&self) -> HeartbeatContent {
        let known = self.record.load().pachd.clone();
        let Some(pachd) = &self.report.pachd else {
            return self.report.content(None, String::new());
        };
        match pachd.status(known.as_ref()).await {
            Ok(status) => {
                let content = self.report.content(Some(&status), String::new());
                if known.as_ref() != Some(&status) {
                    // If this fails, it is logged, and repeated before the next heartbeat.
                    let _unsaved = self
                        .change(|record| {
                            record.pachd = Some(status);
                            true
                        })
                        .await;
                }
                content
            }
            Err(problem) => {
                warn!(address = %pachd.address, problem, "the cluster is not available");
                self.report.content(known.as_ref(), problem)
            }
        }
    }

    /// Saves the state to disk and then in memory, if `change` returns true.
    async fn change(&self, change: impl FnOnce(&mut AgentRecord) -> bool) -> Result<(), Status> {
        let _turn = self.change_lock.lock().await;
        let mut record = AgentRecord::clone(&self.record.load());
        if !change(&mut record) {
            return Ok(());
        }
        self.save(record).await.map_err(|error| {
            error!(%error, "cannot save the agent's state");
            Status::internal(error.to_string())
        })
    }

    async fn save(&self, record: AgentRecord) -> Result<(), RecordError> {
        let file = self.file.clone();
        let copy = record.clone();
        supervisor::blocking(move || file.write(&copy)).await?;
        self.record.store(Arc::new(record));
        Ok(())
    }
}
