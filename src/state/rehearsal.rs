//! Dry runs: changes of a copy of the state, which is never stored.

use muster_log::command::Kind;
use muster_log::{Caller, Command, Rejection};

use crate::fleet::Cluster;
use crate::fleet::health::record::LastSilence;
use crate::level::Feature;
use crate::{LogTime, State};

impl State {
    /// A copy on which commands are tried at `now`.
    #[must_use]
    pub fn for_rehearsal(&self, now: LogTime) -> State {
        let mut copy = self.clone();
        copy.index = self.index.saturating_add(1);
        copy.time = self.time.max(now);
        copy.fleet.start_entry(copy.index);
        copy
    }

    /// Authorizes and executes a command as [`State::apply`] does, without an audit record.
    pub fn rehearse(&mut self, caller: &Caller, kind: Kind) -> Result<(), Rejection> {
        let command =
            Command { caller: Some(caller.clone()), kind: Some(kind), ..Command::default() };
        self.handle(&command).map(drop)
    }

    /// Updates the health and the incidents of a cluster, as the leader does soon after a change.
    pub fn rehearse_evaluation(&mut self, id: &str) {
        if !self.has(Feature::Incidents) {
            return;
        }

        // A plan must also name the incidents that open once the grace period after a silence is over.
        let has_last_silence =
            |cluster: &Cluster| cluster.health.last_silence() != LastSilence::None;
        if self.has(Feature::GraceAfterSilences) && self.fleet.get(id).is_some_and(has_last_silence)
        {
            self.fleet.modify(id, |cluster| cluster.health.forget_last_silence());
        }

        let now = self.time;
        self.monitor().update_if_changed(id, now);
    }
}
