//! Quarantine after a restore.
//!
//! It lasts until an operator confirms that this group is production. The previous group may have
//! registered clusters or changed their secrets after the snapshot, so the quarantine lists the senders
//! of heartbeats with an unknown ID or secret, and how each gets its secret.
//!
//! Snapshot records call such an unknown cluster a *stray*, and the heartbeats beyond the limit of
//! the list *untold*.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::record::Kind;
use muster_log::{AgentKind, QuarantineRecord, RestoreCause, StrayRecord, StrayRecords};

use crate::limits;
use crate::snapshot::{RecordChunks, StateLoadError};
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct Quarantine {
    pub(crate) active: Option<ActiveQuarantine>,
}

#[derive(Clone, Debug)]
pub(crate) struct ActiveQuarantine {
    cause: RestoreCause,
    /// Empty unless the cause is a rollback.
    witness: String,
    since: LogTime,
    /// The time of the restored state; none after a rollback, and below feature level 11.
    backup: Option<LogTime>,
    unknown_clusters: OrdMap<Arc<str>, UnknownCluster>,
    unlisted_heartbeats: u64,
}

/// A cluster that sent heartbeats with an unknown ID or secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnknownCluster {
    pub heartbeats: u64,
    pub last_heartbeat: LogTime,
    /// Unspecified if only pachd has sent heartbeats, and below feature level 11.
    pub agent: AgentKind,
}

impl Quarantine {
    /// Whether a restore is not confirmed yet.
    pub fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Source of the restored state; none without a quarantine.
    pub fn cause(&self) -> Option<RestoreCause> {
        self.active.as_ref().map(|active| active.cause)
    }

    /// What has shown that the volumes went back in time; empty for any other restore.
    pub fn witness(&self) -> &str {
        self.active.as_ref().map_or("", |active| &active.witness)
    }

    /// Time of the restore; none without a quarantine.
    pub fn since(&self) -> Option<LogTime> {
        self.active.as_ref().map(|active| active.since)
    }

    pub(super) fn backup(&self) -> Option<LogTime> {
        self.active.as_ref()?.backup
    }

    /// The unknown clusters, ordered by ID.
    pub fn unknown_clusters(&self) -> impl Iterator<Item = (&str, &UnknownCluster)> {
        let unknown = self.active.iter().flat_map(|active| active.unknown_clusters.iter());
        unknown.map(|(id, cluster)| (id.as_ref(), cluster))
    }

    pub fn unknown_count(&self) -> usize {
        self.active.as_ref().map_or(0, |active| active.unknown_clusters.len())
    }

    /// Number of heartbeats of clusters beyond the limit of the list.
    pub fn unlisted_heartbeats(&self) -> u64 {
        self.active.as_ref().map_or(0, |active| active.unlisted_heartbeats)
    }

    pub(super) fn start(&mut self, cause: RestoreCause, since: LogTime, backup: Option<LogTime>) {
        self.active = Some(ActiveQuarantine {
            cause,
            witness: String::new(),
            since,
            backup,
            unknown_clusters: OrdMap::new(),
            unlisted_heartbeats: 0,
        });
    }

    pub(super) fn start_after_rollback(&mut self, witness: String, since: LogTime) {
        self.start(RestoreCause::Rollback, since, None);
        if let Some(active) = &mut self.active {
            active.witness = witness;
        }
    }

    /// Records a heartbeat with an unknown ID or secret. Returns false without a quarantine.
    pub(super) fn record_unknown(&mut self, id: &str, agent: AgentKind, now: LogTime) -> bool {
        let Some(active) = &mut self.active else { return false };
        if let Some(cluster) = active.unknown_clusters.get_mut(id) {
            cluster.heartbeats = cluster.heartbeats.saturating_add(1);
            cluster.last_heartbeat = now;
            if agent != AgentKind::Unspecified {
                cluster.agent = agent;
            }
        } else if active.unknown_clusters.len() < limits::UNKNOWN_CLUSTERS_MAX
            && limits::check_text("id", id, limits::TEXT_BYTES_MAX).is_ok()
        {
            let cluster = UnknownCluster { heartbeats: 1, last_heartbeat: now, agent };
            active.unknown_clusters.insert(Arc::from(id), cluster);
        } else {
            active.unlisted_heartbeats = active.unlisted_heartbeats.saturating_add(1);
        }
        true
    }

    /// Removes a cluster whose heartbeat succeeds: it is registered again.
    pub(super) fn resolve(&mut self, id: &str) {
        if let Some(active) = &mut self.active
            && active.unknown_clusters.contains_key(id)
        {
            active.unknown_clusters.remove(id);
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let head = self.active.as_ref().map(|active| {
            Kind::Quarantine(QuarantineRecord {
                cause: active.cause.into(),
                since_us: active.since.as_micros(),
                untold: active.unlisted_heartbeats,
                witness: active.witness.clone(),
                backup_us: active.backup.map_or(0, LogTime::as_micros),
            })
        });
        let unknown = self.active.iter().flat_map(|active| active.unknown_clusters.iter());
        let unknown = unknown.map(|(id, cluster)| StrayRecord {
            id: id.as_ref().to_owned(),
            beats: cluster.heartbeats,
            last_us: cluster.last_heartbeat.as_micros(),
            agent: cluster.agent.into(),
        });
        let unknown = RecordChunks::of(unknown).map(|strays| Kind::Strays(StrayRecords { strays }));
        head.into_iter().chain(unknown)
    }

    pub(super) fn load(&mut self, record: &QuarantineRecord) {
        self.active = Some(ActiveQuarantine {
            cause: record.cause(),
            witness: record.witness.clone(),
            since: record.since(),
            backup: (record.backup_us != 0).then(|| LogTime::from_micros(record.backup_us)),
            unknown_clusters: OrdMap::new(),
            unlisted_heartbeats: record.untold,
        });
    }

    pub(super) fn load_unknown_clusters(
        &mut self,
        records: StrayRecords,
    ) -> Result<(), StateLoadError> {
        let active = self.active.as_mut().ok_or(StateLoadError::FieldDamaged("quarantine"))?;
        for record in records.strays {
            let last = active.unknown_clusters.get_max().map(|(id, _)| id.as_ref());
            if last.is_some_and(|last| last >= record.id.as_str()) {
                return Err(StateLoadError::OrderWrong("strays"));
            }
            let cluster = UnknownCluster {
                heartbeats: record.beats,
                last_heartbeat: record.last(),
                agent: record.agent(),
            };
            active.unknown_clusters.insert(Arc::from(record.id.as_str()), cluster);
        }
        Ok(())
    }
}
