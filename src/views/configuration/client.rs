//! The section `clients`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Kind, Secret, is_default};

/// An application that may request tokens.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Client {
    pub name: String,
    /// Default: the stored one, or a generated one for a new client.
    #[serde(skip_serializing_if = "is_default")]
    pub secret: Option<Secret>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub redirect_uris: Vec<String>,
    /// Clients that may request tokens with this client in the audience.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trusted_peers: Vec<String>,
    /// It cannot keep a secret, and uses PKCE instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub public: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub device_flow: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    #[expect(clippy::struct_field_names, reason = "the name of the grant in OAuth")]
    pub client_credentials: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub post_logout_redirect_uris: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub backchannel_logout_uri: String,
}

impl Kind for Client {
    const SECTION: &'static str = "clients";
    const NOUN: &'static str = "client";
    const HAS_SECRETS: bool = true;
}
