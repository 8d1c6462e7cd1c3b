//! Validates [`Settings`] and converts them to a [`Config`], or reports all problems.

mod backups;
mod brand;
mod clients;
mod console;
mod environment;
mod group;
mod identity;
mod records;
mod secrets;
mod setup;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use muster_base::net::address::Address;
use muster_base::secrets::redact;
use muster_cluster::folder;
use muster_cluster::types::is_valid_replica_name;

use super::definitions::{self as setting, SETTINGS, Setting};
use super::resolved::{Config, ListenAddress};
use super::settings::{FILE, SettingSource, Settings};
use super::{CompatVersion, ConfigError, values};

/// The default port for login callbacks, as in Pachyderm's Helm chart.
const LOGIN_PORT: u16 = 31657;
const IDENTITY_PORT: u16 = 31658;
const OPS_PORT: u16 = 31656;

/// With a shorter grace, the replicas could not tell a new leader from an outage.
const HEARTBEAT_GRACE: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(1);

impl Config {
    /// Validates `settings`. Of the files that they name, it reads only those with tokens and data
    /// keys.
    ///
    /// # Errors
    /// One line for each problem, with the setting and its source.
    pub fn check(settings: &Settings) -> Result<Config, ConfigError> {
        let data = settings.values(setting::DATA).last();
        let has_started = data.is_some_and(|data| folder::has_identity(Path::new(data)));
        Config::check_with(Check { has_started, ..Check::of_variables(settings) })
    }

    /// Like [`Config::check`] for a replica that has started before, but on a machine that lacks its
    /// files. The result has made-up keys, and so must not be used to serve.
    pub fn check_without_files(settings: &Settings) -> Result<Config, ConfigError> {
        Config::check_with(Check { reads_files: false, ..Check::of_variables(settings) })
    }

    fn check_with(mut check: Check<'_>) -> Result<Config, ConfigError> {
        let settings = check.settings;
        // Settings that seem to be missing may be in the unreadable file.
        if settings.is_partial {
            return Err(ConfigError(settings.problems.clone()));
        }
        check.problems.clone_from(&settings.problems);
        check.warnings.clone_from(&settings.warnings);

        check.reject_file_contents();
        let mut config = check.config();
        if let Some(config) = &mut config {
            if config.drill {
                config.isolate_for_drill();
            }
            check.check_combinations(config);
            check.at_first_start(|check| check.check_first_start(config));
        }

        match config {
            Some(config) if check.problems.is_empty() => {
                Ok(Config { warnings: check.warnings, ..config })
            }
            _ => Err(ConfigError(check.problems)),
        }
    }
}

struct Check<'a> {
    settings: &'a Settings,
    problems: Vec<String>,
    warnings: Vec<String>,
    /// Settings with an invalid value, which is replaced by the default for further checks.
    invalid: BTreeSet<&'static str>,
    /// The data folder has a replica, whose identity takes precedence over settings for the
    /// first start.
    has_started: bool,
    /// If false, each file that a setting names counts as valid.
    reads_files: bool,
}

