//! The managing part of the agent: fetches policies, locks, groups and requests from Muster, stores
//! them, applies them to its cluster, and reports the result.
//!
//! Three loops share only the record. So a slow pachd does not delay a report, many roles do not
//! delay a lock, and everything stays in force while Muster is away.

mod apply;
mod grpc;
mod interfaces;
mod locks;
mod observe;
mod pace;
mod policies;
mod readiness;
mod record;
mod roles;
mod schedule;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub use interfaces::{Cluster, RecordStore, Server};
use muster_base::runtime::clock::Clock;
use muster_base::runtime::supervisor;
use muster_base::secrets::entropy;
use muster_types::v1::{ClusterObservation, IssuerChange, SyncReport, SyncRequest, SyncResponse};
pub use policies::Binding;
pub use record::ManagementRecord;
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, watch};
use tonic::{Code, Status};
use tracing::{info, warn};

use self::apply::GroupCheck;
use super::pachd::{PROBLEM_BYTES_MAX, limit_text};
use super::record::RecordFile;
use super::server_dialer::ServerDialer;
use super::{AgentCredentials, Pachd, RecordError};

/// The longest wait that the server allows.
const WAIT: Duration = Duration::from_secs(25);

/// What can fail; the first problem is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Store,
    Locks,
    Sweep,
    Policies,
    Groups,
    License,
    Rotation,
    Issuer,
}

impl Task {
    /// Describes a failure of this task. A known problem of pachd explains a refused token, because
    /// pachd refuses every token while it has no database.
    fn problem(self, status: &Status, pachd_problem: &str) -> String {
        let is_token_refused =
            [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code());
        let reason = if is_token_refused && !pachd_problem.is_empty() {
            pachd_problem
        } else if is_token_refused {
            "pachd does not accept the agent as its administrator: enroll the cluster again"
        } else {
            status.message()
        };
        limit_text(&format!("cannot {}: {reason}", self.action()), PROBLEM_BYTES_MAX)
    }

    fn action(self) -> &'static str {
        match self {
            Task::Store => "store what Muster sends",
            Task::Locks => "revoke tokens",
            Task::Sweep => "keep locked users out",
            Task::Policies => "apply the policies",
            Task::Groups => "update groups",
            Task::License => "update the license",
            Task::Rotation => "rotate the secrets",
            Task::Issuer => "move the login to Muster's new issuer",
        }
    }
}

#[derive(Default)]
struct Shared {
    /// As on disk.
    record: Arc<ManagementRecord>,
    problems: BTreeMap<Task, String>,
    /// The last report that the server has certainly stored.
    acknowledged: Option<SyncReport>,
    /// None until the first round.
    observation: Option<ClusterObservation>,
    wants_heartbeat: bool,
    /// pachd has sent a heartbeat since the server began to want one.
    has_sent_heartbeat: bool,
    issuer_change: Option<IssuerChange>,
    /// Why the last call to Muster has failed.
    sync_problem: Option<String>,
}

impl Shared {
    fn report(&self) -> SyncReport {
        let first = |tasks: &[Task]| {
            tasks.iter().find_map(|task| self.problems.get(task)).cloned().unwrap_or_default()
        };
        let observation = self.observation.clone().map(|seen| ClusterObservation {
            locks_problem: first(&[Task::Store, Task::Locks, Task::Sweep]),
            policies_problem: first(&[Task::Store, Task::Policies, Task::Groups]),
            ..seen
        });
        let problem = self.problems.values().next().cloned().unwrap_or_default();
        SyncReport { problem, observation, ..self.record.report() }
    }
}

pub struct Manager {
    /// Differs for each start, so that Muster notices two agents with the same credentials.
    instance: String,
    /// When a login last began at pachd without a problem.
    login_started: parking_lot::Mutex<Option<tokio::time::Instant>>,
    credentials: AgentCredentials,
    server: Box<dyn Server>,
    cluster: Box<dyn Cluster>,
    store: Box<dyn RecordStore>,
    clock: Arc<dyn Clock>,
    shared: watch::Sender<Shared>,
    /// Serializes changes of the record.
    change_lock: Mutex<()>,
    sweep: Mutex<locks::Sweep>,
}

impl Manager {
    pub fn new(
        credentials: AgentCredentials,
        record: ManagementRecord,
        (server, cluster, store): (Box<dyn Server>, Box<dyn Cluster>, Box<dyn RecordStore>),
        clock: Arc<dyn Clock>,
    ) -> Manager {
        let record = record.for_enrollment(hex::encode(Sha256::digest(&credentials.secret)));
        let shared = Shared { record: Arc::new(record), ..Shared::default() };
        let shared = watch::Sender::new(shared);
        let change_lock = Mutex::new(());
        Manager {
            instance: String::new(),
            login_started: parking_lot::Mutex::default(),
            credentials,
            server,
            cluster,
            store,
            clock,
            shared,
            change_lock,
            sweep: Mutex::default(),
        }
    }

    /// The management record has its own file, so earlier releases can still read the license record.
    pub(super) fn open(
        credentials: AgentCredentials,
        license_record: &Path,
        dialer: ServerDialer,
        pachd: &Pachd,
        clock: Arc<dyn Clock>,
    ) -> Result<Manager, RecordError> {
        let file = RecordFile::new(license_record.with_extension("management.json"));
        let record = file.read()?.unwrap_or_default();
        let server = grpc::Connection::to_muster(credentials.server.clone(), dialer);
        let cluster = grpc::Connection::to_pachd(pachd.clone());
        let manager = Manager::new(
            credentials,
            record,
            (Box::new(server), Box::new(cluster), Box::new(file)),
            clock,
        );
        Ok(Manager { instance: entropy::uuid(), ..manager })
    }

