//! The availability of Muster itself. Its `outages` are kept only for as long as they can excuse a
//! heartbeat, so reports need a timeline, as for a cluster.

use std::sync::Arc;

use muster_log as log;
use muster_log::{Downtime, DowntimeCause};

use crate::monitoring::Monitoring;
use crate::monitoring::availability::timeline::Timeline;
use crate::monitoring::muster_health::own_outages::{GAP_MAX, Outage};
use crate::time::LogTime;

const PROBLEM: &str = "Muster was stopped or had no quorum";

impl Monitoring {
    /// `None` until a leader has reported that the group is available, and before feature level 8.
    pub fn own_timeline(&self) -> Option<&Timeline> {
        self.own_timeline.as_deref()
    }

    /// Starts the timeline with the last evidence that the group is available, unless it has started.
    pub(crate) fn start_own_timeline(&mut self) {
        let known_since = self.outages.available_until();
        if self.own_timeline.is_none() && known_since != LogTime::NEVER {
            self.own_timeline = Some(Arc::new(Timeline { known_since, ..Timeline::default() }));
        }
    }

    pub(crate) fn record_own_downtime(&mut self, outage: Outage) {
        // Around an election, only the time between two reports is known, which is mostly not downtime.
        let is_election = outage.duration() <= GAP_MAX && outage.duration() < self.grace();
        if is_election {
            return;
        }

        let Some(timeline) = self.own_timeline.as_mut().map(Arc::make_mut) else { return };
        timeline.begin(Downtime {
            start_us: outage.start.as_micros(),
            cause: DowntimeCause::Problem.into(),
            problem: PROBLEM.to_owned(),
            ..Downtime::default()
        });
        timeline.end(outage.end);
    }
}

pub(crate) fn to_record(timeline: &Timeline) -> log::Timeline {
    let Timeline { periods, days, known_since } = timeline.clone();
    log::Timeline { periods, days, known_since_us: known_since.as_micros() }
}

pub(crate) fn load(record: log::Timeline) -> Arc<Timeline> {
    let log::Timeline { periods, days, known_since_us } = record;
    Arc::new(Timeline { periods, days, known_since: LogTime::from_micros(known_since_us) })
}
