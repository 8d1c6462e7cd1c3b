//! All clusters at a glance, by region. The more there are, the less each of them gets.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use askama::Template;
use muster_proto::v1::{ClusterCount, ClusterState, FleetCluster};
use muster_views::fleet::STATES;

use crate::console::text::{Badge, cluster_url, count, number};
use crate::console::visit::{Visit, url};

/// Clusters that get a tile with their name.
const TILES_MAX: u64 = 60;
/// Clusters that get a square with a link.
pub(super) const SQUARES_MAX: u32 = 2000;
/// Clusters that get a dot. More of them are one bar for each region.
const DOTS_MAX: u64 = 20_000;
const DOTS_PER_ROW: u64 = 200;
/// Those with the most severe problems are shown.
const REGIONS_MAX: usize = 24;
/// A bar is 1000 wide, and a single cluster must be visible in it.
const BAR_PART_MIN: u64 = 4;
/// Bytes of an ID that a square may repeat twice.
const SQUARE_ID_BYTES_MAX: usize = 64;

#[derive(Template)]
#[template(path = "console/fleet_map.html")]
pub(super) struct FleetMap {
    /// `tiles`, `squares`, `dots` or `bar`.
    display: &'static str,
    regions: Vec<Region>,
    omitted: usize,
}

struct Region {
    name: String,
    url: String,
    total: String,
    /// The most severe state first.
    parts: Vec<Part>,
    clusters: Vec<Tile>,
    dots_height: u64,
}

struct Part {
    tone: &'static str,
    text: String,
    url: String,
    /// An SVG path.
    dots: String,
    bar_start: u64,
}

struct Tile {
    id: String,
    url: String,
    state: Badge,
    detail: String,
}

impl FleetMap {
    /// `clusters` are all of them, the most severe first; none if they are too many.
    pub(super) fn new(
        visit: &Visit,
        counts: &[ClusterCount],
        clusters: &[FleetCluster],
    ) -> FleetMap {
        let mut by_region: BTreeMap<&str, [u64; STATES.len()]> = BTreeMap::new();
        for it in counts {
            let states = by_region.entry(&it.region).or_default().iter_mut().zip(STATES);
            states
                .filter(|(_, state)| *state == it.state())
                .for_each(|(sum, _)| *sum += it.clusters);
        }
        let total: u64 = counts.iter().map(|it| it.clusters).sum();
        let has_short_ids = clusters.iter().all(|it| it.id.len() <= SQUARE_ID_BYTES_MAX);
        let display = match total {
            _ if total <= TILES_MAX => "tiles",
            _ if !clusters.is_empty() && has_short_ids => "squares",
            ..=DOTS_MAX => "dots",
            _ => "bar",
        };
        let clusters = if ["tiles", "squares"].contains(&display) { clusters } else { &[] };
        let mut by_region: Vec<_> = by_region.into_iter().collect();
        // Only by the kinds of problems, so that regions do not jump with each change.
        by_region.sort_by_key(|(name, [lost, missing, ..])| {
            (*lost == 0, *missing == 0, name.is_empty())
        });
        let regions = by_region.iter().take(REGIONS_MAX).map(|(name, counts)| {
            let own = clusters.iter().filter(|it| it.region == *name);
            Region::new(
                name,
                counts,
                own.map(|it| Tile::new(visit, it, display == "tiles")).collect(),
            )
        });
        FleetMap {
            display,
            regions: regions.collect(),
            omitted: by_region.len().saturating_sub(REGIONS_MAX),
        }
    }
}

impl Region {
    fn new(name: &str, counts: &[u64], clusters: Vec<Tile>) -> Region {
        let total: u64 = counts.iter().sum();
        let filter = if name.is_empty() { ("selector", "!region") } else { ("region", name) };
        let (mut parts, mut before, mut bar_start) = (Vec::new(), 0, 0);
        for (state, clusters) in STATES.into_iter().zip(counts).filter(|it| *it.1 > 0) {
            let Badge { tone, text } = Badge::of_state(state);
            let word = text.to_lowercase();
            parts.push(Part {
                tone,
                text: format!("{} {word}", number(*clusters)),
                url: url("/console/clusters", &[filter, ("state", &word)]),
                dots: if total <= DOTS_MAX {
                    dots(before, before + clusters)
                } else {
                    String::new()
                },
                bar_start: bar_start.min(1000 - BAR_PART_MIN),
            });
            before += clusters;
            bar_start += (clusters * 1000 / total).max(BAR_PART_MIN);
        }
        Region {
            name: if name.is_empty() { "No region" } else { name }.to_owned(),
            url: url("/console/clusters", &[filter]),
            total: count(total, "cluster"),
            parts,
            clusters,
            dots_height: total.div_ceil(DOTS_PER_ROW) * 4,
        }
    }
}

impl Tile {
    fn new(visit: &Visit, cluster: &FleetCluster, has_detail: bool) -> Tile {
        let state = Badge::of_state(cluster.state());
        let heard = || visit.relative(cluster.last_heartbeat);
        let detail = match cluster.state() {
            _ if !has_detail => String::new(),
            _ if cluster.maintenance_until.is_some() => format!("{} · maintenance", state.text),
            _ if cluster.muted => format!("{} · muted", state.text),
            _ if cluster.unobserved => format!("Unobserved · {}", heard().text()),
            ClusterState::Pending | ClusterState::Unspecified => state.text.to_owned(),
            ClusterState::Healthy
            | ClusterState::Recovering
            | ClusterState::Late
            | ClusterState::Missing
            | ClusterState::Lost => format!("{} · {}", state.text, heard().text()),
        };
        Tile { id: cluster.id.clone(), url: cluster_url(&cluster.id), state, detail }
    }
}

/// A line for each row of the dots from `start` to `end`. The style sheet dashes it.
fn dots(mut start: u64, end: u64) -> String {
    let mut path = String::new();
    while start < end {
        let (row, column) = (start / DOTS_PER_ROW, start % DOTS_PER_ROW);
        let length = (DOTS_PER_ROW - column).min(end - start);
        let _ = write!(path, "M{} {}h{}", column * 4, row * 4 + 2, length * 4);
        start += length;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_continue_in_the_next_row() {
        assert_eq!(dots(199, 402), "M796 2h4M0 6h800M0 10h8");
    }

    #[test]
    fn one_lost_cluster_is_visible_among_a_million() {
        let region = Region::new("eu", &[1, 0, 0, 0, 0, 1_000_000], Vec::new());
        assert_eq!(region.parts.iter().map(|it| it.bar_start).collect::<Vec<_>>(), [0, 4]);
    }
}
