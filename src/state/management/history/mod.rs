//! The past of the access review. A *fact*, such as a role or a membership, holds in a *scope*, which is a
//! cluster or Muster itself.
//!
//! Only changes are stored. They are read backward from the present: a fact without a change has held since the
//! history began. For a cluster's roles and groups, the present is its access report. All other facts are
//! *observed* by the leader, and the scope keeps the set of those that hold.

pub(crate) mod blocks;
pub mod facts;
mod scope;

use std::collections::{BTreeSet, BinaryHeap};
use std::time::Duration;

use imbl::OrdMap;
use muster_log::{
    AccessChange, AccessFact, AccessFactKind, AccessHistoryPart, AccessHistoryState,
    RecordAccessFacts, Rejection, UnrecordedTime,
};
use muster_types::v1::AccessFacts;

pub use self::scope::ScopeHistory;
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::fleet::Fleet;
use crate::level::{AppliedEntry, Feature};
use crate::rpcs::Rpc;
use crate::{LogTime, State, limits, owner};

/// The scope of Muster itself. No cluster has this ID.
pub const OWN_SCOPE: &str = "";
/// The leader writes at least this often, so that a longer pause shows an outage of Muster.
pub const RECORD_INTERVAL_MAX: Duration = Duration::from_mins(25);
/// Agents read their clusters only once in this time, so a shorter outage hides nothing.
pub(crate) const PAUSE_MAX: Duration = Duration::from_hours(1);

/// The changes in one part of a snapshot.
pub fn changes_in(part: &AccessHistoryPart) -> Vec<AccessChange> {
    let mut changes = part.block.as_ref().map_or_default(blocks::unpack);
    changes.extend_from_slice(&part.changes);
    changes
}

#[derive(Clone, Debug, Default)]
pub struct AccessHistory {
    state: AccessHistoryState,
    pub(crate) scopes: OrdMap<String, ScopeHistory>,
}

impl AccessHistory {
    /// None until the leader has first recorded something.
    pub fn started(&self) -> Option<LogTime> {
        self.state.started().known()
    }

    pub fn recorded(&self) -> LogTime {
        self.state.recorded()
    }

    /// The outages of Muster, and what restores have lost.
    pub fn unrecorded(&self) -> &[UnrecordedTime] {
        &self.state.unrecorded
    }

    pub fn get(&self, scope: &str) -> Option<&ScopeHistory> {
        self.scopes.get(scope)
    }

    pub fn scopes(&self) -> impl Iterator<Item = (&str, &ScopeHistory)> {
        self.scopes.iter().map(|(id, scope)| (id.as_str(), scope))
    }

    /// The changes that come from the agents' reports, with their clusters.
    pub(crate) fn reported_changes(&self) -> impl Iterator<Item = (&str, AccessChange)> {
        let is_reported = |change: &AccessChange| {
            let kind = change.fact.as_ref().map_or_default(AccessFact::kind);
            [AccessFactKind::DirectRole, AccessFactKind::AgentRole, AccessFactKind::Member]
                .contains(&kind)
        };
        let clusters = self.scopes().filter(|(id, _)| *id != OWN_SCOPE);
        clusters.flat_map(move |(id, scope)| {
            scope.changes().filter(is_reported).map(move |change| (id, change))
        })
    }

    pub(super) fn note_unrecorded(&mut self, after: LogTime, until: LogTime) {
        if self.started().is_none() || after >= until {
            return;
        }
        let all = &mut self.state.unrecorded;
        all.push(UnrecordedTime::default().with_after(after).with_until(until));
        all.sort_by_key(|it| it.after_us);
        if all.len() > limits::UNRECORDED_TIMES_MAX {
            let oldest = all.remove(0);
            if let Some(next) = all.first_mut() {
                *next = UnrecordedTime {
                    after_us: oldest.after_us,
                    until_us: next.until_us.max(oldest.until_us),
                };
            }
        }
    }

    /// Records that a cluster's report is replaced or deleted.
    pub(super) fn note_report(
        &mut self,
        cluster: &str,
        old: Option<AccessFacts>,
        new: &AccessFacts,
        entry: AppliedEntry,
    ) {
        let now = entry.time;
        let share = self.share_at_level_13(cluster);
        let Some(scope) = self.scope_mut(cluster) else { return };
        // The first report is the present, and needs no copy.
        if old.is_none() && scope.reported_from == LogTime::NEVER {
            scope.reported_from = now;
            return;
        }

        scope.reported_from = scope.reported_from.known().unwrap_or(scope.complete_from);
        let old: BTreeSet<AccessFact> = facts::of_report(&old.unwrap_or_default()).collect();
        let new: BTreeSet<AccessFact> = facts::of_report(new).collect();
        old.difference(&new).for_each(|fact| scope.push(fact.clone(), false, now));
        new.difference(&old).for_each(|fact| scope.push(fact.clone(), true, now));
        if entry.has(Feature::UncompressedHistory) {
            self.trim_to_limits();
        } else {
            scope.trim_at_level_13(share, LogTime::NEVER);
        }
    }

