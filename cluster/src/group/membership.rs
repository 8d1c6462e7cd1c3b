//! Membership changes. All functions work on any replica.
//!
//! ```text
//!  create_join_token ─▶ secret for the new machine ─▶ join ─▶ JoinInfo ─▶ bootstrap::join
//!                                                       │           └─▶ Group::start there
//!                        observer ◀── automatically ────┘
//!                           └─▶ voter: automatically after `MembershipTimers::stabilization`
//!                               without lag, if the number of voters stays odd; or by `promote`
//! ```
//!
//! A membership request is a log entry. When it is applied it is rejected, or becomes the current
//! change, which the leader executes. There is one change at a time; a new leader continues it.
//! Calls return when the change is complete. After the deadline the change continues
//! ([`MembershipError::UnderWay`]), and [`Group::record`] contains its result.

use std::sync::Arc;
use std::time::Duration;

use muster_system::saturating_cast;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::{Group, ProposeError};
use crate::core::MembershipPolicy;
use crate::members::{
    self, Formats, GroupRecord, JoinDigest, JoinInfo, LeaderPreference, MembershipCommand,
    MembershipOutcome, MembershipRejection, MembershipRequest, Timeouts,
};
use crate::state_machine::StateMachine;
use crate::types::{ReplicaId, Timestamp};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipTimers {
    /// Maximum number of missing entries of an observer that is promoted.
    pub max_lag_entries: u64,
    /// Its maximum lag in log time.
    pub max_lag: Duration,
    /// Time for which it must stay within these limits before its automatic promotion. A requested
    /// promotion waits this long for it, then it is rejected.
    pub stabilization: Duration,
    /// A member is replaced by a new one of the same name only after this time without contact;
    /// longer than a restart.
    pub replace_after: Duration,
    /// Time after an election without automatic removals.
    pub new_leader_grace: Duration,
    /// Time after the return of a member without automatic removals.
    pub reconnect_grace: Duration,
    /// Minimum interval of removals of dead replicas.
    pub cleanup_interval: Duration,
}

impl Default for MembershipTimers {
    fn default() -> Self {
        Self {
            max_lag_entries: 1_000,
            max_lag: Duration::from_secs(1),
            stabilization: Duration::from_secs(10),
            replace_after: Duration::from_mins(1),
            new_leader_grace: Duration::from_mins(1),
            reconnect_grace: Duration::from_secs(10),
            cleanup_interval: Duration::from_hours(1),
        }
    }
}

impl MembershipTimers {
    pub(crate) fn in_ticks(self, tick: Duration) -> MembershipPolicy {
        let us = |duration: Duration| saturating_cast::<u64>(duration.as_micros());
        let ticks = |duration| us(duration).div_ceil(us(tick).max(1));
        MembershipPolicy {
            max_lag_entries: self.max_lag_entries,
            max_lag_us: us(self.max_lag),
            stabilization_ticks: ticks(self.stabilization),
            replace_after_ticks: ticks(self.replace_after),
            new_leader_grace_ticks: ticks(self.new_leader_grace),
            reconnect_grace_ticks: ticks(self.reconnect_grace),
            tick_us: us(tick),
            cleanup_interval_us: us(self.cleanup_interval),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The group rejected the request; nothing changed.
    #[error("{0}")]
    Rejected(#[from] MembershipRejection),
    /// The request was not committed, or its outcome is unknown. It can be repeated: a completed
    /// change is rejected as such.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The deadline passed during the change, which continues.
    #[error("membership change {0} is not complete yet; it continues in the background")]
    UnderWay(u64),
    #[error(
        "not every voter is known to support this: upgrade the voters, and remove or replace those \
         that are permanently down (muster replica list)"
    )]
    Unsupported,
    /// The replica stopped, or the result of the change is no longer stored.
    #[error(
        "the result of membership change {0} is no longer available; check `muster replica list`"
    )]
    ResultExpired(u64),
}

impl<M: StateMachine> Group<M> {
    /// Creates a token for one replica to join, valid for `ttl` of log time; returns its expiry.
    /// The caller chooses the secret, and the group receives only its `digest`.
    pub async fn create_join_token(
        &self,
        digest: JoinDigest,
        ttl: Duration,
        deadline: Instant,
    ) -> Result<Timestamp, MembershipError> {
        let ttl_us = saturating_cast::<u64>(ttl.as_micros());
        let outcome =
            self.request(MembershipCommand::CreateToken { digest, ttl_us }, deadline).await?;
        let MembershipOutcome::TokenCreated { expires } = outcome else {
            return Err(UNEXPECTED_RESULT);
        };
        Ok(expires)
    }

