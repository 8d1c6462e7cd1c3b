//! Gitea and Forgejo. Groups are `ORG` and `ORG:TEAM`.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;

use super::super::config_object::ConfigObject;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, RestRequest, endpoint, url_setting};
use super::super::{
    ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorOptions, LoginRequirements,
};
use super::api::Api;
use super::membership::{NOT_IN_ORGS, Organization, organizations};
use super::tokens::Rejection;
use super::{Endpoints, Service, flag, flow, identity, text_or};
use crate::connectors::faults::MissingRestriction;

struct Gitea {
    base: Url,
    organizations: Vec<Organization>,
    loads_all_groups: bool,
    uses_login_as_id: bool,
}

#[derive(Deserialize)]
struct User {
    id: u64,
    login: String,
    full_name: Option<String>,
    email: String,
}

#[derive(Deserialize)]
struct Team {
    name: String,
    organization: Owner,
}

#[derive(Deserialize)]
struct Owner {
    username: String,
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let service = Gitea {
        base: url_setting(config, "baseURL", "https://gitea.com")?,
        organizations: organizations(config)?,
        loads_all_groups: flag(config, "loadAllGroups")?,
        uses_login_as_id: flag(config, "useLoginAsID")?,
    };
    flow::connector(config, options, service)
}

#[async_trait]
impl Service for Gitea {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        let url = |name| endpoint(&self.base, &["login", "oauth", name], &[]);
        Ok(Endpoints { authorization: url("authorize"), token: url("access_token") })
    }

    /// Gitea rejects users who have granted other scopes to the client before, and Dex sends none.
    fn scopes(&self, _: LoginRequirements) -> Vec<&str> {
        Vec::new()
    }

    /// Only the description tells a wrong secret from an invalid grant.
    fn rejects_grant(&self, rejection: &Rejection) -> bool {
        rejection.code == "unauthorized_client" && !rejection.description.contains("secret")
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        self.organizations.is_empty().then_some(MissingRestriction::Any("orgs"))
    }

    fn has_groups(&self) -> bool {
        self.loads_all_groups || !self.organizations.is_empty()
    }

    async fn user(&self, api: &Api<'_>, _: bool) -> Result<ConnectorIdentity, ConnectorError> {
        let url = endpoint(&self.base, &["api", "v1", "user"], &[]);
        let user: User = api.account(RestRequest::get(url)).await?;
        let mut groups = Vec::new();
        if self.has_groups() {
            let list = endpoint(&self.base, &["api", "v1", "user", "teams"], &[("limit", "50")]);
            groups = self.groups(&api.numbered_pages::<Team>(&list).await?)?;
        }
        let id = if self.uses_login_as_id { user.login.clone() } else { user.id.to_string() };
        let identity = identity(id, text_or(user.full_name, &user.email), user.email);
        Ok(ConnectorIdentity { preferred_username: user.login, groups, ..identity })
    }
}

impl Gitea {
    fn groups(&self, teams: &[Team]) -> Result<Vec<String>, ConnectorError> {
        let keeps_all = self.organizations.is_empty();
        let mut groups = Vec::new();
        let mut is_admitted = keeps_all;
        for Team { name, organization: Owner { username: owner } } in teams {
            let mut entries = self.organizations.iter().filter(|entry| entry.name == *owner);
            let is_listed = entries.clone().any(|entry| entry.teams.contains(name));
            if keeps_all || entries.clone().next().is_some() {
                groups.push(owner.clone());
            }
            if keeps_all || is_listed {
                groups.push(format!("{owner}:{name}"));
            }
            is_admitted |= is_listed || entries.any(|entry| entry.teams.is_empty());
        }
        if is_admitted { Ok(groups) } else { Err(NOT_IN_ORGS) }
    }
}
