//! Takes the leader's reports and the heartbeats of clusters as evidence that the group is
//! available, and records the gaps between them as outages.

use muster_log::{FleetEventKind, Severity};

use crate::events::{Details, Event};
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Outage;
use crate::monitoring::Monitor;
use crate::time::LogTime;

impl Monitor<'_> {
    pub(crate) fn report_available(&mut self, term: u64, now: LogTime) {
        let is_first = self.monitoring.outages.available_until() == LogTime::NEVER;
        let Some(outage) = self.monitoring.outages.report_available(term, now) else { return };
        if is_first {
            self.fleet.all_changed();
            self.start_own_timeline();
        } else {
            self.record_outage(outage);
        }
    }

    /// A heartbeat is the evidence that the group is available.
    pub(crate) fn report_heartbeat(&mut self, now: LogTime) {
        if let Some(outage) = self.monitoring.outages.report_heartbeat(now) {
            self.record_outage(outage);
        }
    }

    pub(crate) fn record_outage(&mut self, Outage { start, end }: Outage) {
        // The leader does not report without clusters, so a gap from that time needs no event.
        if self.fleet.counts.groups().all(|(.., group)| group.of(Status::Pending) == group.total())
        {
            return;
        }

        self.monitoring.record_own_downtime(Outage { start, end });
        let duration = end - start;
        let event = if duration >= self.monitoring.grace() {
            Event::new(Details::Unavailable { is_declared: false }).with_severity(Severity::Info)
        } else {
            Event::new(FleetEventKind::LeaderChanged)
        };
        self.record_event(event.with_duration(duration));
    }
}
