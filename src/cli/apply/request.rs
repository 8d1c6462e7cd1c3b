//! Sends the requests of a plan.

use muster::state::limits;
use muster_proto::muster::v1::{self, ClusterFilter, SetAttributesRequest};
use muster_proto::{auth_v2, identity_v2};
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::plan::Change;
use crate::client::connect::Server;
use crate::client::remote::request_failure;
use crate::output::Failure;
use crate::pachctl::idp::clients::FIELDS_KEY;

/// The IDs in one request, far below its maximum size.
const IDS_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq)]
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

pub(super) async fn send_all(server: &Server, changes: &[Change]) -> Result<(), Failure> {
    let mut done = 0;
    for batch in batches(changes) {
        let Some(first) = batch.first() else { continue };
        for request in &first.requests {
            send(server, request.clone(), &batch).await.map_err(|status| {
                let what = format!("cannot change the {} {} at", first.kind, first.name);
                request_failure(server, &what, &status).cause(format!(
                    "{done} of {} changes were made before: repeat the command for the others",
                    changes.len()
                ))
            })?;
        }
        done += batch.len();
    }
    Ok(())
}

/// Clusters with the same change share a request. All other changes are alone in their batch.
fn batches(changes: &[Change]) -> Vec<Vec<&Change>> {
    let mut all: Vec<Vec<&Change>> = Vec::new();
    for change in changes {
        let is_shared = matches!(change.requests.as_slice(), [Request::SetAttributes(_)]);
        let fits = |batch: &[&Change]| {
            batch.first().is_some_and(|it| it.requests == change.requests)
                && batch.len() < limits::CLUSTERS_PER_COMMAND_MAX
                && batch.iter().map(|it| it.name.len()).sum::<usize>() < IDS_BYTES_MAX
        };
        match all.iter_mut().rev().take_while(|_| is_shared).find(|it| fits(it.as_slice())) {
            Some(batch) => batch.push(change),
            None => all.push(vec![change]),
        }
    }
    all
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
