//! One pod of the model, and the status that its replica reports.

use muster_proto::v1::{ReplicaStatus, Report};
use muster_state::LogTime;

use super::scenario::{Breakage, Revision};

pub(super) const LEADER: &str = "leader";

pub(super) struct Pod {
    pub(super) name: String,
    pub(super) release: usize,
    pub(super) ordinal: usize,
    pub(super) revision: Revision,
    pub(super) breakage: Option<Breakage>,
    /// These may be in the future.
    pub(super) starts_at: u64,
    pub(super) votes_at: u64,
    pub(super) stop: Option<Stop>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// `was_passed_over`: the group could have done without it, or has let a later voter go first.
    Waiting { deadline: u64, was_passed_over: bool },
    /// Its peers cannot see yet that it stops.
    HasTurn { until: u64 },
}

impl Pod {
    pub(super) fn runs(&self, now: u64) -> bool {
        now >= self.starts_at && self.breakage != Some(Breakage::NeverStarts)
    }

    pub(super) fn votes(&self, now: u64) -> bool {
        self.runs(now) && now >= self.votes_at
    }

    pub(super) fn is_ready(&self, now: u64) -> bool {
        self.votes(now) && self.breakage.is_none()
    }

    pub(super) fn has_turn(&self) -> bool {
        matches!(self.stop, Some(Stop::HasTurn { .. }))
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        match self.stop? {
            Stop::Waiting { deadline, .. } => Some(deadline),
            Stop::HasTurn { .. } => None,
        }
    }

    pub(super) fn pass_over(&mut self) {
        if let Some(Stop::Waiting { was_passed_over, .. }) = &mut self.stop {
            *was_passed_over = true;
        }
    }

    pub(super) fn report(&self, now: u64) -> Report {
        let status = || ReplicaStatus {
            leader: if self.votes(now) { LEADER.to_owned() } else { String::new() },
            unready: !self.is_ready(now),
            uptime_ms: Some((now - self.starts_at) * 1000),
            ready_ms: Some(if self.is_ready(now) { (now - self.votes_at) * 1000 } else { 0 }),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pod_revision: format!("{:?}", self.revision),
            stop_deadline: self.deadline().and_then(|at| LogTime::from_seconds(at).to_proto()),
            ..ReplicaStatus::default()
        };
        Report {
            id: self.name.clone(),
            name: self.name.clone(),
            voter: true,
            status: self.runs(now).then(status),
            ..Report::default()
        }
    }
}
