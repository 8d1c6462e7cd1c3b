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

    /// 15 min between two steps of a rolling change of settings.
    pub(super) fn rolling_change(self) -> Duration {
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
