//! The one list of a replica's problems, and what follows from it.
//!
//! ```text
//! status, state ───┐              ┌─► readiness
//! checks of actors ┼─► problems ──┼─► impairment ─► choice of the leader
//! peers' updates ──┘              ├─► update ─────► peers ─► incidents, by the leader
//!                                 └─► status, console, metrics
//! ```
//!
//! `kinds.rs` has one row for each kind of problem.

mod absences;
mod certificates;
mod clocks;
mod copies;
mod declared;
mod delays;
mod detection;
mod episodes;
mod expected_auth;
mod incidents;
mod kinds;
mod leadership;
pub mod links;
mod log_progress;
mod member;
mod problem;
mod public_address;
mod reachability;
mod readiness;
#[cfg(test)]
mod reference;
pub mod restarts;
mod rule;
mod settings;
mod states;
mod votes;
mod watch;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_cluster::group::{Group, GroupStatus};
use muster_cluster::types::{ReplicaId, Timestamp};
use muster_log::IncidentKind;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::absences::Absence;
use self::absences::Absences;
pub use self::certificates::CertificateIncidents;
pub use self::clocks::CLOCK_SKEW_MAX_MS;
pub use self::declared::Declared;
pub use self::delays::Delays;
pub use self::episodes::Episodes;
pub use self::expected_auth::{ExpectedAuth, ServingMode};
pub use self::incidents::ProblemIncidents;
pub use self::kinds::ProblemKind;
use self::links::ContactReport;
pub use self::member::{MemberHealth, SharedSettings, StateDigest};
pub use self::problem::{HealthProblem, RecordedProblem};
pub use self::public_address::{FailingRoute, PublicAddress};
pub use self::reachability::{EndpointStatus, Reachability};
use self::rule::Alarm;
pub use self::rule::{Concern, Scope, Wording};
pub use self::votes::Votes;
pub use self::watch::HealthWatch;
use crate::{Machine, Replica};

/// The line of `/healthz` after which `muster install` may replace the data key.
pub const UNUSED_KEY_LINE: &str = "data key: opens no secret";

const STILL_REPLACING: &str = "this replica has not replaced the voter of the same name yet: do not \
                               stop, empty or revert another replica";

/// The status of a replica must fit into 12 KiB, also if all connectors and receivers fail.
const PROBLEMS_PER_CHECK_MAX: usize = 12;

/// A part of the replica that looks for problems at its own pace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    AuditFile,
    Backups,
    Certificates,
    Clock,
    Configuration,
    Connectors,
    Directories,
    Drill,
    Fleet,
    Links,
    Log,
    OwnName,
    PeerAddress,
    PublicAddress,
    Receivers,
    Secrets,
    Settings,
    State,
    StoredBackups,
}

#[derive(Default)]
pub(crate) struct HealthResults {
    problems: Mutex<BTreeMap<Check, Vec<HealthProblem>>>,
    digest: Mutex<Option<StateDigest>>,
    /// Other replicas do better, which makes this one unready if that lasts.
    has_better_peers: AtomicBool,
    is_outdone: AtomicBool,
    last_unready: Mutex<Option<Instant>>,
    /// Since its start, this replica has once been ready, with proven links to the running voters.
    has_counted: AtomicBool,
    is_clock_outlier: AtomicBool,
    public_address: Mutex<PublicAddress>,
    bundle: Mutex<String>,
    reachability: Mutex<Option<Reachability>>,
    alerted_receivers: Mutex<Vec<u64>>,
    expected_auth: OnceLock<ExpectedAuth>,
    has_seen_auth: AtomicBool,
    /// Until when the last use of the root token is reported.
    root_reported_until: Mutex<Option<Instant>>,
    /// The last reported port of each peer by its name, which outlasts a partition.
    api_ports: Mutex<BTreeMap<String, u16>>,
    /// The content of this replica's last health update.
    published: Mutex<Option<MemberHealth>>,
    absences: Arc<Mutex<Absences>>,
    /// The last request through the public address while this replica could not reach that itself.
    last_public_request: Mutex<Option<Instant>>,
}

impl HealthResults {
    pub(crate) fn listen_for_shutdowns(&self, group: &Group<Machine>) {
        let absences = Arc::clone(&self.absences);
        group.on_health_update(move |id, health_update| {
            let mut peer = MemberHealth::default();
            peer.read_health_update(health_update.clone());
            if peer.has_kind(ProblemKind::Draining) {
                absences.lock().note_shutdown(id, Instant::now());
            } else {
                absences.lock().note_running(id, Instant::now());
            }
        });
    }
}

impl Replica {
    /// Replaces the problems that a check has found.
    pub fn report(&self, check: Check, problems: impl IntoIterator<Item = HealthProblem>) {
        let problems = problems.into_iter().take(PROBLEMS_PER_CHECK_MAX).collect();
        self.flags.health.problems.lock().insert(check, problems);
    }