    /// Adds the replica with this join token as an observer. Idempotent for the same token, name
    /// and address; other values are rejected. An existing member with the same `name` is replaced
    /// when the new one has caught up and the old one was out of contact for
    /// [`MembershipTimers::replace_after`]. `zone` may be empty.
    pub async fn join(
        &self,
        digest: JoinDigest,
        name: &str,
        address: &str,
        zone: &str,
        deadline: Instant,
    ) -> Result<JoinInfo, MembershipError> {
        let name = name.to_owned();
        let address = address.to_owned();
        let zone = zone.to_owned();
        let command = MembershipCommand::Join { digest, name, address, zone };
        self.request_join(command, deadline).await
    }

    /// Like [`Group::join`], without a token: the operator passes the [`JoinInfo`] on. With
    /// `standby` the replica remains an observer until it is promoted. The group generates its ID.
    pub async fn add(
        &self,
        name: &str,
        address: &str,
        zone: &str,
        standby: bool,
        deadline: Instant,
    ) -> Result<JoinInfo, MembershipError> {
        let name = name.to_owned();
        let address = address.to_owned();
        let zone = zone.to_owned();
        self.request_join(
            MembershipCommand::Add { id: None, name, address, zone, standby },
            deadline,
        )
        .await
    }

    /// Promotes one or two observers to voters and waits for completion. Rejected if one lags, or,
    /// without `force`, if the number of voters would be even.
    pub async fn promote(
        &self,
        ids: &[ReplicaId],
        force: bool,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_change(MembershipCommand::Promote { ids: ids.to_vec(), force }, deadline).await
    }

    /// Removes one or two members and waits for completion. A leader first transfers leadership.
    /// Their IDs are not reused, their processes exit with [`super::EXIT_REMOVED`], and their data
    /// is kept. Rejected without `force` if the remaining voters would have no quorum in contact,
    /// or if their number would be even. The last voter cannot be removed.
    pub async fn remove(
        &self,
        ids: &[ReplicaId],
        force: bool,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_change(MembershipCommand::Remove { ids: ids.to_vec(), force }, deadline).await
    }

    /// Replaces the voter `old` by the observer `new`. Within a zone in one step; across zones
    /// `new` becomes a voter before `old` is removed.
    pub async fn replace(
        &self,
        old: ReplicaId,
        new: ReplicaId,
        force: bool,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_change(MembershipCommand::Replace { old, new, force }, deadline).await
    }

    /// Cancels the current change. Rejected during a joint configuration (checked locally, as the
    /// group may have no quorum then), and without `force` after a step was executed.
    pub async fn cancel_change(
        &self,
        change: u64,
        force: bool,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        if self.status().is_joint {
            return Err(MembershipRejection::JointConfiguration(change).into());
        }

        let command = MembershipCommand::CancelChange {
            change,
            reason: MembershipRejection::Cancelled,
            only_if_not_applied: !force,
        };
        self.request_completed(command, deadline).await
    }

    /// Sets the number of voters up to which observers are promoted automatically; 0 for the
    /// maximum.
    pub async fn set_target_voters(
        &self,
        voters: u32,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_completed(MembershipCommand::SetTargetVoters { voters }, deadline).await
    }

    /// Sets the time without contact after which a voter is replaced by an observer without lag;
    /// `None` (the default): never. Requires at least three voters and a quorum in contact. At most
    /// one per [`MembershipTimers::cleanup_interval`].
    pub async fn set_dead_cleanup(
        &self,
        silence: Option<Duration>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let us = |silence: Duration| saturating_cast::<u64>(silence.as_micros());
        self.request_completed(
            MembershipCommand::SetDeadAfter { dead_after_us: silence.map(us) },
            deadline,
        )
        .await
    }

    /// Allows log time to jump to the time of the voters' clocks, up to `until`. Required after a
    /// long outage of the whole group, or if all clocks are wrong.
    pub async fn accept_clock(
        &self,
        until: Timestamp,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_in_format_2(MembershipCommand::AcceptClock { until }, deadline).await
    }

