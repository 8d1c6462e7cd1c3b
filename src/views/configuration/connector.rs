//! The section `connectors`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Kind;

/// A connector to an identity provider or a directory.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Connector {
    /// Shown on the sign-in page.
    pub name: String,
    /// Such as `ldap`, `oidc` or `saml`.
    pub r#type: String,
    /// The settings of the type. Each text can be `{file: PATH}` or `{env: NAME}`. Passwords and
    /// private keys must be one of these, or `stored`.
    pub config: Map<String, Value>,
}

impl Kind for Connector {
    const SECTION: &'static str = "connectors";
    const NOUN: &'static str = "connector";
    const HAS_SECRETS: bool = true;
}
