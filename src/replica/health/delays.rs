//! How long problems must last. The times shrink with `heartbeat-grace`; the comments give those
//! of its default, which are also the longest.

use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Delays {
    grace: Duration,
    connector_checks: Duration,
}

impl Delays {
    pub fn new(grace: Duration) -> Delays {
        Delays {
            grace: grace.min(Duration::from_mins(1)),
            connector_checks: Duration::from_mins(1),
        }
    }

    #[must_use]
    pub fn with_connector_checks(self, interval: Duration) -> Delays {
        Delays { connector_checks: interval, ..self }
    }

    /// An operator who has connectors checked more often learns of a failure sooner.
    pub(super) fn for_connectors(self) -> Delays {
        Delays::new(self.grace.min(self.connector_checks))
    }

    /// 10 s until a leader yields. Meanwhile, its peers find out whether they have the problem, too.
    pub(super) fn leadership(self) -> Duration {
        (self.grace / 6).max(Duration::from_secs(3))
    }

    /// 14 s until a partly working replica is unready. Its peers may need a timeout to find out.
    pub(super) fn readiness(self) -> Duration {
        self.leadership() + Duration::from_secs(4)
    }

    /// 30 s without a problem until it counts as ended, for leadership and incidents.
    pub(super) fn recovery(self) -> Duration {
        (self.grace / 2).max(Duration::from_secs(5))
    }

    /// 2 min until an incident, which is longer than a restart.
    pub(super) fn incident(self) -> Duration {
        (self.grace * 2).max(Duration::from_secs(10))
    }

    /// 10 min within which the bad times of a problem are added up.
    pub(super) fn window(self) -> Duration {
        5 * self.incident()
    }

    /// 5 min without a problem until it counts as ended, if it has come more than once.
    pub(super) fn steadiness(self) -> Duration {
        self.window() / 2
    }

    /// 2 min without a leader until the first replica tells the receivers. Each further `position`
    /// waits 20 s longer, and tells only those that have not been told.
    pub fn quorum_alarm(self, position: usize) -> Duration {
        self.incident() + 2 * self.leadership() * u32::try_from(position).unwrap_or(0)
    }

    /// 5 min for a replica to return after a clean shutdown.
    pub fn restart(self) -> Duration {
        self.steadiness()
    }

    /// 1 min between two checks of something that works.
    pub fn routine(self) -> Duration {
        self.grace.max(Duration::from_secs(2))
    }

    /// 15 min between two steps of a rolling change of settings.
    pub(super) fn rolling_change(self) -> Duration {
        (self.grace * 15).max(Duration::from_secs(15))
    }

    /// 15 min within which the uses of the root token belong to one incident.
    pub(super) fn root_session(self) -> Duration {
        (self.grace * 15).max(Duration::from_secs(15))
    }

    /// 5 min between two comparisons of the states.
    pub fn comparison(self) -> Duration {
        (self.grace * 5).max(Duration::from_secs(5))
    }

    /// 10 s until something that has failed is tried again.
    pub fn retry(self) -> Duration {
        (self.grace / 6).max(Duration::from_secs(1))
    }
}
