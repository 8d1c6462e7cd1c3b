//! Whether an observer is ready to be a voter.
//!
//! Every member reports its formats, disk health and clock to the leader with every heartbeat. The
//! reports are not replicated, so every new leader collects them again.

use std::fmt;

use raft::{ProgressState, StateRole};

use super::message::{Kind, MemberHealthReport};
use super::{Core, Output};
use crate::disk::DiskHealth;
use crate::members::{Formats, MAX_VOTERS, MemberRecord, MemberRole, MembershipRejection};
use crate::types::{ReplicaId, Timestamp};

/// Why a member is not ready to vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotReady {
    /// The leader received nothing from the member for two heartbeat intervals.
    NoContact,
    ReceivingSnapshot,
    MissingEntries(u64),
    /// The lag in microseconds of log time; `None` if the member's next entry is compacted.
    TimeLag(Option<u64>),
    NoHealthReport,
    UnsupportedFormats {
        its: Formats,
        /// The formats that the group uses.
        ours: Formats,
    },
    Disk(DiskHealth),
    /// The member must stay an observer, which the group record does not say yet.
    UnrecordedRole,
}

impl NotReady {
    pub(super) fn rejection(self, replica: ReplicaId) -> MembershipRejection {
        match self {
            Self::UnsupportedFormats { .. } => MembershipRejection::UnsupportedFormats(replica),
            Self::Disk(health) => MembershipRejection::Disk { replica, health },
            Self::UnrecordedRole => MembershipRejection::ObserverOnly(replica),
            Self::NoContact
            | Self::ReceivingSnapshot
            | Self::MissingEntries(_)
            | Self::TimeLag(_)
            | Self::NoHealthReport => MembershipRejection::NotCaughtUp(replica),
        }
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoContact => f.write_str("the leader receives no messages from it"),
            Self::ReceivingSnapshot => f.write_str("it is receiving a snapshot"),
            Self::MissingEntries(lag) => write!(f, "it lacks {lag} log entries"),
            Self::TimeLag(Some(us)) => write!(f, "its log is {} ms behind", us / 1000),
            Self::TimeLag(None) => f.write_str("it lacks entries that are already compacted"),
            Self::NoHealthReport => f.write_str("it has not reported its disk health yet"),
            Self::UnsupportedFormats { its, ours } => write!(
                f,
                "its release supports the formats {its}, but the group uses {ours}: upgrade it"
            ),
            Self::Disk(health) => write!(f, "its disk {health}"),
            Self::UnrecordedRole => PromotionBlocker::ObserverOnly.fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromotionBlocker {
    NotReady(NotReady),
    Stabilizing {
        /// Remaining ticks.
        ticks: u64,
    },
    Standby,
    ObserverOnly,
    /// The observer replaces a member of the same name that may still reconnect.
    ReplacesMember {
        old: ReplicaId,
        role: MemberRole,
        new: ReplicaId,
        /// Remaining microseconds of silence.
        remaining_us: u64,
    },
    TargetReached,
    EvenVoters,
    /// Nothing blocks the observer: it is promoted next, or another change is in progress.
    InProgress,
}

impl fmt::Display for PromotionBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady(problem) => problem.fmt(f),
            Self::Stabilizing { .. } => f.write_str("it has not been ready for long enough"),
            Self::ObserverOnly => f.write_str("it runs with --role observer"),
            Self::Standby => f.write_str("it is a standby: promote it manually"),
            Self::ReplacesMember { old, role, new, remaining_us } => {
                let seconds = remaining_us.div_ceil(1_000_000);
                write!(
                    f,
                    "it replaces replica {old} of the same name if that one stays unreachable for \
                     {seconds} s more; to do it now: `muster replica "
                )?;
                match role {
                    MemberRole::Voter => write!(f, "replace {old} {new}`"),
                    MemberRole::Observer => write!(f, "remove {old}`"),
                }
            }
            Self::TargetReached => f.write_str("the target number of voters is reached"),
            Self::EvenVoters => f.write_str(
                "the number of voters would be even: add one more replica; promoting it with \
                 --force tolerates no more failures, and two voters lose the quorum if either stops",
            ),
            Self::InProgress => f.write_str("it will be promoted next"),
        }
    }
}

impl Core {
    pub(super) fn send_health_report(&self, out: &mut Vec<Output>) {
        let me = self.config.me;
        if !self.ticks.is_multiple_of(self.heartbeat_ticks()) {
            return;
        }
        let Some(to) = self.leadership.leader.filter(|leader| *leader != me) else { return };

        let report = MemberHealthReport {
            is_observer_only: self.config.placement.is_observer_only,
            round_trip_us: self.longest_round_trip(),
            reaches_quorum: self.config.probe_ticks > 0 && self.reaches_quorum(),
            impairment: self.impairment.0,
            defers_upgrade: self.config.defers_upgrade,
            ..MemberHealthReport::new(self.supported_formats(), self.disk, self.now.wall)
        };
        out.push(Output::control(to, Kind::HealthReport(report)));
    }

