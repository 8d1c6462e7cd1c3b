//! Notices that the group has a quorum again, so that the leader can resolve an alert about its loss.
//!
//! Say that `a` has paged because `b` and `c` were down, and is then replaced. Nobody is left who knows of
//! that page, because a group without a quorum stores nothing. So the leader resolves the alert whenever
//! the state shows that one may have been sent.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use muster_log::{IncidentKind, ReceiverKind, ReceiverRecord};
use muster_state::{LogTime, State};
use tokio::time::Instant;

use crate::context::ServerContext;

/// If the replica that has sent the alert still runs, it resolves the alert itself. The leader gives it
/// this long to say so, which avoids a second message.
const CLAIM_WAIT: Duration = Duration::from_secs(3);

/// An outage that has ended this shortly before the first check was ended by this replica's start.
const START_MARGIN: Duration = Duration::from_secs(5);

pub(super) struct Recovery {
    pub(super) outage_start: LogTime,
    pub(super) receivers: Vec<u64>,
}

#[derive(Default)]
pub(super) struct Recoveries {
    outages: OutageWatch,
    absences: AbsenceWatch,
    restores: RestoreWatch,
    /// With the times at which they were found.
    waiting: Vec<(Recovery, Instant)>,
}

impl Recoveries {
    /// Every replica follows the state, but only the leader of the moment gets a recovery.
    pub(super) fn take_new(&mut self, server: &ServerContext) -> Option<Recovery> {
        if !server.reader.has_caught_up() || server.config.drill {
            return None;
        }
        let alert_delay = Duration::from_secs(server.delays().quorum_alarm(0).as_secs());
        if let Some(recovery) = self.find(&server.reader.local(), alert_delay)
            && server.replica.is_leader()
        {
            self.waiting.push((recovery, Instant::now()));
        }

        // A copy has the key of its original, whose quorum may really be lost.
        if self.waiting.is_empty() || server.reader.with_local(State::may_be_copy) {
            return None;
        }
        let due = self.waiting.iter().position(|(_, found)| found.elapsed() >= CLAIM_WAIT)?;
        Some(self.waiting.remove(due).0)
    }

    /// A replica sends the alert after `alert_delay` without a quorum.
    fn find(&mut self, state: &State, alert_delay: Duration) -> Option<Recovery> {
        let now = state.time();
        let is_quarantined = state.quarantine().is_active();
        let outages_since = |time| {
            let outages = state.monitoring().outages().since("", time);
            outages.into_iter().map(|outage| outage.start..outage.end).collect()
        };

        // Each watch must see every state, even if another one has found something.
        let outage = self.outages.ended(outages_since, now, alert_delay);
        let absence = self.absences.ended(open_absences(state), now, alert_delay);
        let is_restored = self.restores.has_begun(is_quarantined);

        // A single replica has no alert to resolve, unless it is what remains of a larger group.
        let had_peers = is_quarantined || state.monitoring().members().len() > 1;
        let receivers = state.receivers().iter();
        if let Some(outage_start) = outage {
            let receivers = receivers.filter(|it| had_peers || is_read_by_people(it));
            return Some(Recovery { outage_start, receivers: receivers.map(|it| it.id).collect() });
        }

        // An alert is only possible in these cases, so a person must not get a message about it.
        let outage_start = absence.or(is_restored.then_some(now))?;
        let receivers = receivers.filter(|it| ignores_needless_resolutions(it));
        Some(Recovery { outage_start, receivers: receivers.map(|it| it.id).collect() })
    }
}

/// Finds the outages of the whole group that were long enough for an alert.
#[derive(Default)]
struct OutageWatch {
    checked_until: Option<LogTime>,
}

impl OutageWatch {
    /// The start of such an outage, if one has ended since the last call.
    fn ended(
        &mut self,
        outages_since: impl FnOnce(LogTime) -> Vec<Range<LogTime>>,
        now: LogTime,
        alert_delay: Duration,
    ) -> Option<LogTime> {
        let checked = self.checked_until.replace(now).unwrap_or(now - START_MARGIN);
        let is_new_and_long = |outage: &Range<LogTime>| {
            // The time before the group existed is stored as an outage, too.
            outage.start != LogTime::NEVER
                && outage.end > checked
                && outage.start + alert_delay <= outage.end
        };
        outages_since(checked).into_iter().find(is_new_and_long).map(|outage| outage.start)
    }
}

