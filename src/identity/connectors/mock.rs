//! Mock connectors with one fixed user, for tests and demonstrations.

use super::config_object::{ConfigObject, check_required};
use super::error::ConnectorConfigError;
use super::{ConnectorIdentity, ConnectorLoginRequest};

/// Accepts one configured user name and password.
pub(super) struct MockPassword {
    username: String,
    password: String,
}

impl MockPassword {
    pub(super) fn new(form: &mut ConfigObject<'_>) -> Result<MockPassword, ConnectorConfigError> {
        let mock =
            MockPassword { username: form.string("username")?, password: form.string("password")? };
        check_required("username", &mock.username)?;
        check_required("password", &mock.password)?;
        Ok(mock)
    }

    pub(super) fn check_password(&self, login: &str, password: &str) -> Option<ConnectorIdentity> {
        (login == self.username && password == self.password).then(|| mock_identity(&[]))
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
        has_groups_overage: false,
    }
}

/// Groups of the user with `mockCallback`.
pub(super) const GROUPS: &[&str] = &["authors"];

/// Redirects directly to the callback.
pub(super) fn callback_url(departure: &ConnectorLoginRequest) -> Option<String> {
    let mut url = openidconnect::url::Url::parse(&departure.callback).ok()?;
    url.query_pairs_mut().append_pair("state", &departure.state);
    Some(url.into())
}
