//! Microsoft Entra ID, with users and groups from Microsoft Graph.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::super::config_object::ConfigObject;
use super::super::error::invalid_setting;
use super::super::interface::LoginMethod;
use super::super::rest::{RestClient, RestRequest, endpoint, url_setting};
use super::super::{
    CheckReport, ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorLoginRequest,
    ConnectorOptions, LoginRequirements, with_timeout,
};
use super::api::{Api, in_parallel};
use super::membership::require_any;
use super::tokens::{Rejection, TokenClient};
use super::{Dialect, Endpoints, Service, flag, flow, identity};
use crate::connectors::faults::MissingRestriction;

/// The limit of `getByIds`.
const IDS_PER_REQUEST_MAX: usize = 1000;
/// Tenants whose users belong to no single organization. The ID stands for `consumers`.
const SHARED_TENANTS: [&str; 4] =
    ["common", "organizations", "consumers", "9188040d-6c67-4c5b-b112-36a304b66dad"];
const USER_PROPERTIES: &str =
    "id,displayName,userPrincipalName,mailNickname,onPremisesSamAccountName";

struct Microsoft {
    login: Url,
    graph: Url,
    tenant: String,
    scopes: Vec<String>,
    prompt: String,
    domain_hint: String,
    lowercases_email: bool,
    preferred_username_field: String,
    groups: GroupSettings,
}

struct GroupSettings {
    required: Vec<String>,
    keeps_only_required: bool,
    only_security_groups: bool,
    /// Without one, groups have their display names, as in Dex.
    name_format: Option<NameFormat>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NameFormat {
    DisplayName,
    Id,
}

/// Has no `mail`, which the administrator of any tenant can set to any address. The domain of a
/// principal name must be verified.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    id: String,
    #[serde(rename = "userPrincipalName")]
    principal_name: String,
    display_name: Option<String>,
    mail_nickname: Option<String>,
    on_premises_sam_account_name: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    display_name: Option<String>,
}

pub(in super::super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    config.reject("clientAssertion")?;
    // Names are always requested in batches.
    config.boolean("batchGroupLookups")?;

    let groups = GroupSettings {
        required: config.strings("groups")?,
        keeps_only_required: flag(config, "useGroupsAsWhitelist")?,
        only_security_groups: flag(config, "onlySecurityGroups")?,
        name_format: match config.string("groupNameFormat")?.as_str() {
            "" => None,
            "name" => Some(NameFormat::DisplayName),
            "id" => Some(NameFormat::Id),
            _ => return Err(invalid_setting("groupNameFormat must be name or id")),
        },
    };
    let mut service = Microsoft {
        login: url_setting(config, "apiURL", "https://login.microsoftonline.com")?,
        graph: url_setting(config, "graphURL", "https://graph.microsoft.com")?,
        tenant: config.string_or("tenant", "common")?,
        scopes: config.strings("scopes")?,
        prompt: config.string("promptType")?,
        domain_hint: config.string("domainHint")?,
        lowercases_email: flag(config, "emailToLowercase")?,
        preferred_username_field: config.string("preferredUsernameField")?,
        groups,
    };
    if service.scopes.is_empty() {
        service.scopes.push("user.read".to_owned());
    }

    check_settings(&service, config)?;
    flow::connector(config, options, service)
}

fn check_settings(
    service: &Microsoft,
    config: &ConfigObject<'_>,
) -> Result<(), ConnectorConfigError> {
    let is_label = |it: &str| !it.is_empty() && it.chars().all(|c| c.is_alphanumeric() || c == '-');
    if !service.tenant.split('.').all(is_label) {
        return Err(invalid_setting("tenant must be the ID or a domain of a tenant"));
    }
    if !service.groups.required.is_empty() && !service.has_groups() {
        return Err(invalid_setting(
            "the setting groups requires tenant to be the ID or a domain of your organization",
        ));
    }

    let fields = ["", "name", "email", "mailNickname", "onPremisesSamAccountName"];
    if !fields.contains(&service.preferred_username_field.as_str()) {
        config.warn(
            "preferredUsernameField has no effect unless it is name, email, mailNickname or \
             onPremisesSamAccountName",
        );
    }
    Ok(())
}

#[async_trait]
impl Service for Microsoft {
    async fn endpoints(&self, _: &RestClient) -> Result<Endpoints, ConnectorError> {
        let url =
            |name| endpoint(&self.login, &[self.tenant.as_str(), "oauth2", "v2.0", name], &[]);
        Ok(Endpoints { authorization: url("authorize"), token: url("token") })
    }

    fn dialect(&self) -> Dialect {
        Dialect { has_reusable_refresh_tokens: true, ..Dialect::USUAL }
    }

    fn scopes(&self, requirements: LoginRequirements) -> Vec<&str> {
        let mut scopes: Vec<&str> = self.scopes.iter().map(String::as_str).collect();
        // A configured scope for groups replaces the default, because administrators grant a scope
        // such as `GroupMember.Read.All` more readily.
        let is_for_groups = |scope: &&str| {
            let name = scope.rsplit('/').next().unwrap_or(scope).to_ascii_lowercase();
            ["groupmember.read", "group.read", "directory.read"]
                .iter()
                .any(|start| name.starts_with(start))
        };
        if self.reads_groups(requirements.groups) && !scopes.iter().any(is_for_groups) {
            scopes.push("directory.read.all");
        }
        if requirements.offline_access {
            scopes.push("offline_access");
        }
        scopes
    }

