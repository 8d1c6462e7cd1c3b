//! Numbers of clusters by state, region and tier, and the clusters that are not healthy.
//!
//! A *group* is one combination of region and tier. The counts are updated with each change of a
//! cluster, so that reading them needs no pass over the fleet.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::Rejection;

use super::status::Status;
use super::timeline::Liveness;
use crate::{limits, rejection};

/// The properties of a cluster that decide where it is counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CountedBy {
    pub(crate) region: Arc<str>,
    pub(crate) tier: Arc<str>,
    pub(crate) status: Status,
    pub(crate) in_maintenance: bool,
    pub(crate) muted: bool,
    /// `Up` during planned downtime.
    pub(crate) liveness: Liveness,
}

impl CountedBy {
    /// See [`GroupCounts::watched`].
    pub(crate) fn is_watched(&self) -> bool {
        self.status != Status::Pending && !self.in_maintenance && !self.muted
    }
}

/// The clusters of one region and tier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    /// In the order of [`Status::ALL`].
    by_status: [u64; Status::ALL.len()],
    /// The clusters that are LATE or worse, and not in maintenance.
    pub problems: u64,
    /// Clusters that show whether their region reaches the group: not those that are muted, silent
    /// during their maintenance, or PENDING.
    pub watched: u64,
    /// The watched clusters that are LATE or worse.
    pub watched_problems: u64,
    /// The watched clusters whose heartbeats are missing.
    pub watched_absent: u64,
    /// The watched clusters that report a failure.
    pub watched_failing: u64,
}

impl GroupCounts {
    pub fn total(&self) -> u64 {
        self.by_status.iter().sum()
    }

    pub fn of(&self, status: Status) -> u64 {
        self.by_status.get(status.rank()).copied().unwrap_or(0)
    }

    /// The most severe state first.
    pub fn by_status(&self) -> impl Iterator<Item = (Status, u64)> {
        Status::ALL.into_iter().zip(self.by_status)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterCounts {
    groups: OrdMap<(Arc<str>, Arc<str>), GroupCounts>,
    /// By the position of the state in [`Status::ALL`], then by ID. Without the states that most
    /// clusters can have for a long time: HEALTHY and PENDING.
    by_severity: OrdSet<(usize, Arc<str>)>,
}

/// Whether a cluster enters the counts or leaves them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Counting {
    Add,
    Remove,
}

impl Counting {
    fn apply(self, count: &mut u64) {
        *count = match self {
            Counting::Add => *count + 1,
            Counting::Remove => count.saturating_sub(1),
        };
    }
}

impl ClusterCounts {
    /// The counts by region and tier.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &str, &GroupCounts)> {
        self.groups.iter().map(|((region, tier), it)| (region.as_ref(), tier.as_ref(), it))
    }

    /// The IDs of clusters that are LOST, MISSING, LATE or RECOVERING, in this order, after a
    /// position.
    pub fn unhealthy_after(
        &self,
        position: Option<(Status, &str)>,
    ) -> impl Iterator<Item = (Status, &Arc<str>)> {
        let start = position.map_or((0, Arc::default()), |(it, id)| (it.rank(), Arc::from(id)));
        let is_first = position.is_none();
        let start_key = start.clone();
        self.by_severity
            .range(start..)
            .skip_while(move |key| !is_first && **key == start_key)
            .filter_map(|(rank, id)| Some((*Status::ALL.get(*rank)?, id)))
    }

    /// Whether a cluster can be in this region and tier, whose number is limited.
    pub fn check_group(&self, region: &str, tier: &str) -> Result<(), Rejection> {
        let key = (Arc::from(region), Arc::from(tier));
        if self.groups.contains_key(&key) || self.groups.len() < limits::REGION_TIERS_MAX {
            return Ok(());
        }
        Err(rejection::too_many("regions and tiers", limits::REGION_TIERS_MAX))
    }

    pub(crate) fn add(&mut self, id: &Arc<str>, cluster: CountedBy) {
        self.change(id, cluster, Counting::Add);
    }

    pub(crate) fn remove(&mut self, id: &Arc<str>, cluster: CountedBy) {
        self.change(id, cluster, Counting::Remove);
    }

    fn change(&mut self, id: &Arc<str>, cluster: CountedBy, counting: Counting) {
        let is_watched = cluster.is_watched();
        let CountedBy { region, tier, status, in_maintenance, liveness, .. } = cluster;

        let key = (region, tier);
        let group = self.groups.entry(key.clone()).or_default();
        if let Some(count) = group.by_status.get_mut(status.rank()) {
            counting.apply(count);
        }
        if status >= Status::Late && !in_maintenance {
            counting.apply(&mut group.problems);
        }
        if is_watched {
            counting.apply(&mut group.watched);
            if status >= Status::Late {
                counting.apply(&mut group.watched_problems);
            }
            if liveness == Liveness::Absent {
                counting.apply(&mut group.watched_absent);
            }
            if liveness.failure().is_some() {
                counting.apply(&mut group.watched_failing);
            }
        }
        if group.total() == 0 {
            self.groups.remove(&key);
        }

        if status > Status::Healthy {
            let entry = (status.rank(), Arc::clone(id));
            if counting == Counting::Add {
                self.by_severity.insert(entry);
            } else {
                self.by_severity.remove(&entry);
            }
        }
    }
}
