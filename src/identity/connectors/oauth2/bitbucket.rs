//! Bitbucket Cloud. Groups are workspaces.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::super::config_object::ConfigObject;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, RestRequest, endpoint};
use super::super::{
    ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorOptions, LoginRequirements,
};
use super::api::{Api, in_parallel};
use super::membership::keep_required;
use super::tokens::{ClientAuthentication, Rejection};
use super::{Dialect, Endpoints, Service, custom_urls, flag, flow, identity, urls};
use crate::connectors::faults::MissingRestriction;

struct Bitbucket {
    base: Url,
    api: Url,
    required_groups: Vec<String>,
    /// Whether users also get the groups `WORKSPACE:PERMISSION`.
    adds_permissions: bool,
}

#[derive(Deserialize)]
struct User {
    uuid: String,
    username: Option<String>,
}

#[derive(Deserialize)]
struct Address {
    email: String,
    is_primary: bool,
    is_confirmed: bool,
}

#[derive(Deserialize)]
struct Access {
    workspace: Workspace,
}

#[derive(Deserialize)]
struct Workspace {
    slug: String,
}

#[derive(Deserialize)]
struct Membership {
    permission: String,
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let (base, api) = match custom_urls(config)? {
        Some(custom) => custom,
        None => urls("https://bitbucket.org", "https://api.bitbucket.org/2.0")?,
    };
    if flag(config, "includeTeamGroups")? {
        config.warn("includeTeamGroups has no effect, because Bitbucket has removed its API");
    }
    let required_groups = config.strings("teams")?;
    let adds_permissions = flag(config, "getWorkspacePermissions")?;
    flow::connector(config, options, Bitbucket { base, api, required_groups, adds_permissions })
}

#[async_trait]
impl Service for Bitbucket {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        let url = |name| endpoint(&self.base, &["site", "oauth2", name], &[]);
        Ok(Endpoints { authorization: url("authorize"), token: url("access_token") })
    }

    fn dialect(&self) -> Dialect {
        let client_authentication = ClientAuthentication::Header;
        Dialect { has_pkce: false, client_authentication, ..Dialect::USUAL }
    }

    fn scopes(&self, _: LoginRequirements) -> Vec<&str> {
        vec!["account", "email"]
    }

    /// The codes are `invalid_request` and `unauthorized_client`, which have other causes too.
    fn rejects_grant(&self, rejection: &Rejection) -> bool {
        rejection.description.contains("refresh_token")
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        self.required_groups.is_empty().then_some(MissingRestriction::Any("teams"))
    }

    fn has_groups(&self) -> bool {
        true
    }

    async fn user(
        &self,
        api: &Api<'_>,
        wants_groups: bool,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let user: User = api.get(endpoint(&self.api, &["user"], &[])).await?;
        let addresses: Vec<Address> = self.list(api, "emails").await?;
        let primary = addresses.into_iter().find(|it| it.is_primary && it.is_confirmed);
        let no_address = ConnectorError::Denied("the user has no verified primary e-mail address");
        let email = primary.ok_or(no_address)?.email;

        let mut groups = Vec::new();
        if wants_groups || !self.required_groups.is_empty() {
            groups = keep_required(self.groups(api).await?, &self.required_groups)?;
        }

        let identity = identity(user.uuid, user.username.unwrap_or_default(), email);
        Ok(ConnectorIdentity { groups, ..identity })
    }
}

impl Bitbucket {
    async fn list<T: DeserializeOwned + Send>(
        &self,
        api: &Api<'_>,
        name: &str,
    ) -> Result<Vec<T>, ConnectorError> {
        let first = endpoint(&self.api, &["user", name], &[("pagelen", "100")]);
        api.linked_pages(first, RestRequest::get).await
    }

    async fn groups(&self, api: &Api<'_>) -> Result<Vec<String>, ConnectorError> {
        let workspaces: Vec<Access> = self.list(api, "workspaces").await?;
        let mut groups: Vec<String> = workspaces.into_iter().map(|it| it.workspace.slug).collect();
        if self.adds_permissions {
            let requests: Vec<_> = groups.iter().map(|it| self.permission_group(api, it)).collect();
            let permissions = in_parallel(requests).await?;
            groups.extend(permissions.into_iter().flatten());
        }
        Ok(groups)
    }

    async fn permission_group(
        &self,
        api: &Api<'_>,
        workspace: &str,
    ) -> Result<Option<String>, ConnectorError> {
        let url = endpoint(&self.api, &["user", "workspaces", workspace, "permission"], &[]);
        let membership: Option<Membership> = api.get_if_visible(url).await?;
        Ok(membership.map(|it| format!("{workspace}:{}", it.permission)))
    }
}
