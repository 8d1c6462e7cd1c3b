//! The clusters whose heartbeats are refused outside a quarantine. They keep their license, so only
//! Muster can tell that they need a repair.
//!
//! The audit log has the refusals of all replicas, but names only a few IDs a minute for each host,
//! because anybody can send them. So each replica adds those that it has seen itself. No command depends
//! on this.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_log::AuditRecord;

use crate::names::check_visible;
use crate::{LogTime, State, limits};

/// pachd sends one heartbeat per hour, so this covers two of them.
const PERIOD: Duration = Duration::from_mins(135);
/// A sender is gone when its next hourly heartbeat is missing.
const SILENCE_MAX: Duration = Duration::from_mins(75);
/// A registered cluster that was heard so shortly before is not the sender of a wrong secret.
const LAST_SUCCESS_AGE_MIN: Duration = Duration::from_mins(55);
/// A cluster keeps sending, unlike somebody who has mistyped an ID.
const REPETITION_TIME_MIN: Duration = Duration::from_mins(1);
const RECORDS_READ_MAX: usize = 20_000;

#[derive(Clone, Copy, Debug)]
pub struct RefusedHeartbeats {
    pub count: u64,
    pub first: LogTime,
    pub last: LogTime,
}

/// By the ID of the cluster, with a limited size.
#[derive(Clone, Debug, Default)]
pub struct Refusals(BTreeMap<String, RefusedHeartbeats>);

impl Refusals {
    pub fn add(&mut self, id: &str, count: u64, time: LogTime) {
        if let Some(known) = self.0.get_mut(id) {
            known.count = known.count.saturating_add(count);
            known.first = known.first.min(time);
            known.last = known.last.max(time);
        } else if self.0.len() < limits::UNKNOWN_CLUSTERS_MAX && check_visible("id", id).is_ok() {
            self.0.insert(id.to_owned(), RefusedHeartbeats { count, first: time, last: time });
        }
    }

    pub fn forget_silent(&mut self, now: LogTime) {
        self.0.retain(|_, heartbeats| heartbeats.last + SILENCE_MAX >= now);
    }

    /// Both may have counted the same heartbeats.
    fn merge(&mut self, other: &Refusals) {
        for (id, heartbeats) in &other.0 {
            let counted = self.0.get(id).map_or(0, |known| known.count);
            self.add(id, heartbeats.count.saturating_sub(counted), heartbeats.first);
            self.add(id, 0, heartbeats.last);
        }
    }
}

fn refused_cluster(record: &AuditRecord) -> Option<&str> {
    if record.refusal != "ID_OR_SECRET_INVALID" || record.rpc != "/license_v2.API/Heartbeat" {
        return None;
    }
    record.resource.strip_prefix("cluster:")
}

impl State {
    /// The IDs that have recently sent heartbeats with an unknown ID or a wrong secret.
    pub fn refused_clusters(
        &self,
        seen: &Refusals,
        now: LogTime,
    ) -> BTreeMap<String, RefusedHeartbeats> {
        let records = self.audit.newest_before(u64::MAX).take(RECORDS_READ_MAX);
        let mut all = Refusals::default();
        for record in records.take_while(|record| record.time() + PERIOD >= now) {
            // A sum has the ID of only its last call, and a later time than that.
            if let Some(id) = refused_cluster(&record).filter(|_| record.count <= 1) {
                all.add(id, 1, record.time());
            }
        }
        all.merge(seen);
        all.forget_silent(now);

        let mut refused = all.0;
        for deleted in self.fleet.deleted().iter() {
            if refused.get(&*deleted.id).is_some_and(|it| it.last <= deleted.deleted_at) {
                refused.remove(&*deleted.id);
            }
        }
        refused.retain(|id, heartbeats| {
            let last_success = self.fleet.get(id).map(|it| self.fleet.last_heartbeat(it));
            let works = last_success.is_some_and(|time| {
                time != LogTime::NEVER && time + LAST_SUCCESS_AGE_MIN > heartbeats.last
            });
            !works
        });
        refused
    }

    /// How many unregistered senders seem to be real clusters: they keep sending, or this group has no
    /// clusters at all, as after the loss of its data.
    pub fn count_real_unknown_clusters(&self, seen: &Refusals, now: LogTime) -> usize {
        let is_empty = self.fleet.iter().all(|(id, cluster)| cluster.is_own_registration(id));
        let refused = self.refused_clusters(seen, now);
        let real = refused.iter().filter(|(id, heartbeats)| {
            let keeps_sending = heartbeats.first + REPETITION_TIME_MIN <= heartbeats.last;
            self.fleet.get(id).is_none() && (is_empty || keeps_sending)
        });
        real.count()
    }
}
