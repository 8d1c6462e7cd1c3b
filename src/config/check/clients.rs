//! Validates the settings for clients: TLS, login and session durations, and limits.

use std::time::Duration;

use muster_base::net::rate_limits::{AddressRules, Network, RateRules};

use super::Check;
use crate::definitions::{self as setting, Setting};
use crate::resolved::ApiTlsFiles;
use crate::settings::SettingSource;
use crate::values;

/// The replicated state has the same limit.
const LOGIN_LIFETIME_MAX: Duration = Duration::from_mins(10);

/// A working day, so that a leaver cannot come back the next morning.
const UNFOLLOWED_SESSION_LIFETIME: Duration = Duration::from_hours(12);

impl Check<'_> {
    pub(super) fn login_lifetime(&mut self) -> Option<Duration> {
        let span = self.read(setting::LOGIN_LIFETIME, values::parse_duration)?;
        if span < Duration::from_secs(1) || span > LOGIN_LIFETIME_MAX {
            self.problem(setting::LOGIN_LIFETIME, "must be from 1s to 10m");
        }
        Some(span)
    }

    pub(super) fn session_lifetime(&mut self) -> Option<Duration> {
        let span = self.read(setting::SESSION_DURATION, values::parse_duration)?;
        let is_default = self.settings.origin(setting::SESSION_DURATION) == SettingSource::Default;
        if is_default && let Some(minutes) = self.pachyderm("SESSION_DURATION_MINUTES") {
            return self.pachyderm_session_lifetime(&minutes);
        }

        if span < Duration::from_secs(1) {
            self.problem(setting::SESSION_DURATION, "must be at least 1s");
        }
        Some(span)
    }

    /// A duration that the operator has set applies to all users.
    pub(super) fn unfollowed_session_lifetime(&self, lifetime: Duration) -> Duration {
        let is_set = self.settings.origin(setting::SESSION_DURATION) != SettingSource::Default
            || self.pachyderm("SESSION_DURATION_MINUTES").is_some();
        if is_set { lifetime } else { UNFOLLOWED_SESSION_LIFETIME }
    }

    fn pachyderm_session_lifetime(&mut self, minutes: &str) -> Option<Duration> {
        let minutes = minutes.parse::<u32>().ok().filter(|minutes| *minutes > 0);
        if minutes.is_none() {
            let what = "SESSION_DURATION_MINUTES must be a number of minutes above 0";
            self.problems.push(what.to_owned());
        }
        Some(Duration::from_mins(u64::from(minutes?)))
    }

    pub(super) fn rate_rules(&mut self) -> RateRules {
        if self.switch(setting::NO_RATE_LIMITS) {
            return RateRules::off();
        }
        let mut rules = RateRules::default();
        for text in self.settings.values(setting::RATE_LIMIT) {
            let set = values::rate(text).and_then(|(name, rate)| rules.set(name, rate));
            if let Err(what) = set {
                self.problem_with(setting::RATE_LIMIT, text, &what);
            }
        }
        rules
    }

    pub(super) fn address_rules(&mut self) -> AddressRules {
        AddressRules {
            proxies: self.networks(setting::TRUSTED_PROXY),
            unlimited: self.networks(setting::UNLIMITED_ADDRESS),
            limit_loopback: self.switch(setting::LIMIT_LOOPBACK),
        }
    }

    pub(super) fn networks(&mut self, name: Setting) -> Vec<Network> {
        let mut networks = Vec::new();
        for text in self.settings.values(name) {
            match text.parse() {
                Ok(network) => networks.push(network),
                Err(what) => self.problem_with(name, text, what),
            }
        }
        networks
    }

    pub(super) fn tls_files(
        &mut self,
        cert_name: Setting,
        key_name: Setting,
    ) -> Option<ApiTlsFiles> {
        match (self.text(cert_name), self.text(key_name)) {
            (Some(cert), Some(key)) => {
                self.warn_if_readable_by_all(key_name);
                Some(ApiTlsFiles { cert: cert.into(), key: key.into() })
            }
            (None, None) => None,
            _ => {
                self.problem(cert_name, &format!("must be set together with --{key_name}"));
                None
            }
        }
    }
}
