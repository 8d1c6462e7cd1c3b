//! The managing part of the agent: fetches policies, locks, groups and requests from Muster, stores
//! them, applies them to its cluster, and reports the result.
//!
//! The *record* is what the agent keeps on disk. Three loops work on it independently: one syncs
//! with Muster, one applies locks, and one applies the *settings*, which are everything else. So a
//! slow pachd does not delay a report, many roles do not delay a lock, and everything stays in
//! force while Muster is away. One pass of a loop is a *round*. Two further loops follow an announced
//! CA, and report who has access.
//!
//! A *lock* keeps a user out of the cluster. The *observation* is what the agent has last read from
//! pachd, and is a part of each report.

mod access;
mod announced_ca;
mod apply;
mod clock_steps;
mod grpc;
mod interfaces;
mod locks;
mod observe;
mod pace;
mod pfs;
mod policies;
mod readiness;
mod record;
mod roles;
mod schedule;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub use interfaces::{AccessReceiver, Cluster, ClusterAccess, RecordStore, ResourcePath, Server};
use muster_base::runtime::clock;
use muster_base::runtime::clock::Clock;
use muster_base::runtime::supervisor;
use muster_base::secrets::entropy;
use muster_system::Timestamp;
use muster_types::v1::{
    AccessReading, AccessRequest, AnnouncedCa, ClusterObservation, IssuerChange, RoleWithdrawal,
    SyncReport, SyncRequest, SyncResponse,
};
pub use policies::Binding;
pub use record::ManagementRecord;
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, watch};
use tonic::{Code, Status};
use tracing::{info, warn};

use self::access::AccessReporter;
use self::announced_ca::CaFollower;
use self::apply::GroupCheck;
use self::clock_steps::ClockSteps;
use super::pachd::{PROBLEM_BYTES_MAX, limit_text};
use super::record::RecordFile;
use super::server_dialer::ServerDialer;
use super::{AgentCredentials, AgentOptions, Pachd, RecordError, SharedProblem};

/// How long a sync asks the server to wait for a change. The server allows no more.
const SYNC_WAIT: Duration = Duration::from_secs(12);

/// The work that can fail. If several tasks fail, the report names the first one in this order.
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
    /// Describes a failure of this task. pachd refuses every token while it has no database, so a
    /// refused token is blamed on `pachd_problem`, unless that is empty.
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

/// What the loops share in memory, and watch for changes.
#[derive(Default)]
struct Shared {
    /// The record as it is on disk.
    record: Arc<ManagementRecord>,
    problems: BTreeMap<Task, String>,
    /// The last report that the server has certainly stored.
    acknowledged: Option<SyncReport>,
    /// None until the first round.
    observation: Option<ClusterObservation>,
    /// The server asks for a heartbeat of pachd, because pachd may use another license server.
    wants_heartbeat: bool,
    /// pachd has sent a heartbeat since the server began to want one.
    has_sent_heartbeat: bool,
    /// The server asks to move pachd's login to a new issuer.
    issuer_change: Option<IssuerChange>,
    /// Why the last call to Muster has failed.
    sync_problem: Option<String>,
    /// Present until the server knows that the agent has followed it.
    announced_ca: Option<AnnouncedCa>,
    /// Why the agent cannot follow it.
    ca_problem: Option<String>,
    /// None until a server has asked for a report on access.
    access_request: Option<AccessRequest>,
    access_reading: AccessReading,
    withdrawals: Vec<RoleWithdrawal>,
    /// A response of Muster has been stored since the start.
    has_synced: bool,
}

impl Shared {
    fn report(&self) -> SyncReport {
        let first_problem = |tasks: &[Task]| {
            tasks.iter().find_map(|task| self.problems.get(task)).cloned().unwrap_or_default()
        };
        let observation = self.observation.clone().map(|observation| ClusterObservation {
            locks_problem: first_problem(&[Task::Store, Task::Locks, Task::Sweep]),
            policies_problem: first_problem(&[Task::Store, Task::Policies, Task::Groups]),
            ca_problem: self.ca_problem.clone().unwrap_or_default(),
            access: Some(self.access_reading.clone()),
            ..observation
        });
        let problem = self.problems.values().next().cloned().unwrap_or_default();
        SyncReport { problem, observation, ..self.record.report() }
    }
}

