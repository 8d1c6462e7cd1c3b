//! Reads the data of Pachyderm's enterprise server, or of a Muster group, with Pachyderm's API.

use std::collections::BTreeMap;

use muster_cli::client::connect::Server;
use muster_cli::client::failures::is_auth_inactive;
use muster_cli::format::go_format;
use muster_cli::output::Failure;
use muster_cli::progress::Progress;
use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_pachyderm::auth_v2::{
    ExtractAuthTokensRequest, GetConfigurationRequest, GetGroupsForPrincipalRequest,
    GetRoleBindingRequest, GetUsersRequest, Resource, ResourceType,
};
use muster_pachyderm::enterprise_v2::{GetStateRequest, LicenseRecord, State};
use muster_pachyderm::identity_v2::{
    GetIdentityServerConfigRequest, ListIdpConnectorsRequest, ListOidcClientsRequest,
};
use muster_pachyderm::license_v2::{
    AddClusterRequest, GetActivationCodeRequest, ListClustersRequest, ListUserClustersRequest,
};
use muster_state::auth::user_name::UserName;
use muster_state::fleet::OWN_ID;
use tonic::{Code, Status};

use super::server_data::ServerData;

/// Everything except the secrets of clusters, the tokens of root and of users, and the groups of
/// users. `token_hint` says which token is needed.
pub(super) async fn read(server: &Server, token_hint: &str) -> Result<ServerData, Failure> {
    let _progress = Progress::start("reading from the server");
    let mut data = ServerData::default();
    let read = async {
        read_licensing(server, &mut data).await?;
        match read_auth(server, &mut data).await {
            Err(status) if is_auth_inactive(&status) => Ok(()),
            Err(status) => Err(status),
            Ok(()) => read_identity_provider(server, &mut data).await,
        }
    };
    Box::pin(read).await.map_err(|status| {
        let failure = Failure::new(format!("cannot read the data of {}", server.address))
            .cause(go_format::rpc_error(&status));
        let is_denied = [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code());
        if is_denied { failure.hint(token_hint) } else { failure }
    })?;
    Ok(data)
}

pub(super) fn cluster_resource() -> Resource {
    Resource { r#type: ResourceType::Cluster.into(), name: String::new() }
}

async fn read_licensing(server: &Server, data: &mut ServerData) -> Result<(), Status> {
    let info =
        server.call(server.admin().inspect_cluster(InspectClusterRequest::default())).await?;
    data.cluster_id = info.id;
    data.deployment_id = info.deployment_id;

    let mut api = server.license();
    let license = server.call(api.get_activation_code(GetActivationCodeRequest {})).await?;
    data.license = (!license.activation_code.is_empty()).then(|| LicenseRecord {
        expires: license.info.and_then(|info| info.expires),
        activation_code: license.activation_code,
    });
    let all = server.call(api.list_clusters(ListClustersRequest {})).await?.clusters;
    // Only this list has the other fields. It leaves out enterprise servers.
    let members = server.call(api.list_user_clusters(ListUserClustersRequest {})).await?.clusters;
    let mut members: BTreeMap<_, _> = members.into_iter().map(|it| (it.id.clone(), it)).collect();
    for cluster in all {
        let member = members.remove(&cluster.id);
        let enterprise_server = member.is_none();
        let member = member.unwrap_or_default();
        data.clusters.push(AddClusterRequest {
            id: cluster.id,
            address: cluster.address,
            secret: String::new(),
            user_address: member.address,
            cluster_deployment_id: member.cluster_deployment_id,
            enterprise_server,
        });
    }
    let own = server.call(server.enterprise().get_state(GetStateRequest {})).await?;
    data.own_id = (own.state() != State::None).then(|| OWN_ID.to_owned());
    Ok(())
}

async fn read_auth(server: &Server, data: &mut ServerData) -> Result<(), Status> {
    let mut api = server.auth();
    let request = GetRoleBindingRequest { resource: Some(cluster_resource()) };
    data.roles =
        Some(server.call(api.get_role_binding(request)).await?.binding.unwrap_or_default());
    data.tokens = server.call(api.extract_auth_tokens(ExtractAuthTokensRequest {})).await?.tokens;
    let principals = server.call(api.get_users(GetUsersRequest::default())).await?.usernames;
    for principal in principals.into_iter().filter(|name| !UserName::is_user(name)) {
        let request = GetGroupsForPrincipalRequest { principal: principal.clone() };
        let groups = server.call(api.get_groups_for_principal(request)).await?.groups;
        if !groups.is_empty() {
            data.groups.insert(principal, groups);
        }
    }
    let login = server.call(api.get_configuration(GetConfigurationRequest {})).await?;
    data.login = login.configuration.filter(|login| !login.issuer.is_empty());
    Ok(())
}

async fn read_identity_provider(server: &Server, data: &mut ServerData) -> Result<(), Status> {
    let mut api = server.identity();
    let provider = server.call(api.get_identity_server_config(GetIdentityServerConfigRequest {}));
    data.provider = provider.await?.config.filter(|provider| !provider.issuer.is_empty());
    data.clients = server.call(api.list_oidc_clients(ListOidcClientsRequest {})).await?.clients;
    let connectors = server.call(api.list_idp_connectors(ListIdpConnectorsRequest {})).await?;
    data.connectors = connectors.connectors;
    Ok(())
}