    fn scope_mut(&mut self, id: &str) -> Option<&mut ScopeHistory> {
        let started = self.started()?;
        Some(self.scopes.entry(id.to_owned()).or_insert_with(|| ScopeHistory::new(started)))
    }

    fn delete_expired(&mut self, expired: LogTime, fleet: &Fleet) {
        for (id, scope) in &self.scopes.clone() {
            if scope.has_only_expired(expired) && fleet.get(id).is_none() && id != OWN_SCOPE {
                self.scopes.remove(id);
            } else if scope.has_expired(expired)
                && let Some(scope) = self.scopes.get_mut(id)
            {
                while scope.has_expired(expired) {
                    scope.delete_oldest();
                }
            }
        }
    }

    fn trim_to_limits(&mut self) {
        self.trim_largest(|id| id == OWN_SCOPE, limits::OWN_HISTORY_BYTES_MAX);
        self.trim_largest(|id| id != OWN_SCOPE, limits::HISTORIES_BYTES_MAX);
    }

    /// The largest history loses its oldest block first, so a busy cluster costs quiet ones nothing.
    fn trim_largest(&mut self, is_selected: impl Fn(&str) -> bool, bytes_max: usize) {
        let selected = self.scopes.iter().filter(|(id, _)| is_selected(id));
        let mut total: usize = selected.clone().map(|(_, scope)| scope.block_bytes()).sum();
        if total <= bytes_max {
            return;
        }

        let mut sizes: BinaryHeap<(usize, String)> =
            selected.map(|(id, scope)| (scope.block_bytes(), id.clone())).collect();
        while total > bytes_max
            && let Some((bytes, id)) = sizes.pop()
            && let Some(scope) = self.scopes.get_mut(&id)
        {
            scope.delete_oldest();
            total -= bytes - scope.block_bytes();
            sizes.push((scope.block_bytes(), id));
        }
    }

    pub(super) fn record(&self) -> Option<AccessHistoryState> {
        self.started().map(|_| self.state.clone())
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = AccessHistoryPart> + Send + '_ {
        self.scopes.iter().flat_map(|(id, scope)| scope.parts(id))
    }

    pub(super) fn load(
        &mut self,
        state: Option<AccessHistoryState>,
        parts: Vec<AccessHistoryPart>,
    ) {
        if let Some(state) = state {
            self.state = state;
        }
        for part in parts {
            self.scopes.entry(part.cluster.clone()).or_default().load(part);
        }
    }

    pub(super) fn items(&self) -> usize {
        usize::from(self.started().is_some()) + self.scopes.len()
    }
}

impl ReplicatedCommand for RecordAccessFacts {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// The history is bounded, and must not have holes because a disk is nearly full.
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::AccessHistory)?;
        let entry = state.entry();
        let now = entry.time;
        let expired = now - Duration::from_secs(state.audit.retention().seconds);
        let history = &mut state.management.history;

        if now - history.recorded() > PAUSE_MAX {
            history.note_unrecorded(history.recorded(), now);
        }
        history.state.set_started(history.started().unwrap_or(now));
        history.state.set_recorded(now);
        for observed in &self.scopes {
            if let Some(scope) = history.scope_mut(&observed.cluster) {
                scope.observe(observed, now);
            }
        }

        history.state.unrecorded.retain(|it| it.until() >= expired);
        if !entry.has(Feature::UncompressedHistory) {
            history.trim_at_level_13(expired, &state.fleet);
            return Ok(());
        }
        history.delete_expired(expired, &state.fleet);
        history.trim_to_limits();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(sizes: &[(&str, u64)]) -> AccessHistory {
        let mut history = AccessHistory::default();
        history.state.set_started(LogTime::from_seconds(1));
        for &(id, changes) in sizes {
            let scope = history.scope_mut(id).unwrap();
            for number in 0..changes {
                let fact =
                    AccessFact { principal: format!("user:{number:04}"), ..AccessFact::default() };
                scope.push(fact, true, LogTime::from_seconds(1_000 + number));
            }
        }
        history
    }

    #[test]
    fn only_the_largest_histories_are_trimmed_and_only_above_the_limit() {
        let mut history = history(&[("busy", 640), ("medium", 320), ("quiet", 64), ("deleted", 1)]);
        let block = history.get("quiet").unwrap().block_bytes();
        let mut changes_within = |blocks: usize| {
            history.trim_largest(|_| true, blocks * block);
            ["busy", "medium", "quiet", "deleted"]
                .map(|id| history.get(id).unwrap().changes().count())
        };
        assert_eq!(changes_within(16), [640, 320, 64, 1]);
        assert_eq!(changes_within(12), [384, 320, 64, 1]);
        assert_eq!(changes_within(5), [128, 128, 64, 1]);
        assert_eq!(history.get("busy").unwrap().complete_from, LogTime::from_seconds(1_511));
    }
}
