//! The file that `muster cluster create` writes for the agent of a managed cluster.

use muster_base::net::address::Address;
use muster_base::net::failover::KnownReplicas;
use muster_text::parse_error;
pub use muster_types::sync_report::AGENT_ROBOT as ROBOT;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentCredentials {
    /// `[scheme://]host[:port]` at which the agent reaches Muster.
    pub server: String,
    /// The cluster ID.
    pub id: String,
    /// The agent's secret at Muster.
    pub secret: String,
    /// The token of [`ROBOT`] at pachd.
    pub cluster_token: String,
    /// The address at which pachd reaches Muster; empty if it is `server`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub license_server: String,
    /// Further addresses of Muster that the administrator has given.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_servers: Vec<String>,
    /// The replicas at the time of the enrollment, until the agent has learnt the current ones.
    #[serde(default, skip_serializing_if = "KnownReplicas::is_empty")]
    pub replicas: KnownReplicas,
    /// Muster's private CA in PEM; empty if the agent trusts the CAs of the system.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ca_cert: String,
}

impl std::fmt::Debug for AgentCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AgentCredentials")
            .field("server", &self.server)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl AgentCredentials {
    /// The address at which pachd reaches Muster.
    pub(crate) fn address_for_pachd(&self) -> &str {
        if self.license_server.is_empty() { &self.server } else { &self.license_server }
    }

    /// # Errors
    /// The error says what is wrong. It quotes nothing from `text`, which contains secrets.
    pub fn parse(text: &str) -> Result<AgentCredentials, String> {
        let credentials: AgentCredentials =
            serde_json::from_str(text).map_err(|error| parse_error::json(&error))?;

        let AgentCredentials { server, id, secret, cluster_token, .. } = &credentials;
        let fields =
            [("server", server), ("id", id), ("secret", secret), ("cluster_token", cluster_token)];
        if let Some((name, _)) = fields.iter().find(|(_, value)| value.is_empty()) {
            return Err(format!("`{name}` is empty"));
        }

        server.parse::<Address>().map_err(|error| format!("`server`: {}", error.reason()))?;
        for other in &credentials.other_servers {
            other
                .parse::<Address>()
                .map_err(|error| format!("`other_servers`: {}", error.reason()))?;
        }
        Ok(credentials)
    }
}
