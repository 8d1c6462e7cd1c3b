//! Streams of clusters and their changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_proto::muster::v1::{FleetCluster, WatchResponse};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::cluster::fleet_cluster;
use super::query::{MESSAGE_BYTES_TARGET, Query};
use super::{FleetService, search, time};
use crate::actors::Call;
use crate::api::concurrency::RequestPermit;
use crate::state::{LogTime, State};

/// Clusters in one message.
const MESSAGE_CLUSTERS_MAX: usize = 1000;

/// Sends all clusters, or the changes after the resume token, and then new changes until the client
/// ends the stream. The token is the log index of the state.
pub(super) fn start(
    service: &FleetService,
    permit: RequestPermit,
    call: Call,
    state: State,
    query: Query,
    resume_token: &str,
) -> ReceiverStream<Result<WatchResponse, Status>> {
    let (sender, receiver) = mpsc::channel(2);
    let service = service.clone();
    let query = Arc::new(query);
    let mut index: Option<u64> = resume_token.parse().ok();
    let mut state = state;
    tokio::spawn(async move {
        let _permit = permit;
        let mut is_first = true;
        loop {
            let now = time(&state, service.admission.now());
            let changes = index.and_then(|index| changes(&state, &query, index, now));
            let sent = match changes {
                None => send_all(&state, &query, now, &sender).await,
                Some(changes) if is_first || has_changes(&changes) => {
                    sender.send(Ok(changes)).await.is_ok()
                }
                Some(_) => true,
            };
            if !sent {
                return;
            }
            is_first = false;
            index = Some(state.index());
            match service.next_state(&call, &sender).await {
                Some(next) => state = next,
                None => return,
            }
        }
    });
    ReceiverStream::new(receiver)
}

fn has_changes(changes: &WatchResponse) -> bool {
    !changes.clusters.is_empty() || !changes.removed.is_empty()
}

/// The changes after a log index. `None` if more clusters may have changed than are known, or
/// than fit into a message.
fn changes(state: &State, query: &Query, index: u64, now: LogTime) -> Option<WatchResponse> {
    let ids: BTreeSet<&str> = state.fleet().changes().after(index)?.map(AsRef::as_ref).collect();
    let mut response = end_of(state, now);
    for id in ids {
        match state.fleet().get(id).filter(|cluster| query.matches(id, cluster, now)) {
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

/// Sends all clusters that match, a part at a time. Returns false if the client has gone.
async fn send_all(
    state: &State,
    query: &Arc<Query>,
    now: LogTime,
    sender: &mpsc::Sender<Result<WatchResponse, Status>>,
) -> bool {
    let (mut after, mut reset) = (String::new(), true);
    loop {
        let (view, wanted) = (state.clone(), Arc::clone(query));
        let Ok((clusters, last)) = search(move || part(&view, &wanted, &after, now)).await else {
            return false;
        };
        let message = if last.is_none() { end_of(state, now) } else { WatchResponse::default() };
        if sender.send(Ok(WatchResponse { clusters, reset, ..message })).await.is_err() {
            return false;
        }
        let Some(last) = last else { return true };
        (after, reset) = (last, false);
    }
}

/// The next clusters after an ID, and the last ID that was compared; none at the end.
fn part(
    state: &State,
    query: &Query,
    after: &str,
    now: LogTime,
) -> (Vec<FleetCluster>, Option<String>) {
    let (mut clusters, mut bytes) = (Vec::new(), 0);
    for (id, cluster) in state.fleet().iter_after(after, "") {
        if query.matches(id, cluster, now) {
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
