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
    /// Until this request, agents keep the policies that a restore has discarded.
    ConfirmPolicies(v1::ConfirmPoliciesRequest),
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
                let done = done.get();
                let all = changes.len();
                request_failure(server, &what, &status).cause(format!(
                    "{done} of {all} changes are confirmed: repeat the command to apply the \
                     remaining changes"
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
    let cluster_batches = stream::iter(batches(changes)).map(send_batch);
    cluster_batches.buffer_unordered(PARALLEL_REQUESTS).try_collect::<()>().await?;

    for change in changes.iter().filter(|change| attributes(change).is_none()) {
        send_batch(vec![change]).await?;
    }
    Ok(())
}

pub(super) fn attributes(change: &Change) -> Option<&SetAttributesRequest> {
    if let [Request::SetAttributes(request)] = change.requests.as_slice() {
        Some(request)
    } else {
        None
    }
}

/// The changes of clusters. Equal ones share a request.
pub(super) fn batches(changes: &[Change]) -> Vec<Vec<&Change>> {
    let mut equal: BTreeMap<Vec<u8>, Vec<&Change>> = BTreeMap::new();
    for change in changes {
        if let Some(request) = attributes(change) {
            equal.entry(request.encode_to_vec()).or_default().push(change);
        }
    }
    let batches = equal.values().flat_map(|all| {
        let longest = all.iter().map(|change| change.name.len()).max().unwrap_or_default().max(1);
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
        Request::SetAttributes(mut request) => {
            let ids = batch.iter().map(|change| change.name.clone()).collect();
            request.filter = Some(ClusterFilter { ids, ..ClusterFilter::default() });
            call!(fleet.set_attributes(request))
        }
        Request::SetPolicy(request) => call!(management.set_policy(request)),
        Request::RemovePolicy(request) => call!(management.remove_policy(request)),
        Request::ConfirmPolicies(request) => call!(management.confirm_policies(request)),
        Request::SetReceiver(request) => call!(notification.set(request)),
        Request::RemoveReceiver(request) => call!(notification.remove(request)),
        Request::StartMaintenance(request) => call!(fleet.start_maintenance(request)),
        Request::EndMaintenance(request) => call!(fleet.end_maintenance(request)),
        Request::SetRoles(request) => call!(auth.modify_role_binding(request)),
        Request::CreateConnector(request) => call!(identity.create_idp_connector(request)),
        Request::UpdateConnector(request) => call!(identity.update_idp_connector(request)),
        Request::DeleteConnector(request) => call!(identity.delete_idp_connector(request)),
        Request::CreateClient(request) => call!(provider.create_client(request)),
        Request::ConfigureClient(request) => call!(provider.configure_client(request)),
        Request::UpdateClient(client) => {
            call!(identity.update_oidc_client(client_update(client)))
        }
        Request::DeleteClient(request) => call!(identity.delete_oidc_client(request)),
    }
}

/// The request names the fields to replace, so that an empty secret leaves the stored one.
fn client_update(
    client: identity_v2::OidcClient,
) -> tonic::Request<identity_v2::UpdateOidcClientRequest> {
    let fields = if client.secret.is_empty() {
        "name,redirect_uris,trusted_peers"
    } else {
        "name,redirect_uris,trusted_peers,secret"
    };
    let message = identity_v2::UpdateOidcClientRequest { client: Some(client) };
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert(FIELDS_KEY, MetadataValue::from_static(fields));
    request
}
