//! `openshift`: the OAuth server of a cluster, which its API server names.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;

use super::super::config_object::ConfigObject;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, RestRequest, endpoint, parse_url, url_setting};
use super::super::{
    CheckReport, ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorOptions,
    LoginRequirements, with_timeout,
};
use super::api::Api;
use super::membership::require_any;
use super::tokens::{ClientAuthentication, TokenClient};
use super::{Dialect, Endpoints, Service, flow, identity, text_or};

struct OpenShift {
    api: Url,
    required_groups: Vec<String>,
}

#[derive(Deserialize)]
struct ServerMetadata {
    authorization_endpoint: String,
    token_endpoint: String,
}

#[derive(Deserialize)]
struct User {
    metadata: ObjectMetadata,
    groups: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct ObjectMetadata {
    name: String,
    /// The built-in administrator has none.
    uid: Option<String>,
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let api = url_setting(config, "issuer", "")?;
    let required_groups = config.strings("groups")?;
    flow::connector(config, options, OpenShift { api, required_groups })
}

#[async_trait]
impl Service for OpenShift {
    async fn endpoints(&self, http: &RestClient) -> Result<Endpoints, ConnectorError> {
        let url = endpoint(&self.api, &[".well-known", "oauth-authorization-server"], &[]);
        let metadata: ServerMetadata = http.send(RestRequest::get(url)).await?.json()?;
        let parse = |text: &str| {
            parse_url(text).ok_or(ConnectorError::InvalidResponse("an endpoint is not a URL"))
        };
        Ok(Endpoints {
            authorization: parse(&metadata.authorization_endpoint)?,
            token: parse(&metadata.token_endpoint)?,
        })
    }

    fn dialect(&self) -> Dialect {
        Dialect { client_authentication: ClientAuthentication::Header, ..Dialect::USUAL }
    }

    fn scopes(&self, _: LoginRequirements) -> Vec<&str> {
        vec!["user:info"]
    }

    fn has_groups(&self) -> bool {
        true
    }

    async fn user(&self, api: &Api<'_>, _: bool) -> Result<ConnectorIdentity, ConnectorError> {
        let url = endpoint(&self.api, &["apis", "user.openshift.io", "v1", "users", "~"], &[]);
        let User { metadata: ObjectMetadata { name, uid }, groups } = api.get(url).await?;
        let groups = groups.unwrap_or_default();
        require_any(&groups, &self.required_groups)?;
        let identity = identity(text_or(uid, &name), name.clone(), name.clone());
        Ok(ConnectorIdentity { preferred_username: name, groups, ..identity })
    }

    /// The server gives the same error for an unknown code and for a wrong secret. So this only
    /// connects to it: its certificate often has another CA than the API server's.
    async fn check(&self, client: &TokenClient<'_>, report: &mut CheckReport) -> Option<()> {
        let endpoints = with_timeout(self.endpoints(client.http)).await;
        let token = report.record("read the OAuth metadata of the API server", endpoints)?.token;
        let response = with_timeout(client.http.send(RestRequest::get(token))).await;
        report.record("connect to the OAuth server", response.map(drop))
    }
}
