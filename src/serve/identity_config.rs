//! Builds the command that applies the identity provider's configuration from the environment.

use std::collections::BTreeMap;

use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_config::{IdentityEnvironment, InvalidConnector};
use muster_identity::connectors::ConnectorOptions;
use muster_identity::validation::CheckedConnector;
use muster_identity::{client_settings, validation};
use muster_log::{
    BootstrapIdentity, ClientSettings, ConnectorRecords, CreateClient, OidcClient, Rejection,
};
use muster_pachyderm::identity_v2;
use muster_pachyderm::identity_v2::IdpConnector;
use muster_state::identity::{IdentityState, clients, connectors};
use muster_state::limits;

/// What is needed to check, encrypt and generate the configuration.
pub(super) struct SetupContext<'a> {
    pub(super) options: &'a ConnectorOptions,
    pub(super) key: Option<&'a DataKey>,
}

/// The configuration from the environment, based on the stored one. Invalid parts are logged and
/// stay unchanged, so that one mistake does not prevent all logins or the start of the server.
pub(super) fn bootstrap_command(
    environment: &IdentityEnvironment,
    stored: &IdentityState,
    context: &SetupContext<'_>,
) -> BootstrapIdentity {
    let config = environment.settings.clone().and_then(|input| {
        let checked = validation::check_settings(input);
        checked.inspect_err(|error| tracing::error!(%error, "ignoring invalid IDP_CONFIG")).ok()
    });
    let connectors =
        environment.connectors.as_ref().map(|input| connector_records(input, stored, context));
    let clients = environment.clients.iter().filter_map(|(input, settings)| {
        let mut input = input.clone();
        let is_generated = input.secret.is_empty();
        if is_generated {
            input.secret = entropy::client_secret();
        }
        let id = input.id.clone();
        if settings.public && !is_generated {
            tracing::warn!(
                id,
                "OIDC client from the environment is not public, as it has a secret"
            );
        }
        let settings = client_settings::of_new_client(settings.clone(), !is_generated);
        match settings.map_err(str::to_owned).and_then(|it| check_client(input, it, context)) {
            Ok(client) => {
                Some(CreateClient { client: Some(client), secret_generated: is_generated })
            }
            Err(error) => {
                tracing::error!(id, error, "ignoring an invalid OIDC client from the environment");
                None
            }
        }
    });
    BootstrapIdentity { config, connectors, clients: clients.collect() }
}

fn check_client(
    input: identity_v2::OidcClient,
    settings: Option<ClientSettings>,
    context: &SetupContext<'_>,
) -> Result<OidcClient, String> {
    let client = validation::check_client(input, context.key).map_err(|error| error.to_string())?;
    let client = OidcClient { settings, ..client };
    clients::check(&client).map_err(|rejection| field_error(&rejection))?;
    Ok(client)
}

fn field_error(rejection: &Rejection) -> String {
    format!("{} is too long or contains control characters", rejection.subject)
}

/// One connector per id: the last valid one, or the stored one if there is none. If the id of a
/// connector cannot be read, all stored connectors are kept, as it could be any of them.
fn connector_records(
    inputs: &[Result<IdpConnector, InvalidConnector>],
    stored: &IdentityState,
    context: &SetupContext<'_>,
) -> ConnectorRecords {
    let mut connectors = BTreeMap::new();
    let mut unchanged = Vec::new();
    for input in inputs {
        let id = input.as_ref().map_or_else(|unreadable| &unreadable.id, |input| &input.id);
        match check_connector(input, context) {
            Ok(checked) => {
                // Without the issuer: its warning is logged when users log in.
                for warning in checked.warnings("", inputs.len() > 1) {
                    tracing::warn!(id, "connector from the environment: {warning}");
                }
                let connector = checked.record;
                if connectors.insert(id, connector).is_some() {
                    tracing::warn!(
                        id,
                        "duplicate connector in the environment, using the last one"
                    );
                }
            }
            Err(error) => {
                tracing::error!(id, error, "ignoring an invalid connector from the environment");
                let affected =
                    stored.connectors().iter().filter(|it| id.is_empty() || it.id == *id);
                unchanged.extend(affected);
            }
        }
    }
    for connector in unchanged {
        connectors.entry(&connector.id).or_insert_with(|| connector.clone());
    }
    if connectors.len() > limits::CONNECTORS_MAX {
        tracing::error!(
            max = limits::CONNECTORS_MAX,
            "too many connectors, ignoring the last ones"
        );
    }
    ConnectorRecords { connectors: connectors.into_values().take(limits::CONNECTORS_MAX).collect() }
}

fn check_connector(
    input: &Result<IdpConnector, InvalidConnector>,
    context: &SetupContext<'_>,
) -> Result<CheckedConnector, String> {
    let input = input.clone().map_err(|unreadable| unreadable.to_string())?;
    let checked = validation::check_connector(input, context.options, context.key)
        .map_err(|error| error.to_string())?;
    connectors::check(&checked.record).map_err(|rejection| field_error(&rejection))?;
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use muster_base::net::client_tls::TrustedRoots;
    use muster_base::runtime::clock::SystemClock;
    use muster_pachyderm::identity_v2::{IdentityServerConfig, OidcClient};

    use super::*;

    fn connector_with(id: &str, kind: &str) -> IdpConnector {
        IdpConnector {
            id: id.to_owned(),
            name: id.to_owned(),
            r#type: kind.to_owned(),
            json_config: "{\"username\": \"a\", \"password\": \"b\"}".to_owned(),
            ..IdpConnector::default()
        }
    }

    #[test]
    fn d61_invalid_entries_do_not_affect_others() {
        let client =
            |id: &str| OidcClient { id: id.into(), name: "n".into(), ..Default::default() };
        let environment = IdentityEnvironment {
            settings: Some(IdentityServerConfig { issuer: "nowhere".into(), ..Default::default() }),
            connectors: Some(vec![
                Ok(connector_with("good", "mockPassword")),
                Ok(connector_with("bad", "weird")),
                Err(InvalidConnector { id: "worse".into(), field: "config".into() }),
                Ok(connector_with(&"x".repeat(limits::TEXT_BYTES_MAX + 1), "mockPassword")),
                Ok(IdpConnector { name: "last".into(), ..connector_with("good", "mockPassword") }),
                Ok(connector_with("good", "weird")),
            ]),
            clients: ["", "a"]
                .map(|id| (client(id), muster_proto::v1::ClientSettings::default()))
                .into(),
        };
        let roots = TrustedRoots::load(&[]).unwrap();
        let options = &ConnectorOptions { allow_mocks: true, roots, clock: Arc::new(SystemClock) };
        let key = DataKey::from_text(&"k".repeat(32));
        let context = SetupContext { options, key: key.as_ref() };
        let wanted = bootstrap_command(&environment, &IdentityState::default(), &context);
        assert_eq!(wanted.config, None);
        let connectors = wanted.connectors.unwrap().connectors;
        let names = connectors.iter().map(|it| (it.id.as_str(), it.name.as_str()));
        assert_eq!(names.collect::<Vec<_>>(), [("good", "last")]);
        let [client] = wanted.clients.as_slice() else { panic!("one client expected") };
        assert!(client.secret_generated);
        assert_eq!(client.client.as_ref().unwrap().id, "a");
    }
}
