//! Validates Pachyderm's environment variables. Messages never contain their values, which may be
//! secret.

use std::collections::BTreeSet;

use muster_state::secret::without_line_break;
use muster_text::variable;

use super::Check;
use crate::auth_config::AuthConfig;
use crate::resolved::PachydermEnvironment;
use crate::roles;
use crate::secret::Secret;
use crate::settings::Settings;

/// Muster does not create users in Determined, and has its own settings for addresses.
const IGNORED_VARIABLES: [&str; 5] =
    ["DETERMINED_API_URL", "PORT", "PEER_PORT", "OIDC_PORT", "PROMETHEUS_PORT"];

impl PachydermEnvironment {
    /// Parses the variables of a running replica again.
    pub fn read(settings: &Settings) -> PachydermEnvironment {
        Check::of_variables(settings).environment()
    }
}

impl Check<'_> {
    pub(super) fn of_variables(settings: &Settings) -> Check<'_> {
        Check {
            settings,
            problems: Vec::new(),
            warnings: Vec::new(),
            invalid: BTreeSet::new(),
            has_started: true,
            reads_files: true,
        }
    }

    pub(super) fn environment(&mut self) -> PachydermEnvironment {
        let earlier_problems = self.problems.len();
        let mut environment = self.parse_variables();

        // A file reaches all replicas at once, so its mistake must not keep them from restarting.
        if self.settings.has_variable_files() {
            environment.errors = self.problems.split_off(earlier_problems);
        }
        environment
    }

    fn parse_variables(&mut self) -> PachydermEnvironment {
        // Activation codes may have line breaks, but no indentation.
        let license_key = self.pachyderm("LICENSE_KEY");
        let license_key = license_key.map(|code| Secret::new(code.replace([' ', '\t'], "")));
        let enterprise_secret = self.pachyderm_secret("ENTERPRISE_SECRET");
        if license_key.is_some() != enterprise_secret.is_some() {
            self.problems.push("LICENSE_KEY and ENTERPRISE_SECRET must be set together".to_owned());
        }
        let mut environment = PachydermEnvironment {
            license_key,
            enterprise_secret,
            ignored: IGNORED_VARIABLES
                .into_iter()
                .filter(|name| self.settings.pachyderm.contains_key(name))
                .collect(),
            ..Default::default()
        };

        environment.activates_auth = self.activate_auth();
        let has_file = self.settings.has_file_for("AUTH_ROOT_TOKEN");
        let is_undecided = self.pachyderm("ACTIVATE_AUTH").is_none_or(|given| given.is_empty());
        if environment.activates_auth || has_file || is_undecided {
            environment.root_token = self.pachyderm_secret("AUTH_ROOT_TOKEN");
        }
        environment.activates_with_license = is_undecided && environment.root_token.is_some();
        if environment.activates_auth {
            environment.cluster_roles = self.cluster_roles();
            environment.auth_config = self.auth_config();
        }
        environment.identity = self.identity(environment.auth_config.as_ref());
        environment
    }

    /// The secrets of OIDC clients are trimmed later, as that depends on the stored ones.
    fn pachyderm_secret(&mut self, name: &str) -> Option<Secret> {
        let given = self.pachyderm(name)?;
        if given.trim().is_empty() {
            self.warnings.push(format!("{name} has only white space: set it to a secret"));
        }
        self.require_expanded(name, &given);
        Some(Secret::new(without_line_break(&given).to_owned()))
    }

    fn require_expanded(&mut self, name: &str, secret: &str) {
        if variable::is_unexpanded(secret) {
            self.problems.push(format!("{name} {}", variable::UNEXPANDED));
        }
    }

    pub(super) fn auth_config(&mut self) -> Option<AuthConfig> {
        let given = self.pachyderm("AUTH_CONFIG")?;
        let read = AuthConfig::read(&given, self.pachyderm("AUTH_CLIENT_SECRET"));
        if let Some(AuthConfig(login)) = &read {
            self.require_expanded("the client secret of AUTH_CONFIG", &login.client_secret);
        }
        if read.is_none() {
            let what = "AUTH_CONFIG is not a valid OIDC configuration in YAML";
            self.problems.push(what.to_owned());
        }
        read
    }

    pub(super) fn activate_auth(&mut self) -> bool {
        let given = self.pachyderm("ACTIVATE_AUTH").unwrap_or_default();
        let on = ["1", "t", "T", "true", "TRUE", "True"].contains(&given.as_str());
        let off = ["", "0", "f", "F", "false", "FALSE", "False"].contains(&given.as_str());
        if !on && !off {
            self.problems.push("ACTIVATE_AUTH must be true or false".to_owned());
        }
        on
    }

    pub(super) fn cluster_roles(&mut self) -> Option<Vec<(String, Vec<String>)>> {
        let given = self.pachyderm("AUTH_CLUSTER_RBAC")?;
        let read = roles::read(&given);
        if read.is_none() {
            let what = "AUTH_CLUSTER_RBAC is not a map from principals to lists of roles";
            self.problems.push(what.to_owned());
        }
        read
    }
}
