//! Finds out whether a configuration would harm the group, before anything is written.

use std::fmt::Display;

use muster_actors::context::ServerContext;
use muster_base::license::TrustRoots;
use muster_config::{Config, PachydermEnvironment};
use muster_identity::connectors::ConnectorOptions;
use muster_replica::CallError;
use muster_state::State;
use muster_state::auth::bindings;
use muster_text::shorten;

use super::identity::{IdentityPlan, SetupContext, mistyped_key};
use super::retry::error_text;
use super::write::changed_bindings;

const NAME_CHARS_MAX: usize = 64;
const SEE_LOG: &str = "; see the replica's log for details";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SetupError {
    /// What is wrong, and the remedy. Probes show it to anybody.
    pub(super) summary: String,
    /// It may quote the configuration, so only the log has it.
    pub(super) detail: String,
}

impl SetupError {
    fn new(summary: &str) -> SetupError {
        SetupError { summary: summary.to_owned(), detail: String::new() }
    }

    pub(super) fn invalid(what: &str, error: &dyn Display) -> SetupError {
        SetupError { summary: format!("{what} is invalid{SEE_LOG}"), detail: error.to_string() }
    }

    fn with_detail(&self) -> String {
        format!("{}: {}", self.summary.trim_end_matches(SEE_LOG), self.detail)
    }

    pub(super) fn invalid_entry(kind: &str, name: &str, error: &dyn Display) -> SetupError {
        let name = shorten::first_chars(name, NAME_CHARS_MAX);
        SetupError::invalid(&format!("the {kind} {name:?}"), error)
    }
}

/// The errors that would stop a rollout in any group, each with its details.
pub(crate) fn invalid_values(
    config: &Config,
    trust_roots: &TrustRoots,
    options: &ConnectorOptions,
) -> Vec<String> {
    let wanted = config.environment.clone();
    let context = SetupContext { options, key: config.data_key.as_ref() };
    let mut errors = invalid_variables(&wanted, trust_roots, &context);
    errors.extend(invalid_bindings(&wanted.cluster_roles.unwrap_or_default()));
    errors.iter().map(SetupError::with_detail).collect()
}

fn invalid_variables(
    wanted: &PachydermEnvironment,
    trust_roots: &TrustRoots,
    context: &SetupContext<'_>,
) -> Vec<SetupError> {
    let mut errors = Vec::new();
    for error in &wanted.errors {
        errors.push(SetupError::invalid("a variable", error));
    }
    if let Some(code) = &wanted.license_key
        && let Err(error) = trust_roots.verify_even_if_expired(code.expose())
    {
        errors.push(SetupError::invalid("LICENSE_KEY", &error));
    }
    errors.extend(IdentityPlan::new(&wanted.identity, context).errors);
    errors
}

fn invalid_bindings(bindings: &[(String, Vec<String>)]) -> Vec<SetupError> {
    let mut errors = Vec::new();
    for (principal, roles) in bindings {
        if let Err(rejection) = bindings::check_names_on_cluster(principal, roles) {
            let error = error_text(CallError::Rejected(rejection));
            errors.push(SetupError::invalid_entry("role binding of", principal, &error));
        }
    }
    errors
}

pub(super) struct Plan {
    pub(super) errors: Vec<SetupError>,
    /// Whether the valid parts are written.
    pub(super) may_write: bool,
}

pub(super) struct Planner<'a> {
    pub(super) server: &'a ServerContext,
    pub(super) trust_roots: &'a TrustRoots,
    pub(super) state: &'a State,
    pub(super) wanted: &'a PachydermEnvironment,
}

impl Planner<'_> {
    pub(super) fn plan(&self) -> Plan {
        let conflicts = [self.foreign_data_key(), self.expired_license(), self.issuer_in_use()];
        let mut errors: Vec<SetupError> = conflicts.into_iter().flatten().collect();
        let has_conflict = !errors.is_empty();
        errors.extend(self.invalid_parts());

        // A new group has nothing to lose, and is open to everybody until it has its root token.
        let has_connectors = self.state.identity().connectors().iter().next().is_some();
        let is_new_group = !self.state.auth().is_on() && !has_connectors;
        Plan { may_write: errors.is_empty() || (is_new_group && !has_conflict), errors }
    }

    fn invalid_parts(&self) -> Vec<SetupError> {
        let context =
            SetupContext { options: &self.server.connectors, key: self.server.data_key() };
        let mut errors = invalid_variables(self.wanted, self.trust_roots, &context);
        for connector in self.wanted.identity.connectors.iter().flatten().flatten() {
            errors.extend(mistyped_key(connector, self.state.identity(), &context));
        }
        if let Some(configured) = &self.wanted.cluster_roles {
            errors.extend(invalid_bindings(&changed_bindings(self.state, configured)));
        }
        errors
    }

    /// Secrets that this replica stored with its key would lock out the replicas with the right one.
    fn foreign_data_key(&self) -> Option<SetupError> {
        let wanted = self.wanted;
        let stores_secrets = wanted.license_key.is_some()
            || wanted.auth_config.is_some()
            || !wanted.identity.is_empty();
        if stores_secrets && self.server.replica.code_cipher().is_undecryptable(self.state) {
            return Some(SetupError::new(
                "the data key does not match the group's; restart with the group's key, as the other \
                 replicas have it",
            ));
        }
        None
    }

    /// An expired license in place of a valid one would turn off the enterprise features of all clusters.
    fn expired_license(&self) -> Option<SetupError> {
        let code = self.wanted.license_key.as_ref()?.expose();
        let stored_expiry = self.state.licensing().record()?.expires?;
        let new_expiry = self.trust_roots.verify_even_if_expired(code).ok()?.claims.expiry;

        let now = self.state.time().to_proto()?.seconds;
        if new_expiry.seconds < now && now < stored_expiry.seconds {
            return Some(SetupError::new(
                "LICENSE_KEY has expired, but the stored license has not; set it to the current \
                 activation code",
            ));
        }
        None
    }

    fn issuer_in_use(&self) -> Option<SetupError> {
        let wanted = &self.wanted.identity.settings.as_ref()?.issuer;
        let stored = &self.state.identity().config()?.issuer;
        let is_confirmed = self.server.config.new_issuer.as_ref() == Some(wanted);
        if stored.is_empty() || stored == wanted || is_confirmed {
            return None;
        }

        let mut clients = self.state.identity().clients().iter();
        let client = clients.find(|client| self.state.people().is_client_of_cluster(&client.id))?;
        Some(SetupError {
            summary:
                "a new issuer would break logins at enrolled clusters; keep the previous one, or \
                 confirm the new one with --new-issuer URL (in Helm, settings.new-issuer) so that \
                 their agents switch to it"
                    .to_owned(),
            detail: format!(
                "the OIDC client {:?} uses {stored}, and IDP_CONFIG has {wanted}",
                client.id
            ),
        })
    }
}
