//! Connector to the identity service Keystone, through version 3 of its API.

use async_trait::async_trait;
use parking_lot::Mutex;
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

/// Keystone checks the permission to read a user before it looks whether the user exists.
const UNKNOWN_USER_ID: &str = "00000000000000000000000000000000";

struct Keystone {
    client: RestClient,
    api: Url,
    /// An object with the ID or the name of the users' domain.
    domain: Value,
    /// The service account, which reads users for a refresh. Empty if there is none.
    service_name: String,
    service_password: String,
    /// Kept until Keystone rejects it, because each new one costs Keystone a password hash.
    service_token: Mutex<Option<String>>,
}

struct Token {
    secret: String,
    user_id: String,
    has_project: bool,
}

#[derive(Deserialize)]
struct UserResponse {
    user: User,
}

#[derive(Deserialize)]
struct User {
    id: String,
    name: String,
    email: Option<String>,
    /// Missing for some users from LDAP.
    enabled: Option<bool>,
}

#[derive(Deserialize)]
struct GroupList {
    groups: Vec<Group>,
    /// The list has reached Keystone's `list_limit`. There are no further pages.
    #[serde(default)]
    truncated: bool,
}

#[derive(Deserialize)]
struct Group {
    name: String,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let api = endpoint(&url_setting(config, "keystoneHost", "")?, &["v3"], &[]);
    let domain = config.string("domain")?;
    check_required("domain", &domain)?;
    Ok(LoginMethod::Password(Box::new(Keystone {
        client: RestClient::new(config, options)?,
        api,
        domain: if is_domain_id(&domain) { json!({"id": domain}) } else { json!({"name": domain}) },
        service_name: config.string("keystoneUsername")?,
        service_password: config.string("keystonePassword")?,
        service_token: Mutex::default(),
    })))
}

/// IDs are UUIDs, except `default`, which is the ID of the first domain.
fn is_domain_id(domain: &str) -> bool {
    let digits = domain.replace('-', "");
    domain == "default" || (digits.len() == 32 && digits.chars().all(|c| c.is_ascii_hexdigit()))
}

impl Keystone {
    /// None if the name or the password is wrong, or if the user has no role in the scope.
    async fn request_token(
        &self,
        name: &str,
        password: &str,
        scope: Option<Value>,
    ) -> Result<Option<Token>, ConnectorError> {
        let user = json!({"name": name, "domain": self.domain, "password": password});
        let identity = json!({"methods": ["password"], "password": {"user": user}});
        let auth = match scope {
            Some(scope) => json!({"identity": identity, "scope": scope}),
            None => json!({"identity": identity}),
        };
        let url = endpoint(&self.api, &["auth", "tokens"], &[("nocatalog", "")]);
        let response =
            self.client.send(RestRequest::post_json(url, &json!({"auth": auth}))).await?;

        if response.header("openstack-auth-receipt").is_some() {
            let reason = "Keystone requires a second factor of the user";
            return Err(ConnectorError::Denied(reason));
        }
        // Status 400 is for names that no user can have.
        if let (400 | 401, Some(message)) = (response.status, error_message(&response)) {
            let is_expired = message.starts_with("The password is expired");
            return if is_expired { Err(ConnectorError::PasswordExpired) } else { Ok(None) };
        }

        let body: Value = response.json()?;
        let user_id = body.pointer("/token/user/id").and_then(Value::as_str);
        let (secret, user_id) = (response.header("x-subject-token").zip(user_id))
            .ok_or(ConnectorError::InvalidResponse("the token or its user is missing"))?;
        let has_project = body.pointer("/token/project").is_some();
        Ok(Some(Token { secret: secret.to_owned(), user_id: user_id.to_owned(), has_project }))
    }

    /// A token for the default project of the service account, or else for the system.
    async fn request_service_token(&self) -> Result<String, ConnectorError> {
        let name = &self.service_name;
        let password = &self.service_password;
        let invalid = |reason: &str| ConnectorError::InvalidConfig(reason.to_owned());
        let token = match self.request_token(name, password, None).await {
            // These errors must not appear to be about the user whose identity is refreshed.
            Err(ConnectorError::PasswordExpired) => Err(invalid("keystonePassword has expired")),
            Err(ConnectorError::Denied(_)) => {
                Err(invalid("keystoneUsername needs a second factor"))
            }
            Ok(None) => Err(invalid("keystoneUsername, keystonePassword or domain is wrong")),
            Ok(Some(token)) => Ok(token),
            Err(error) => Err(error),
        }?;
        if token.has_project {
            return Ok(token.secret);
        }

        let system_token =
            self.request_token(name, password, Some(json!({"system": {"all": true}}))).await?;
        Ok(system_token.unwrap_or(token).secret)
    }

