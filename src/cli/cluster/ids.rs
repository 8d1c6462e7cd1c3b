//! Lists of cluster IDs in flags, such as `--cluster payroll,search`.

use muster_proto::v1::{DescribeRequest, EventsRequest, ListIncidentsRequest};

use crate::client::connect::Server;

/// Splits the values at their commas, except a value that is or was the ID of a cluster.
pub(crate) async fn split_ids(server: &Server, values: &mut Vec<String>) {
    for value in std::mem::take(values) {
        if value.contains(',') && !is_or_was_id(server, &value).await {
            values.extend(value.split(',').map(|id| id.trim().to_owned()));
        } else {
            values.push(value);
        }
    }
}

/// A deleted cluster is known by its incidents and events. For a caller who may read none of these, a
/// comma always separates IDs.
pub(super) async fn is_or_was_id(server: &Server, text: &str) -> bool {
    let cluster = text.to_owned();
    let described = server.fleet().describe(DescribeRequest { id: cluster.clone() }).await;
    if described.is_ok() {
        return true;
    }

    let request =
        ListIncidentsRequest { all: true, cluster: cluster.clone(), limit: 1, ..<_>::default() };
    let incidents = server.incident().list(request).await;
    if incidents.is_ok_and(|listed| !listed.get_ref().incidents.is_empty()) {
        return true;
    }

    let request = EventsRequest { cluster, last: 1, ..EventsRequest::default() };
    let Ok(mut events) = server.fleet().events(request).await else { return false };
    while let Ok(Some(response)) = events.get_mut().message().await {
        if !response.events.is_empty() {
            return true;
        }
    }
    false
}
