//! Checks the redirect URI, the metadata and the certificates of a SAML connector.

use super::super::{CheckReport, ConnectorError};
use super::metadata::Provider;
use super::xml::{format_time, shown};
use super::{SamlConnector, request};

/// Seconds before the expiry of a certificate from which a check warns.
const EXPIRY_WARNING_SECONDS: u64 = 30 * 24 * 60 * 60;

impl SamlConnector {
    pub(super) async fn run_checks(
        &self,
        callback: Option<&str>,
        report: &mut CheckReport,
    ) -> Option<()> {
        let settings = &self.settings;
        let no_issuer = "this server has no issuer: run muster idp set-config";
        let callback = callback.ok_or_else(|| ConnectorError::InvalidConfig(no_issuer.to_owned()));
        let callback = callback.and_then(|it| self.check_callback(it).map(|()| it));
        let action = match callback {
            Ok(it) => {
                format!("use the redirect URI {it} and the entity ID {}", settings.entity_id(it))
            }
            Err(_) => "determine the redirect URI".to_owned(),
        };
        report.record(action, callback)?;

        let loaded = settings.source.reload(self.now()).await;
        if let Some(provider) = settings.source.last_good().await {
            self.check_provider(&provider, report);
        }
        let action = match &loaded {
            Ok(provider) => format!(
                "read the signing keys of {}: found {}",
                provider.entity_id.as_deref().map_or("the provider".to_owned(), shown),
                provider.keys.len()
            ),
            Err(_) => "read the metadata of the provider".to_owned(),
        };
        let provider = report.record(action, loaded)?;

        let endpoint = request::endpoint(settings, &provider);
        let action = match &endpoint {
            Ok((binding, url)) => {
                let binding = binding.urn().rsplit(':').next().unwrap_or_default();
                format!("use the sign-in URL {} with {binding}", shown(url.as_str()))
            }
            Err(_) => "determine the sign-in URL".to_owned(),
        };
        report.record(action, endpoint).map(drop)
    }

    fn check_provider(&self, provider: &Provider, report: &mut CheckReport) {
        let now = self.now();
        // A key without a certificate never expires.
        let expiries = provider.keys.iter().map(|key| key.expires_at).collect::<Option<Vec<_>>>();
        let provider_expiry = expiries.and_then(|it| it.into_iter().max());
        let own_expiry = self.settings.own_key.as_ref().and_then(|it| it.expires_at);
        report.certificate_expires_at = provider_expiry.into_iter().chain(own_expiry).min();

        for (what, end) in [
            ("the provider's last signing certificate", provider_expiry),
            ("the connector's certificate", own_expiry),
        ] {
            if let Some(end) = end.filter(|end| *end < now + EXPIRY_WARNING_SECONDS) {
                let verb = if end < now { "expired" } else { "expires" };
                report.warnings.push(format!("{what} {verb} at {}: renew it", format_time(end)));
            }
        }

        if let Some(end) = provider.valid_until.filter(|end| *end < now) {
            report.warnings.push(format!("the metadata was valid until {}", format_time(end)));
        }
        if provider.wants_signed_requests && !self.settings.signs_requests {
            let warning = "the provider's metadata asks for signed requests: if it rejects \
                           logins, set signAuthnRequests, privateKey and certificate";
            report.warnings.push(warning.to_owned());
        }
    }
}
