//! Streams of clusters and their changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_proto::v1::{FleetCluster, WatchResponse};
use muster_state::{LogTime, State};
use prost::Message as _;
use tonic::Status;

use super::cluster::fleet_cluster;
use super::query::{MESSAGE_BYTES_TARGET, Query};
use crate::search::Search;
use crate::stream::StreamSender;

/// Clusters in one message.
const MESSAGE_CLUSTERS_MAX: usize = 1000;

/// Sends all clusters, or the changes after the log index of a resume token, and then new changes
/// until the stream ends.
pub(super) async fn send(
    sender: StreamSender<WatchResponse>,
    mut state: State,
    query: Query,
    mut index: Option<u64>,
) -> Result<(), Status> {
    let query = Arc::new(query);
    let mut is_first = true;
    loop {
        let now = sender.admission().server.time_of(&state, None);
        if is_first || index != Some(state.index()) {
            let current = state.clone();
            let wanted = Arc::clone(&query);
            let found =
                sender.search(move |search| changes(search, &current, &wanted, index?, now));
            match found.await? {
                None => send_all(&state, &query, now, &sender).await?,
                Some(changes) if is_first || has_changes(&changes) => sender.send(changes).await?,
                Some(_) => {}
            }
        }

        is_first = false;
        index = Some(state.index());
        state = sender.next_state().await?;
    }
}

fn has_changes(changes: &WatchResponse) -> bool {
    !changes.clusters.is_empty() || !changes.removed.is_empty()
}

/// The changes after a log index. `None` if more clusters may have changed than are known, or
/// than fit into a message.
fn changes(
    search: &Search,
    state: &State,
    query: &Query,
    index: u64,
    now: LogTime,
) -> Option<WatchResponse> {
    let ids: BTreeSet<&str> = state.fleet().changes().after(index)?.map(AsRef::as_ref).collect();
    let mut response = end_of(state, now);
    for id in search.scan(ids.into_iter()) {
        match state.fleet().get(id).filter(|cluster| query.matches(state.fleet(), id, cluster, now))
        {
            Some(cluster) => response.clusters.push(fleet_cluster(state, id, cluster, now)),
            None => response.removed.push(id.to_owned()),
        }
    }
    (response.encoded_len() <= MESSAGE_BYTES_TARGET).then_some(response)
}

/// The last message about a state: before it, a client that reconnects has to start again.
fn end_of(state: &State, now: LogTime) -> WatchResponse {
    WatchResponse {
        resume_token: state.index().to_string(),
        time: now.to_proto(),
        ..WatchResponse::default()
    }
}

/// Sends all clusters that match, a part at a time.
async fn send_all(
    state: &State,
    query: &Arc<Query>,
    now: LogTime,
    sender: &StreamSender<WatchResponse>,
) -> Result<(), Status> {
    let mut after = String::new();
    let mut reset = true;
    loop {
        let current = state.clone();
        let wanted = Arc::clone(query);
        let (clusters, last) =
            sender.search(move |search| part(search, &current, &wanted, &after, now)).await?;
        let message = if last.is_none() { end_of(state, now) } else { WatchResponse::default() };
        sender.send(WatchResponse { clusters, reset, ..message }).await?;
        let Some(last) = last else { return Ok(()) };
        after = last;
        reset = false;
    }
}

/// The next clusters after an ID, and the last ID that was compared; none at the end.
fn part(
    search: &Search,
    state: &State,
    query: &Query,
    after: &str,
    now: LogTime,
) -> (Vec<FleetCluster>, Option<String>) {
    let mut clusters = Vec::new();
    let mut bytes = 0;
    for (id, cluster) in search.scan(state.fleet().iter_after(after, "")) {
        if query.matches(state.fleet(), id, cluster, now) {
            let message = fleet_cluster(state, id, cluster, now);
            bytes += message.encoded_len();
            clusters.push(message);
        }
        if clusters.len() >= MESSAGE_CLUSTERS_MAX || bytes >= MESSAGE_BYTES_TARGET {
            return (clusters, Some(id.to_owned()));
        }
    }
    (clusters, None)
}