    /// Sends the report, and stores what is new. If the server has that report already, waits for a
    /// change on either side. A new report is never cancelled: it could overtake the next one.
    ///
    /// Returns whether the agent has policies or locks that a restore has lost; `None` without a
    /// response.
    pub async fn sync(&self) -> Result<Option<bool>, Status> {
        if self.shared.borrow().observation.is_none() {
            self.observe().await;
        }

        let mut changes = self.shared.subscribe();
        let (report, received, is_known) = {
            let shared = changes.borrow();
            let report = shared.report();
            let is_known = shared.acknowledged.as_ref() == Some(&report);
            (report, shared.record.received, is_known)
        };
        let request = SyncRequest {
            id: self.credentials.id.clone(),
            secret: self.credentials.secret.clone(),
            received: Some(received.into()),
            report: Some(report.clone()),
            wait: if is_known { WAIT.try_into().ok() } else { None },
        };

        let changed = async { changes.wait_for(|shared| shared.report() != report).await.is_ok() };
        let response = tokio::select! {
            biased;
            response = self.server.sync(request) => response,
            _ = changed, if is_known => return Ok(None),
        };
        self.shared.send_modify(|shared| {
            shared.acknowledged = response.is_ok().then_some(report);
            shared.sync_problem = response.as_ref().err().map(|status| status.message().to_owned());
        });

        let response = response?;
        let has_newer_state = response.has_newer_state;
        self.store_response(response).await?;
        Ok(Some(has_newer_state))
    }

    /// Keeps the server's requests in memory, and saves its changes in the record.
    async fn store_response(&self, response: SyncResponse) -> Result<(), Status> {
        self.shared.send_modify(|shared| {
            shared.issuer_change.clone_from(&response.issuer_change);
            shared.wants_heartbeat = response.wants_heartbeat;
            shared.has_sent_heartbeat &= response.wants_heartbeat;
        });

        let now = self.clock.now();
        let users: Vec<_> =
            response.locks.iter().map(|lock| (lock.user.clone(), lock.unlocked)).collect();
        let stored = self.change(|record| record.receive(response, now)).await;
        self.note(Task::Store, &stored);
        stored?;

        for (user, unlocked) in users {
            info!(user, unlocked, "lock received");
        }
        Ok(())
    }

    /// Observes the cluster, and revokes the tokens of locked users. Returns whether it succeeded.
    pub async fn apply_locks(&self) -> bool {
        self.observe().await;
        self.note(Task::Locks, &self.revoke_tokens().await)
    }

    /// Applies everything but locks. Returns whether all of it is finished.
    pub async fn apply_settings(&self) -> bool {
        self.apply_settings_with(GroupCheck::AlsoSettled).await
    }

    async fn apply_settings_with(&self, check: GroupCheck) -> bool {
        let results = [
            self.note(Task::Groups, &self.set_groups(check).await),
            self.note(Task::License, &self.fetch_license().await),
            self.note(Task::Issuer, &self.follow_issuer().await),
            self.note(Task::Rotation, &self.rotate_secrets().await),
            // Binding roles comes last, because it can take long.
            self.note(Task::Policies, &self.bind_roles().await),
        ];
        let record = self.record();
        let is_rotating = record.rotating_clients.is_some() && record.new_secrets.is_some();
        !results.contains(&false) && !is_rotating
    }

    fn record(&self) -> Arc<ManagementRecord> {
        Arc::clone(&self.shared.borrow().record)
    }

    /// Saves a change to disk, and then in memory.
    async fn change(&self, change: impl FnOnce(&mut ManagementRecord)) -> Result<(), Status> {
        let _turn = self.change_lock.lock().await;
        let before = self.record();
        let mut record = ManagementRecord::clone(&before);
        change(&mut record);
        if record != *before {
            self.store.save(&record).await?;
            self.shared.send_modify(|shared| shared.record = Arc::new(record));
        }
        Ok(())
    }

    /// Keeps the problem of a task for the report, and logs when it changes.
    fn note(&self, task: Task, result: &Result<(), Status>) -> bool {
        let pachd_problem =
            self.shared.borrow().observation.clone().unwrap_or_default().pachd_problem;
        let problem = result.as_ref().err().map(|status| task.problem(status, &pachd_problem));

        self.shared.send_if_modified(|shared| {
            if shared.problems.get(&task) == problem.as_ref() {
                return false;
            }
            if let Some(problem) = problem {
                warn!(problem, "managing the cluster failed, retrying");
                shared.problems.insert(task, problem);
            } else {
                info!(task = task.action(), "managing the cluster works again");
                shared.problems.remove(&task);
            }
            true
        });
        result.is_ok()
    }
}

#[async_trait]
impl RecordStore for RecordFile<ManagementRecord> {
    async fn save(&self, record: &ManagementRecord) -> Result<(), Status> {
        let file = self.clone();
        let record = record.clone();
        let written = supervisor::blocking(move || file.write(&record)).await;
        written.map_err(|error| Status::internal(error.to_string()))
    }
}
