//! GitLab. Groups are named by their full paths.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::super::config_object::ConfigObject;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, RestRequest, endpoint, url_setting};
use super::super::{
    ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorOptions, LoginRequirements,
};
use super::api::{ACCOUNT_BLOCKED, Api, in_parallel};
use super::membership::keep_required;
use super::{Endpoints, Service, flag, flow, identity, text_or};
use crate::connectors::faults::MissingRestriction;

/// The lowest access level that subgroups inherit.
const GUEST: &str = "10";
/// Roles by their access level.
const ROLES: [(u64, &str); 9] = [
    (5, "minimal_access"),
    (10, "guest"),
    (15, "planner"),
    (20, "reporter"),
    (25, "security_manager"),
    (30, "developer"),
    (40, "maintainer"),
    (50, "owner"),
    (60, "admin"),
];

struct GitLab {
    base: Url,
    required_groups: Vec<String>,
    uses_login_as_id: bool,
    /// Whether users also get the groups `PATH:ROLE`.
    adds_roles: bool,
    /// Whether groups come from the API instead of the userinfo.
    reads_inherited_groups: bool,
}

#[derive(Deserialize)]
struct User {
    id: u64,
    username: String,
    name: Option<String>,
    email: String,
    state: Option<String>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct UserInfo {
    groups: Vec<String>,
    #[serde(rename = "https://gitlab.org/claims/groups/owner")]
    owner: Vec<String>,
    #[serde(rename = "https://gitlab.org/claims/groups/maintainer")]
    maintainer: Vec<String>,
    #[serde(rename = "https://gitlab.org/claims/groups/developer")]
    developer: Vec<String>,
}

#[derive(Deserialize)]
struct Group {
    id: u64,
    full_path: String,
}

#[derive(Deserialize)]
struct Member {
    access_level: u64,
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let service = GitLab {
        base: url_setting(config, "baseURL", "https://gitlab.com")?,
        required_groups: config.strings("groups")?,
        uses_login_as_id: flag(config, "useLoginAsID")?,
        adds_roles: flag(config, "getGroupsPermission")?,
        reads_inherited_groups: flag(config, "inheritedGroups")?,
    };
    flow::connector(config, options, service)
}

#[async_trait]
impl Service for GitLab {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        let url = |name| endpoint(&self.base, &["oauth", name], &[]);
        Ok(Endpoints { authorization: url("authorize"), token: url("token") })
    }

    fn scopes(&self, requirements: LoginRequirements) -> Vec<&str> {
        match (self.reads_groups(requirements.groups), self.reads_inherited_groups) {
            (false, _) => vec!["read_user"],
            (true, false) => vec!["read_user", "openid"],
            (true, true) => vec!["read_user", "openid", "read_api"],
        }
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        self.required_groups.is_empty().then_some(MissingRestriction::Any("groups"))
    }

    fn has_groups(&self) -> bool {
        true
    }

    async fn user(
        &self,
        api: &Api<'_>,
        wants_groups: bool,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let url = endpoint(&self.base, &["api", "v4", "user"], &[]);
        let user: User = api.account(RestRequest::get(url)).await?;
        if user.state.is_some_and(|state| state != "active") {
            return Err(ACCOUNT_BLOCKED);
        }
        // With "soft" confirmation, GitLab admits users with an unverified address for some days.
        if user.other.get("confirmed_at").is_some_and(Value::is_null) {
            return Err(ConnectorError::Denied("the e-mail address is not verified"));
        }

        let mut groups = Vec::new();
        if self.reads_groups(wants_groups) {
            groups = keep_required(self.groups(api, user.id).await?, &self.required_groups)?;
        }

        let id = if self.uses_login_as_id { user.username.clone() } else { user.id.to_string() };
        let identity = identity(id, text_or(user.name, &user.email), user.email);
        Ok(ConnectorIdentity { preferred_username: user.username, groups, ..identity })
    }
}

impl GitLab {
    fn reads_groups(&self, wants_groups: bool) -> bool {
        wants_groups || !self.required_groups.is_empty()
    }

    async fn groups(&self, api: &Api<'_>, user: u64) -> Result<Vec<String>, ConnectorError> {
        let info: UserInfo = api.get(endpoint(&self.base, &["oauth", "userinfo"], &[])).await?;
        let mut inherited: Vec<Group> = Vec::new();
        let mut paths = info.groups.clone();
        if self.reads_inherited_groups {
            // Without a minimum role, the list also has all ancestors of the user's groups and
            // projects, of which the user need not be a member.
            let query = [("min_access_level", GUEST), ("per_page", "100")];
            let list = endpoint(&self.base, &["api", "v4", "groups"], &query);
            inherited = api.numbered_pages(&list).await?;
            paths = inherited.iter().map(|group| group.full_path.clone()).collect();
        }

        if self.adds_roles {
            let with_role = |path: &String| Some(format!("{path}:{}", info.role(path)?));
            let known: Vec<String> = paths.iter().filter_map(with_role).collect();
            paths.extend(known);
            inherited.retain(|group| info.role(&group.full_path).is_none());
            let requests: Vec<_> =
                inherited.iter().map(|it| self.role_group(api, it, user)).collect();
            paths.extend(in_parallel(requests).await?.into_iter().flatten());
        }
        Ok(paths)
    }

    /// `PATH:ROLE` for a role that the userinfo does not show.
    async fn role_group(
        &self,
        api: &Api<'_>,
        group: &Group,
        user: u64,
    ) -> Result<Option<String>, ConnectorError> {
        let id = group.id.to_string();
        let user = user.to_string();
        let url = endpoint(&self.base, &["api", "v4", "groups", &id, "members", "all", &user], &[]);
        let member: Option<Member> = api.get_if_visible(url).await?;
        let role = member.and_then(|it| ROLES.iter().find(|(level, _)| *level == it.access_level));
        Ok(role.map(|(_, role)| format!("{}:{role}", group.full_path)))
    }
}

impl UserInfo {
    /// The highest role in a group or in one of its ancestors.
    fn role(&self, path: &str) -> Option<&'static str> {
        let covers = |other: &String| {
            let rest = path.strip_prefix(other.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        [("owner", &self.owner), ("maintainer", &self.maintainer), ("developer", &self.developer)]
            .into_iter()
            .find_map(|(role, paths)| paths.iter().any(covers).then_some(role))
    }
}
