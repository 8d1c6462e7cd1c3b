//! Quarantine after a restore.
//!
//! The previous group may have registered clusters or changed their secrets after the snapshot.
//! Until an operator confirms the restore, heartbeats with an unknown ID or secret get a temporary
//! error: *invalid ID or secret* would deactivate the cluster's enterprise features.

use std::sync::Arc;

use imbl::OrdMap;
use muster_log::record::Kind;
use muster_log::{
    AuditRecord, ConfirmRestore, QuarantineRecord, Rejection, RestoreCause, StrayRecord,
    StrayRecords, reply,
};
use muster_pachyderm::auth_v2::Permission;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::{DONE, ReplicatedCommand};
use crate::snapshot::{RecordChunks, StateLoadError};
use crate::time::LogTime;
use crate::{State, limits};

#[derive(Clone, Debug, Default)]
pub struct Quarantine {
    active: Option<ActiveQuarantine>,
}

#[derive(Clone, Debug)]
struct ActiveQuarantine {
    cause: RestoreCause,
    /// Empty unless the cause is a rollback.
    witness: String,
    since: LogTime,
    unknown_clusters: OrdMap<Arc<str>, UnknownCluster>,
    unlisted_heartbeats: u64,
}

/// A cluster that sent heartbeats with an unknown ID or secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnknownCluster {
    pub heartbeats: u64,
    pub last_heartbeat: LogTime,
}

impl Quarantine {
    /// Whether a restore is not confirmed yet.
    pub fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Source of the restored state; none without a quarantine.
    pub fn cause(&self) -> Option<RestoreCause> {
        self.active.as_ref().map(|watch| watch.cause)
    }

    /// What has shown that the volumes went back in time; empty for any other restore.
    pub fn witness(&self) -> &str {
        self.active.as_ref().map_or("", |watch| &watch.witness)
    }

    /// Time of the restore; none without a quarantine.
    pub fn since(&self) -> Option<LogTime> {
        self.active.as_ref().map(|watch| watch.since)
    }

    /// The unknown clusters, ordered by ID.
    pub fn unknown_clusters(&self) -> impl Iterator<Item = (&str, &UnknownCluster)> {
        let strays = self.active.iter().flat_map(|watch| watch.unknown_clusters.iter());
        strays.map(|(id, cluster)| (id.as_ref(), cluster))
    }