pub struct Manager {
    /// Differs for each start, so that Muster notices two agents with the same credentials.
    instance: String,
    /// What the login probe has found.
    issuer_problem: SharedProblem,
    settings_problem: SharedProblem,
    user_address: Option<String>,
    enrolls_itself: bool,
    /// None in simulations, which have no TLS.
    ca_follower: Option<CaFollower>,
    /// None in simulations that need no report.
    access_reporter: Option<AccessReporter>,
    /// None in simulations, whose clock is not the real one.
    clock_steps: Option<Mutex<ClockSteps>>,
    credentials: AgentCredentials,
    server: Box<dyn Server>,
    cluster: Box<dyn Cluster>,
    store: Box<dyn RecordStore>,
    clock: Arc<dyn Clock>,
    shared: watch::Sender<Shared>,
    /// Serializes changes of the record.
    change_lock: Mutex<()>,
    /// Serializes changes of roles, because pachd can only replace all roles of a principal.
    binding_lock: Mutex<()>,
    sweep: Mutex<locks::Sweep>,
}

impl Manager {
    pub fn new(
        credentials: AgentCredentials,
        record: ManagementRecord,
        server: Box<dyn Server>,
        cluster: Box<dyn Cluster>,
        store: Box<dyn RecordStore>,
        clock: Arc<dyn Clock>,
    ) -> Manager {
        let record = record.for_enrollment(hex::encode(Sha256::digest(&credentials.secret)));
        let shared = Shared { record: Arc::new(record), ..Shared::default() };

        Manager {
            instance: String::new(),
            issuer_problem: SharedProblem::default(),
            settings_problem: SharedProblem::default(),
            user_address: None,
            enrolls_itself: false,
            ca_follower: None,
            access_reporter: None,
            clock_steps: None,
            credentials,
            server,
            cluster,
            store,
            clock,
            shared: watch::Sender::new(shared),
            change_lock: Mutex::new(()),
            binding_lock: Mutex::new(()),
            sweep: Mutex::default(),
        }
    }

    /// Reads the record from a file beside that of the license. The files are separate, so that
    /// earlier releases can still read the latter.
    pub(super) fn open(
        credentials: AgentCredentials,
        pachd: &Pachd,
        options: &AgentOptions,
        clock: Arc<dyn Clock>,
    ) -> Result<Manager, RecordError> {
        let file = RecordFile::new(options.record.with_extension("management.json"));
        let record = file.read()?.unwrap_or_default();
        let dialer = ServerDialer::new(options);
        let server = grpc::Connection::to_muster(credentials.server.clone(), dialer.clone());
        let cluster = grpc::Connection::to_pachd(pachd.clone());
        let access_reporter = AccessReporter {
            pachd: Box::new(grpc::Connection::to_pachd(pachd.clone())),
            muster: Box::new(grpc::Connection::to_muster(
                credentials.server.clone(),
                dialer.clone(),
            )),
        };
        let manager = Manager::new(
            credentials,
            record,
            Box::new(server),
            Box::new(cluster),
            Box::new(file),
            clock,
        );
        Ok(Manager {
            instance: instance_name(manager.clock.now()),
            settings_problem: options.settings_problem.clone(),
            user_address: options.probes.url.as_ref().map(ToString::to_string),
            enrolls_itself: options.enrolls_itself,
            issuer_problem: options.probes.issuer_problem.clone(),
            ca_follower: Some(CaFollower { trust: options.trust.clone(), dialer }),
            access_reporter: Some(access_reporter),
            clock_steps: Some(Mutex::new(ClockSteps::new(manager.clock.now()))),
            ..manager
        })
    }

