//! Deleted clusters. They stay in the reports of the periods in which they existed, and are the only
//! reason to take a license away.

use std::sync::Arc;

use imbl::Vector;

use super::arrivals::ArrivalRow;
use super::health::record::ClusterHealth;
use super::health::status::Status;
use super::secrets::NO_SECRET;
use super::{Cluster, Fleet, SharedCluster};
use crate::State;
use crate::level::{AppliedEntry, Feature};
use crate::limits;
use crate::secret::Digest;
use crate::time::LogTime;

#[derive(Clone, Debug)]
pub struct DeletedCluster {
    pub id: Arc<str>,
    /// Its health has only the timeline. It has no secrets if it was deleted below feature level 12.
    pub cluster: Cluster,
    /// [`Fleet::last_heartbeat`] knows only registered clusters.
    pub last_heartbeat: LogTime,
    pub deleted_at: LogTime,
}

impl DeletedCluster {
    /// A record without secrets stands for whoever has its ID.
    fn had_sender(&self, secret: &Digest) -> bool {
        let has_no_secrets = self.cluster.secret_digests() == [NO_SECRET; 2];
        has_no_secrets || self.cluster.accepts_secret(secret, self.deleted_at)
    }
}

impl State {
    /// Whether somebody has deleted the registration with this ID and secret. No command depends on it.
    pub fn is_registration_ended(&self, id: &str, secret: &Digest) -> bool {
        // An unconfirmed restore may have lost a registration that followed the deletion.
        let restored = self.quarantine.since().unwrap_or(LogTime::NEVER);
        let mut deletions = self.fleet.deleted.iter().filter(|it| *it.id == *id);
        self.fleet.get(id).is_none()
            && deletions.any(|it| it.deleted_at >= restored && it.had_sender(secret))
    }
}

#[derive(Clone, Debug, Default)]
pub struct DeletedClusters {
    /// In the order of their deletion.
    clusters: Vector<Arc<DeletedCluster>>,
    /// The latest deletion of a cluster that is no longer stored.
    pub(crate) forgotten_until: LogTime,
}

impl DeletedClusters {
    /// In the order of their deletion.
    pub fn iter(&self) -> impl Iterator<Item = &DeletedCluster> {
        self.clusters.iter().map(AsRef::as_ref)
    }

    pub fn forgotten_until(&self) -> LogTime {
        self.forgotten_until
    }

    pub(crate) fn len(&self) -> usize {
        self.clusters.len()
    }

    /// Keeps what reports and rejections need of a cluster that is deleted now.
    pub(super) fn keep(
        &mut self,
        id: &Arc<str>,
        cluster: &Cluster,
        last_heartbeat: LogTime,
        entry: AppliedEntry,
    ) {
        let now = entry.time;
        let keeps_secrets = entry.has(Feature::EndedRegistrations);
        if (last_heartbeat == LogTime::NEVER && !keeps_secrets) || cluster.is_own_registration(id) {
            return;
        }

        let mut timeline = cluster.health.timeline().clone();
        timeline.end(now);
        let cluster = Cluster {
            health: ClusterHealth::with_timeline(Status::Healthy, timeline),
            arrival_row: Some(ArrivalRow::DELETED),
            secret: if keeps_secrets { cluster.secret } else { NO_SECRET },
            other_secrets: if keeps_secrets { cluster.other_secrets.clone() } else { None },
            ..cluster.clone()
        };
        self.push(DeletedCluster { id: Arc::clone(id), cluster, last_heartbeat, deleted_at: now });
        self.trim(now);
    }

    pub(crate) fn push(&mut self, deleted: DeletedCluster) {
        self.clusters.push_back(Arc::new(deleted));
    }

    pub(crate) fn trim(&mut self, now: LogTime) {
        while let Some(oldest) = self.clusters.front() {
            let has_expired = oldest.deleted_at + limits::DELETED_CLUSTER_RETENTION < now;
            if !has_expired && self.clusters.len() <= limits::DELETED_CLUSTERS_MAX {
                return;
            }
            self.forgotten_until = self.forgotten_until.max(oldest.deleted_at);
            self.clusters.pop_front();
        }
    }
}

impl Fleet {
    pub(crate) fn keep_history<'a>(
        &mut self,
        clusters: impl IntoIterator<Item = (&'a Arc<str>, &'a SharedCluster)>,
        entry: AppliedEntry,
    ) {
        if !entry.has(Feature::YearOfHistory) {
            return;
        }
        let now = entry.time;
        // Deleting a very large fleet must not copy all of it.
        let mut clusters = clusters.into_iter();
        for (id, cluster) in clusters.by_ref().take(limits::DELETED_CLUSTERS_MAX) {
            self.deleted.keep(id, cluster, self.arrivals.of(cluster).last, entry);
        }
        if clusters.next().is_some() {
            self.deleted.forgotten_until = now;
        }
    }
}
