//! The part of a cluster's timeline that counts towards a page.
//!
//! The rules in `paging` add up the trouble within a *window*, which is the last 15 minutes by
//! default. Each period of the timeline that counts becomes a [`Spell`].

use std::time::Duration;

use muster_log::{FleetEventKind, IncidentKind};
use muster_types::component::Component;

use crate::fleet::Cluster;
use crate::fleet::health::alarm::Trouble;
use crate::fleet::health::timeline::Liveness;
use crate::level::Feature;
use crate::monitoring::Evaluator;
use crate::time::LogTime;

/// A time in which a cluster was down or absent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spell {
    pub(crate) trouble: Trouble,
    pub(crate) start: LogTime,
    /// Only the time that has elapsed within the window.
    pub(super) length: Duration,
    pub(super) is_planned: bool,
    /// The cluster has not been up since.
    pub(super) is_current: bool,
    /// An urgent alarm has covered it, and has ended.
    pub(crate) is_settled: bool,
}

/// The length of the spells that match.
pub(super) fn total(spells: &[Spell], matches: impl Fn(&Spell) -> bool) -> Duration {
    spells.iter().filter(|spell| matches(spell)).map(|spell| spell.length).sum()
}

impl Evaluator<'_> {
    /// The spells in the window that ends at `until`, newest first.
    pub(crate) fn recent_spells(self, cluster: &Cluster, until: LogTime) -> Vec<Spell> {
        let window_start = until - self.window();
        let mut spells = Vec::new();
        let mut is_current = true;
        let mut later_start = None;

        let mut periods = cluster.health.timeline().periods.iter().rev().peekable();
        while let Some(period) = periods.next() {
            let end = period.end().unwrap_or(until).min(until);
            // The cluster was up wherever one period does not end at the start of the next.
            is_current &= period.end() == later_start;
            later_start = Some(period.start());

            let trouble = match Liveness::of(period) {
                _ if end <= window_start => break,
                // Pausing and resuming each restart pachd, and those two restarts must not add up.
                Liveness::Down(Component::Paused) => break,
                // Planned downtime counts only if the cluster has not come back from it.
                _ if period.is_planned && !is_current => continue,
                Liveness::Up | Liveness::Excused => continue,
                Liveness::Down(component) => Trouble::Down(component),
                Liveness::Absent => Trouble::Absence,
            };

            let earlier_end = periods.peek().and_then(|earlier| earlier.end());
            let start = self.spell_start(cluster, trouble, period.start(), end, earlier_end);
            let start = start.max(window_start);
            if start > end {
                continue;
            }

            let length = match trouble {
                Trouble::Absence => {
                    self.monitoring.outages.available_time(cluster.region(), start, end)
                }
                Trouble::Down(_) => end - start,
            };
            let is_settled = period.start() < cluster.health.alarm_ended();
            spells.push(Spell {
                trouble,
                start,
                length,
                is_planned: period.is_planned,
                is_current,
                is_settled,
            });
        }
        spells
    }

    /// From when the trouble of a period counts. `earlier_end` is the end of the period before it.
    fn spell_start(
        self,
        cluster: &Cluster,
        trouble: Trouble,
        start: LogTime,
        end: LogTime,
        earlier_end: Option<LogTime>,
    ) -> LogTime {
        if trouble == Trouble::Down(Component::License) {
            return start.max(self.license_expired_until());
        }

        // As for LOST, an absence counts from the last heartbeat, unless the next one was merely late.
        let interval = self.interval(cluster);
        if trouble == Trouble::Absence && end - start > interval {
            let backdated = start - interval.min(self.grace());
            return backdated.max(earlier_end.unwrap_or(LogTime::NEVER));
        }
        start
    }

    /// The troubles that have led to a confirmed outage.
    pub(crate) fn contributing_troubles(self, cluster: &Cluster) -> Vec<Trouble> {
        if !self.entry.has(Feature::ElapsedDowntime) {
            return self.contributing_troubles_at_level_8(cluster);
        }

        let mut spells = self.recent_spells(cluster, self.entry.time);
        spells.retain(|spell| !spell.is_settled);
        // A late heartbeat does not prepare anybody for the loss of the agent.
        if total(&spells, |spell| spell.trouble == Trouble::Absence) < self.confirmation_time() {
            spells.retain(|spell| spell.trouble != Trouble::Absence);
        }
        spells.iter().map(|spell| spell.trouble).collect()
    }

    /// The failure that an absent agent has reported last, if that was shortly before its absence.
    pub(crate) fn last_problem(self, cluster: &Cluster) -> Option<&str> {
        if !cluster.problem().is_empty() {
            return Some(cluster.problem());
        }
        let failure = cluster.health.timeline().last_failure()?;
        let is_recent = self.last_report(cluster) - failure.end()? < self.window();
        is_recent.then_some(failure.problem.as_str())
    }

    /// The expiry of Muster's own license has one incident for the whole fleet. Returns when that
    /// ended: `NEVER` without such an incident, and `MAX` while it is open.
    pub(crate) fn license_expired_until(self) -> LogTime {
        let mut incidents = self.incidents.of_subject(IncidentKind::License, "");
        let expired = incidents.rfind(|it| it.problem().kind() == FleetEventKind::LicenseExpired);
        let Some(incident) = expired else { return LogTime::NEVER };
        incident.resolution().map_or(LogTime::MAX, |end| end.time)
    }
}