    /// Sets the regions to which leadership moves automatically.
    pub async fn set_leader_preference(
        &self,
        preference: LeaderPreference,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_in_format_2(MembershipCommand::SetLeaderPreference(preference), deadline).await
    }

    /// Sets the timeouts of all replicas; `None` derives them from the round-trip times.
    pub async fn set_timeouts(
        &self,
        timeouts: Option<Timeouts>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_in_format_2(MembershipCommand::SetTimeouts(timeouts), deadline).await
    }

    /// Upgrades the log to the formats of this release. The caller must have checked that all voters
    /// support them, because any other member stops at this entry.
    pub async fn finalize_upgrade(&self, deadline: Instant) -> Result<(), MembershipError> {
        let formats = Formats { group: members::FORMAT, state: M::FORMAT };
        self.request_completed(MembershipCommand::RaiseFormats { formats }, deadline).await
    }

    /// If this replica defers upgrades: its first start with a release that has the current formats.
    pub fn upgrade_deferred_since(&self) -> Option<Timestamp> {
        self.inner.shared.upgrade_deferred_since
    }

    async fn request_in_format_2(
        &self,
        command: MembershipCommand,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        if self.record().formats.group < 2 {
            return Err(MembershipError::Unsupported);
        }
        self.request_completed(command, deadline).await
    }

    pub async fn set_address(
        &self,
        id: ReplicaId,
        address: &str,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request_completed(
            MembershipCommand::SetAddress { id, address: address.to_owned() },
            deadline,
        )
        .await
    }

    /// The group record as known by this replica.
    pub fn record(&self) -> Arc<GroupRecord> {
        self.inner.shared.record.borrow().clone()
    }

    pub fn watch_record(&self) -> watch::Receiver<Arc<GroupRecord>> {
        self.inner.shared.record.subscribe()
    }

    async fn request(
        &self,
        command: MembershipCommand,
        deadline: Instant,
    ) -> Result<MembershipOutcome, MembershipError> {
        let record = self.record();
        // The first request also writes the initial voters from the settings to the log.
        let initial_voters =
            if record.revision == 0 { record.initial_voters.clone() } else { Vec::new() };
        let request = MembershipRequest { initial_voters, command }.encode();
        let applied = self.propose_membership_request(request, deadline).await?;
        let outcome = MembershipOutcome::decode(&applied.reply);
        if let MembershipOutcome::Rejected(rejection) = outcome {
            Err(rejection.into())
        } else {
            Ok(outcome)
        }
    }

    async fn request_completed(
        &self,
        command: MembershipCommand,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.request(command, deadline).await.map(drop)
    }

    async fn request_join(
        &self,
        command: MembershipCommand,
        deadline: Instant,
    ) -> Result<JoinInfo, MembershipError> {
        let outcome = self.request(command, deadline).await?;
        let MembershipOutcome::Added { replica } = outcome else { return Err(UNEXPECTED_RESULT) };
        // The record contains the replica, unless it was removed since.
        let group = self.inner.shared.group;
        let removed = MembershipRejection::Removed(replica);
        self.record().join_info(group, replica).ok_or(removed.into())
    }

    async fn request_change(
        &self,
        command: MembershipCommand,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let outcome = self.request(command, deadline).await?;
        let MembershipOutcome::Started { change } = outcome else { return Err(UNEXPECTED_RESULT) };

        let mut record = self.watch_record();
        let is_running = |record: &Arc<GroupRecord>| {
            record.change.as_ref().is_some_and(|current| current.id == change)
        };
        let completed = record.wait_for(|record| !is_running(record));
        let result = match timeout_at(deadline, completed).await {
            Ok(Ok(record)) => record.finished_change(change).cloned(),
            Ok(Err(_)) => None,
            Err(_) => return Err(MembershipError::UnderWay(change)),
        };
        match result {
            Some(finished) => finished.rejection.map_or(Ok(()), |rejection| Err(rejection.into())),
            None => Err(MembershipError::ResultExpired(change)),
        }
    }
}

/// The result of another kind of request; never returned by this release.
const UNEXPECTED_RESULT: MembershipError = MembershipError::Rejected(MembershipRejection::Other);
