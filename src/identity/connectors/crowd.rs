//! Connector to Atlassian Crowd, through its user management API.

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use serde_json::{Value, json};

use super::config_object::{ConfigObject, check_required};
use super::error::{ConnectorConfigError, ConnectorError};
use super::interface::{CheckRequest, IdentitySource, LoginMethod, PasswordConnector};
use super::rest::{RestClient, RestRequest, RestResponse, endpoint, url_setting};
use super::restrictions::Restrictions;
use super::{
    CheckReport, ConnectorIdentity, ConnectorOptions, DEFAULT_PROMPT, LoginRequirements,
    with_timeout,
};

const GROUPS_PER_PAGE: usize = 1000;
/// Limits the time and the memory of a login.
const PAGES_MAX: usize = 10;

struct Crowd {
    client: RestClient,
    api: Url,
    /// The name of this server as an application in Crowd.
    application_name: String,
    application_password: String,
    /// If not empty, other groups are dropped, and users without any of these are denied.
    required_groups: Vec<String>,
    preferred_username_field: String,
    prompt: String,
}

#[derive(Deserialize)]
struct User {
    key: String,
    name: String,
    active: bool,
    email: Option<String>,
}

#[derive(Deserialize)]
struct GroupPage {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    name: String,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let crowd = Crowd {
        api: endpoint(&url_setting(config, "baseURL", "")?, &["rest", "usermanagement", "1"], &[]),
        client: RestClient::new(config, options)?,
        application_name: config.string("clientID")?,
        application_password: config.string("clientSecret")?,
        required_groups: config.strings("groups")?,
        preferred_username_field: config.string("preferredUsernameField")?,
        prompt: config.string_or("usernamePrompt", DEFAULT_PROMPT)?,
    };
    check_required("clientID", &crowd.application_name)?;
    if !["", "key", "name", "email"].contains(&crowd.preferred_username_field.as_str()) {
        config.warn("preferredUsernameField has no effect: it must be key, name or email");
    }
    Ok(LoginMethod::Password(Box::new(crowd)))
}

impl Crowd {
    /// Fails if Crowd rejects the application, which it does without JSON.
    async fn send(&self, request: RestRequest) -> Result<RestResponse, ConnectorError> {
        let request = request.basic(&self.application_name, &self.application_password);
        let response = self.client.send(request).await?;
        let problem = match response.status {
            401 => "clientID or clientSecret is wrong",
            403 if reason(&response).is_empty() => {
                "Crowd refuses the application: activate it, and add the replicas to its remote \
                 addresses"
            }
            _ => return Ok(response),
        };
        Err(ConnectorError::InvalidConfig(problem.to_owned()))
    }

    /// Whether Crowd gives the user a session. Unlike a search, this also checks that the user may
    /// use the application.
    async fn create_session(
        &self,
        query: &[(&str, &str)],
        credentials: Value,
    ) -> Result<bool, ConnectorError> {
        let url = endpoint(&self.api, &["session"], query);
        let response = self.send(RestRequest::post_json(url, &credentials)).await?;
        if response.status == 201 {
            return Ok(true);
        }

        let reason = reason(&response);
        tracing::info!(reason, "Crowd rejected the user");
        match reason.as_str() {
            // Crowd reports an inactive account with any password.
            "INVALID_USER_AUTHENTICATION" | "USER_NOT_FOUND" | "INACTIVE_ACCOUNT" => Ok(false),
            "EXPIRED_CREDENTIAL" => Err(ConnectorError::PasswordExpired),
            "APPLICATION_ACCESS_DENIED" => {
                Err(ConnectorError::Denied("the user may not use the application in Crowd"))
            }
            _ => Err(response.unexpected()),
        }
    }

