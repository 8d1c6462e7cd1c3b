//! Takes the leader's reports and the heartbeats of clusters as evidence that the group is
//! available, and records the gaps between them as outages.

use muster_log::{FleetEvent, FleetEventKind, Severity};

use crate::fleet::Fleet;
use crate::fleet::health::counts::ClusterCounts;
use crate::fleet::health::status::Status;
use crate::fleet::health::timeline::Outage;
use crate::monitoring::Monitoring;
use crate::time::LogTime;

impl Fleet {
    pub(crate) fn report_available(&mut self, term: u64, now: LogTime) {
        let is_first = self.monitoring.outages.available_until() == LogTime::NEVER;
        let Some(outage) = self.monitoring.outages.report_available(term, now) else { return };
        if is_first {
            self.all_changed();
            self.monitoring.start_own_timeline();
        } else {
            self.monitoring.record_outage(outage, &self.counts);
        }
    }
}

impl Monitoring {
    /// A heartbeat is the evidence that the group is available.
    pub(crate) fn report_heartbeat(&mut self, counts: &ClusterCounts, now: LogTime) {
        if let Some(outage) = self.outages.report_heartbeat(now) {
            self.record_outage(outage, counts);
        }
    }

    fn record_outage(&mut self, Outage { start, end }: Outage, counts: &ClusterCounts) {
        // The leader does not report without clusters, so a gap from that time needs no event.
        let mut counts = counts.groups().flat_map(|(.., group)| group.by_status());
        if !counts.any(|(status, clusters)| status != Status::Pending && clusters > 0) {
            return;
        }

        self.record_own_downtime(Outage { start, end });
        let duration = end - start;
        let (kind, severity) = if duration >= self.grace() {
            (FleetEventKind::ServerUnavailable, Severity::Info)
        } else {
            (FleetEventKind::LeaderChanged, Severity::None)
        };
        let event =
            FleetEvent { kind: kind.into(), severity: severity.into(), ..FleetEvent::default() };
        self.record_event(event.with_duration(duration));
    }
}