    /// Reports a use of the root token. Returns whether it is the first one after a pause.
    pub fn report_root_token(&self, delays: Delays) -> bool {
        let now = Instant::now();
        let earlier =
            self.flags.health.root_reported_until.lock().replace(now + delays.root_session());
        earlier.is_none_or(|until| until <= now)
    }

    /// Discards a result that is out of date.
    pub fn forget(&self, check: Check) {
        self.flags.health.problems.lock().remove(&check);
    }

    /// `None` if the check has no result.
    pub fn is_failing(&self, check: Check) -> Option<bool> {
        self.flags.health.problems.lock().get(&check).map(|problems| !problems.is_empty())
    }

    /// All problems of this replica, the most important first, without those that another one causes.
    pub fn problems(&self) -> Vec<HealthProblem> {
        self.report(Check::Secrets, self.secret_problems());
        let all = self.known_problems();
        let is_caused = |problem: &HealthProblem| {
            problem.cause().is_some_and(|cause| all.iter().any(|it| it.is_same(&cause)))
        };
        all.iter().filter(|problem| !is_caused(problem)).cloned().collect()
    }

    fn known_problems(&self) -> Vec<HealthProblem> {
        let status = self.group.status();
        let mut problems = self.process_problems();
        problems.extend(detection::contact_problems(&status, self.reachability().as_ref()));
        problems.extend(detection::disk_problems(&status));
        problems.extend(copies::problems(&status, &self.group.excluded_processes()));
        problems.extend(detection::time_problem(&status));
        problems.extend(self.group.with_local(|state| self.state_problems(state)));
        problems.extend(self.flags.health.problems.lock().values().flatten().cloned());
        problems.sort();
        problems
    }

    /// Why load balancers should not send clients to this replica.
    pub fn unready_reason(&self) -> Option<HealthProblem> {
        let peers = self.peers();
        let is_outdone = self.flags.health.is_outdone.load(Ordering::Relaxed);
        let reason = readiness::unready_reason(&self.known_problems(), &peers, is_outdone);
        if reason.is_some() {
            *self.flags.health.last_unready.lock() = Some(Instant::now());
        }
        reason
    }

    /// The time since the replica was last unready, which the gRPC health service checks regularly.
    pub(crate) fn ready_time(&self) -> Duration {
        let last_unready = *self.flags.health.last_unready.lock();
        last_unready.map_or_else(|| self.identity.started.elapsed(), |at| at.elapsed())
    }

    /// Why `/readyz` fails. A replacement serves clients early, but whoever rebuilds hosts in turn
    /// takes its readiness as the signal to stop the next one.
    pub fn readiness_failure(&self) -> Option<String> {
        if let Some(problem) = self.unready_reason() {
            // A replica that its peers cannot find neither starts nor has a leader.
            let is_symptom = matches!(problem.kind, ProblemKind::Starting | ProblemKind::NoLeader);
            let address = self.flags.health.problems.lock().get(&Check::PeerAddress).cloned();
            let cause = address.into_iter().flatten().find(|_| is_symptom);
            return Some(cause.unwrap_or(problem).to_string());
        }
        let group = self.group();
        if group.record().is_replacing_voter(group.status().me) {
            return Some(STILL_REPLACING.to_owned());
        }
        None
    }

    /// Whether this replica should find out if others can take its clients.
    pub fn needs_reachability_check(&self) -> bool {
        let has_better_peers = self.flags.health.has_better_peers.load(Ordering::Relaxed);
        let is_leaderless = self.group.status().leader.is_none();
        has_better_peers || is_leaderless || self.unready_reason().is_some()
    }

    /// `None` until a search has ended, and while none is needed.
    pub fn reachability(&self) -> Option<Reachability> {
        self.flags.health.reachability.lock().clone()
    }

    pub fn set_reachability(&self, reachability: Option<Reachability>) {
        *self.flags.health.reachability.lock() = reachability;
    }

    /// Why this replica should close its shared port, so that its clients use other replicas.
    pub fn reason_to_step_aside(&self) -> Option<HealthProblem> {
        if self.is_draining() || !self.reachability()?.should_step_aside(self.name()) {
            return None;
        }
        self.unready_reason()
    }

    /// Tells the peers which revision of the installation this host has.
    pub fn set_bundle(&self, revision: String) {
        *self.flags.health.bundle.lock() = revision;
    }

    /// The names of the members by their bundles, as far as they have told one.
    pub fn members_by_bundle(&self) -> BTreeMap<String, Vec<String>> {
        let own = (self.flags.health.bundle.lock().clone(), self.name().to_owned());
        let peers =
            self.peers().into_iter().filter_map(|it| Some((it.observations?.bundle, it.name)));

        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (bundle, name) in peers.chain([own]).filter(|(bundle, _)| !bundle.is_empty()) {
            members.entry(bundle).or_default().push(name);
        }
        members
    }