    /// None if there is no active user with this name.
    async fn find_user(
        &self,
        name: &str,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let url = endpoint(&self.api, &["user"], &[("username", name)]);
        let response = self.send(RestRequest::get(url)).await?;
        if reason(&response) == "USER_NOT_FOUND" {
            return Ok(None);
        }
        let User { key, name, active, email } = response.json()?;
        if !active {
            return Ok(None);
        }

        let mut groups = Vec::new();
        if requirements.groups || !self.required_groups.is_empty() {
            groups = self.groups_of(&name).await?;
        }
        if !self.required_groups.is_empty() {
            groups.retain(|group| self.required_groups.contains(group));
            if groups.is_empty() {
                let reason = "the user is in none of the connector's groups";
                return Err(ConnectorError::Denied(reason));
            }
        }

        let email = email.unwrap_or_default();
        let preferred_username = match self.preferred_username_field.as_str() {
            "key" => key.clone(),
            "name" => name.clone(),
            "email" => email.clone(),
            _ => String::new(),
        };
        Ok(Some(ConnectorIdentity {
            user_id: key,
            username: name.clone(),
            preferred_username,
            email_verified: !email.is_empty(),
            email,
            groups,
            connector_data: Some(name),
            authenticated_at: None,
            password_changed_us: 0,
            other_names: Vec::new(),
            directory_server: None,
            has_groups_overage: false,
        }))
    }

    /// Includes the groups that contain these groups.
    async fn groups_of(&self, user: &str) -> Result<Vec<String>, ConnectorError> {
        let mut names = Vec::new();
        let size = GROUPS_PER_PAGE.to_string();
        for _ in 0..PAGES_MAX {
            let start = names.len().to_string();
            let query = [("username", user), ("start-index", &start), ("max-results", &size)];
            let url = endpoint(&self.api, &["user", "group", "nested"], &query);
            let GroupPage { groups } = self.send(RestRequest::get(url)).await?.json()?;
            let is_last = groups.len() < GROUPS_PER_PAGE;
            names.extend(groups.into_iter().map(|group| group.name));
            if is_last {
                return Ok(names);
            }
        }
        Err(ConnectorError::InvalidResponse("the user has too many groups"))
    }

    async fn run_checks(&self, user: Option<&str>, report: &mut CheckReport) -> Option<()> {
        let request = RestRequest::get(endpoint(&self.api, &["config", "cookie"], &[]));
        let settings = async { self.send(request).await?.json::<Value>() };
        let action = format!("authenticate as the application {}", self.application_name);
        report.record(action, with_timeout(settings).await)?;

        let name = user?;
        let requirements = LoginRequirements { groups: true, ..LoginRequirements::default() };
        let found = with_timeout(self.find_user(name, requirements)).await;
        let unknown = ConnectorError::Denied("no active user has this name");
        let found = found.and_then(|found| found.ok_or(unknown));
        report.user = report.record(format!("find the user {name}"), found);
        Some(())
    }
}

#[async_trait]
impl PasswordConnector for Crowd {
    fn prompt(&self) -> &str {
        &self.prompt
    }

    async fn check_password(
        &self,
        login: &str,
        password: &str,
        requirements: LoginRequirements,
        _: &Restrictions,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        // Crowd may pass the password on to LDAP, where an empty one is an anonymous bind.
        if login.is_empty() || password.is_empty() {
            return Ok(None);
        }
        with_timeout(async {
            if !self.create_session(&[], json!({"username": login, "password": password})).await? {
                return Ok(None);
            }
            self.find_user(login, requirements).await
        })
        .await
    }
}

#[async_trait]
impl IdentitySource for Crowd {
    fn has_groups(&self) -> bool {
        true
    }

    async fn refresh(
        &self,
        known: ConnectorIdentity,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let Some(name) = &known.connector_data else { return Ok(None) };
        let query = [("validate-password", "false")];
        match self.create_session(&query, json!({"username": name})).await {
            Ok(true) => (),
            Ok(false) | Err(ConnectorError::PasswordExpired) => return Ok(None),
            Err(error) => return Err(error),
        }
        // Another user may have the name by now.
        let found = self.find_user(name, requirements).await?;
        Ok(found.filter(|found| found.user_id == known.user_id))
    }

    async fn check(&self, request: CheckRequest<'_>) -> CheckReport {
        let mut report = CheckReport::default();
        self.run_checks(request.user, &mut report).await;
        report
    }

    fn can_search_users(&self) -> bool {
        true
    }
}

/// The code of an error response; empty for none.
fn reason(response: &RestResponse) -> String {
    response.value().get("reason").and_then(Value::as_str).unwrap_or_default().to_owned()
}
