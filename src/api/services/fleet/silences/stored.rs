//! Finds the stored silences.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use muster_proto::v1::{ListSilencesResponse, MaintenanceWindow};
use muster_state::fleet::Cluster;
use muster_state::fleet::silence::{Silence, Target};
use muster_state::{LogTime, State};
use muster_views::silences::message::to_message;
use prost::Message as _;

use crate::search::Search;

/// gRPC clients accept 4 MiB by default.
const LIST_BYTES_MAX: usize = 3 << 20;
/// Bytes of the IDs in one entry, so that an old and a new entry fit into a command.
const ENTRY_BYTES_MAX: usize = 200 << 10;

/// The planned silences, and the immediate silences of these clusters. Those that differ only in their cluster
/// share an entry. A `name` limits the result to the silences that go by it.
pub(super) fn entries<'a>(
    state: &State,
    clusters: impl Iterator<Item = (&'a str, &'a Cluster)>,
    name: Option<&str>,
    now: LogTime,
) -> Vec<Silence> {
    let monitoring = state.monitoring();
    let evaluator = state.evaluator();
    let is_wanted = |silence: &Silence| name.is_none_or(|name| silence.shown_name() == name);
    let planned = monitoring.planned_silences().iter().map(|parsed| &parsed.silence);
    let mut entries: Vec<Silence> = planned.filter(|it| is_wanted(it)).cloned().collect();

    // For each silence without its IDs: the position of its last entry, and the bytes of the IDs there.
    let mut last_entries = BTreeMap::<Silence, (usize, usize)>::new();
    for (id, cluster) in clusters {
        for key in evaluator.immediate_silences(cluster, now) {
            let silence = key.for_clusters(vec![id.to_owned()]);
            if !is_wanted(&silence) {
                continue;
            }

            if !silence.name.is_empty()
                && let Some((position, bytes)) = last_entries.get_mut(&key)
                && *bytes < ENTRY_BYTES_MAX
                && let Some(Silence { target: Target::Clusters(ids), .. }) =
                    entries.get_mut(*position)
            {
                *bytes += id.len();
                ids.push(id.to_owned());
            } else {
                last_entries.insert(key, (entries.len(), id.len()));
                entries.push(silence);
            }
        }
    }
    entries
}

pub(in crate::services::fleet) fn list(
    search: &Search,
    state: &State,
    name: &str,
    now: LogTime,
) -> ListSilencesResponse {
    let name = if name.is_empty() { None } else { Some(name) };
    let mut response = ListSilencesResponse { time: now.to_proto(), ..Default::default() };
    let mut bytes = 0;
    for entry in entries(state, search.scan(state.fleet().iter()), name, now) {
        let message = to_message(&entry, now);
        bytes += message.encoded_len();
        if bytes > LIST_BYTES_MAX {
            response.incomplete = true;
            break;
        }
        response.silences.push(message);
    }
    response
}

/// The running silences of a cluster, the one that ends last first. They list no other clusters.
pub(crate) fn covering(state: &State, id: &str, cluster: &Cluster, now: LogTime) -> Vec<Silence> {
    let monitoring = state.monitoring();
    let evaluator = state.evaluator();
    let planned = monitoring.planned_silences().iter();
    let planned = planned.filter(|it| it.silence.is_running(now) && it.selects(id, cluster));
    let mut silences = evaluator.immediate_silences(cluster, now);
    silences.extend(planned.map(|it| it.silence.clone()));

    for silence in silences.iter_mut().filter(|it| it.selector().is_none()) {
        silence.target = Target::Clusters(vec![id.to_owned()]);
    }
    silences.sort_by_key(|it| Reverse(it.lasts_until()));
    silences
}

/// For the message about a cluster, whose size must not grow with the number of silences.
pub(in crate::services::fleet) fn covering_messages(
    state: &State,
    id: &str,
    cluster: &Cluster,
    now: LogTime,
) -> Vec<MaintenanceWindow> {
    const SILENCES_MAX: usize = 3;

    if state.evaluator().silenced_by(cluster, now).is_none() {
        return Vec::new();
    }
    let message =
        |silence| MaintenanceWindow { version: String::new(), ..to_message(silence, now) };
    let silences = covering(state, id, cluster, now);
    silences.iter().take(SILENCES_MAX).map(message).collect()
}

/// Single clusters in a summary.
const SINGLE_CLUSTERS_MAX: usize = 100;

/// One message for each cluster of each immediate maintenance.
pub(in crate::services::fleet) fn single_cluster_messages(
    search: &Search,
    state: &State,
    now: LogTime,
) -> Vec<MaintenanceWindow> {
    let evaluator = state.evaluator();
    let messages = search.scan(state.fleet().iter()).flat_map(|(id, cluster)| {
        let silences = evaluator.immediate_silences(cluster, now).into_iter();
        silences.filter(|it| it.is_maintenance).map(|silence| MaintenanceWindow {
            clusters: vec![id.to_owned()],
            start: silence.start().to_proto(),
            end: silence.end().and_then(LogTime::to_proto),
            name: silence.name,
            reason: silence.reason,
            ..MaintenanceWindow::default()
        })
    });
    messages.take(SINGLE_CLUSTERS_MAX).collect()
}
