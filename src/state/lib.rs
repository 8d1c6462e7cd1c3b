//! The replicated state machine. It is deterministic: no IO, clock, randomness, async or logging.
//!
//! [`State::apply`] applies one committed command and returns its reply. Commands, replies and
//! records are the messages of `muster.log.v1`.
//!
//! The state consists of *subjects*. Each may use only those that precede it here:
//!
//! ```text
//! rejection limits secret level owner texts names versions role_changes selector access rpcs
//! license enterprise quarantine unknown_clusters auth audit server_info restart_lease
//! fleet events incidents notifications monitoring
//! identity management people directory provider
//! access_facts lasting_changes registration idempotency restore carry_over
//! changes clock_reset rehearsal comparison invariants
//! ```
//!
//! A command belongs to the last subject that it needs. Rules that several commands share borrow
//! only their parts of the state, through a view such as [`monitoring::Evaluator`] or a handler
//! such as `monitoring::Monitor`.
//!
//! Four modules know all subjects: [`command`] dispatches the commands, [`snapshot`] stores the
//! state, `parts` makes the views and handlers, and `earlier_levels` has the rules of earlier
//! releases. Today's rules call it where a feature level is missing, and a few of their types have a field for it.

pub mod access;
mod access_facts;
pub mod audit;
pub mod auth;
pub mod carry_over;
mod changes;
mod clock_reset;
pub mod command;
mod comparison;
pub mod directory;
mod earlier_levels;
pub mod enterprise;
pub mod events;
pub mod fleet;
pub mod idempotency;
pub mod identity;
pub mod incidents;
pub mod invariants;
mod lasting_changes;
pub mod level;
pub mod license;
pub mod limits;
pub mod management;
pub mod monitoring;
mod names;
pub mod notifications;
pub mod owner;
mod parts;
pub mod people;
pub mod provider;
pub mod quarantine;
mod registration;
mod rehearsal;
pub mod rejection;
mod restart_lease;
pub mod restore;
mod role_changes;
pub mod rpcs;
pub mod secret;
pub mod selector;
pub mod server_info;
pub mod snapshot;
pub mod texts;
pub mod unknown_clusters;
pub mod versions;

use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::command::Kind;
use muster_log::{
    AuditRecord, Command, LicenseState, Rejection, RejectionKind, Reply, RoleChange, reply,
};

use self::audit::AuditLog;
use self::audit::command_records::RecordPolicy;
use self::auth::AuthState;
use self::auth::principal::Principal;
use self::directory::Directories;
use self::enterprise::Enterprise;
use self::events::EventLog;
use self::fleet::Fleet;
use self::idempotency::{IdempotencyCache, IdempotentRequest};
use self::identity::IdentityState;
use self::incidents::Incidents;
use self::level::{AppliedEntry, Feature};
use self::license::StoredLicense;
use self::management::Management;
use self::monitoring::Monitoring;
use self::notifications::Receivers;
use self::quarantine::Quarantine;
use self::registration::clusters::is_first_registration;
use self::server_info::ServerInfo;
use self::unknown_clusters::UnknownClusters;
pub use muster_log::time;

pub use self::time::LogTime;

/// The replicated state. Cloning is O(1); a clone is a consistent view.
#[derive(Clone, Debug)]
pub struct State {
    level: u32,
    index: u64,
    time: LogTime,
    licensing: StoredLicense,
    fleet: Fleet,
    events: EventLog,
    incidents: Incidents,
    monitoring: Monitoring,
    enterprise: Enterprise,
    server: ServerInfo,
    idempotency_cache: IdempotencyCache,
    auth: AuthState,
    identity: IdentityState,
    quarantine: Quarantine,
    unknown_clusters: UnknownClusters,
    audit: AuditLog,
    receivers: Receivers,
    management: Management,
    directories: Directories,
    restart_lease: Option<Arc<muster_log::RestartLease>>,
    /// It is not stored, and no rule depends on it.
    to_compare: Option<Arc<State>>,
}