    pub(super) fn handle_health_report(&mut self, from: ReplicaId, report: MemberHealthReport) {
        if self.node.raft.state == StateRole::Leader && self.membership.conf.contains(from) {
            self.controller.record_health_report(from, report);
            if let Some(clock) = report.clock {
                // The report has taken up to one round trip, which is no difference of the clocks.
                let delay_max = self.round_trips.latest(from).unwrap_or(0);
                let clock = self.now.wall.0.clamp(clock, clock.saturating_add(delay_max));
                self.clock.set_peer_clock(from, Timestamp(clock), self.now);
            }
        }
    }

    pub(super) fn readiness_problem(&self, id: ReplicaId, now: Timestamp) -> Option<NotReady> {
        self.replication_problem(id, now).or_else(|| self.health_problem(id))
    }

    fn health_problem(&self, id: ReplicaId) -> Option<NotReady> {
        let Some(report) = self.controller.health_report(id) else {
            return Some(NotReady::NoHealthReport);
        };
        let its = report.formats();
        let ours = self.membership.record.formats;
        if !its.supports(ours) {
            return Some(NotReady::UnsupportedFormats { its, ours });
        }
        if report.is_observer_only && self.membership.record.check_may_vote(id).is_ok() {
            return Some(NotReady::UnrecordedRole);
        }
        let disk = report.disk();
        (disk != DiskHealth::Healthy).then_some(NotReady::Disk(disk))
    }

    pub(super) fn replication_problem(&self, id: ReplicaId, now: Timestamp) -> Option<NotReady> {
        let raft = &self.node.raft;
        let policy = self.config.membership_policy;
        let Some(peer) = raft.prs().get(id.0) else { return Some(NotReady::NoContact) };
        if !self.has_just_responded(id) {
            return Some(NotReady::NoContact);
        }
        if peer.state == ProgressState::Snapshot {
            return Some(NotReady::ReceivingSnapshot);
        }

        let lag = raft.raft_log.last_index().saturating_sub(peer.matched);
        if lag >= policy.max_lag_entries {
            return Some(NotReady::MissingEntries(lag));
        }

        // The oldest missing entry determines the time lag.
        if lag == 0 {
            return None;
        }
        if peer.matched + 1 < self.node.store().first() {
            return Some(NotReady::TimeLag(None));
        }
        let stamp = self.node.store().timestamp_at(peer.matched + 1);
        let behind = stamp.map_or(0, |stamp| now.0.saturating_sub(stamp.0));
        (behind >= policy.max_lag_us).then_some(NotReady::TimeLag(Some(behind)))
    }

    pub(super) fn promotion_blocker(&self, record: &MemberRecord) -> Option<PromotionBlocker> {
        let id = record.member.id;
        if self.node.raft.state != StateRole::Leader || self.membership.conf.votes(id) {
            return None;
        }

        if record.placement.is_observer_only {
            return Some(PromotionBlocker::ObserverOnly);
        }
        if let Some(problem) = self.controller.not_ready(id) {
            return Some(PromotionBlocker::NotReady(problem));
        }
        let stabilization_ticks = self.config.membership_policy.stabilization_ticks;
        let ready_ticks = self.controller.ticks_ready(id, self.ticks).unwrap_or(0);
        if ready_ticks < stabilization_ticks {
            return Some(PromotionBlocker::Stabilizing {
                ticks: stabilization_ticks - ready_ticks,
            });
        }
        if record.is_standby {
            return Some(PromotionBlocker::Standby);
        }

        let namesake = record.replaces.and_then(|old| self.membership.record.members.get(&old));
        match namesake {
            Some(old) => Some(self.replacement_blocker(old, id)),
            None => Some(self.voter_count_blocker()),
        }
    }

    fn replacement_blocker(&self, old: &MemberRecord, new: ReplicaId) -> PromotionBlocker {
        let role = old.role;
        let old = old.member.id;
        let tick_us = self.config.membership_policy.tick_us;
        let remaining_us = self.ticks_until_replaceable(old).saturating_mul(tick_us);
        if remaining_us == 0 {
            return PromotionBlocker::InProgress;
        }
        PromotionBlocker::ReplacesMember { old, role, new, remaining_us }
    }

    fn voter_count_blocker(&self) -> PromotionBlocker {
        let voters = self.membership.conf.voters.len();
        let more = if voters.is_multiple_of(2) { 1 } else { 2 };
        if voters + more > self.target_voters() {
            return PromotionBlocker::TargetReached;
        }
        if self.promotable().count() >= more {
            PromotionBlocker::InProgress
        } else {
            PromotionBlocker::EvenVoters
        }
    }

    pub(super) fn target_voters(&self) -> usize {
        match self.membership.record.target_voters as usize {
            0 => MAX_VOTERS,
            target => target.min(MAX_VOTERS),
        }
    }
}
