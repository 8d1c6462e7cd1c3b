//! Sends the requests of a plan.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use muster_pachyderm::{auth_v2, identity_v2};
use muster_proto::v1;
use muster_proto::v1::{ClusterFilter, SetAttributesRequest};
use muster_state::limits;
use prost::Message as _;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::plan::{Change, Plan};
use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::output::Failure;
use crate::pachctl::idp::clients::FIELDS_KEY;

/// Hides the round trips to a distant server, and stays far below its concurrency limits.
pub(super) const PARALLEL_REQUESTS: usize = 16;
/// The IDs in one request, far below its maximum size.
const IDS_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug)]
pub(super) enum Request {
    /// Without a filter: it is for the cluster of its change.
    SetAttributes(SetAttributesRequest),
    SetPolicy(v1::SetPolicyRequest),
    RemovePolicy(v1::RemovePolicyRequest),
    SetReceiver(v1::SetReceiverRequest),
    RemoveReceiver(v1::RemoveReceiverRequest),
    StartMaintenance(v1::StartMaintenanceRequest),
    EndMaintenance(v1::EndMaintenanceRequest),
    SetRoles(auth_v2::ModifyRoleBindingRequest),
    CreateConnector(identity_v2::CreateIdpConnectorRequest),
    UpdateConnector(identity_v2::UpdateIdpConnectorRequest),
    DeleteConnector(identity_v2::DeleteIdpConnectorRequest),
    CreateClient(v1::CreateClientRequest),
    ConfigureClient(v1::ConfigureClientRequest),
    /// An empty secret stays unchanged.
    UpdateClient(identity_v2::OidcClient),
    DeleteClient(identity_v2::DeleteOidcClientRequest),
}

pub(super) async fn send_all<'a>(server: &'a Server, plan: &'a Plan) -> Result<(), Failure> {
    let changes = &plan.changes;
    let done = &Cell::new(0);
    let send_batch = |batch: Vec<&'a Change>| async move {
        let Some(first) = batch.first() else { return Ok(()) };
        for request in &first.requests {
            Box::pin(send(server, request.clone(), &batch)).await.map_err(|status| {
                let what = format!("cannot change the {} {} at", first.kind, first.name);
                let (done, all) = (done.get(), changes.len());
                request_failure(server, &what, &status).cause(format!(
                    "{done} of {all} changes are confirmed: repeat the command for the others"
                ))
            })?;
        }
        done.set(done.get() + batch.len());
        Ok::<(), Failure>(())
    };
    for change in &plan.preparation {
        send_batch(vec![change]).await?;
        done.set(0);
    }
    // Only the changes of clusters are independent of each other, and can be many.
    let of_clusters = stream::iter(batches(changes)).map(send_batch);
    of_clusters.buffer_unordered(PARALLEL_REQUESTS).try_collect::<()>().await?;
    for change in changes.iter().filter(|it| attributes(it).is_none()) {
        send_batch(vec![change]).await?;
    }
    Ok(())
}

pub(super) fn attributes(change: &Change) -> Option<&SetAttributesRequest> {
    if let [Request::SetAttributes(it)] = change.requests.as_slice() { Some(it) } else { None }
}

/// The changes of clusters. Equal ones share a request.
fn batches(changes: &[Change]) -> Vec<Vec<&Change>> {
    let mut equal: BTreeMap<Vec<u8>, Vec<&Change>> = BTreeMap::new();
    for change in changes {
        if let Some(request) = attributes(change) {
            equal.entry(request.encode_to_vec()).or_default().push(change);
        }
    }
    let batches = equal.values().flat_map(|all| {
        let longest = all.iter().map(|it| it.name.len()).max().unwrap_or_default().max(1);
        all.chunks((IDS_BYTES_MAX / longest).clamp(1, limits::CLUSTERS_PER_COMMAND_MAX))
    });
    batches.map(<[_]>::to_vec).collect()
}

async fn send(server: &Server, request: Request, batch: &[&Change]) -> Result<(), Status> {
    macro_rules! call {
        ($service:ident.$method:ident($request:expr)) => {
            Box::pin(server.call(server.$service().$method($request))).await.map(drop)
        };
    }
    match request {
        Request::SetAttributes(mut it) => {
            let ids = batch.iter().map(|change| change.name.clone()).collect();
            it.filter = Some(ClusterFilter { ids, ..ClusterFilter::default() });
            call!(fleet.set_attributes(it))
        }
        Request::SetPolicy(it) => call!(management.set_policy(it)),
        Request::RemovePolicy(it) => call!(management.remove_policy(it)),
        Request::SetReceiver(it) => call!(notification.set(it)),
        Request::RemoveReceiver(it) => call!(notification.remove(it)),
        Request::StartMaintenance(it) => call!(fleet.start_maintenance(it)),
        Request::EndMaintenance(it) => call!(fleet.end_maintenance(it)),
        Request::SetRoles(it) => call!(auth.modify_role_binding(it)),
        Request::CreateConnector(it) => call!(identity.create_idp_connector(it)),
        Request::UpdateConnector(it) => call!(identity.update_idp_connector(it)),
        Request::DeleteConnector(it) => call!(identity.delete_idp_connector(it)),
        Request::CreateClient(it) => call!(provider.create_client(it)),
        Request::ConfigureClient(it) => call!(provider.configure_client(it)),
        Request::UpdateClient(client) => {
            let fields = if client.secret.is_empty() {
                "name,redirect_uris,trusted_peers"
            } else {
                "name,redirect_uris,trusted_peers,secret"
            };
            let message = identity_v2::UpdateOidcClientRequest { client: Some(client) };
            let mut it = tonic::Request::new(message);
            it.metadata_mut().insert(FIELDS_KEY, MetadataValue::from_static(fields));
            call!(identity.update_oidc_client(it))
        }
        Request::DeleteClient(it) => call!(identity.delete_oidc_client(it)),
    }
}
