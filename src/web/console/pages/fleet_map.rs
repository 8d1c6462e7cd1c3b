//! All clusters at a glance, by region. The more clusters there are, the less space each one gets.

use std::collections::BTreeMap;

use askama::Template;
use muster_proto::v1::{ClusterUrgency, Liveness, LivenessCount};
use muster_state::fleet::tiers::is_production;
use muster_views::cluster::{Cluster, Flag};
use muster_views::condition::LIVENESSES;

use super::cluster_condition::{condition, heading};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Badge, Tone, cluster_url, count, number};

/// Clusters that get a tile with their name.
const TILES_MAX: u64 = 60;
/// Clusters that get a square with a link. More of them are one bar for each region.
pub(super) const SQUARES_MAX: u32 = 2000;
/// Of more regions than this, the map shows the ones with the most severe problems.
const REGIONS_MAX: usize = 24;
/// A bar is 1000 wide, and a single cluster must be visible in it.
const BAR_PART_MIN: u64 = 4;
/// Bytes of an ID that a square may repeat twice.
const SQUARE_ID_BYTES_MAX: usize = 64;

#[derive(Template)]
#[template(path = "console/fleet_map.html")]
pub(super) struct FleetMap {
    display: Display,
    regions: Vec<Region>,
    omitted: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Display {
    Tiles,
    Squares,
    Bar,
}

struct Region {
    name: String,
    url: String,
    total: String,
    /// The most severe state first.
    parts: Vec<Part>,
    clusters: Vec<Tile>,
}

struct Part {
    tone: Tone,
    text: String,
    url: String,
    bar_start: u64,
}

struct Tile {
    id: String,
    url: String,
    state: Badge,
    detail: String,
}

impl FleetMap {
    /// `clusters` is the whole fleet, the most severe first. It is empty if the fleet is too large.
    pub(super) fn new(
        context: &RequestContext,
        counts: &[LivenessCount],
        clusters: &[Cluster],
    ) -> FleetMap {
        let total: u64 = counts.iter().map(|part| part.clusters).sum();
        let has_short_ids = clusters.iter().all(|cluster| cluster.id.len() <= SQUARE_ID_BYTES_MAX);
        let display = if total <= TILES_MAX {
            Display::Tiles
        } else if !clusters.is_empty() && has_short_ids {
            Display::Squares
        } else {
            Display::Bar
        };
        let clusters = if display == Display::Bar { &[] } else { clusters };

        let by_region = counts_by_region(counts);
        let regions = by_region.iter().take(REGIONS_MAX).map(|(name, counts)| {
            let members = clusters.iter().filter(|cluster| cluster.region == *name);
            let tiles = members.map(|cluster| Tile::new(context, cluster, display));
            Region::new(name, counts, tiles.collect())
        });
        FleetMap {
            display,
            regions: regions.collect(),
            omitted: by_region.len().saturating_sub(REGIONS_MAX),
        }
    }
}

/// Each region with its number of clusters in each of [`LIVENESSES`], the most severe problems first.
fn counts_by_region(counts: &[LivenessCount]) -> Vec<(&str, [u64; LIVENESSES.len()])> {
    let mut by_region: BTreeMap<&str, [u64; LIVENESSES.len()]> = BTreeMap::new();
    for part in counts {
        let sums = by_region.entry(&part.region).or_default();
        for (sum, (liveness, _)) in sums.iter_mut().zip(LIVENESSES) {
            if liveness == part.liveness() {
                *sum += part.clusters;
            }
        }
    }

    let critical = counts.iter().filter(|part| {
        is_production(&part.tier)
            && part.liveness() != Liveness::Up
            && !part.silenced
            && !part.is_new
    });
    let critical: Vec<&str> = critical.map(|part| part.region.as_str()).collect();

    // Only the kinds of problems decide the order, so that regions do not jump with each change.
    let mut regions: Vec<_> = by_region.into_iter().collect();
    regions.sort_by_key(|(name, [down, unknown, _])| {
        (!critical.contains(name), *down == 0, *unknown == 0, name.is_empty())
    });
    regions
}

impl Region {
    fn new(name: &str, counts: &[u64], clusters: Vec<Tile>) -> Region {
        let total: u64 = counts.iter().sum();
        let filter = if name.is_empty() { ("selector", "!region") } else { ("region", name) };
        let mut parts = Vec::new();
        let mut bar_start = 0;
        for ((liveness, _), clusters) in
            LIVENESSES.into_iter().zip(counts).filter(|(_, clusters)| **clusters > 0)
        {
            let Badge { tone, text } = Badge::of_liveness(liveness);
            let word = text.to_lowercase();
            parts.push(Part {
                tone,
                text: format!("{} {word}", number(*clusters)),
                url: url("/console/clusters", &[filter, ("state", &word)]),
                bar_start: bar_start.min(1000 - BAR_PART_MIN),
            });

            bar_start += (clusters * 1000 / total).max(BAR_PART_MIN);
        }
        Region {
            name: if name.is_empty() { "No region" } else { name }.to_owned(),
            url: url("/console/clusters", &[filter]),
            total: count(total, "cluster"),
            parts,
            clusters,
        }
    }
}

impl Tile {
    fn new(context: &RequestContext, cluster: &Cluster, display: Display) -> Tile {
        let state = badge_with_incidents(cluster);
        let mut parts = Vec::new();
        if display == Display::Tiles {
            let condition = condition(context, cluster);
            parts.push(heading(&condition.summary));
            if state.text != Badge::of_cluster(cluster).text {
                parts.push(state.text.to_lowercase());
            }
            parts.extend(condition.silence.map(|_| "silenced".to_owned()));
        }
        let detail = parts.join(" · ");
        Tile { id: cluster.id.clone(), url: cluster_url(&cluster.id), state, detail }
    }
}

/// The liveness, unless the cluster has a worse incident.
fn badge_with_incidents(cluster: &Cluster) -> Badge {
    let state = Badge::of_cluster(cluster);
    let tone = match cluster.urgency {
        ClusterUrgency::Critical => Tone::Bad,
        ClusterUrgency::Warning => Tone::Warn,
        ClusterUrgency::Unspecified | ClusterUrgency::Muted | ClusterUrgency::Normal => {
            return state;
        }
    };
    if tone <= state.tone || cluster.recovered {
        return state;
    }
    if cluster.liveness != Liveness::Up {
        return Badge { tone, ..state };
    }

    let problem = cluster.flags().find_map(|flag| match flag {
        Flag::Unprotected => Some("Unprotected"),
        Flag::WrongSecret => Some("Wrong secret"),
        Flag::Restarting => Some("Restarting"),
        Flag::Flapping => Some("Flapping"),
        _ => None,
    });
    Badge::new(tone, problem.unwrap_or(state.text))
}