    async fn get(&self, path: &[&str], token: &str) -> Result<RestResponse, ConnectorError> {
        let request = RestRequest::get(endpoint(&self.api, path, &[]));
        self.client.send(request.header("x-auth-token", token)).await
    }

    /// Reads a user as the service account. Also returns the token that was used. None if the user
    /// does not exist.
    async fn read_user(&self, id: &str) -> Result<Option<(User, String)>, ConnectorError> {
        let mut cached = self.service_token.lock().clone();
        loop {
            let is_new = cached.is_none();
            let token = match cached.take() {
                Some(token) => token,
                None => self.request_service_token().await?,
            };
            let response = self.get(&["users", id], &token).await?;
            let is_refused = matches!(response.status, 401 | 403);
            *self.service_token.lock() = if is_refused { None } else { Some(token.clone()) };

            match response.status {
                401 | 403 if !is_new => (),
                403 => {
                    let reason = "keystoneUsername may not read users: give it the role reader on \
                                  the system and no default project";
                    return Err(ConnectorError::InvalidConfig(reason.to_owned()));
                }
                404 if error_message(&response).is_some() => return Ok(None),
                _ => return Ok(Some((response.json::<UserResponse>()?.user, token))),
            }
        }
    }

    /// None if the user is disabled.
    async fn identity(
        &self,
        user: User,
        token: &str,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        if user.enabled == Some(false) {
            return Ok(None);
        }

        let mut list = GroupList { groups: Vec::new(), truncated: false };
        if requirements.groups {
            list = self.get(&["users", &user.id, "groups"], token).await?.json()?;
        }
        if list.truncated {
            tracing::warn!("user signed in without some groups: raise list_limit in Keystone");
        }

        let email = user.email.unwrap_or_default();
        Ok(Some(ConnectorIdentity {
            user_id: user.id,
            username: user.name,
            preferred_username: String::new(),
            email_verified: !email.is_empty(),
            email,
            groups: list.groups.into_iter().map(|group| group.name).collect(),
            connector_data: self.can_refresh().then(String::new),
            authenticated_at: None,
            password_changed_us: 0,
            other_names: Vec::new(),
            directory_server: None,
            has_groups_overage: list.truncated,
        }))
    }

    fn can_refresh(&self) -> bool {
        !self.service_name.is_empty()
    }
}

#[async_trait]
impl PasswordConnector for Keystone {
    fn prompt(&self) -> &str {
        DEFAULT_PROMPT
    }

    async fn check_password(
        &self,
        login: &str,
        password: &str,
        requirements: LoginRequirements,
        _: &Restrictions,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        if login.is_empty() || password.is_empty() {
            return Ok(None);
        }
        with_timeout(async {
            let Some(token) = self.request_token(login, password, None).await? else {
                return Ok(None);
            };
            let response = self.get(&["users", &token.user_id], &token.secret).await?;
            let UserResponse { user } = response.json()?;
            self.identity(user, &token.secret, requirements).await
        })
        .await
    }
}

#[async_trait]
impl IdentitySource for Keystone {
    fn has_groups(&self) -> bool {
        true
    }

    async fn refresh(
        &self,
        known: ConnectorIdentity,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        if !self.can_refresh() {
            return Ok(None);
        }
        let Some((user, token)) = self.read_user(&known.user_id).await? else { return Ok(None) };
        self.identity(user, &token, requirements).await
    }

    async fn check(&self, _: CheckRequest<'_>) -> CheckReport {
        let mut report = CheckReport::default();
        let request = RestRequest::get(self.api.clone());
        let version = with_timeout(async { self.client.send(request).await?.json::<Value>() });
        let is_reachable = report.record("read the version of the API", version.await).is_some();
        if is_reachable && self.can_refresh() {
            let action = format!("read users as {}", self.service_name);
            report.record(action, with_timeout(self.read_user(UNKNOWN_USER_ID)).await);
        }
        report
    }
}

/// None if the response is not an error of Keystone, but for example of a proxy before it.
fn error_message(response: &RestResponse) -> Option<String> {
    Some(response.value().pointer("/error/message")?.as_str()?.to_owned())
}
