//! `muster cluster list --watch`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::time::Duration;

use muster_proto::v1::{
    ClusterFilter, ClusterState, ClusterUrgency, ListRequest, WatchRequest, WatchResponse,
};
use muster_text::csv;
use muster_views::cluster::Cluster;
use muster_views::cluster_csv;
use prost_types::Timestamp;
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::follow::{Subscription, follow};
use super::format::{FleetFormat, table, yaml_documents};
use super::list::{List, Order, fetch_page};
use super::screen::ScreenSize;
use crate::client::connect::{Invocation, Server};
use crate::format::relative_time::whole_seconds;
use crate::format::table::GrowingTable;
use crate::output::{self, Failure};

/// How often the visible clusters are requested again: a heartbeat alone is not reported as a
/// change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Lines of the screen around the clusters: the header, and the last line.
const OTHER_LINES: usize = 2;
const REMOVED: &str = "deleted, or does not match any more";

pub(super) async fn run(list: &List, invocation: &Invocation) -> Result<(), Failure> {
    let is_table = matches!(list.output, FleetFormat::Table | FleetFormat::Wide);
    let screen = if is_table { ScreenSize::of_terminal() } else { None };
    if let Some(size) = screen
        && output::stream(&size.scroll())?.is_break()
    {
        return Ok(());
    }

    let mut watch = Watch {
        list,
        fills_screen: screen.is_some(),
        table: GrowingTable::default(),
        has_printed: false,
        clusters: WatchedClusters::default(),
        resume_token: String::new(),
        time: Timestamp::default(),
        received: Instant::now(),
        refreshed: Instant::now(),
    };
    follow(&list.connection, invocation, "cannot watch the fleet of", &mut watch).await
}

struct Watch<'a> {
    list: &'a List,
    /// Whether the table replaces the screen, instead of growing by each change.
    fills_screen: bool,
    table: GrowingTable,
    has_printed: bool,
    clusters: WatchedClusters,
    resume_token: String,
    /// The server's time when the last response was received.
    time: Timestamp,
    received: Instant,
    refreshed: Instant,
}

/// The clusters according to the responses so far.
#[derive(Debug, Default)]
struct WatchedClusters {
    known: BTreeMap<String, Cluster>,
    /// The clusters from before a reset that were not sent again yet.
    before_reset: BTreeMap<String, Cluster>,
    /// IDs of changed and removed clusters that are not printed yet.
    changed: BTreeSet<String>,
}

impl WatchedClusters {
    fn update(&mut self, response: WatchResponse, shows: impl Fn(&Cluster) -> bool) {
        if response.reset {
            self.before_reset.append(&mut self.known);
        }

        let mut removed = response.removed;
        for cluster in Cluster::all(response.clusters) {
            if !shows(&cluster) {
                removed.push(cluster.id);
                continue;
            }
            let id = cluster.id.clone();
            let previous = self.take(&id);
            if previous.is_none_or(|previous| has_changed(&previous, &cluster)) {
                self.changed.insert(id.clone());
            }
            self.known.insert(id, cluster);
        }
        for id in removed {
            let previous = self.take(&id);
            if previous.is_some() {
                self.changed.insert(id);
            }
        }

        // Only the last message of a response has a token. Clusters that the server has not sent
        // again since a reset count as removed.
        if !response.resume_token.is_empty() {
            self.changed.extend(std::mem::take(&mut self.before_reset).into_keys());
        }
    }

    fn take(&mut self, id: &str) -> Option<Cluster> {
        self.before_reset.remove(id).or_else(|| self.known.remove(id))
    }

    /// The first clusters in this order.
    fn first(&self, count: usize, order: Order) -> Vec<&Cluster> {
        if order == Order::Id {
            return self.known.values().take(count).collect();
        }
        let mut by_rank: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for cluster in self.known.values() {
            let found = by_rank.entry(order.rank(cluster)).or_default();
            if found.len() < count {
                found.push(cluster);
            }
        }
        by_rank.into_values().flatten().take(count).collect()
    }
}

