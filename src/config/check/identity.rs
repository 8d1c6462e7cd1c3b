//! Validates Pachyderm's environment variables for the identity provider. Messages never contain
//! their values, which may be secret.

use muster_pachyderm::auth_v2::OidcConfig;
use muster_pachyderm::identity_v2::OidcClient;
use muster_types::v1::ClientSettings;

use super::Check;
use crate::auth_config::AuthConfig;
use crate::definitions as setting;
use crate::identity;
use crate::resolved::IdentityEnvironment;

impl Check<'_> {
    pub(super) fn localhost_issuer(&mut self) -> Option<String> {
        let text = self.text(setting::LOCALHOST_ISSUER)?;
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_lowercase());
        if !matches!(scheme.as_deref(), Some("http" | "https")) {
            self.problem_with(
                setting::LOCALHOST_ISSUER,
                &text,
                "is not a URL such as http://127.0.0.1:31658",
            );
        }
        Some(text)
    }

    /// `auth` is the OIDC configuration for logins. Without it, the clients are ignored.
    pub(super) fn identity(&mut self, auth: Option<&AuthConfig>) -> IdentityEnvironment {
        let settings =
            self.parse_variable("IDP_CONFIG", "settings of a provider", identity::settings);
        let connectors =
            self.parse_variable("IDP_CONNECTORS", "list of connectors", identity::connectors);
        let clients = auth.and_then(|AuthConfig(auth)| self.clients_of(auth)).unwrap_or_default();
        let has_unreadable_connectors =
            connectors.is_none() && self.pachyderm("IDP_CONNECTORS").is_some();
        IdentityEnvironment { settings, connectors, has_unreadable_connectors, clients }
    }

    fn clients_of(&mut self, auth: &OidcConfig) -> Option<Vec<(OidcClient, ClientSettings)>> {
        const CLIENTS: &str = "list of clients";
        let mut clients = self.parse_variable("IDP_CLIENTS", CLIENTS, identity::clients)?;
        let more = self.parse_variable("IDP_ADDITIONAL_CLIENTS", CLIENTS, identity::clients);
        clients.extend(more.unwrap_or_default());
        let peers = self.parse_variable("TRUSTED_PEERS", "list of client ids", identity::strings);
        let secrets = ["CONSOLE_OAUTH", "DETERMINED_OAUTH"].map(|name| {
            let part = |end| self.pachyderm(&format!("{name}_{end}")).unwrap_or_default();
            (part("ID"), part("SECRET"))
        });
        for (client, _) in &mut clients {
            if client.id == auth.client_id {
                client.secret.clone_from(&auth.client_secret);
                client.trusted_peers.extend(peers.clone().unwrap_or_default());
            }
            if let Some((_, secret)) = secrets.iter().find(|(id, _)| *id == client.id) {
                client.secret.clone_from(secret);
            }
        }
        Some(clients)
    }

    /// Parses a variable. Adds a problem if it is invalid.
    fn parse_variable<T>(
        &mut self,
        name: &str,
        what: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let read = read(&self.pachyderm(name)?);
        if read.is_none() {
            self.problems.push(format!("{name} is invalid: expected a {what} in YAML"));
        }
        read
    }
}
