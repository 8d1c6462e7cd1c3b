//! The availability of Muster itself. Its `outages` are kept only for as long as they can excuse a
//! heartbeat, so reports need a timeline, as for a cluster.
//!
//! Muster is down while it is stopped or has no quorum, and while its public address fails. A
//! *witness* is a cluster whose trouble confirms a failure of that address.

use std::sync::Arc;
use std::time::Duration;

use muster_log::{self as log, Downtime, DowntimeCause, IncidentKind};
use muster_types::component::Component;

use super::own_outages::GAP_MAX;
use crate::fleet::health::timeline::{Liveness, Outage, Timeline};
use crate::level::Feature;
use crate::monitoring::{Monitor, Monitoring};
use crate::time::LogTime;

const PROBLEM: &str = "Muster was stopped or had no quorum";
const ADDRESS_PROBLEM: &str = "Muster did not work at its public address";

/// The labels of the replicas' problems that keep clients from using the public address.
const ADDRESS_PROBLEMS: [&str; 2] = ["public_address_failing", "public_certificate_invalid"];
/// A cluster whose trouble began longer before the incident says nothing about the address.
const WITNESS_LEAD_MAX: Duration = Duration::from_mins(15);
/// The clusters that are examined, which limits the time for one entry.
const WITNESSES_MAX: usize = 1000;

impl Monitoring {
    /// `None` until a leader has reported that the group is available, and before feature level 8.
    pub fn own_timeline(&self) -> Option<&Timeline> {
        self.own_timeline.as_deref()
    }

    pub(crate) fn record_own_downtime(&mut self, outage: Outage) {
        // Around an election, only the time between two reports is known, which is mostly not
        // downtime.
        let is_election = outage.duration() <= GAP_MAX && outage.duration() < self.grace();
        if is_election {
            return;
        }

        let Some(timeline) = self.own_timeline.as_mut().map(Arc::make_mut) else { return };
        timeline.begin(own_downtime(outage.start, PROBLEM));
        timeline.end(outage.end);
    }
}

impl Monitor<'_> {
    /// Starts the timeline with the last evidence that the group is available, unless it has
    /// started.
    pub(crate) fn start_own_timeline(&mut self) {
        if !self.entry.has(Feature::YearOfHistory) {
            return;
        }

        let known_since = self.monitoring.outages.available_until();
        if self.monitoring.own_timeline.is_none() && known_since != LogTime::NEVER {
            self.monitoring.own_timeline =
                Some(Arc::new(Timeline { known_since, ..Timeline::default() }));
        }
    }

    /// Counts Muster as down while its public address fails, and the clusters confirm that.
    pub(crate) fn record_address_outage(&mut self) {
        if !self.entry.has(Feature::ElapsedDowntime) {
            return;
        }

        let start = self.address_outage_start();
        let now = self.entry.time;
        let Some(timeline) = &mut self.monitoring.own_timeline else { return };
        match (start, timeline.current()) {
            (Some(start), None) => {
                Arc::make_mut(timeline).begin(own_downtime(start, ADDRESS_PROBLEM));
            }
            (None, Some(_)) => Arc::make_mut(timeline).end(now),
            (Some(_), Some(_)) | (None, None) => (),
        }
    }

    /// When the current outage of the public address began, if clusters confirm one.
    fn address_outage_start(&self) -> Option<LogTime> {
        let problems = self.incidents.open_of(IncidentKind::ReplicaProblem);
        let about_address = problems.filter(|incident| {
            let label = incident.problem().details.problem_label();
            label.is_some_and(|label| ADDRESS_PROBLEMS.contains(&label))
        });
        let opened = about_address.map(|it| it.opened()).min()?;
        self.first_witnessed_trouble(opened)
    }

    /// The start of the earliest trouble that confirms an incident which was `opened` at this time.
    /// The replicas may only be unable to reach their own address. So a cluster must blame its
    /// issuer, or most of those whose heartbeats are due must be silent.
    fn first_witnessed_trouble(&self, opened: LogTime) -> Option<LogTime> {
        let mut blaming = Vec::new();
        let mut silent = Vec::new();
        let mut working = 0;
        for (_, cluster) in
            self.fleet.iter().filter(|(id, it)| !it.is_own_registration(id)).take(WITNESSES_MAX)
        {
            let Some(period) = cluster.health.timeline().current() else {
                working +=
                    usize::from(cluster.has_agent() || self.fleet.last_heartbeat(cluster) > opened);
                continue;
            };
            match Liveness::of(period) {
                _ if period.is_planned || period.start() < opened - WITNESS_LEAD_MAX => (),
                Liveness::Down(component) if component.may_be(Component::Issuer) => {
                    blaming.push(period.start());
                }
                Liveness::Absent => silent.push(period.start()),
                Liveness::Up | Liveness::Down(_) | Liveness::Excused => (),
            }
        }

        if silent.len() <= working {
            silent.clear();
        }
        blaming.into_iter().chain(silent).min()
    }
}

fn own_downtime(start: LogTime, problem: &str) -> Downtime {
    let downtime = Downtime {
        cause: DowntimeCause::Problem.into(),
        problem: problem.to_owned(),
        ..Downtime::default()
    };
    downtime.with_start(start)
}

pub(crate) fn to_record(timeline: &Timeline) -> log::Timeline {
    let Timeline { periods, days, known_since } = timeline.clone();
    log::Timeline { periods, days, known_since_us: known_since.as_micros() }
}

pub(crate) fn load(record: log::Timeline) -> Arc<Timeline> {
    let log::Timeline { periods, days, known_since_us } = record;
    Arc::new(Timeline { periods, days, known_since: LogTime::from_micros(known_since_us) })
}
