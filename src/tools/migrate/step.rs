//! One object of a migration.

use std::collections::BTreeSet;

use muster_identity::validation::config_text;
use muster_pachyderm::auth_v2::{OidcConfig, RoleBinding, TokenInfo};
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_pachyderm::identity_v2::{IdentityServerConfig, IdpConnector, OidcClient};
use muster_pachyderm::license_v2::AddClusterRequest;

use super::server_data::ServerData;

/// `Debug` of the messages omits their secrets.
#[derive(Debug)]
pub(crate) enum Step {
    License(LicenseRecord),
    /// Registers the server with itself, which auth requires.
    OwnRegistration(AddClusterRequest),
    /// Activates auth with this root token.
    Auth(TokenInfo),
    Cluster(AddClusterRequest),
    /// `groups` come from the user's last login.
    Token {
        token: TokenInfo,
        groups: Vec<String>,
    },
    Roles {
        principal: String,
        roles: Vec<String>,
    },
    Groups {
        principal: String,
        groups: Vec<String>,
    },
    Provider(IdentityServerConfig),
    Client(OidcClient),
    Connector(IdpConnector),
    Login(OidcConfig),
}

/// How a step relates to the data that a group has already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Existing {
    None,
    Same,
    Different,
}

impl Step {
    /// The kind of the object, for people.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Step::License(_) => "license",
            Step::OwnRegistration(_) => "own registration",
            Step::Auth(_) => "root token",
            Step::Cluster(_) => "cluster",
            Step::Token { .. } => "token",
            Step::Roles { .. } => "role binding",
            Step::Groups { .. } => "group membership",
            Step::Provider(_) => "identity provider",
            Step::Client(_) => "OIDC client",
            Step::Connector(_) => "connector",
            Step::Login(_) => "login configuration",
        }
    }

    /// The ID, principal or issuer; empty for the license.
    pub(crate) fn name(&self) -> &str {
        match self {
            Step::License(_) => "",
            Step::OwnRegistration(cluster) | Step::Cluster(cluster) => &cluster.id,
            Step::Auth(token) | Step::Token { token, .. } => &token.subject,
            Step::Roles { principal, .. } | Step::Groups { principal, .. } => principal,
            Step::Provider(provider) => &provider.issuer,
            Step::Client(client) => &client.id,
            Step::Connector(connector) => &connector.id,
            Step::Login(login) => &login.issuer,
        }
    }

    pub(crate) fn describe(&self) -> String {
        format!("{} {}", self.kind(), self.name()).trim_end().to_owned()
    }

    /// Compares with `group`, whose clusters and tokens are sorted by ID and hash.
    pub(crate) fn existing_in(&self, group: &ServerData) -> Existing {
        // The result is `None` if the group has no such object.
        let is_same = match self {
            Step::License(new) => group
                .license
                .as_ref()
                .map(|it| it.activation_code.trim() == new.activation_code.trim()),
            Step::OwnRegistration(_) => group.own_id.as_ref().map(|_| true),
            Step::Auth(token) | Step::Token { token, .. } => {
                let hash = &token.hashed_token;
                group.tokens.binary_search_by(|it| it.hashed_token.cmp(hash)).ok().map(|_| true)
            }
            // A group does not return secrets, so they cannot be compared.
            Step::Cluster(new) => {
                let at = group.clusters.binary_search_by(|it| it.id.cmp(&new.id)).ok();
                at.and_then(|at| group.clusters.get(at)).map(|it| {
                    let deployment = &it.cluster_deployment_id;
                    it.address == new.address
                        && (it.enterprise_server || *deployment == new.cluster_deployment_id)
                })
            }
            Step::Roles { principal, roles } => {
                match group.roles.as_ref().and_then(|it| roles_of(it, principal)) {
                    Some(bound) => Some(bound == *roles),
                    None if group.roles.is_some() && roles.is_empty() => Some(true),
                    None => None,
                }
            }
            Step::Groups { principal, groups } => group.groups.get(principal).map(|it| {
                it.iter().collect::<BTreeSet<_>>() == groups.iter().collect::<BTreeSet<_>>()
            }),
            Step::Provider(new) => group.provider.as_ref().map(|it| it == new),
            Step::Client(new) => {
                group.clients.iter().find(|it| it.id == new.id).map(|it| it == new)
            }
            Step::Connector(new) => {
                let found = group.connectors.iter().find(|it| it.id == new.id);
                found.map(|it| it.r#type == new.r#type && config_json(it) == config_json(new))
            }
            Step::Login(new) => group.login.as_ref().map(|it| it == new),
        };

        match is_same {
            None => Existing::None,
            Some(true) => Existing::Same,
            Some(false) => Existing::Different,
        }
    }
}

/// The roles of a principal, ordered by name.
pub(crate) fn roles_of(binding: &RoleBinding, principal: &str) -> Option<Vec<String>> {
    Some(binding.entries.get(principal)?.roles.keys().cloned().collect())
}

fn config_json(connector: &IdpConnector) -> Option<serde_json::Value> {
    serde_json::from_str(&config_text(connector)?).ok()
}
