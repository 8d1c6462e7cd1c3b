//! The senders of heartbeats with an unknown ID or a wrong secret. They keep their license, so only Muster
//! can tell that they need a repair. Anybody can send such heartbeats, so the list is bounded.
//!
//! Snapshot records call an unknown cluster a *stray*, and the heartbeats beyond the limit *untold*.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use muster_log::record::Kind;
use muster_log::{AgentKind, StrayRecord, StrayRecords};

use crate::level::{AppliedEntry, Feature};
use crate::snapshot::{RecordChunks, StateLoadError};
use crate::{LogTime, limits};

/// A sender is gone when its next hourly heartbeat is missing.
pub(crate) const SILENCE_MAX: Duration = Duration::from_mins(75);
/// A full list is searched for gone senders only so often, because a flood keeps it full.
const SEARCH_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, Default)]
pub struct UnknownClusters {
    by_id: OrdMap<Arc<str>, UnknownCluster>,
    pub(crate) unlisted_heartbeats: u64,
    /// When a heartbeat last found the list full, at most once in each [`SEARCH_INTERVAL`].
    found_full: LogTime,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnknownCluster {
    pub heartbeats: u64,
    /// Not known below feature level 13.
    pub first_heartbeat: LogTime,
    pub last_heartbeat: LogTime,
    /// Unspecified if only pachd has sent heartbeats, and below feature level 11.
    pub agent: AgentKind,
}

impl UnknownCluster {
    pub(crate) fn is_gone(&self, now: LogTime) -> bool {
        self.last_heartbeat + SILENCE_MAX < now
    }
}

impl UnknownClusters {
    /// Ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &UnknownCluster)> {
        self.by_id.iter().map(|(id, cluster)| (id.as_ref(), cluster))
    }

    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// The number of heartbeats of clusters beyond the limit of the list.
    pub fn unlisted_heartbeats(&self) -> u64 {
        self.unlisted_heartbeats
    }

    /// Whether a sender that has not gone yet may be missing from the list.
    pub fn is_cut(&self, now: LogTime) -> bool {
        self.unlisted_heartbeats > 0 && now <= self.found_full + SEARCH_INTERVAL + SILENCE_MAX
    }

    /// Returns whether the ID is new in the list.
    pub(crate) fn record(&mut self, entry: AppliedEntry, id: &str, agent: AgentKind) -> bool {
        let now = entry.time;
        let forgets = entry.has(Feature::ListedUnknownClusters);
        if let Some(cluster) = self.by_id.get_mut(id) {
            if forgets && cluster.is_gone(now) {
                cluster.first_heartbeat = now;
            }
            cluster.heartbeats = cluster.heartbeats.saturating_add(1);
            cluster.last_heartbeat = now;
            if agent != AgentKind::Unspecified {
                cluster.agent = agent;
            }
            return false;
        }

        if forgets && self.is_full() && self.found_full + SEARCH_INTERVAL <= now {
            self.forget_gone(now);
        }
        if self.is_full() || limits::check_text("id", id, limits::TEXT_BYTES_MAX).is_err() {
            self.unlisted_heartbeats = self.unlisted_heartbeats.saturating_add(1);
            return false;
        }
        let first_heartbeat = if forgets { now } else { LogTime::NEVER };
        let cluster = UnknownCluster { heartbeats: 1, first_heartbeat, last_heartbeat: now, agent };
        self.by_id.insert(Arc::from(id), cluster);
        true
    }

    fn is_full(&self) -> bool {
        self.by_id.len() >= limits::UNKNOWN_CLUSTERS_MAX
    }

    fn forget_gone(&mut self, now: LogTime) {
        if !self.is_cut(now) {
            self.unlisted_heartbeats = 0;
        }
        let all = std::mem::take(&mut self.by_id);
        self.by_id = all.into_iter().filter(|(_, cluster)| !cluster.is_gone(now)).collect();
        self.found_full = now;
    }

    /// Removes a cluster whose heartbeat succeeds: it is registered again.
    pub(crate) fn resolve(&mut self, id: &str) {
        if self.by_id.contains_key(id) {
            self.by_id.remove(id);
        }
    }

    pub(crate) fn records(&self, entry: AppliedEntry) -> impl Iterator<Item = Kind> + Send + '_ {
        let has_counts = entry.has(Feature::ListedUnknownClusters)
            && (self.unlisted_heartbeats > 0 || self.found_full != LogTime::NEVER);
        let counts = has_counts.then(|| StrayRecords {
            strays: Vec::new(),
            untold: self.unlisted_heartbeats,
            last_untold_us: self.found_full.as_micros(),
        });
        let strays = self.iter().map(|(id, cluster)| StrayRecord {
            id: id.to_owned(),
            beats: cluster.heartbeats,
            first_us: cluster.first_heartbeat.as_micros(),
            last_us: cluster.last_heartbeat.as_micros(),
            agent: cluster.agent.into(),
        });
        let strays =
            RecordChunks::of(strays).map(|strays| StrayRecords { strays, ..Default::default() });
        counts.into_iter().chain(strays).map(Kind::Strays)
    }

    pub(crate) fn load(&mut self, records: StrayRecords) -> Result<(), StateLoadError> {
        if records.strays.is_empty() {
            self.unlisted_heartbeats = records.untold;
            self.found_full = records.last_untold();
        }
        for record in records.strays {
            let last = self.by_id.get_max().map(|(id, _)| id.as_ref());
            if last.is_some_and(|last| last >= record.id.as_str()) {
                return Err(StateLoadError::OrderWrong("strays"));
            }
            let cluster = UnknownCluster {
                heartbeats: record.beats,
                first_heartbeat: record.first(),
                last_heartbeat: record.last(),
                agent: record.agent(),
            };
            self.by_id.insert(Arc::from(record.id.as_str()), cluster);
        }
        Ok(())
    }
}
