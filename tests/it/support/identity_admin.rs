//! Requests to `identity_v2.API` with the root token, and replicas with a data key.

use std::fs;

use muster_pachyderm::identity_v2::api_client::ApiClient;
use muster_pachyderm::identity_v2::{
    CreateIdpConnectorRequest, CreateOidcClientRequest, GetIdentityServerConfigRequest,
    GetIdpConnectorRequest, GetOidcClientRequest, IdentityServerConfig, IdpConnector,
    ListIdpConnectorsRequest, ListOidcClientsRequest, OidcClient, SetIdentityServerConfigRequest,
    UpdateIdpConnectorRequest, UpdateOidcClientRequest,
};
use tempfile::TempDir;
use tonic::Status;
use tonic::transport::Channel;

use super::auth::{ROOT_TOKEN, with_token};
use super::client::Client;
use super::replicas::Setup;

/// The folder of a data key, and a setup that uses it and allows mock connectors. Replicas read the
/// key only when they start.
pub(crate) fn setup_with_data_key() -> (TempDir, Setup) {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("data.key");
    fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    let flags =
        vec![format!("--data-key-file={}", key.display()), "--allow-mock-connectors".to_owned()];
    (folder, Setup { flags, ..Setup::default() })
}

/// Client of one replica with the root token.
pub(crate) struct IdentityAdmin(ApiClient<Channel>);

impl IdentityAdmin {
    pub(crate) fn new(client: &Client) -> IdentityAdmin {
        IdentityAdmin(client.identity.clone())
    }

    pub(crate) async fn set_config(&self, config: IdentityServerConfig) -> Result<(), Status> {
        let request = SetIdentityServerConfigRequest { config: Some(config) };
        self.0.clone().set_identity_server_config(with_token(request, ROOT_TOKEN)).await.map(drop)
    }

    pub(crate) async fn config(&self) -> IdentityServerConfig {
        let request = with_token(GetIdentityServerConfigRequest {}, ROOT_TOKEN);
        let response = self.0.clone().get_identity_server_config(request).await.unwrap();
        response.into_inner().config.unwrap()
    }

    pub(crate) async fn create_connector(&self, it: &IdpConnector) -> Result<(), Status> {
        let request = CreateIdpConnectorRequest { connector: Some(it.clone()) };
        self.0.clone().create_idp_connector(with_token(request, ROOT_TOKEN)).await.map(drop)
    }

    pub(crate) async fn update_connector(&self, it: &IdpConnector) -> Result<(), Status> {
        let request = UpdateIdpConnectorRequest { connector: Some(it.clone()) };
        self.0.clone().update_idp_connector(with_token(request, ROOT_TOKEN)).await.map(drop)
    }

    pub(crate) async fn connector(&self, id: &str) -> Result<IdpConnector, Status> {
        let request = with_token(GetIdpConnectorRequest { id: id.to_owned() }, ROOT_TOKEN);
        let response = self.0.clone().get_idp_connector(request).await?;
        Ok(response.into_inner().connector.unwrap())
    }

    pub(crate) async fn connectors(&self) -> Vec<IdpConnector> {
        let request = with_token(ListIdpConnectorsRequest {}, ROOT_TOKEN);
        self.0.clone().list_idp_connectors(request).await.unwrap().into_inner().connectors
    }

    pub(crate) async fn create_client(&self, it: &OidcClient) -> Result<OidcClient, Status> {
        let request = CreateOidcClientRequest { client: Some(it.clone()) };
        let response = self.0.clone().create_oidc_client(with_token(request, ROOT_TOKEN)).await?;
        Ok(response.into_inner().client.unwrap())
    }

    pub(crate) async fn update_client(&self, it: &OidcClient) -> Result<(), Status> {
        let request = UpdateOidcClientRequest { client: Some(it.clone()) };
        self.0.clone().update_oidc_client(with_token(request, ROOT_TOKEN)).await.map(drop)
    }

    pub(crate) async fn client(&self, id: &str) -> Result<OidcClient, Status> {
        let request = with_token(GetOidcClientRequest { id: id.to_owned() }, ROOT_TOKEN);
        let response = self.0.clone().get_oidc_client(request).await?;
        Ok(response.into_inner().client.unwrap())
    }

    pub(crate) async fn clients(&self) -> Vec<OidcClient> {
        let request = with_token(ListOidcClientsRequest {}, ROOT_TOKEN);
        self.0.clone().list_oidc_clients(request).await.unwrap().into_inner().clients
    }
}
