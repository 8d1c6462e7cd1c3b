//! Counts and orders clusters by whether they are up, down or unknown.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1::{self, FleetCluster, LivenessCount};
use muster_state::fleet::Cluster;
use muster_state::fleet::health::status::Status as Health;
use muster_state::fleet::health::timeline::Liveness;
use muster_state::{LogTime, State};
use muster_views::urgency::{self, ListPart, OutagePhase};

use super::cluster::{fleet_cluster, urgency};
use crate::search::Search;

/// Clusters of each liveness that a summary describes.
const TROUBLED_MAX: usize = 5;

pub(crate) fn liveness_message(cluster: &Cluster, liveness: Liveness) -> v1::Liveness {
    match liveness {
        Liveness::Down(_) => v1::Liveness::Down,
        Liveness::Up if cluster.has_sent_heartbeat() => v1::Liveness::Up,
        Liveness::Up | Liveness::Absent | Liveness::Excused => v1::Liveness::Unknown,
    }
}

/// The liveness as of the leader's last evaluation. Counts, filters and rows all use it, so they agree,
/// and it stays as it is while there is no leader.
pub(super) fn evaluated_liveness(cluster: &Cluster) -> v1::Liveness {
    liveness_message(cluster, cluster.health.timeline().liveness())
}

pub(crate) fn liveness_since(
    state: &State,
    cluster: &Cluster,
    liveness: Liveness,
) -> Option<LogTime> {
    match liveness {
        Liveness::Down(_) => state.evaluator().outage_start(cluster),
        Liveness::Absent | Liveness::Excused => state.evaluator().last_report(cluster).known(),
        Liveness::Up => cluster.health.timeline().recovered(),
    }
}

pub(super) fn outage_phase(cluster: &Cluster, liveness: v1::Liveness) -> OutagePhase {
    let health = &cluster.health;
    if health.status == Health::Pending {
        OutagePhase::None
    } else if liveness == v1::Liveness::Down {
        OutagePhase::Down
    } else if liveness != v1::Liveness::Up {
        OutagePhase::Unknown
    } else if health.status != Health::Healthy || health.has_confirmed_outage() {
        OutagePhase::Recovered
    } else {
        OutagePhase::None
    }
}

pub(super) fn list_part(state: &State, cluster: &Cluster, now: LogTime) -> ListPart {
    urgency::of_cluster(
        urgency(state, cluster, now),
        outage_phase(cluster, evaluated_liveness(cluster)),
    )
}

/// The clusters that a summary counts together. The order of the fields is that of the response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Category<'a> {
    liveness: v1::Liveness,
    /// A silence matters only while the cluster is not up.
    is_silenced: bool,
    stage: Stage,
    region: &'a str,
    tier: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Established,
    /// Its first heartbeat is not overdue yet.
    New,
    /// It works again, but is not stable yet.
    Recovered,
}

impl<'a> Category<'a> {
    fn of(state: &State, cluster: &'a Cluster, now: LogTime) -> Category<'a> {
        let evaluator = state.evaluator();
        let liveness = evaluated_liveness(cluster);

        let stage = if outage_phase(cluster, liveness) == OutagePhase::Recovered {
            Stage::Recovered
        } else if cluster.health.status == Health::Pending && !cluster.health.overdue {
            Stage::New
        } else {
            Stage::Established
        };
        let is_silenced =
            liveness != v1::Liveness::Up && evaluator.silenced_by(cluster, now).is_some();
        Category { liveness, is_silenced, stage, region: cluster.region(), tier: cluster.tier() }
    }

    fn is_troubled(self) -> bool {
        match self.stage {
            Stage::Established => self.liveness != v1::Liveness::Up,
            Stage::New => false,
            Stage::Recovered => true,
        }
    }

    fn with_count(self, clusters: u64) -> LivenessCount {
        LivenessCount {
            liveness: self.liveness.into(),
            region: self.region.to_owned(),
            tier: self.tier.to_owned(),
            silenced: self.is_silenced,
            recovered: self.stage == Stage::Recovered,
            is_new: self.stage == Stage::New,
            clusters,
        }
    }
}

/// Sorts the most urgent cluster first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Troubled<'a> {
    is_silenced: bool,
    part: ListPart,
    id: &'a str,
}

/// The numbers of clusters, and the most urgent ones of each liveness.
pub(super) fn summarize(
    search: &Search,
    state: &State,
    now: LogTime,
) -> (Vec<LivenessCount>, Vec<FleetCluster>) {
    let fleet = state.fleet();
    let mut counts = BTreeMap::<Category<'_>, u64>::new();
    let mut troubled = BTreeMap::<v1::Liveness, BTreeSet<Troubled<'_>>>::new();
    for (id, cluster) in search.scan(fleet.iter()).filter(|(id, it)| !it.is_own_registration(id)) {
        let category = Category::of(state, cluster, now);
        *counts.entry(category).or_default() += 1;

        if category.is_troubled() {
            let part = list_part(state, cluster, now);
            let most_urgent = troubled.entry(category.liveness).or_default();
            most_urgent.insert(Troubled { is_silenced: category.is_silenced, part, id });
            if most_urgent.len() > TROUBLED_MAX {
                most_urgent.pop_last();
            }
        }
    }

    let counts = counts.into_iter().map(|(category, clusters)| category.with_count(clusters));
    let ids = troubled.into_values().flatten().map(|cluster| cluster.id);
    let clusters = ids.filter_map(|id| Some(fleet_cluster(state, id, fleet.get(id)?, now)));
    (counts.collect(), clusters.collect())
}
