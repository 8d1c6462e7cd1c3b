//! Applies an evaluation to a cluster: first its timeline, then its health and its alarm, and last its
//! events and incidents.

use muster_log::IncidentKind;

use crate::events::Event;
use crate::fleet::health::alarm::{Alarm, Stage};
use crate::level::Feature;
use crate::monitoring::Monitor;
use crate::time::LogTime;

impl Monitor<'_> {
    /// Changes the health of a cluster to what it should be now.
    pub(crate) fn update_if_changed(&mut self, id: &str, now: LogTime) {
        let Some(cluster) = self.fleet.get(id) else { return };
        let (new, _) = self.evaluator().evaluate(cluster, now);
        if new != cluster.health.evaluation() {
            self.update_health(id, None, now);
        }
    }

    /// `arrival` is the event of the heartbeat, if it has one. A heartbeat can change the problem
    /// that an incident names, even if the health stays the same.
    pub(crate) fn evaluate_after_heartbeat(&mut self, id: &str, arrival: Option<Event>) {
        if !self.entry.has(Feature::Timelines) {
            return self.record_arrival_at_level_7(id, arrival);
        }

        self.update_health(id, arrival, self.entry.time);
    }

    fn update_health(&mut self, id: &str, arrival: Option<Event>, now: LogTime) {
        if !self.entry.has(Feature::Timelines) {
            return self.update_health_at_level_7(id, now);
        }
        let Some(cluster) = self.fleet.get(id) else { return };
        let old = cluster.health.evaluation();

        // The alarm follows from the timeline, so that comes first.
        self.record_liveness(id, self.evaluator().liveness(cluster, now), now);
        let Some(cluster) = self.fleet.get(id) else { return };
        let (new, _) = self.evaluator().evaluate(cluster, now);

        if new.sets_muted {
            self.set_muted(id);
        }
        self.fleet.modify(id, |cluster| cluster.health.apply(new, now));
        self.follow_alarm(id, old.alarm, new.alarm, now);
        self.record_facts(id, arrival, old);
        if new.clears_muted {
            self.clear_muted(id);
        }
    }

    /// Acts on a change of the alarm. This precedes the cluster's incident, which may share the
    /// page of a disruption.
    fn follow_alarm(&mut self, id: &str, old: Option<Alarm>, new: Option<Alarm>, now: LogTime) {
        let paging = new.filter(|alarm| alarm.is_paging());
        let known = old.filter(|alarm| alarm.is_paging()).map(|alarm| alarm.trouble);
        if !self.entry.has(Feature::ElapsedDowntime) {
            return self.follow_alarm_at_level_8(id, if known.is_none() { paging } else { None });
        }

        if let Some(alarm) = paging {
            self.disrupt_by_outage(id, known, alarm.trouble);
        }
        match (old, new) {
            (Some(old), None) if old.stage >= Stage::Urgent => {
                self.fleet
                    .modify(id, |it| it.health.irregular.get_or_insert_default().alarm_ended = now);
            }
            (Some(old), Some(new)) if old.has_recovered && !new.has_recovered && new.is_watched => {
                self.incidents.note_relapse(IncidentKind::ClusterUnheard, id);
            }
            _ => {}
        }
    }
}