    pub fn len(&self) -> usize {
        self.active.as_ref().map_or(0, |watch| watch.unknown_clusters.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of heartbeats of clusters beyond the limit of the list.
    pub fn unlisted_heartbeats(&self) -> u64 {
        self.active.as_ref().map_or(0, |watch| watch.unlisted_heartbeats)
    }

    pub(super) fn start(&mut self, cause: RestoreCause, since: LogTime) {
        self.active = Some(ActiveQuarantine {
            cause,
            witness: String::new(),
            since,
            unknown_clusters: OrdMap::new(),
            unlisted_heartbeats: 0,
        });
    }

    pub(super) fn start_after_rollback(&mut self, witness: String, since: LogTime) {
        self.start(RestoreCause::Rollback, since);
        if let Some(active) = &mut self.active {
            active.witness = witness;
        }
    }

    /// Records a heartbeat with an unknown ID or secret. Returns false without a quarantine.
    pub(super) fn record_unknown(&mut self, id: &str, now: LogTime) -> bool {
        let Some(watch) = &mut self.active else { return false };
        if let Some(cluster) = watch.unknown_clusters.get_mut(id) {
            cluster.heartbeats = cluster.heartbeats.saturating_add(1);
            cluster.last_heartbeat = now;
        } else if watch.unknown_clusters.len() < limits::UNKNOWN_CLUSTERS_MAX
            && limits::check_text("id", id, limits::TEXT_BYTES_MAX).is_ok()
        {
            watch
                .unknown_clusters
                .insert(Arc::from(id), UnknownCluster { heartbeats: 1, last_heartbeat: now });
        } else {
            watch.unlisted_heartbeats = watch.unlisted_heartbeats.saturating_add(1);
        }
        true
    }

    /// Removes a cluster whose heartbeat succeeds: it is registered again, and confirming the
    /// restore does not deactivate it.
    pub(super) fn resolve(&mut self, id: &str) {
        if let Some(watch) = &mut self.active
            && watch.unknown_clusters.contains_key(id)
        {
            watch.unknown_clusters.remove(id);
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let head = self.active.as_ref().map(|watch| {
            Kind::Quarantine(QuarantineRecord {
                cause: watch.cause.into(),
                since_us: watch.since.as_micros(),
                untold: watch.unlisted_heartbeats,
                witness: watch.witness.clone(),
            })
        });
        let strays = self.active.iter().flat_map(|watch| watch.unknown_clusters.iter());
        let strays = strays.map(|(id, cluster)| StrayRecord {
            id: id.as_ref().to_owned(),
            beats: cluster.heartbeats,
            last_us: cluster.last_heartbeat.as_micros(),
        });
        let strays = RecordChunks::of(strays).map(|strays| Kind::Strays(StrayRecords { strays }));
        head.into_iter().chain(strays)
    }

    pub(super) fn load(&mut self, record: &QuarantineRecord) {
        self.active = Some(ActiveQuarantine {
            cause: record.cause(),
            witness: record.witness.clone(),
            since: record.since(),
            unknown_clusters: OrdMap::new(),
            unlisted_heartbeats: record.untold,
        });
    }

    pub(super) fn load_unknown_clusters(
        &mut self,
        records: StrayRecords,
    ) -> Result<(), StateLoadError> {
        let watch = self.active.as_mut().ok_or(StateLoadError::FieldDamaged("quarantine"))?;
        for record in records.strays {
            let last = watch.unknown_clusters.get_max().map(|(id, _)| id.as_ref());
            if last.is_some_and(|last| last >= record.id.as_str()) {
                return Err(StateLoadError::OrderWrong("strays"));
            }
            let cluster =
                UnknownCluster { heartbeats: record.beats, last_heartbeat: record.last() };
            watch.unknown_clusters.insert(Arc::from(record.id.as_str()), cluster);
        }
        Ok(())
    }
}

impl State {
    /// Whether this group may be a test copy beside a production that still runs: its restore is not
    /// confirmed, and no cluster has reached it. Such a group must leave production's watchdog, alerts
    /// and latest backup alone.
    pub fn may_be_copy(&self) -> bool {
        let Some(since) = self.quarantine.since() else { return false };
        let mut clusters = self.fleet.iter().filter(|(id, it)| !it.is_own_registration(id));
        clusters.all(|(_, cluster)| cluster.last_heartbeat < since)
    }

    /// Whether this group has nothing but the snapshot from which it was restored. A backup of it would make
    /// that snapshot the latest one, even if the restore is then abandoned.
    pub fn is_untouched_restore(&self) -> bool {
        let Some(since) = self.quarantine.since() else { return false };
        self.quarantine.cause() == Some(RestoreCause::Snapshot)
            && self.may_be_copy()
            && !self.audit.changes_since(since).any(is_change_of_data)
    }
}

/// Every restore starts and joins replicas, which apply their configuration without a peer.
fn is_change_of_data(record: &AuditRecord) -> bool {
    let about_replicas = ["/muster.v1.Membership/", "/muster.v1.Replica/"];
    !record.peer.is_empty() && !about_replicas.iter().any(|service| record.rpc.starts_with(service))
}

/// Ends the quarantine: from now on, heartbeats with an unknown ID or secret are rejected.
impl ReplicatedCommand for ConfirmRestore {
    const ACCESS: AccessRule = AccessRule::PermissionIfAuthOn(Permission::ClusterEnterprisePause);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("restore".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        if state.quarantine.active.take().is_some() {
            state.repeat_locks();
        }
        Ok(DONE)
    }

    fn has_effect(&self, before: &State, _: &State) -> bool {
        before.quarantine.is_active()
    }
}