    fn parameters<'a>(&'a self, request: &'a ConnectorLoginRequest) -> Vec<(&'a str, &'a str)> {
        // Without an ID token, the age of a session is unknown.
        let LoginRequirements { reauthenticate, max_age, .. } = request.requirements;
        let (prompt, hint) = if reauthenticate || max_age.is_some() {
            ("login", request.login_hint.as_str())
        } else if request.select_account || self.prompt == "select_account" {
            // Entra ID does not allow a hint with this prompt.
            ("select_account", "")
        } else {
            (self.prompt.as_str(), request.login_hint.as_str())
        };
        vec![("prompt", prompt), ("login_hint", hint), ("domain_hint", self.domain_hint.as_str())]
    }

    /// Conditional Access, or a withdrawn consent, requires a new login.
    fn rejects_grant(&self, rejection: &Rejection) -> bool {
        matches!(rejection.code.as_str(), "interaction_required" | "consent_required")
    }

    /// IDs cannot simply be the default, because the roles of existing groups would be lost.
    fn fault(&self) -> Option<&'static str> {
        (self.has_groups() && self.groups.name_format.is_none()).then_some(
            "any user could create a group with the name of another, and get its roles: set \
             groupNameFormat to id, or to name if only administrators can create and rename groups",
        )
    }

    fn missing_restriction(&self) -> Option<MissingRestriction> {
        // An organization must own the domain of its principal names, unlike a personal account.
        if self.tenant.eq_ignore_ascii_case("organizations") {
            return Some(MissingRestriction::Any("tenant"));
        }
        (!self.has_groups()).then_some(MissingRestriction::Only("tenant"))
    }

    /// Groups of other tenants could have any name.
    fn has_groups(&self) -> bool {
        !SHARED_TENANTS.iter().any(|shared| shared.eq_ignore_ascii_case(&self.tenant))
    }

    async fn user(
        &self,
        api: &Api<'_>,
        wants_groups: bool,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let url = endpoint(&self.graph, &["v1.0", "me"], &[("$select", USER_PROPERTIES)]);
        let user: User = api.get(url).await?;

        let mut email = user.principal_name;
        if self.lowercases_email {
            email = email.to_lowercase();
        }
        let name = user.display_name.unwrap_or_default();
        let preferred_username = match self.preferred_username_field.as_str() {
            "name" => name.clone(),
            "email" => email.clone(),
            "mailNickname" => user.mail_nickname.unwrap_or_default(),
            "onPremisesSamAccountName" => user.on_premises_sam_account_name.unwrap_or_default(),
            _ => String::new(),
        };

        let mut groups = Vec::new();
        if self.reads_groups(wants_groups) {
            groups = self.read_groups(api).await?;
        }
        Ok(ConnectorIdentity { preferred_username, groups, ..identity(user.id, name, email) })
    }

    /// Entra ID rejects an unknown code before it looks at the secret. A token for the application
    /// itself, which is not used, also reveals a secret that is wrong or has expired.
    async fn check(&self, client: &TokenClient<'_>, report: &mut CheckReport) -> Option<()> {
        if !self.has_groups() {
            return client.check_with_unknown_code(report).await;
        }
        let scope = endpoint(&self.graph, &[".default"], &[]);
        let form = [("grant_type", "client_credentials"), ("scope", scope.as_str())];
        let result = with_timeout(client.grant(&form)).await;
        report.record(client.check_action(), result.map(drop))
    }
}

impl Microsoft {
    fn reads_groups(&self, wants_groups: bool) -> bool {
        self.has_groups() && (wants_groups || !self.groups.required.is_empty())
    }

    /// Includes nested groups.
    async fn read_groups(&self, api: &Api<'_>) -> Result<Vec<String>, ConnectorError> {
        let settings = &self.groups;
        let body = json!({"securityEnabledOnly": settings.only_security_groups});
        let mut groups: Vec<String> = self.list(api, ["me", "getMemberGroups"], body).await?;
        if settings.name_format != Some(NameFormat::Id) {
            let mut requests = Vec::new();
            for ids in groups.chunks(IDS_PER_REQUEST_MAX) {
                let body = json!({"ids": ids, "types": ["group"]});
                requests.push(self.list::<Group>(api, ["directoryObjects", "getByIds"], body));
            }
            let found = in_parallel(requests).await?;
            groups = found.into_iter().flatten().filter_map(|it| it.display_name).collect();
        }

        require_any(&groups, &settings.required)?;
        groups.retain(|group| !settings.keeps_only_required || settings.required.contains(group));
        Ok(groups)
    }

    async fn list<T: DeserializeOwned + Send>(
        &self,
        api: &Api<'_>,
        [resource, action]: [&'static str; 2],
        body: Value,
    ) -> Result<Vec<T>, ConnectorError> {
        let first = endpoint(&self.graph, &["v1.0", resource, action], &[]);
        let items = api.linked_pages(first, |url| RestRequest::post_json(url, &body)).await;
        if let Err(ConnectorError::InvalidConfig(reason)) = &items {
            let needs = "groups need admin consent for Directory.Read.All, and a user may have \
                         at most 11,000";
            return Err(ConnectorError::InvalidConfig(format!("{reason} ({needs})")));
        }
        items
    }
}
