//! The rules of feature level 9.

use crate::LogTime;
use crate::fleet::attributes::Attributes;
use crate::fleet::health::timeline::{Liveness, Timeline};

impl Attributes {
    /// Ends only one maintenance: the caller's newest, or else the newest of all.
    pub(crate) fn end_maintenance_at_level_9(&mut self, caller: &str, now: LogTime) {
        let running = self.silences.iter().filter(|it| it.is_maintenance && it.is_running(now));
        let ended = running
            .max_by_key(|it| (it.author.is_empty() || it.author == caller, it.start()))
            .cloned();
        self.silences.retain(|it| Some(it) != ended.as_ref());
    }
}

impl Timeline {
    /// An outage of Muster that follows the trouble counts as time in which the cluster has worked.
    pub(crate) fn recovered_at_level_9(&self) -> Option<LogTime> {
        self.periods.iter().rfind(|period| Liveness::of(period) != Liveness::Excused)?.end()
    }
}
