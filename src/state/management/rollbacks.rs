//! Notices that all volumes of the group were restored from older disk snapshots.
//!
//! Such a *rollback* looks like a restart after a downtime, so the state remembers each *gap*: the
//! log time between the last command before an election and the first one after it. Nothing has
//! happened in a gap. Whoever has a time from within a gap
//! has therefore seen commands that the log has lost.
//!
//! ```text
//! this log   ──●──●──●┄┄┄┄┄┄┄┄┄ gap ┄┄┄┄┄┄┄┄┄●──●──►
//! lost                └──●──●──●   ◄── a backup or an agent has one of these times
//! ```
//!
//! Only a backup is a *witness* for the group. The gap then counts as discarded, and the rules of
//! [`super::restores`] and of the quarantine apply. An agent speaks only for its own cluster, which
//! keeps what it has. Logs of releases up to 0.12.0 also have agents as witnesses.

use std::time::Duration;

use muster_hooks::mutant;
use muster_log::{LostTime, RecordRollback, Rejection, RestoreCause};
use muster_types::v1::SyncRevisions;
use prost::Message as _;

use super::restores::{contains, span};
use super::{Agents, Management};
use crate::level::{AppliedEntry, Feature};
use crate::{LogTime, State, limits};

/// The shortest gap that is recorded. No group is restored and restarted faster. Revisions can be
/// slightly ahead of the log time, and so could lie within a shorter gap.
const GAP_MIN: Duration = Duration::from_millis(100);

impl Agents<'_> {
    /// Whether this log has lost the commands of that time. This state must include all acknowledged
    /// changes.
    pub(super) fn is_lost(self, time: LogTime) -> bool {
        let is_in_gap = self.management.gaps.iter().any(|gap| contains(gap, time));
        (is_in_gap || self.is_ahead(time)) && !mutant!(RollbackUnnoticed)
    }

    /// The command for a backup of this group, if the `time` of its state shows a rollback.
    pub fn rollback_seen_in_backup(self, name: &str, time: LogTime) -> Option<RecordRollback> {
        let command = RecordRollback {
            backup: name.to_owned(),
            seen_us: vec![time.as_micros()],
            ..RecordRollback::default()
        };
        if self.is_rollback_shown_by(&command) { Some(command) } else { None }
    }

    fn is_rollback_shown_by(self, witness: &RecordRollback) -> bool {
        if !self.entry.has(Feature::Rollbacks) || mutant!(RollbackUnnoticed) {
            return false;
        }
        self.management.gaps.iter().any(|gap| has_seen(witness, gap))
            || witness.seen().any(|time| self.is_ahead(time))
            || self.has_unknown_policies_ahead(witness)
    }

    /// Whether `time` is later than anything in this state. A witness is ahead until the first
    /// command after the restart, and for as long as the group's time waits for an operator after a
    /// downtime of more than a week.
    fn is_ahead(self, time: LogTime) -> bool {
        time > self.entry.time.max(self.management.revision_time())
    }

    /// Whether the witness has policies that are ahead of this state, and not yet recorded as lost.
    fn has_unknown_policies_ahead(self, witness: &RecordRollback) -> bool {
        let row = self.management.clusters.get(&witness.cluster);
        self.is_ahead(witness.policies())
            && row.is_some_and(|row| row.lost_policies() != Some(witness.policies()))
    }

    /// What an agent gets as the server's group. It changes with each rollback, like the ID after a
    /// restore, so that the agent fetches all locks again and reports those that are lost.
    pub fn group_for_agent(self, group_id: &str, received: &SyncRevisions) -> String {
        if self.is_lost(LogTime::from_micros(received.locks)) {
            return format!("{group_id}-{}", received.locks);
        }
        match self.management.counters.rollback() {
            None => group_id.to_owned(),
            Some(time) => format!("{group_id}-{}", time.as_micros()),
        }
    }
}

fn has_seen(witness: &RecordRollback, gap: &LostTime) -> bool {
    witness.seen().chain([witness.policies()]).any(|time| contains(gap, time))
}

