//! The first state of a new group: restored from a snapshot, or recovered from the only surviving
//! replica of a group that lost its quorum.

use std::time::Duration;

use muster_log::{AuditRecord, ConfirmRestore, EnrollmentToken, LostTime, Rejection, RestoreCause};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::{self, Principal};
use crate::auth::tokens::AuthToken;
use crate::command::ReplicatedCommand;
use crate::level::Feature;
use crate::rpcs::{self, Rpc};
use crate::time::LogTime;
use crate::unknown_clusters::UnknownClusters;
use crate::{State, owner};

/// Added to the log index, so that no client of the previous group sees a smaller index than
/// before, even if that group was ahead of the snapshot. A year at 1,000 entries per second.
pub const INDEX_MARGIN: u64 = 1 << 35;

/// Added to the later of the snapshot's time and the clock: the clocks of the previous group may
/// have been ahead of this one.
pub const TIME_MARGIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    pub cause: RestoreCause,
    /// First log index of the new group; greater than the state's own.
    pub index: u64,
    pub now: LogTime,
    /// Delete all tokens except root's. Otherwise those of robots and for enrollment work again
    /// after the confirmation.
    pub drop_tokens: bool,
}

impl State {
    /// Makes this the first state of a new group and starts the quarantine. Time only moves
    /// forward, so expired tokens and licenses stay expired.
    pub fn restore(&mut self, options: RestoreOptions) {
        let backup = self.time;
        let later = self.time.max(options.now);
        self.index = self.index.max(options.index);
        self.time = later + TIME_MARGIN;
        if options.drop_tokens {
            self.auth.delete_sessions();
            self.identity.delete_sessions();
            self.management.enrollment_tokens.retain(|_| false);
        }
        self.restart_lease = None;
        self.agent_handler().note_lost_id_tokens();
        self.agent_handler().record_discarded_time(backup);
        let stored_backup = self.has(Feature::RestoreChecklist).then_some(backup);
        self.unknown_clusters = UnknownClusters::default();
        self.quarantine.start(options.cause, self.time, stored_backup);
    }

    /// Ends all sessions, for the first state of a new group: the restore may have lost their revocation.
    pub fn sign_out_users(&mut self) {
        self.auth.delete_user_sessions();
        self.identity.delete_sessions();
    }

    /// The time of the unconfirmed restore that suspends older tokens. A rollback suspends none: it is
    /// noticed while the group serves, and the backup that shows it has the revocations.
    fn suspension_start(&self) -> Option<LogTime> {
        if self.quarantine.cause() == Some(RestoreCause::Rollback) {
            return None;
        }
        self.quarantine.since()
    }

    /// Whether a robot's token is older than an unconfirmed restore, which may have lost its revocation.
    /// The API refuses it, so that this holds at every feature level.
    pub fn is_token_suspended(&self, token: &AuthToken) -> bool {
        self.suspension_start().is_some()
            && token.subject.starts_with(principal::ROBOT_PREFIX)
            && self.index.saturating_sub(token.issued_index) >= INDEX_MARGIN
    }

    /// Like [`State::is_token_suspended`].
    pub fn is_enrollment_token_suspended(&self, token: &EnrollmentToken) -> bool {
        self.suspension_start().is_some_and(|start| token.created() < start)
    }

    /// The time after which an unconfirmed restore has lost all changes, if it is known.
    pub fn restored_time(&self) -> Option<LogTime> {
        if !self.quarantine.is_active() {
            return None;
        }
        let discarded_after = self.management.unconfirmed_restore().map(LostTime::after);
        self.quarantine.backup().or(discarded_after)
    }

    /// Whether this group may be a test copy beside a production that still runs: its restore is not
    /// confirmed, and no cluster has reached it. Such a group must leave production's watchdog, alerts
    /// and latest backup alone.
    pub fn may_be_copy(&self) -> bool {
        let Some(since) = self.quarantine.since() else { return false };
        let mut clusters = self.fleet.iter().filter(|(id, it)| !it.is_own_registration(id));
        clusters.all(|(_, cluster)| self.fleet.last_heartbeat(cluster) < since)
    }

    /// Whether this group has nothing but the snapshot from which it was restored. A backup of it would make
    /// that snapshot the latest one, even if the restore is then abandoned.
    pub fn is_untouched_restore(&self) -> bool {
        let Some(since) = self.quarantine.since() else { return false };
        self.quarantine.cause() == Some(RestoreCause::Snapshot)
            && self.may_be_copy()
            && !self.audit.changes_since(since).any(|record| is_change_of_data(&record))
    }
}

/// Every restore starts and joins replicas, which apply their configuration without a peer.
fn is_change_of_data(record: &AuditRecord) -> bool {
    let about_replicas = ["/muster.v1.Membership/", "/muster.v1.Replica/"];
    !record.peer.is_empty() && !about_replicas.iter().any(|service| record.rpc.starts_with(service))
}

/// Ends the quarantine: this group is production.
impl ReplicatedCommand for ConfirmRestore {
    type Owner = owner::License;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::PermissionIfAuthOn(Permission::ClusterEnterprisePause);
    const RPC: Option<Rpc> = Some(rpcs::RESTORE_CONFIRM);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("restore".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        if state.quarantine.active.take().is_some() {
            if !state.has(Feature::ListedUnknownClusters) {
                state.unknown_clusters = UnknownClusters::default();
            }
            state.agent_handler().repeat_locks();
        }
        Ok(())
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        before.quarantine.is_active()
    }
}