    /// Sends the report, and stores what is new. If the server has that report already, waits for a
    /// change on either side. A request with a new report is never cancelled, because it could
    /// still reach the server after the next report.
    ///
    /// Returns whether the agent has policies or locks that a restore has discarded. Returns `None`
    /// if the wait was cancelled because the report has changed.
    pub async fn sync(&self) -> Result<Option<bool>, Status> {
        if self.shared.borrow().observation.is_none() {
            self.observe().await;
        }

        let mut changes = self.shared.subscribe();
        let (report, is_acknowledged, request) = {
            let shared = changes.borrow();
            let report = shared.report();
            let is_acknowledged = shared.acknowledged.as_ref() == Some(&report);
            let request = SyncRequest {
                id: self.credentials.id.clone(),
                secret: self.credentials.secret.clone(),
                received: Some(shared.record.received.into()),
                report: Some(report.clone()),
                wait: if is_acknowledged { SYNC_WAIT.try_into().ok() } else { None },
                group: shared.record.group.clone(),
                installation: shared.record.installation.clone(),
                access_request: Some(shared.access_request.unwrap_or_default().revision),
                wants_policies: !shared.has_synced,
            };
            (report, is_acknowledged, request)
        };

        let report_changed =
            async { changes.wait_for(|shared| shared.report() != report).await.is_ok() };
        let response = tokio::select! {
            biased;
            response = self.server.sync(request) => response,
            _ = report_changed, if is_acknowledged => return Ok(None),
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
            shared.announced_ca.clone_from(&response.announced_ca);
            shared.wants_heartbeat = response.wants_heartbeat;
            if !response.wants_heartbeat {
                shared.has_sent_heartbeat = false;
            }
        });

        let now = self.now_for_policies().await?;
        let lock_changes: Vec<_> =
            response.locks.iter().map(|lock| (lock.user.clone(), lock.unlocked)).collect();
        let access_request = response.access;
        let withdrawals = response.withdrawals.clone();
        let stored = self.change(|record| record.receive(response, now)).await;
        self.note_result(Task::Store, &stored);
        stored?;
        // A withdrawal spares the roles of policies, so it must not start before the new ones are stored.
        self.shared.send_modify(|shared| {
            shared.has_synced = true;
            shared.access_request = access_request;
            shared.withdrawals = withdrawals;
        });

        for (user, unlocked) in lock_changes {
            info!(user, unlocked, "lock received");
        }
        Ok(())
    }

    /// Observes the cluster, and revokes the tokens of locked users. Returns whether it succeeded.
    pub async fn apply_locks(&self) -> bool {
        self.observe().await;
        self.note_result(Task::Locks, &self.revoke_tokens().await)
    }

    /// Applies everything but locks. Returns whether all of it is finished.
    pub async fn apply_settings(&self) -> bool {
        self.apply_settings_with(GroupCheck::AlsoSettled).await
    }

    async fn apply_settings_with(&self, check: GroupCheck) -> bool {
        let successes = [
            self.note_result(Task::Groups, &self.set_groups(check).await),
            self.note_result(Task::License, &self.fetch_license().await),
            self.note_result(Task::Issuer, &self.follow_issuer().await),
            self.note_result(Task::Rotation, &self.rotate_secrets().await),
            // Binding roles comes last, because it can take long.
            self.note_result(Task::Policies, &self.bind_roles().await),
        ];

        // A rotation needs a further round for its confirmation.
        let record = self.record();
        let is_rotating = record.rotating_clients.is_some() && record.new_secrets.is_some();
        !successes.contains(&false) && !is_rotating
    }

    fn record(&self) -> Arc<ManagementRecord> {
        Arc::clone(&self.shared.borrow().record)
    }

    /// Saves a change to disk, and then in memory.
    async fn change(&self, change: impl FnOnce(&mut ManagementRecord)) -> Result<(), Status> {
        let _guard = self.change_lock.lock().await;
        let before = self.record();
        let mut record = ManagementRecord::clone(&before);
        change(&mut record);
        if record != *before {
            self.store.save(&record).await?;
            self.shared.send_modify(|shared| shared.record = Arc::new(record));
        }
        Ok(())
    }

    /// Keeps the problem of a task for the report, and logs when it changes. Returns whether the
    /// task has succeeded.
    fn note_result(&self, task: Task, result: &Result<(), Status>) -> bool {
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
                info!(task = task.action(), "cluster management has recovered");
                shared.problems.remove(&task);
            }
            true
        });
        result.is_ok()
    }
}

/// Lets an operator tell two agents apart, even if one is the copy of the other's host.
fn instance_name(start: Timestamp) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let start = prost_types::Timestamp { nanos: 0, ..clock::to_message(start) };
    let name = format!("{} on {host} since {start}", hex::encode(entropy::bytes::<4>()));
    info!(name, "this agent's name in reports");
    name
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