pub(crate) fn name_of(witness: &RecordRollback) -> String {
    if witness.cluster.is_empty() {
        format!("the backup {}", witness.backup)
    } else {
        format!("the agent of {}", witness.cluster)
    }
}

/// Returns false if the command shows no rollback.
pub(crate) fn record(rollback: &RecordRollback, state: &mut State) -> Result<bool, Rejection> {
    state.require(Feature::Rollbacks)?;
    limits::check_text("cluster", &rollback.cluster, limits::TEXT_BYTES_MAX)?;
    limits::check_text("backup", &rollback.backup, limits::TEXT_BYTES_MAX)?;
    if let Some(carried_over) = &rollback.carried_over {
        state.require(Feature::OwnRows)?;
        limits::check_size(
            "carried_over",
            carried_over.encoded_len(),
            limits::CARRIED_OVER_BYTES_MAX,
        )?;
    }
    // A group that continues from a survivor has had no rollback, and only records what it has taken.
    if state.has(Feature::WithheldRoles)
        && state.quarantine.cause() == Some(RestoreCause::Survivor)
        && rollback.seen_us.is_empty()
        && let Some(carried_over) = &rollback.carried_over
    {
        state.quarantine.set_carried_over(carried_over.clone());
        return Ok(true);
    }
    // Another witness may have been faster.
    if !state.agents().is_rollback_shown_by(rollback) {
        return Ok(false);
    }

    // Policies that are ahead of the log lie in no gap, so their time is stored with the
    // cluster. A span that reached into the future would keep other agents from getting their
    // policies.
    if state.agents().has_unknown_policies_ahead(rollback) {
        state
            .agent_handler()
            .modify_managed(&rollback.cluster, |row| row.set_lost_policies(rollback.policies()));
    }

    let now = state.time;
    let has_discarded_gap = state.management.discard_gaps_seen_by(rollback, now);
    let is_new_rollback = has_discarded_gap || !state.quarantine.is_active();
    if is_new_rollback {
        state.management.publish_rollback(now);
        state.agent_handler().note_lost_id_tokens();
    }
    if !state.quarantine.is_active() {
        state.quarantine.start_after_rollback(name_of(rollback), now);
        if let Some(carried_over) = rollback.carried_over.clone() {
            state.quarantine.set_carried_over(carried_over);
        }
    }
    Ok(true)
}

impl Management {
    /// Marks the gaps from which the witness has a time as discarded, and returns whether there are
    /// any. In either case, the policies are unconfirmed afterwards.
    fn discard_gaps_seen_by(&mut self, witness: &RecordRollback, now: LogTime) -> bool {
        let gaps = std::mem::take(&mut self.gaps);
        let (lost, others): (imbl::Vector<_>, _) =
            gaps.into_iter().partition(|gap| has_seen(witness, gap));
        self.gaps = others;

        let has_lost_gap = !lost.is_empty();
        for gap in lost {
            self.discard(gap);
        }
        if self.discarded.is_empty() {
            // The empty span only says that the policies are not confirmed.
            self.discard(span(now, now));
        }
        has_lost_gap
    }

    /// Changes the result of [`Agents::group_for_agent`], so that agents fetch all locks again.
    fn publish_rollback(&mut self, now: LogTime) {
        self.next_revision(now);
        let time = self.revision_time();
        self.counters.set_rollback(time);
    }

    /// Records a gap if an election precedes the command with this index and time. A new leader
    /// first writes an entry that is no command, so an election skips an index.
    pub(crate) fn note_gap(&mut self, previous: AppliedEntry, index: u64, time: LogTime) {
        let follows_election = index > previous.index.saturating_add(1);
        let is_first_command = previous.time == LogTime::default();
        if !follows_election || is_first_command || !previous.has(Feature::Rollbacks) {
            return;
        }
        if time < previous.time + GAP_MIN {
            return;
        }

        // After a reset of the clock, the revisions stay far in the future.
        let revision = self.revision_time();
        let after = if revision < time { previous.time.max(revision) } else { previous.time };

        let gaps = &mut self.gaps;
        gaps.push_back(span(after, time));
        if gaps.len() > limits::LOG_GAPS_MAX {
            gaps.pop_front();
        }
    }
}
