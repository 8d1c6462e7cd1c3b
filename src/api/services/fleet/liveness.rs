//! Counts and orders clusters by whether they are up, down or unknown.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1::{self, FleetCluster, LivenessCount};
use muster_state::fleet::Cluster;
use muster_state::fleet::health::status::Status as Health;
use muster_state::fleet::health::timeline::Liveness;
use muster_state::level::Feature;
use muster_state::{LogTime, State};
use muster_views::urgency::{self, ListPart, OutagePhase};

use super::cluster::{fleet_cluster, urgency};
use crate::search::Search;

/// Clusters of each liveness that a summary describes.
const TROUBLED_MAX: usize = 5;

pub(super) fn liveness_message(cluster: &Cluster, liveness: Liveness) -> v1::Liveness {
    match liveness {
        Liveness::Down(_) => v1::Liveness::Down,
        Liveness::Up if cluster.last_heartbeat != LogTime::NEVER => v1::Liveness::Up,
        Liveness::Up | Liveness::Absent | Liveness::Excused => v1::Liveness::Unknown,
    }
}

/// The liveness as of the leader's last evaluation, which a search of a million clusters can afford.
pub(super) fn evaluated_liveness(cluster: &Cluster) -> v1::Liveness {
    liveness_message(cluster, cluster.health.timeline().liveness())
}

pub(super) fn liveness_since(
    state: &State,
    cluster: &Cluster,
    liveness: Liveness,
) -> Option<LogTime> {
    let timeline = cluster.health.timeline();
    match liveness {
        Liveness::Down(_) => timeline.down_since(),
        Liveness::Absent | Liveness::Excused => {
            state.fleet().monitoring().last_report(cluster).known()
        }
        Liveness::Up => {
            timeline.periods.iter().rfind(|it| Liveness::of(it) != Liveness::Excused)?.end()
        }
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

/// The numbers of clusters, and the most urgent ones of each liveness.
pub(super) fn summarize(
    search: &Search,
    state: &State,
    now: LogTime,
) -> (Vec<LivenessCount>, Vec<FleetCluster>) {
    let fleet = state.fleet();
    let mut counts = BTreeMap::<_, u64>::new();
    let mut troubled = BTreeMap::<_, BTreeSet<_>>::new();
    for (id, cluster) in search.scan(fleet.iter()).filter(|(id, it)| !it.is_own_registration(id)) {
        let liveness = if state.has(Feature::Timelines) {
            evaluated_liveness(cluster)
        } else {
            liveness_message(cluster, fleet.monitoring().liveness(cluster, now))
        };
        let is_up = liveness == v1::Liveness::Up;
        let silenced = !is_up && fleet.monitoring().silenced_by(cluster, now).is_some();
        let recovered = outage_phase(cluster, liveness) == OutagePhase::Recovered;
        let is_new = cluster.health.status == Health::Pending && !cluster.health.overdue;
        *counts
            .entry((liveness, silenced, recovered, is_new, cluster.region(), cluster.tier()))
            .or_default() += 1;

        if recovered || !(is_up || is_new) {
            let first = troubled.entry(liveness).or_default();
            first.insert((silenced, list_part(state, cluster, now), id));
            if first.len() > TROUBLED_MAX {
                first.pop_last();
            }
        }
    }

    let counts = counts.into_iter().map(
        |((liveness, silenced, recovered, is_new, region, tier), clusters)| LivenessCount {
            liveness: liveness.into(),
            region: region.to_owned(),
            tier: tier.to_owned(),
            silenced,
            recovered,
            is_new,
            clusters,
        },
    );
    let ids = troubled.into_values().flatten().map(|(.., id)| id);
    (
        counts.collect(),
        ids.filter_map(|id| Some(fleet_cluster(state, id, fleet.get(id)?, now))).collect(),
    )
}