impl Check<'_> {
    /// Parses all values, to find all problems. `None` if a value and its default are both invalid.
    #[expect(clippy::too_many_lines, reason = "one or two lines for each setting")]
    fn config(&mut self) -> Option<Config> {
        let initial_cluster = self.at_first_start(Self::initial_members);
        let join = self.at_first_start(Self::join);
        let auto_join_token = self.auto_join_token();
        let auto_join = self.at_first_start(|check| check.auto_join(auto_join_token.as_ref()));
        let joins = self.text(setting::JOIN).is_some() || self.text(setting::AUTO_JOIN).is_some();
        let is_alone =
            initial_cluster.is_empty() && !joins && self.text(setting::PEER_CA).is_none();
        let peer_default = if is_alone { "127.0.0.1:31659" } else { "0.0.0.0:31659" };

        let data = self.required(setting::DATA);
        let grpc_listen = self.read(setting::GRPC_LISTEN, values::socket);
        let ops_listen = self.listen_address(grpc_listen, setting::OPS_LISTEN, OPS_PORT);
        let login_listen = self.listen_address(grpc_listen, setting::LOGIN_LISTEN, LOGIN_PORT);
        let identity_listen =
            self.listen_address(grpc_listen, setting::IDENTITY_LISTEN, IDENTITY_PORT);
        let peer_listen = match self.text(setting::PEER_LISTEN) {
            Some(_) => self.read(setting::PEER_LISTEN, values::socket),
            None => peer_default.parse().ok(),
        };

        let bootstrap_token = self.at_first_start(|check| {
            check.secret(setting::BOOTSTRAP_TOKEN, setting::BOOTSTRAP_TOKEN_FILE)
        });
        let peer_address = self.peer_address();
        let promote_after = self.read(setting::PROMOTE_AFTER, values::parse_duration);
        let replace_after = self.read(setting::REPLACE_AFTER, values::parse_duration);

        let data_key = self.data_key();
        let peer_tls = self.peer_tls();
        let api_tls = self.tls_files(setting::TLS_CERT, setting::TLS_KEY);
        let shared_listen = self.shared_listen();
        let shared_tls = self.tls_files(setting::SHARED_TLS_CERT, setting::SHARED_TLS_KEY);

        let compat_version = self.read(setting::COMPAT_VERSION, values::version);
        let timers = self.timers();
        let snapshots = self.snapshots();
        let audit = self.audit();

        let backup_to = self.destination(setting::BACKUP_TO);
        let backups = self.backups(backup_to.clone());
        let backup_keys = self.backup_keys();
        let restore = self.at_first_start(Self::restore);
        let restore_from = match self.text(setting::RESTORE_FROM) {
            Some(_) => self.at_first_start(|check| check.destination(setting::RESTORE_FROM)),
            None => backup_to,
        };

        let request_timeout = self.read(setting::REQUEST_TIMEOUT, values::parse_duration);
        let own_heartbeat_interval =
            self.read(setting::OWN_HEARTBEAT_INTERVAL, values::parse_duration);
        let heartbeat_grace = self.read(setting::HEARTBEAT_GRACE, values::parse_duration);
        let max_staleness = self.read(setting::MAX_STALENESS, values::parse_duration);
        let connection_age = self.read(setting::CONNECTION_AGE, values::parse_duration);
        let token_sweep = self.read(setting::TOKEN_SWEEP, values::parse_duration);
        let rate_rules = self.rate_rules();
        let address_rules = self.address_rules();
        let finalize_after = self.read(setting::FINALIZE_AFTER, values::parse_duration);
        let shutdown_wait = self.read(setting::SHUTDOWN_WAIT, values::parse_duration);
        let drain_delay = self.read(setting::DRAIN_DELAY, values::parse_duration);
        let drain_timeout = self.read(setting::DRAIN_TIMEOUT, values::parse_duration);

        let connector_check_interval =
            self.read(setting::CONNECTOR_CHECK_INTERVAL, values::parse_duration);
        let sso_lifetime = self.read(setting::SSO_LIFETIME, values::parse_duration);
        let login_lifetime = self.login_lifetime();
        let session_lifetime = self.session_lifetime();

        let log = self.log();
        let environment = self.environment();
        let brand = self.brand();
        let own_addresses = self.own_addresses();
        let license_keys = self.settings.values(setting::LICENSE_PUBLIC_KEY).iter().map(Into::into);

        let (major, minor, micro, additional) = compat_version?;
        Some(Config {
            warnings: Vec::new(),
            // Already reported if it is missing. The remaining checks still run.
            data: data.unwrap_or_default().into(),
            revisions_file: self.revisions_file(),
            name: self.text(setting::NAME).unwrap_or_else(|| "muster".to_owned()),
            grpc_listen: grpc_listen?,
            login_listen: login_listen?,
            identity_listen: identity_listen?,
            shared_listen,
            shared_tls,
            allow_mock_connectors: self.switch(setting::ALLOW_MOCK_CONNECTORS),
            insecure: self.switch(setting::INSECURE),
            defer_finalization: self.switch(setting::DEFER_FINALIZATION),
            finalize_after: finalize_after?,
            notify_root_token: self.switch(setting::NOTIFY_ROOT_TOKEN),
            drill: self.switch(setting::DRILL),
            pod_uid: self.text(setting::POD_UID),
            pod_revision: self.text(setting::POD_REVISION),
            agent_image: self.text(setting::AGENT_IMAGE),
            node: self.text(setting::NODE),
            new_issuer: self.text(setting::NEW_ISSUER),
            connector_check_interval: connector_check_interval?,
            sso_lifetime: sso_lifetime?,
            ops_listen: ops_listen?.address,
            peer_listen: peer_listen?,
            initial_cluster,
            peer_address,
            placement: self.placement(),
            join,
            auto_join,
            auto_join_token,
            promote_after: promote_after?,
            replace_after: replace_after?,
            bootstrap_token,
            data_key,
            peer_tls,
            api_tls,
            plaintext_login: self.switch(setting::PLAINTEXT_LOGIN),
            issuer_ca: self.text(setting::ISSUER_CA).map(PathBuf::from),
            localhost_issuer: self.localhost_issuer(),
            login_lifetime: login_lifetime?,
            session_lifetime: session_lifetime?,
            unfollowed_session_lifetime: self.unfollowed_session_lifetime(session_lifetime?),
            console: !self.switch(setting::NO_CONSOLE),
            console_url: self.console_url(),
            json_api: !self.switch(setting::NO_JSON_API),
            own_addresses,
            license_keys: license_keys.collect(),
            default_license_key: !self.switch(setting::NO_DEFAULT_LICENSE_KEY),
            deployment_id: self.deployment_id(),
            compat_version: CompatVersion { major, minor, micro, additional },
            timers: timers?,
            snapshots: snapshots?,
            audit: audit?,
            backups,
            backup_keys,
            restore,
            restore_from,
            restore_changes: self.restore_changes(),
            request_timeout: request_timeout?,
            max_staleness: max_staleness?,
            connection_age: connection_age?,
            token_sweep: token_sweep?.max(Duration::from_millis(100)),
            rate_rules,
            address_rules,
            own_heartbeat_interval: own_heartbeat_interval?,
            heartbeat_grace: heartbeat_grace?,
            shutdown_wait: shutdown_wait?,
            drain_delay: drain_delay?,
            drain_timeout: drain_timeout?,
            log: log?,
            setup: self.setup(),
            has_setup_file: self.text(setting::SETUP_FILE).is_some(),
            environment,
            brand,
        })
    }

    fn own_addresses(&mut self) -> Vec<String> {
        let given = self.settings.values(setting::OWN_ADDRESS);
        for text in given {
            if let Err(error) = text.parse::<Address>() {
                self.problem_with(setting::OWN_ADDRESS, text, &format!("is invalid: {error}"));
            }
        }
        given.to_vec()
    }

    /// The configured address, or by default `port` on the host of the API.
    fn listen_address(
        &mut self,
        api: Option<SocketAddr>,
        name: Setting,
        port: u16,
    ) -> Option<ListenAddress> {
        let is_default = self.text(name).is_none();
        let address = if is_default {
            api.map(|api| SocketAddr::new(api.ip(), port))
        } else {
            self.read(name, values::socket)
        };
        address.map(|address| ListenAddress { address, is_default })
    }

    fn shared_listen(&mut self) -> Option<SocketAddr> {
        if self.text(setting::SHARED_LISTEN).is_some() {
            return self.read(setting::SHARED_LISTEN, values::socket);
        }
        if self.text(setting::SHARED_TLS_CERT).is_some() {
            self.problem(setting::SHARED_TLS_CERT, "has no effect without --shared-listen");
        }
        None
    }

    /// Reports listeners that would accept plaintext from other hosts.
    fn require_encryption(&mut self, config: &Config) {
        let api = "--tls-cert and --tls-key";
        let api_listeners = [
            (setting::GRPC_LISTEN, config.grpc_listen),
            (setting::LOGIN_LISTEN, config.login_listen.address),
            (setting::IDENTITY_LISTEN, config.identity_listen.address),
        ];
        let peer =
            (setting::PEER_LISTEN, config.peer_listen, "--peer-ca, --peer-cert and --peer-key");
        // By default, login-listen and identity-listen use the host of grpc-listen.
        let is_api_host_known = !self.invalid.contains(setting::GRPC_LISTEN.name);
        // An incomplete set of TLS files is reported separately.
        let is_set = |name: &Setting| self.text(name).is_some();
        let is_api_plain = ![setting::TLS_CERT, setting::TLS_KEY].iter().any(is_set);
        let is_peer_plain =
            ![setting::PEER_CA, setting::PEER_CERT, setting::PEER_KEY].iter().any(is_set);
        let is_shared_plain =
            ![setting::SHARED_TLS_CERT, setting::SHARED_TLS_KEY].iter().any(is_set);

        let mut plain = Vec::new();
        if is_api_plain && is_api_host_known {
            plain.extend(api_listeners.map(|(name, address)| (name, address, api)));
        }
        if is_shared_plain && let Some(address) = config.shared_listen {
            plain.push((setting::SHARED_LISTEN, address, "--shared-tls-cert and --shared-tls-key"));
        }
        if is_peer_plain {
            plain.push(peer);
        }

        for (name, address, flags) in plain {
            if !self.invalid.contains(name.name) && !address.ip().is_loopback() {
                let what = format!(
                    "would accept plaintext from other hosts: set {flags}, listen on 127.0.0.1, or \
                     set --insecure"
                );
                self.problem(name, &what);
            }
        }
    }

    /// A folder has the same protection as the data directory, but a bucket is on another host.
    fn require_key_for_bucket(&mut self, config: &Config) {
        let destination = config.backups.as_ref().map(|backups| &backups.destination);
        let has_key = [setting::DATA_KEY_FILE, setting::BACKUP_KEY_FILE]
            .iter()
            .any(|it| self.text(it).is_some());
        if matches!(destination, Some(muster_backup::Destination::Bucket { .. })) && !has_key {
            self.problem(
                setting::BACKUP_TO,
                "would store the activation code in plaintext: set --backup-key-file or --data-key-file",
            );
        }
    }

    /// Detects a key or certificate in a variable that takes a file name, a common mistake in
    /// containers.
    fn reject_file_contents(&mut self) {
        for key in SETTINGS.iter().filter(|key| key.value_name == FILE) {
            if self.settings.values(key).iter().any(|value| muster_text::is_content(value)) {
                self.problem(key, "must be the name of a file, not its content");
            }
        }
    }

    /// Validates values that depend on each other.
    fn check_combinations(&mut self, config: &Config) {
        if !config.insecure {
            self.require_encryption(config);
        }
        self.require_key_for_bucket(config);

        let election = config.timers.tick * config.timers.election_ticks * 2;
        if config.replace_after <= election {
            self.problem(
                setting::REPLACE_AFTER,
                &format!("must be longer than an election: {election:?}"),
            );
        }
        if !is_valid_replica_name(&config.name) {
            self.problem(setting::NAME, "is not a DNS name: use letters, digits and hyphens");
        }

        if !HEARTBEAT_GRACE.contains(&config.heartbeat_grace) {
            self.problem(setting::HEARTBEAT_GRACE, "must be 1s to 1h");
        }
        if config.sso_lifetime.as_secs() > muster_state::limits::ID_TOKEN_LIFETIME_MAX.as_secs() {
            self.problem(setting::SSO_LIFETIME, "must be at most 30d");
        }
        // Every request would fail.
        if config.request_timeout.is_zero() {
            self.problem(setting::REQUEST_TIMEOUT, "must be above 0");
        }
        if config.own_heartbeat_interval.is_zero() {
            self.problem(setting::OWN_HEARTBEAT_INTERVAL, "must be above 0");
        }
    }

    /// Validates settings that only the first start uses. After it, problems in them are warnings.
    fn at_first_start<T>(&mut self, check: impl FnOnce(&mut Self) -> T) -> T {
        let first_new = self.problems.len();
        let value = check(self);
        if self.has_started {
            let ignored = self.problems.drain(first_new..).map(|problem| {
                format!(
                    "ignored, because the data directory takes precedence after the first start: \
                     {problem}"
                )
            });
            self.warnings.extend(ignored);
        }
        value
    }

    /// Validates values that depend on each other when a group starts or a replica joins.
    fn check_first_start(&mut self, config: &Config) {
        let lacks_address =
            config.peer_address.is_none() && config.peer_listen.ip().is_unspecified();
        if config.join.is_some() && lacks_address {
            self.problem(
                setting::PEER_ADDRESS,
                "is required with --join: the other replicas connect to it",
            );
        }
        if config.auto_join.is_some() && lacks_address {
            self.problem(
                setting::PEER_ADDRESS,
                "is required with --auto-join: the other replicas connect to it",
            );
        }

        // A replica that joins uses --initial-cluster only to find its peers.
        if !config.initial_cluster.is_empty() && config.join.is_none() {
            self.check_initial_cluster(config);
        }
    }

    fn check_initial_cluster(&mut self, config: &Config) {
        let is_initial = config.initial_cluster.iter().any(|seed| seed.name == config.name);
        if !is_initial && self.text(setting::AUTO_JOIN).is_none() {
            self.problem(
                setting::NAME,
                "is missing in --initial-cluster: the list must include this replica",
            );
        }

        // An unreadable file is already reported.
        let has_token_file = self.text(setting::BOOTSTRAP_TOKEN_FILE).is_some();
        let needs_token = config.initial_cluster.len() > 1 && !self.has_started;
        if needs_token && config.bootstrap_token.is_none() && !has_token_file {
            self.problem(
                setting::BOOTSTRAP_TOKEN_FILE,
                "is required with --initial-cluster: all replicas in the list need the same secret",
            );
        }
    }

    fn deployment_id(&self) -> Option<String> {
        self.text(setting::DEPLOYMENT_ID).or_else(|| self.pachyderm("CLUSTER_DEPLOYMENT_ID"))
    }

    fn pachyderm(&self, name: &str) -> Option<String> {
        self.settings.pachyderm.get(name).map(|secret| secret.expose().to_owned())
    }

    fn text(&self, name: Setting) -> Option<String> {
        self.settings.values(name).last().filter(|text| !text.is_empty()).cloned()
    }

    fn required(&mut self, name: Setting) -> Option<String> {
        let text = self.text(name);
        if text.is_none() {
            self.problem(name, "is required");
        }
        text
    }

    fn switch(&mut self, name: Setting) -> bool {
        match self.text(name).as_deref() {
            Some("true") => true,
            None | Some("false") => false,
            Some(other) => {
                let problem = format!("{name} = {other:?}: must be true or false");
                if !self.problems.contains(&problem) {
                    self.problems.push(problem);
                }
                false
            }
        }
    }

    fn parsed<T: FromStr<Err: fmt::Display>>(&mut self, name: Setting) -> Option<T> {
        self.read(name, |text| text.parse().map_err(|error: T::Err| format!("is invalid: {error}")))
    }

    /// Parses a value. If it is invalid, reports that and returns the default, so that other checks
    /// can run.
    fn read<T>(&mut self, name: Setting, read: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let text = self.text(name).unwrap_or_default();
        match read(&text) {
            Ok(value) => Some(value),
            Err(what) => {
                self.problem_with(name, &text, &what);
                self.invalid.insert(name.name);
                read(name.default).ok()
            }
        }
    }

    fn problem(&mut self, name: Setting, what: &str) {
        let line = match self.settings.origin(name) {
            SettingSource::Default => format!("{name} {what}"),
            origin @ (SettingSource::File(_)
            | SettingSource::Variable(_)
            | SettingSource::Flag(_)) => {
                format!("{name} ({origin}) {what}")
            }
        };
        self.problems.push(line);
    }

    fn problem_with(&mut self, name: Setting, value: &str, what: &str) {
        let origin = self.settings.origin(name);
        if muster_text::is_content(value) && name.value_name == FILE {
            // Already reported, and the value may be a secret.
            return;
        }
        let value = redact::url(value);
        self.problems.push(format!("{name} = {value:?} ({origin}) {what}"));
    }
}
