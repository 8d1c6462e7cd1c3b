//! Connector to a SAML 2.0 identity provider: the service provider of the web browser profile.
//!
//! A response is parsed once (`xml`). The library verifies its signatures on that tree
//! (`signature`), and `response` passes the one element that they cover to `assertion`.

mod assertion;
mod attributes;
mod check;
mod encryption;
mod keys;
mod metadata;
mod offline;
mod request;
mod response;
mod settings;
mod signature;
mod source;
mod xml;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_base::runtime::clock::Clock;
use tokio::time::Instant;

use self::assertion::Login;
use self::metadata::Provider;
pub use self::offline::OfflineVerifier;
use self::settings::Settings;
use super::config_object::ConfigObject;
use super::interface::{AssertionConnector, CheckRequest, IdentitySource, LoginMethod};
use super::{
    BrowserRequest, CheckReport, ConnectorConfigError, ConnectorError, ConnectorIdentity,
    ConnectorLoginRequest, ConnectorOptions, LoginRequirements, VerifiedAssertion,
};

/// Every rejection of an encrypted assertion takes this long, which is several times the work for
/// the largest response. So its duration does not tell whether a changed ciphertext was readable.
const ENCRYPTED_REJECTION_DURATION: Duration = Duration::from_millis(250);

struct SamlConnector {
    settings: Settings,
    clock: Arc<dyn Clock>,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let settings = Settings::new(config, options)?;
    let connector = SamlConnector { settings, clock: Arc::clone(&options.clock) };
    Ok(LoginMethod::Assertion(Box::new(connector)))
}

impl SamlConnector {
    /// In seconds since the Unix epoch.
    fn now(&self) -> u64 {
        self.clock.now().0 / 1_000_000
    }

    fn check_callback(&self, callback: &str) -> Result<(), ConnectorError> {
        match self.required_redirect_uri().filter(|uri| *uri != callback) {
            None => Ok(()),
            Some(uri) => Err(ConnectorError::InvalidConfig(format!(
                "redirectURI is {uri}, but must be {callback}"
            ))),
        }
    }

    async fn verify_with(
        &self,
        provider: &Provider,
        callback: &str,
        state: &str,
        text: &str,
    ) -> Result<VerifiedAssertion, ConnectorError> {
        let started = Instant::now();
        let request_id = request::request_id(state);
        let login =
            Login { settings: &self.settings, provider, callback, request_id, now: self.now() };
        let result = response::verify(text, &login);
        if result.is_err() && text.contains("EncryptedAssertion") {
            tokio::time::sleep_until(started + ENCRYPTED_REJECTION_DURATION).await;
        }
        result
    }
}

#[async_trait]
impl AssertionConnector for SamlConnector {
    async fn login_request(
        &self,
        request: ConnectorLoginRequest,
        relay_state: &str,
    ) -> Result<BrowserRequest, ConnectorError> {
        self.check_callback(&request.callback)?;
        let provider = self.settings.source.current(self.now()).await?;
        request::browser_request(&self.settings, &provider, &request, relay_state, self.now())
    }

    async fn verify(
        &self,
        callback: &str,
        state: &str,
        response: &str,
    ) -> Result<VerifiedAssertion, ConnectorError> {
        self.check_callback(callback)?;
        let text = response::decode(response).map_err(ConnectorError::InvalidResponse)?;

        let source = &self.settings.source;
        let provider = source.current(self.now()).await?;
        let result = self.verify_with(&provider, callback, state, &text).await;
        if result.as_ref().is_err_and(response::may_need_other_keys)
            && let Some(newer) = source.newer(&provider, self.now()).await
        {
            return self.verify_with(&newer, callback, state, &text).await;
        }
        result
    }

    async fn portal_application(&self, response: &str) -> Option<String> {
        let application = self.settings.portal_application.as_ref()?;
        let issuer = response::unsolicited_issuer(&response::decode(response).ok()?)?;
        let provider = self.settings.source.current(self.now()).await.ok()?;
        provider.entity_id.as_ref().is_none_or(|it| *it == issuer).then(|| application.to_string())
    }

    fn metadata(&self, callback: &str) -> String {
        metadata::own_metadata(&self.settings, callback)
    }

    fn required_redirect_uri(&self) -> Option<&str> {
        let uri = self.settings.redirect_uri.as_str();
        if uri.is_empty() { None } else { Some(uri) }
    }
}

#[async_trait]
impl IdentitySource for SamlConnector {
    fn has_groups(&self) -> bool {
        self.settings.attributes.has_groups()
    }

    fn fault(&self) -> Option<&'static str> {
        self.settings.accepts_any_issuer().then_some(
            "it would admit the users of every tenant that signs with these certificates: set \
             ssoIssuer to the provider's entity ID",
        )
    }

    /// SAML cannot ask the provider, so the identity stays as it was until its session ends.
    async fn refresh(
        &self,
        known: ConnectorIdentity,
        _requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        if !assertion::can_refresh(&known, self.now()) {
            return Ok(None);
        }
        Ok(Some(known))
    }

    async fn check(&self, request: CheckRequest<'_>) -> CheckReport {
        let mut report = CheckReport::default();
        self.run_checks(request.callback, &mut report).await;
        report
    }
}

#[cfg(test)]
mod tests;