impl Default for State {
    fn default() -> State {
        State {
            level: level::OLDEST,
            index: 0,
            time: LogTime::default(),
            licensing: StoredLicense::default(),
            fleet: Fleet::default(),
            events: EventLog::default(),
            incidents: Incidents::default(),
            monitoring: Monitoring::default(),
            enterprise: Enterprise::default(),
            server: ServerInfo::default(),
            idempotency_cache: IdempotencyCache::default(),
            auth: AuthState::default(),
            identity: IdentityState::default(),
            quarantine: Quarantine::default(),
            unknown_clusters: UnknownClusters::default(),
            audit: AuditLog::default(),
            receivers: Receivers::default(),
            management: Management::default(),
            directories: Directories::default(),
            restart_lease: None,
            to_compare: None,
        }
    }
}

enum CommandOutcome {
    Executed(reply::Kind),
    /// A command with the same request ID was executed before; this is its cached response.
    Repeated(reply::Kind),
}

impl State {
    /// Applies a committed command. `time` is the leader's timestamp; if it is earlier than the
    /// last one, the last one is used instead.
    pub fn apply(&mut self, command: &Command, index: u64, time: LogTime) -> Reply {
        self.management.note_gap(self.entry(), index, time);
        self.index = index;
        self.time = self.time.max(time);
        self.release_compared_state();
        self.fleet.start_entry(index);
        let at = self.entry();
        let outcome = self.execute_audited(command);
        self.audit.flush_ended_window(at);
        Reply { kind: Some(outcome.unwrap_or_else(reply::Kind::Rejected)) }
    }

    fn execute_audited(&mut self, command: &Command) -> Result<reply::Kind, Rejection> {
        let at = self.entry();

        // The audit record is prepared first, because the command may revoke the caller's token.
        let event = audit::command_records::record_of(self, command);
        let before = if event.is_some() { self.copy_for_audit(command) } else { None };

        let settings = self.watched_settings();
        let outcome = self.handle(command);
        self.agent_handler().note_changed_settings(&settings);
        self.delivery_handler().route_incidents();

        if let Some(event) = event {
            let (policy, roles) = match (before, &outcome, &command.kind) {
                (Some(before), Ok(CommandOutcome::Executed(done)), Some(kind)) => (
                    command::record_policy(kind, &before, self, done),
                    command::role_changes(kind, &before, self),
                ),
                _ => (RecordPolicy::Always, None),
            };
            self.record_audit_event(at, event, (policy, roles), command, &outcome);
        }
        outcome.map(|(CommandOutcome::Executed(kind) | CommandOutcome::Repeated(kind))| kind)
    }

    /// A copy of the state shows whether the command has changed anything. It is made only if
    /// needed: while it exists, each change copies nodes of the maps, which takes most of the time.
    fn copy_for_audit(&self, command: &Command) -> Option<State> {
        if !self.has(Feature::AggregatedRepetitions) || is_first_registration(command) {
            return None;
        }
        Some(self.clone())
    }

    fn record_audit_event(
        &mut self,
        at: AppliedEntry,
        event: AuditRecord,
        (policy, roles): (RecordPolicy, Option<Vec<RoleChange>>),
        command: &Command,
        outcome: &Result<CommandOutcome, Rejection>,
    ) {
        match outcome {
            Ok(CommandOutcome::Executed(reply::Kind::GrantEnded(_)))
                if self.has(Feature::DetailedAudit) =>
            {
                self.audit.record_rejection(at, event, audit::REUSED);
            }
            Ok(CommandOutcome::Executed(_)) if provider::totp::is_wrong_code(command) => {
                self.audit.record_rejection(at, event, audit::TOTP_WRONG);
            }
            Ok(CommandOutcome::Executed(done)) if !audit::command_records::has_no_record(done) => {
                self.audit.record_roles(at, event, policy, roles);
            }
            // Already in the audit log.
            Ok(CommandOutcome::Executed(_) | CommandOutcome::Repeated(_)) => (),
            Err(rejection) => {
                self.audit.record_rejection(at, event, audit::rejection_name(rejection.kind()));
            }
        }
    }

