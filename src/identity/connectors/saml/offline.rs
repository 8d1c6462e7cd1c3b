//! The checks of a response without a runtime, a network or a clock, for fuzz targets.

use std::sync::Arc;

use serde_json::Value;

use super::super::config_object::ConfigObject;
use super::super::error::invalid_setting;
use super::super::{ConnectorConfigError, ConnectorError, ConnectorOptions, VerifiedAssertion};
use super::assertion::Login;
use super::metadata::Provider;
use super::settings::Settings;
use super::source::ProviderSource;
use super::{request, response};

pub struct OfflineVerifier {
    settings: Settings,
    provider: Arc<Provider>,
}

impl OfflineVerifier {
    /// `config` must have `redirectURI`, and `metadata` or `caData`.
    pub fn new(
        config: &Value,
        options: &ConnectorOptions,
    ) -> Result<OfflineVerifier, ConnectorConfigError> {
        let settings = Settings::new(&mut ConfigObject::new(config)?, options)?;
        let ProviderSource::Fixed(provider) = &settings.source else {
            return Err(invalid_setting("set metadata or caData"));
        };
        let provider = Arc::clone(provider);
        Ok(OfflineVerifier { settings, provider })
    }

    /// Verifies the XML of a response to the login `state`, at `now` seconds since the Unix epoch.
    pub fn verify(
        &self,
        xml: &str,
        state: &str,
        now: u64,
    ) -> Result<VerifiedAssertion, ConnectorError> {
        let settings = &self.settings;
        let request_id = request::request_id(state);
        let callback = &settings.redirect_uri;
        response::verify(
            xml,
            &Login { settings, provider: &self.provider, callback, request_id, now },
        )
    }
}
