//! Connector for a reverse proxy that authenticates users and names them in request headers.
//!
//! The proxy proves itself with a secret. Its address would not do, because a load balancer in front
//! of the replicas also passes on the headers of browsers.

use async_trait::async_trait;
use muster_state::secret;
use reqwest::header::HeaderName;

use super::config_object::ConfigObject;
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::interface::{CheckRequest, IdentitySource, LoginMethod, RedirectConnector};
use super::rest::{endpoint, parse_url};
use super::{
    CheckReport, ConnectorCallback, ConnectorIdentity, ConnectorLoginRequest, ConnectorOptions,
};

const SECRET_HEADER: &str = "X-Proxy-Secret";
const SECRET_BYTES_MIN: usize = 16;

/// A header without a name is not read, because the proxy might pass it on from the browser.
struct AuthProxy {
    secret: String,
    user_header: String,
    user_id_header: String,
    user_name_header: String,
    email_header: String,
    group_header: String,
    group_separator: String,
    /// Groups of all users.
    static_groups: Vec<String>,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    _: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let mut header = |key: &str, default: &str| {
        let name = config.string_or(key, default)?;
        if !name.is_empty() && HeaderName::try_from(&name).is_err() {
            return Err(invalid_setting(format!("{key} must be the name of an HTTP header")));
        }
        Ok(name)
    };
    Ok(LoginMethod::Redirect(Box::new(AuthProxy {
        user_header: header("userHeader", "X-Remote-User")?,
        user_id_header: header("userIDHeader", "")?,
        user_name_header: header("userNameHeader", "")?,
        email_header: header("emailHeader", "")?,
        group_header: header("groupHeader", "")?,
        secret: config.string("proxySecret")?,
        group_separator: config.string_or("groupHeaderSeparator", ",")?,
        static_groups: config.strings("staticGroups")?,
    })))
}

#[async_trait]
impl RedirectConnector for AuthProxy {
    async fn login_url(&self, request: ConnectorLoginRequest) -> Result<String, ConnectorError> {
        let callback = parse_url(&request.callback).ok_or_else(no_issuer)?;
        Ok(endpoint(&callback, &[&request.connector_id], &[("state", &request.state)]).into())
    }

    async fn handle_callback(
        &self,
        response: ConnectorCallback,
    ) -> Result<ConnectorIdentity, ConnectorError> {
        let header = |name: &str| single_header(&response.headers, name);
        let given = header(SECRET_HEADER)?.map(secret::token_digest);
        if !given.is_some_and(|it| secret::is_same(&it, &secret::token_digest(&self.secret))) {
            return Err(ConnectorError::InvalidConfig(format!(
                "the callback did not come from the proxy: make it send proxySecret in the header \
                 {SECRET_HEADER}"
            )));
        }

        let user = header(&self.user_header)?.ok_or_else(|| {
            let name = &self.user_header;
            ConnectorError::InvalidConfig(format!("the proxy sent no header {name} (userHeader)"))
        })?;
        let header_or_user =
            |name: &str| header(name).map(|value| value.unwrap_or(user).to_owned());
        let groups = header(&self.group_header)?.unwrap_or_default();
        let groups = groups.split(&self.group_separator).map(str::trim);
        let groups = groups.filter(|group| !group.is_empty()).map(str::to_owned);

        Ok(ConnectorIdentity {
            user_id: header_or_user(&self.user_id_header)?,
            username: user.to_owned(),
            preferred_username: header_or_user(&self.user_name_header)?,
            email: header_or_user(&self.email_header)?,
            email_verified: true,
            groups: groups.chain(self.static_groups.iter().cloned()).collect(),
            // The proxy cannot be asked about a user, so there is no refresh.
            connector_data: None,
            authenticated_at: None,
            password_changed_us: 0,
            other_names: Vec::new(),
            directory_server: None,
            has_groups_overage: false,
        })
    }
}

#[async_trait]
impl IdentitySource for AuthProxy {
    fn has_groups(&self) -> bool {
        !self.group_header.is_empty() || !self.static_groups.is_empty()
    }

    fn fault(&self) -> Option<&'static str> {
        if self.email_header.is_empty() {
            return Some(
                "it does not say which header has the address: set emailHeader to one that the proxy \
                 always replaces, and likewise groupHeader and userIDHeader if the proxy sends them",
            );
        }
        if self.secret.len() < SECRET_BYTES_MIN {
            return Some(
                "a browser could send the proxy's headers: set proxySecret to at least 16 random \
                 characters, and make the proxy send them in the header X-Proxy-Secret",
            );
        }
        None
    }

    async fn check(&self, request: CheckRequest<'_>) -> CheckReport {
        let mut report = CheckReport::default();
        let action = match request.callback {
            Some(callback) => format!("expect the proxy's headers below {callback}/"),
            None => "determine the callback".to_owned(),
        };
        report.record(action, request.callback.ok_or_else(no_issuer));
        report
    }
}

/// None if the header is missing or empty. A repeated one may come from the browser.
fn single_header<'h>(
    headers: &'h [(String, String)],
    name: &str,
) -> Result<Option<&'h str>, ConnectorError> {
    let mut found = headers.iter().filter(|(it, _)| it.eq_ignore_ascii_case(name));
    let first = found.next().map(|(_, value)| value.as_str());
    if found.next().is_some() {
        let reason = format!("the header {name} is repeated: the proxy must replace it");
        return Err(ConnectorError::InvalidConfig(reason));
    }
    Ok(first.filter(|value| !value.is_empty()))
}

fn no_issuer() -> ConnectorError {
    ConnectorError::InvalidConfig("this server has no issuer: run muster idp set-config".to_owned())
}
