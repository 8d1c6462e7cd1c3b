//! GitHub and GitHub Enterprise Server. Groups are organizations and teams.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::super::config_object::ConfigObject;
use super::super::error::invalid_setting;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, RestRequest, endpoint};
use super::super::{
    ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorLoginRequest,
    ConnectorOptions, LoginRequirements,
};
use super::api::{Api, in_parallel};
use super::membership::{NOT_IN_ORGS, Organization, organizations};
use super::tokens::Rejection;
use super::{Endpoints, Service, custom_urls, flag, flow, identity, text_or, urls};
use crate::connectors::faults::MissingRestriction;

struct GitHub {
    base: Url,
    api: Url,
    /// GitHub Enterprise Server does not verify addresses.
    is_enterprise_server: bool,
    trusts_addresses: bool,
    groups: Groups,
    team_name: TeamName,
    uses_login_as_id: bool,
    /// Empty for none. A label `*` matches any label.
    preferred_domain: String,
}

enum Groups {
    None,
    /// `loadAllGroups`: `ORG` and `ORG:TEAM`.
    All,
    /// `orgs`: `ORG:TEAM`.
    Organizations(Vec<Organization>),
    /// `org`: `TEAM`.
    Organization(String),
}

enum TeamName {
    Name,
    Slug,
    Both,
}

#[derive(Deserialize)]
struct User {
    id: u64,
    login: String,
    name: Option<String>,
    /// The public address.
    email: Option<String>,
}

#[derive(Deserialize)]
struct Address {
    email: String,
    verified: bool,
    primary: bool,
}

#[derive(Deserialize)]
struct Team {
    name: String,
    slug: String,
    organization: Owner,
}

#[derive(Deserialize)]
struct Owner {
    login: String,
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let host = config.string("hostName")?;
    let (base, api) = server_urls(config, &host)?;
    let groups = group_setting(config)?;
    let team_name = match config.string_or("teamNameField", "name")?.as_str() {
        "name" => TeamName::Name,
        "slug" => TeamName::Slug,
        "both" => TeamName::Both,
        _ => return Err(invalid_setting("teamNameField must be name, slug or both")),
    };
    let preferred_domain = config.string("preferredEmailDomain")?;
    if preferred_domain.ends_with('*') {
        return Err(invalid_setting("preferredEmailDomain must not end with *"));
    }

    let service = GitHub {
        base,
        api,
        is_enterprise_server: !host.is_empty(),
        trusts_addresses: flag(config, "trustAddresses")?,
        groups,
        team_name,
        uses_login_as_id: flag(config, "useLoginAsID")?,
        preferred_domain,
    };
    flow::connector(config, options, service)
}

/// The URLs of the website and of the API. `host` is empty for github.com.
fn server_urls(
    config: &mut ConfigObject<'_>,
    host: &str,
) -> Result<(Url, Url), ConnectorConfigError> {
    if let Some(custom) = custom_urls(config)? {
        return Ok(custom);
    }
    if host.is_empty() {
        return urls("https://github.com", "https://api.github.com");
    }

    let not_a_host = || invalid_setting("hostName must be a host, not a URL");
    if host.contains(['/', '?', '#', '@']) {
        return Err(not_a_host());
    }
    urls(&format!("https://{host}"), &format!("https://{host}/api/v3")).map_err(|_| not_a_host())
}

fn group_setting(config: &mut ConfigObject<'_>) -> Result<Groups, ConnectorConfigError> {
    let loads_all = flag(config, "loadAllGroups")?;
    let org = config.string("org")?;
    let orgs = organizations(config)?;

    match (org.as_str(), orgs.as_slice()) {
        ("", []) if loads_all => Ok(Groups::All),
        ("", []) => Ok(Groups::None),
        ("", _) => Ok(Groups::Organizations(orgs)),
        (_, []) => Ok(Groups::Organization(org)),
        _ => Err(invalid_setting("org and orgs cannot be combined")),
    }
}

#[async_trait]
impl Service for GitHub {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        let url = |name| endpoint(&self.base, &["login", "oauth", name], &[]);
        Ok(Endpoints { authorization: url("authorize"), token: url("access_token") })
    }

    fn scopes(&self, requirements: LoginRequirements) -> Vec<&str> {
        match self.groups {
            Groups::None => vec!["user:email"],
            Groups::All if !requirements.groups => vec!["user:email"],
            Groups::All | Groups::Organizations(_) | Groups::Organization(_) => {
                vec!["user:email", "read:org"]
            }
        }
    }

    fn parameters<'a>(&'a self, request: &'a ConnectorLoginRequest) -> Vec<(&'a str, &'a str)> {
        vec![("prompt", if request.select_account { "select_account" } else { "" })]
    }

    fn rejects_grant(&self, rejection: &Rejection) -> bool {
        matches!(rejection.code.as_str(), "bad_verification_code" | "bad_refresh_token")
    }

    fn fault(&self) -> Option<&'static str> {
        (self.is_enterprise_server && !self.trusts_addresses).then_some(
            "GitHub Enterprise Server verifies no addresses: make sure that users cannot add those of \
             others, and set trustAddresses: true",
        )
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        matches!(self.groups, Groups::None | Groups::All).then_some(MissingRestriction::Any("orgs"))
    }

    fn has_groups(&self) -> bool {
        !matches!(self.groups, Groups::None)
    }

    async fn user(
        &self,
        api: &Api<'_>,
        wants_groups: bool,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let user: User = api.account(RestRequest::get(endpoint(&self.api, &["user"], &[]))).await?;
        let email = match user.email {
            Some(public) if !public.is_empty() && self.preferred_domain.is_empty() => public,
            _ => self.email(api).await?,
        };

        let groups = match &self.groups {
            Groups::All if wants_groups => self.all_groups(api).await?,
            Groups::All | Groups::None => Vec::new(),
            Groups::Organizations(listed) => self.listed_groups(api, &user.login, listed).await?,
            Groups::Organization(name) => {
                if !self.is_member(api, &user.login, name).await? {
                    return Err(NOT_IN_ORGS);
                }
                self.team_names(&self.list::<Team>(api, "teams").await?, name)
            }
        };

        let id = if self.uses_login_as_id { user.login.clone() } else { user.id.to_string() };
        let identity = identity(id, text_or(user.name, &user.login), email);
        Ok(ConnectorIdentity { preferred_username: user.login, groups, ..identity })
    }
}