    fn handle(&mut self, command: &Command) -> Result<CommandOutcome, Rejection> {
        let kind = command
            .kind
            .as_ref()
            .ok_or_else(|| rejection::new(RejectionKind::CommandIncomplete))?;
        let authorized =
            self.authorize_caller(command.caller.as_ref(), command::access_rule(kind), self.time);
        let principal = if mutant!(ApplyUnchecked) {
            authorized.unwrap_or(Principal::Unauthenticated)
        } else {
            authorized?
        };
        if matches!(principal, Principal::TokenOwner(_)) {
            self.auth.mark_root_used(command.caller.as_ref());
        }
        command::check_names(kind, self)?;
        if command.planned_request.is_some() {
            self.require(Feature::PlannedRequests)?;
        }

        let Some(request) = IdempotentRequest::of(command)? else {
            let done = command::execute(kind, self, &principal)?;
            self.replace_earlier_token(command, &done);
            return Ok(CommandOutcome::Executed(done));
        };
        self.execute_once(kind, &principal, request)
    }

    /// Executes a command that has a request ID, or returns the cached reply of its first execution.
    fn execute_once(
        &mut self,
        kind: &Kind,
        principal: &Principal,
        request: IdempotentRequest,
    ) -> Result<CommandOutcome, Rejection> {
        if let Some(cached) = self.idempotency_cache.find(&request)? {
            let reply = cached.reply.kind.clone();
            let at = cached.at;
            let reply = reply.ok_or_else(|| rejection::new(RejectionKind::CommandIncomplete))?;
            let is_renewed =
                matches!(kind, Kind::AddCluster(it) if self.renew_generated_secret(it, at));
            return Ok(if is_renewed {
                CommandOutcome::Executed(reply)
            } else {
                CommandOutcome::Repeated(reply)
            });
        }

        let done = command::execute(kind, self, principal)?;
        let reply = Reply { kind: Some(done.clone()) };
        if !mutant!(RequestForgotten) {
            self.idempotency_cache.insert(request, &reply, self.time);
        }
        Ok(CommandOutcome::Executed(done))
    }

    fn entry(&self) -> AppliedEntry {
        AppliedEntry { index: self.index, time: self.time, level: self.level }
    }

    pub fn index(&self) -> u64 {
        self.index
    }

    pub fn time(&self) -> LogTime {
        self.time
    }

    /// Whether there is neither a license nor a cluster, as in a new group.
    pub fn is_empty(&self) -> bool {
        self.licensing.record().is_none() && self.fleet.is_empty()
    }

    pub fn licensing(&self) -> &StoredLicense {
        &self.licensing
    }

    /// NONE, ACTIVE or EXPIRED at `now`, or at the last command's time if that is later.
    pub fn license_state(&self, now: LogTime) -> LicenseState {
        self.licensing.state(now.max(self.time))
    }

    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    pub fn events(&self) -> &EventLog {
        &self.events
    }

    pub fn monitoring(&self) -> &Monitoring {
        &self.monitoring
    }

    pub fn incidents(&self) -> &Incidents {
        &self.incidents
    }

    pub fn enterprise(&self) -> &Enterprise {
        &self.enterprise
    }

    /// The server's own enterprise state at `now`, or at the last command's time if that is later.
    pub fn enterprise_state(&self, now: LogTime) -> LicenseState {
        self.enterprise.state(now.max(self.time))
    }

    pub fn server(&self) -> &ServerInfo {
        &self.server
    }

    pub fn unknown_clusters(&self) -> &UnknownClusters {
        &self.unknown_clusters
    }

    pub fn quarantine(&self) -> &Quarantine {
        &self.quarantine
    }

    pub fn auth(&self) -> &AuthState {
        &self.auth
    }

    pub fn identity(&self) -> &IdentityState {
        &self.identity
    }

    pub fn audit(&self) -> &AuditLog {
        &self.audit
    }

    /// Receivers of notifications.
    pub fn receivers(&self) -> &Receivers {
        &self.receivers
    }

    pub fn management(&self) -> &Management {
        &self.management
    }
}