/// Finds the replicas and regions that were cut off for so long that they may have sent an alert.
#[derive(Default)]
struct AbsenceWatch {
    /// When the open incidents about them began.
    open: BTreeSet<LogTime>,
}

impl AbsenceWatch {
    /// The start of such an absence, if one has ended since the last call.
    fn ended(
        &mut self,
        open: BTreeSet<LogTime>,
        now: LogTime,
        alert_delay: Duration,
    ) -> Option<LogTime> {
        let earliest_ended = self.open.difference(&open).next().copied();
        self.open = open;

        // The incident opens some time after the absence has begun.
        let lasted_min = Duration::from_secs(alert_delay.as_secs() / 2);
        earliest_ended.filter(|opened| *opened + lasted_min <= now)
    }
}

fn open_absences(state: &State) -> BTreeSet<LogTime> {
    let kinds = [IncidentKind::RegionDisconnected, IncidentKind::ReplicaUnreachable];
    let open = kinds.into_iter().flat_map(|kind| state.incidents().open_of(kind));
    open.map(|incident| incident.opened()).collect()
}

/// Finds a restore, which usually follows the loss of the quorum.
#[derive(Default)]
struct RestoreWatch {
    was_quarantined: bool,
}

impl RestoreWatch {
    fn has_begun(&mut self, is_quarantined: bool) -> bool {
        let has_begun = is_quarantined && !self.was_quarantined;
        self.was_quarantined = is_quarantined;
        has_begun
    }
}

fn is_read_by_people(receiver: &ReceiverRecord) -> bool {
    let kinds = [ReceiverKind::Slack, ReceiverKind::Teams, ReceiverKind::Email];
    receiver.settings.as_ref().is_some_and(|settings| kinds.contains(&settings.kind()))
}

/// A pager and an Alertmanager ignore the resolution of an alert that is not open.
fn ignores_needless_resolutions(receiver: &ReceiverRecord) -> bool {
    let kinds = [ReceiverKind::Pagerduty, ReceiverKind::Alertmanager];
    receiver.settings.as_ref().is_some_and(|settings| kinds.contains(&settings.kind()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALERT_DELAY: Duration = Duration::from_mins(1);

    fn at(seconds: u64) -> LogTime {
        LogTime::from_seconds(seconds)
    }

    #[test]
    fn a_long_outage_is_found_once() {
        let mut watch = OutageWatch::default();
        let mut look = |now| watch.ended(|_| vec![at(900)..at(998)], at(now), ALERT_DELAY);
        assert_eq!(look(1000), Some(at(900)), "this replica's start has ended it");
        assert_eq!(look(1001), None);
    }

    #[test]
    fn an_outage_that_was_short_or_is_long_over_needs_no_resolution() {
        for outage in [at(950)..at(998), at(100)..at(900), LogTime::NEVER..at(998)] {
            let found =
                OutageWatch::default().ended(|_| vec![outage.clone()], at(1000), ALERT_DELAY);
            assert_eq!(found, None, "{outage:?}");
        }
    }

    #[test]
    fn an_absence_is_found_when_it_ends_if_it_was_long() {
        let mut watch = AbsenceWatch::default();
        let mut look = |open: &[u64], now| {
            watch.ended(open.iter().copied().map(at).collect(), at(now), ALERT_DELAY)
        };
        assert_eq!(look(&[100, 190], 200), None);
        assert_eq!(look(&[100], 201), None, "the second one was short");
        assert_eq!(look(&[], 202), Some(at(100)));
        assert_eq!(look(&[], 203), None);
    }

    #[test]
    fn each_restore_is_found_once() {
        let mut watch = RestoreWatch::default();
        let found = [true, true, false, true].map(|is_quarantined| watch.has_begun(is_quarantined));
        assert_eq!(found, [true, false, false, true]);
    }
}