/// Whether more has changed than what follows from heartbeats and the time.
fn has_changed(previous: &Cluster, cluster: &Cluster) -> bool {
    let stable = |cluster: &Cluster| Cluster {
        last_heartbeat: None,
        missed: 0,
        next_state: ClusterState::Unspecified,
        next_state_at: None,
        reason: String::new(),
        urgency: ClusterUrgency::Unspecified,
        ..cluster.clone()
    };
    stable(previous) != stable(cluster)
}

#[derive(Serialize)]
struct RemovedJson {
    id: String,
    removed: bool,
}

fn change_objects(changed: Vec<&Cluster>, removed: Vec<String>) -> impl Iterator<Item = Value> {
    let removed = removed.into_iter().map(|id| output::to_json(RemovedJson { id, removed: true }));
    changed.into_iter().map(output::to_json).chain(removed)
}

fn removed_csv_line(id: &str) -> String {
    let cells = cluster_csv::column_names().map(|column| match column {
        "id" => id,
        "reason" => REMOVED,
        _ => "",
    });
    csv::line(cells)
}

impl Watch<'_> {
    /// The server's time.
    fn now(&self) -> Timestamp {
        let elapsed = i64::try_from(self.received.elapsed().as_secs()).unwrap_or(0);
        Timestamp { seconds: self.time.seconds.saturating_add(elapsed), ..self.time }
    }

    fn print(&mut self) -> Result<ControlFlow<()>, Failure> {
        if self.fills_screen {
            return self.draw();
        }

        let now = self.now();
        let mut changed = Vec::new();
        let mut removed = Vec::new();
        for id in std::mem::take(&mut self.clusters.changed) {
            match self.clusters.known.get(&id) {
                Some(cluster) => changed.push(cluster),
                None => removed.push(id),
            }
        }
        // Stable: clusters of one rank stay ordered by ID.
        changed.sort_by_key(|cluster| self.list.order().rank(cluster));

        let is_first = !std::mem::replace(&mut self.has_printed, true);
        output::stream(&match self.list.output {
            FleetFormat::Table | FleetFormat::Wide => {
                let mut rows = table(changed, self.list.output, Some(&now));
                for id in &removed {
                    rows.push_note(id, REMOVED);
                }
                self.table.append(&rows)
            }
            FleetFormat::Json => output::lines(change_objects(changed, removed)),
            FleetFormat::Yaml => yaml_documents(change_objects(changed, removed))?,
            FleetFormat::Name => {
                output::lines(changed.into_iter().map(|it| &it.id).chain(&removed))
            }
            FleetFormat::Csv => {
                let mut text = if is_first { cluster_csv::header() } else { String::new() };
                text.push_str(&cluster_csv::rows(changed));
                text.extend(removed.iter().map(|id| removed_csv_line(id)));
                text
            }
        })
    }

    fn draw(&self) -> Result<ControlFlow<()>, Failure> {
        let Some(size) = ScreenSize::of_terminal() else { return Ok(ControlFlow::Break(())) };
        let now = self.now();
        let shown = self.visible(size);
        let mut text = table(shown.clone(), self.list.output, Some(&now)).text();
        let _ = write!(
            text,
            "{} of {} matching clusters at {}, Ctrl+C to quit",
            shown.len(),
            self.clusters.known.len(),
            whole_seconds(Some(&now)),
        );
        output::stream_unescaped(&size.frame(&text))
    }

    fn visible(&self, size: ScreenSize) -> Vec<&Cluster> {
        self.clusters.first(size.rows.saturating_sub(OTHER_LINES), self.list.order())
    }

    /// Updates the heartbeats of the clusters on the screen.
    async fn refresh(&mut self, server: &Server) -> Result<(), Failure> {
        let Some(size) = ScreenSize::of_terminal() else { return Ok(()) };
        let ids: Vec<String> = self.visible(size).into_iter().map(|it| it.id.clone()).collect();
        self.refreshed = Instant::now();
        if ids.is_empty() {
            return Ok(());
        }
        let filter = Some(ClusterFilter { ids, ..ClusterFilter::default() });
        let response = fetch_page(server, ListRequest { filter, ..ListRequest::default() }).await?;
        for cluster in Cluster::all(response.clusters) {
            if let Some(known) = self.clusters.known.get_mut(&cluster.id) {
                *known = cluster;
            }
        }
        Ok(())
    }
}

