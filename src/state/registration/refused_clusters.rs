//! Which of the [unknown clusters](crate::unknown_clusters) need a repair.

use std::time::Duration;

use crate::unknown_clusters::UnknownCluster;
use crate::{LogTime, State};

/// A registered cluster that was heard so shortly before is not the sender of a wrong secret.
const LAST_SUCCESS_AGE_MIN: Duration = Duration::from_mins(55);
/// A cluster keeps sending, unlike somebody who has mistyped an ID.
const REPETITION_TIME_MIN: Duration = Duration::from_mins(1);

impl State {
    /// In a quarantine, all since the restore. Otherwise those that still send, and do not work.
    pub fn refused_clusters(&self, now: LogTime) -> impl Iterator<Item = (&str, &UnknownCluster)> {
        self.unknown_clusters.iter().filter(move |(id, sender)| {
            self.quarantine.is_active() || (!sender.is_gone(now) && !self.is_settled(id, sender))
        })
    }

    fn is_settled(&self, id: &str, sender: &UnknownCluster) -> bool {
        let Some(cluster) = self.fleet.get(id) else {
            let mut deletions = self.fleet.deleted().iter();
            return deletions.any(|it| *it.id == *id && sender.last_heartbeat <= it.deleted_at);
        };
        let last_success = self.fleet.last_heartbeat(cluster).known();
        last_success.is_some_and(|time| time + LAST_SUCCESS_AGE_MIN > sender.last_heartbeat)
    }

    /// Whether an unregistered sender seems to be a real cluster: it keeps sending, or this group has no
    /// clusters at all, as after the loss of its data. A quarantine has an incident of its own.
    pub fn has_real_unknown_cluster(&self, now: LogTime) -> bool {
        let is_empty = self.fleet.iter().all(|(id, cluster)| cluster.is_own_registration(id));
        !self.quarantine.is_active()
            && self.refused_clusters(now).any(|(id, sender)| {
                let keeps_sending =
                    sender.first_heartbeat + REPETITION_TIME_MIN <= sender.last_heartbeat;
                self.fleet.get(id).is_none() && (is_empty || keeps_sending)
            })
    }
}
