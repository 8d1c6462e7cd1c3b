//! Mock connectors with one fixed user, for tests and demonstrations.

use async_trait::async_trait;
use url::Url;

use super::config_object::{ConfigObject, check_required};
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::interface::{IdentitySource, LoginMethod, PasswordConnector, RedirectConnector};
use super::restrictions::Restrictions;
use super::{
    ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest, ConnectorOptions, DEFAULT_PROMPT,
    LoginRequirements,
};

/// Accepts one configured user name and password.
struct MockPassword {
    username: String,
    password: String,
}

/// Redirects directly to the callback.
struct MockCallback;

pub(super) fn create_password(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let username = config.string("username")?;
    let password = config.string("password")?;
    check_required("username", &username)?;
    check_required("password", &password)?;
    check_allowed(options)?;
    Ok(LoginMethod::Password(Box::new(MockPassword { username, password })))
}

pub(super) fn create_callback(
    _: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    check_allowed(options)?;
    Ok(LoginMethod::Redirect(Box::new(MockCallback)))
}

fn check_allowed(options: &ConnectorOptions) -> Result<(), ConnectorConfigError> {
    let reason = "mock connectors are for tests only: to allow them, start every replica with \
                  --allow-mock-connectors";
    if options.allow_mocks { Ok(()) } else { Err(invalid_setting(reason)) }
}

impl IdentitySource for MockPassword {
    fn has_groups(&self) -> bool {
        false
    }
}

#[async_trait]
impl PasswordConnector for MockPassword {
    fn prompt(&self) -> &str {
        DEFAULT_PROMPT
    }

    async fn check_password(
        &self,
        login: &str,
        password: &str,
        _: LoginRequirements,
        _: &Restrictions,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        Ok((login == self.username && password == self.password).then(|| mock_identity(&[])))
    }
}

impl IdentitySource for MockCallback {
    fn has_groups(&self) -> bool {
        true
    }
}

#[async_trait]
impl RedirectConnector for MockCallback {
    async fn login_url(&self, request: ConnectorLoginRequest) -> Result<String, ConnectorError> {
        let reason = "the connector supports only a URL as redirect URI";
        Url::parse_with_params(&request.callback, [("state", request.state)])
            .map(String::from)
            .map_err(|_| ConnectorError::InvalidConfig(reason.to_owned()))
    }

    async fn handle_callback(
        &self,
        _: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        Ok(mock_identity(&["authors"]))
    }
}

/// The user of Dex's mock connectors.
pub(super) fn mock_identity(groups: &[&str]) -> ConnectorIdentity {
    ConnectorIdentity {
        user_id: "0-385-28089-0".to_owned(),
        username: "Kilgore Trout".to_owned(),
        preferred_username: String::new(),
        email: "kilgore@kilgore.trout".to_owned(),
        email_verified: true,
        groups: groups.iter().map(|&group| group.to_owned()).collect(),
        connector_data: Some(String::new()),
        authenticated_at: None,
        password_changed_us: 0,
        other_names: Vec::new(),
        directory_server: None,
        has_groups_overage: false,
    }
}
