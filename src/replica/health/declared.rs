//! The parts of the group's data that a setting can own. While it does, every other writer is refused,
//! because the next start of a replica would undo the change.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Declared {
    License,
    RootToken,
    /// With the lifetimes of tokens.
    Issuer,
    Connectors,
    /// An OIDC client, by its ID.
    Client(String),
    /// How users sign in to Muster itself.
    Login,
    /// All roles at Muster.
    Roles,
}

impl Declared {
    /// Its name among the shared settings.
    pub fn key(&self) -> String {
        match self {
            Declared::Client(id) => format!("{}/{id}", self.variable()),
            _ => self.variable().to_owned(),
        }
    }

    pub fn variable(&self) -> &'static str {
        match self {
            Declared::License => "LICENSE_KEY",
            Declared::RootToken => "AUTH_ROOT_TOKEN",
            Declared::Issuer => "IDP_CONFIG",
            Declared::Connectors => "IDP_CONNECTORS",
            Declared::Client(_) => "IDP_CLIENTS",
            Declared::Login => "AUTH_CONFIG",
            Declared::Roles => "AUTH_CLUSTER_RBAC",
        }
    }

    /// Names the setting, its Helm value, and how to hand the thing over to commands. It has no ID
    /// of a client, because that could contain a text by which Pachyderm's clients recognize an error.
    pub fn refusal(&self) -> String {
        let (thing, value, removal) = match self {
            Declared::License => ("the license", "license.key", "it"),
            Declared::RootToken => {
                ("the root token", "auth.rootToken, or root-token in the Secret", "ACTIVATE_AUTH")
            }
            Declared::Issuer => (
                "the issuer and the lifetimes of tokens",
                "identity.host, identity.idTokenExpiry and identity.rotationTokenExpiry",
                "it (in Helm, license.key)",
            ),
            Declared::Connectors => ("the connectors", "identity.connectors", "it"),
            Declared::Client(_) => (
                "this OIDC client",
                "identity.clients, or the values below auth for Muster's own clients",
                "the client's entry",
            ),
            Declared::Login => {
                ("the login configuration", "the values below auth", "it (in Helm, license.key)")
            }
            Declared::Roles => ("the roles at Muster", "auth.roleBindings", "it"),
        };
        let variable = match self {
            Declared::Client(_) => "IDP_CLIENTS or IDP_ADDITIONAL_CLIENTS",
            _ => self.variable(),
        };
        format!(
            "the setting {variable} (in Helm, {value}) owns {thing}: make the change there, or hand \
             over to commands by removing {removal} from the replicas, which keeps what is stored"
        )
    }
}

impl fmt::Display for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key())
    }
}