    /// Whether the group has secrets, and none of them is encrypted with a key of this replica.
    pub fn has_unused_data_key(&self) -> bool {
        self.group.with_local(|state| self.code_cipher.is_unused(state))
    }

    /// Tells the peers which receivers know of the lost quorum.
    pub fn set_alerted_receivers(&self, ids: Vec<u64>) {
        *self.flags.health.alerted_receivers.lock() = ids;
    }

    /// The best guess of the real time, by which tokens of identity providers are checked. The
    /// group's time is not always that, because it follows a correction of the clocks slowly.
    pub fn real_time(&self) -> Timestamp {
        if self.flags.health.is_clock_outlier.load(Ordering::Relaxed) {
            self.time()
        } else {
            SystemClock.now()
        }
    }

    /// Whether the group counts as healthy despite the problem.
    pub(crate) fn is_notice(&self, problem: &HealthProblem) -> bool {
        let alarm = problem.kind.rule().alarm;
        if alarm == Alarm::WarningUnlessAll {
            let peers = self.peers();
            let mut voters = peers.iter().filter(|peer| peer.is_voter && peer.has_reported);
            return voters.all(|voter| voter.has(problem));
        }
        matches!(alarm, Alarm::Notice | Alarm::Forecast | Alarm::GroupEvent)
    }

    /// All other members of the group.
    pub fn peers(&self) -> Vec<MemberHealth> {
        let status = self.group.status();
        let mut peers = Vec::new();
        for other in status.members.into_iter().filter(|other| other.member.id != status.me) {
            let mut peer = MemberHealth::new(&other);
            peer.responds |= status.leader == Some(other.member.id);
            if let Some(health_update) = self.group.health_update_of(other.member.id) {
                peer.read_health_update(health_update);
                self.flags.health.api_ports.lock().insert(peer.name.clone(), peer.api_port);
            }
            peers.push(peer);
        }
        peers
    }

    /// This replica, without the results of comparisons with its peers.
    fn own_health(&self, status: &GroupStatus) -> MemberHealth {
        let me = status.members.iter().find(|own| own.member.id == status.me);
        let own = MemberHealth {
            id: status.me,
            name: self.name().to_owned(),
            ..me.map_or_default(MemberHealth::new)
        };
        let contacts = status.members.iter().map(|it| (it.member.id, it.contact));
        own.with_report(self.known_problems(), ContactReport::new(contacts))
    }

    /// Tells the peers that this replica stops on purpose. Its timers send no further health update.
    pub fn announce_shutdown(&self) {
        // A replica that stops right after its start has published nothing yet.
        let mut own = self.flags.health.published.lock().clone().unwrap_or_default();
        own.api_port = self.identity.api_port;
        own.problems = self.known_problems();
        self.publish_health(own);
    }

    fn publish_health(&self, own: MemberHealth) {
        self.group.publish_health_update(own.health_update());
        *self.flags.health.published.lock() = Some(own);
    }

    pub fn absence_of(&self, peer: ReplicaId, delays: Delays) -> Absence {
        self.flags.health.absences.lock().judge(peer, delays, Instant::now())
    }

    /// Records a shutdown that the peer has announced before this replica started.
    pub fn assume_shutdown_of(&self, peer: ReplicaId) {
        self.flags.health.absences.lock().note_shutdown(peer, Instant::now());
    }

    /// `HOST:PORT` of each member's API by its ID. The host comes from its peer address.
    pub fn api_addresses(&self) -> BTreeMap<String, String> {
        let members = self.group.status().members;
        let mut ports = self.flags.health.api_ports.lock();
        ports.retain(|name, _| members.iter().any(|it| it.member.name == *name));

        let mut addresses = BTreeMap::new();
        for member in members.iter().map(|it| &it.member) {
            let Some((host, _)) = member.address.rsplit_once(':') else { continue };
            let port = ports.get(&member.name).unwrap_or(&self.identity.api_port);
            addresses.insert(member.id.to_string(), format!("{host}:{port}"));
        }
        addresses
    }

    /// Whether an open incident says that this replica has the problem, which it forgets at a restart.
    pub fn has_incident(&self, problem: &HealthProblem) -> bool {
        let subjects = [problem.subject(Some(self.name())), problem.subject(None)];
        self.group.with_local(|state| {
            let open = |subject| state.incidents().find_open(IncidentKind::ReplicaProblem, subject);
            subjects.iter().any(|subject| open(subject).is_some())
        })
    }

    pub fn state_digest(&self) -> Option<StateDigest> {
        self.flags.health.digest.lock().clone()
    }

    pub fn set_state_digest(&self, digest: StateDigest) {
        *self.flags.health.digest.lock() = Some(digest);
    }
}