impl Subscription for Watch<'_> {
    type Message = WatchResponse;

    async fn open(&self, server: &Server) -> Result<Streaming<WatchResponse>, Status> {
        let request = WatchRequest {
            filter: Some(self.list.filter()),
            resume_token: self.resume_token.clone(),
        };
        server.call(server.fleet().watch(request)).await
    }

    fn receive(&mut self, message: WatchResponse) -> Result<ControlFlow<()>, Failure> {
        let token = message.resume_token.clone();
        let time = message.time;
        self.clusters.update(message, |cluster| self.list.shows(cluster));
        if token.is_empty() {
            return Ok(ControlFlow::Continue(()));
        }
        self.resume_token = token;
        self.time = time.unwrap_or_default();
        self.received = Instant::now();
        self.print()
    }

    async fn tick(&mut self, server: &Server) -> Result<ControlFlow<()>, Failure> {
        if !self.fills_screen {
            return Ok(ControlFlow::Continue(()));
        }
        if self.refreshed.elapsed() >= REFRESH_INTERVAL {
            // The next message or the end of the stream shows whether the connection has failed.
            drop(self.refresh(server).await);
        }
        self.draw()
    }
}

#[cfg(test)]
mod tests {
    use muster_proto::v1::FleetCluster;

    use super::super::examples::{ago, healthy, late, lost};
    use super::*;

    fn response(clusters: Vec<FleetCluster>, reset: bool) -> WatchResponse {
        let resume_token = "9".to_owned();
        WatchResponse { clusters, reset, resume_token, ..WatchResponse::default() }
    }

    fn changes(watched: &mut WatchedClusters, response: WatchResponse) -> Vec<String> {
        watched.update(response, |cluster| !cluster.id.starts_with("hidden"));
        std::mem::take(&mut watched.changed).into_iter().collect()
    }

    #[test]
    fn only_changes_are_reported_after_a_reset() {
        let mut watched = WatchedClusters::default();
        let all = vec![healthy("a"), healthy("b"), healthy("c"), healthy("hidden")];
        assert_eq!(changes(&mut watched, response(all, true)), ["a", "b", "c"]);
        let heartbeat = FleetCluster { last_heartbeat: ago(0), ..healthy("a") };
        let all = vec![heartbeat, late("b")];
        assert_eq!(changes(&mut watched, response(all, true)), ["b", "c"]);
        assert!(!watched.known.contains_key("c"));
    }

    #[test]
    fn a_response_can_have_several_messages() {
        let mut watched = WatchedClusters::default();
        changes(&mut watched, response(vec![healthy("a"), healthy("b")], true));
        let first =
            WatchResponse { resume_token: String::new(), ..response(vec![healthy("a")], true) };
        assert!(changes(&mut watched, first).is_empty());
        assert!(changes(&mut watched, response(vec![healthy("b")], false)).is_empty());
        let removed = WatchResponse {
            removed: vec!["a".to_owned(), "x".to_owned()],
            ..response(vec![], false)
        };
        assert_eq!(changes(&mut watched, removed), ["a"]);
    }

    #[test]
    fn the_most_severe_clusters_come_first() {
        let mut watched = WatchedClusters::default();
        let pending = FleetCluster { state: ClusterState::Pending.into(), ..healthy("c") };
        changes(&mut watched, response(vec![healthy("a"), late("b"), pending, lost("d")], true));
        let first = |count, order| {
            let clusters = watched.first(count, order).into_iter();
            clusters.map(|cluster| cluster.id.clone()).collect::<Vec<_>>()
        };
        assert_eq!(first(9, Order::Severity), ["d", "b", "c", "a"]);
        assert_eq!(first(2, Order::Severity), ["d", "b"]);
        assert_eq!(first(2, Order::Id), ["a", "b"]);
    }
}