impl GitHub {
    async fn list<T: DeserializeOwned + Send>(
        &self,
        api: &Api<'_>,
        name: &str,
    ) -> Result<Vec<T>, ConnectorError> {
        let first = endpoint(&self.api, &["user", name], &[("per_page", "100")]);
        api.linked_pages(first, RestRequest::get).await
    }

    async fn email(&self, api: &Api<'_>) -> Result<String, ConnectorError> {
        let mut addresses: Vec<Address> = self.list(api, "emails").await?;
        addresses.retain(|address| address.verified || self.is_enterprise_server);
        // The primary address comes first, so that a new alias does not change the principal.
        addresses.sort_by_key(|address| !address.primary);
        let preferred = addresses.iter().find(|address| self.is_preferred(&address.email));
        let chosen = preferred.or_else(|| addresses.iter().find(|address| address.primary));
        let no_address = ConnectorError::Denied("the user has no verified primary e-mail address");
        chosen.map(|address| address.email.clone()).ok_or(no_address)
    }

    fn is_preferred(&self, email: &str) -> bool {
        let Some((_, domain)) = email.rsplit_once('@') else { return false };
        let labels = domain.split('.');
        let patterns = self.preferred_domain.split('.');
        labels.clone().count() == patterns.clone().count()
            && labels
                .zip(patterns)
                .all(|(label, pattern)| pattern == "*" || pattern.eq_ignore_ascii_case(label))
    }

    async fn all_groups(&self, api: &Api<'_>) -> Result<Vec<String>, ConnectorError> {
        let owners: Vec<Owner> = self.list(api, "orgs").await?;
        let teams: Vec<Team> = self.list(api, "teams").await?;
        let mut groups = Vec::new();
        for Owner { login } in owners {
            groups.push(login.clone());
            let names = self.team_names(&teams, &login);
            groups.extend(names.iter().map(|team| format!("{login}:{team}")));
        }
        Ok(groups)
    }

    async fn listed_groups(
        &self,
        api: &Api<'_>,
        login: &str,
        listed: &[Organization],
    ) -> Result<Vec<String>, ConnectorError> {
        let requests: Vec<_> =
            listed.iter().map(|it| self.is_member(api, login, &it.name)).collect();
        let memberships = in_parallel(requests).await?;
        let teams: Vec<Team> = self.list(api, "teams").await?;

        let mut groups = Vec::new();
        let mut is_admitted = false;
        for (organization, _) in listed.iter().zip(memberships).filter(|it| it.1) {
            let Organization { name, teams: required } = organization;
            let mut names = self.team_names(&teams, name);
            names.retain(|team| required.is_empty() || required.contains(team));
            is_admitted |= required.is_empty() || !names.is_empty();
            groups.extend(names.iter().map(|team| format!("{name}:{team}")));
        }
        if is_admitted { Ok(groups) } else { Err(NOT_IN_ORGS) }
    }

    async fn is_member(
        &self,
        api: &Api<'_>,
        login: &str,
        organization: &str,
    ) -> Result<bool, ConnectorError> {
        let ask =
            |list| RestRequest::get(endpoint(&self.api, &["orgs", organization, list, login], &[]));
        let mut response = api.send(ask("members")).await?;
        if response.status == 302 {
            // The token may not see private members.
            response = api.send(ask("public_members")).await?;
        }

        match response.status {
            204 => return Ok(true),
            404 => {}
            // The organization requires single sign-on, or restricts applications or addresses.
            403 if response.value().is_object() => {}
            _ => return Err(response.unexpected()),
        }
        tracing::info!(
            login,
            organization,
            status = response.status,
            "user is not a member, or the organization has not approved the application"
        );
        Ok(false)
    }

    fn team_names(&self, teams: &[Team], organization: &str) -> Vec<String> {
        let mut names = Vec::new();
        for team in teams {
            if !team.organization.login.eq_ignore_ascii_case(organization) {
                continue;
            }
            match self.team_name {
                TeamName::Name => names.push(team.name.clone()),
                TeamName::Slug => names.push(team.slug.clone()),
                TeamName::Both => names.extend([team.name.clone(), team.slug.clone()]),
            }
        }
        names
    }
}
