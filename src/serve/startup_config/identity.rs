//! Builds the command that applies the identity provider's configuration from the environment.

use std::collections::BTreeMap;

use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_config::{ConnectorFault, IdentityEnvironment, InvalidConnector};
use muster_identity::client_settings;
use muster_identity::connectors::ConnectorSet;
use muster_identity::connectors::{ConnectorOptions, UNKNOWN_KEY};
use muster_identity::secrets::decrypt_connector_config;
use muster_identity::validation::{self, CheckedConnector};
use muster_log::{
    BootstrapIdentity, ClientSettings, ConnectorRecords, CreateClient, OidcClient, Rejection,
};
use muster_pachyderm::identity_v2::{self, IdpConnector};
use muster_state::identity::{IdentityState, clients, connectors};
use muster_state::limits;

use super::plan::SetupError;

/// What is needed to check, encrypt and generate the configuration.
pub(super) struct SetupContext<'a> {
    pub(super) options: &'a ConnectorOptions,
    pub(super) key: Option<&'a DataKey>,
}

#[derive(Default)]
pub(super) struct IdentityPlan {
    /// It has only the valid parts.
    pub(super) command: BootstrapIdentity,
    pub(super) errors: Vec<SetupError>,
    pub(super) warnings: Vec<String>,
}

impl IdentityPlan {
    pub(super) fn new(
        environment: &IdentityEnvironment,
        context: &SetupContext<'_>,
    ) -> IdentityPlan {
        let mut plan = IdentityPlan::default();
        if let Some(settings) = &environment.settings {
            match validation::check_settings(settings.clone()) {
                Ok(config) => plan.command.config = Some(config),
                Err(error) => plan.errors.push(SetupError::invalid("IDP_CONFIG", &error)),
            }
        }
        if let Some(connectors) = &environment.connectors {
            plan.set_connectors(connectors, context);
        }
        for (client, settings) in &environment.clients {
            plan.add_client(client.clone(), settings.clone(), context);
        }
        plan
    }

    fn set_connectors(
        &mut self,
        inputs: &[Result<IdpConnector, InvalidConnector>],
        context: &SetupContext<'_>,
    ) {
        let mut connectors = BTreeMap::new();
        for input in inputs {
            let id = input.as_ref().map_or_else(|unreadable| &unreadable.id, |input| &input.id);
            let checked = match check_connector(input, context) {
                Ok(checked) => checked,
                Err(error) => {
                    let mut error = SetupError::invalid_entry("connector", id, &error);
                    if let Err(InvalidConnector {
                        fault: ConnectorFault::MisplacedRestriction(_),
                        ..
                    }) = input
                    {
                        error.summary.push_str(
                            ". A key beside config is not in force: indent it below config",
                        );
                    }
                    self.errors.push(error);
                    continue;
                }
            };

            // The warning about the issuer is logged when users log in.
            for warning in checked.warnings("") {
                self.warnings.push(format!("connector {id:?} from the environment: {warning}"));
            }
            if connectors.insert(id, checked).is_some() {
                self.warnings.push(format!(
                    "duplicate connector {id:?} in the environment, using the last one"
                ));
            }
        }

        let all: ConnectorSet =
            connectors.values().map(|it| (it.record.id.clone(), it.connector.clone())).collect();
        connectors.retain(|id, checked| {
            let faults = all.faults_of(id, &checked.connector);
            if !faults.is_empty() {
                self.errors.push(SetupError::invalid_entry("connector", id, &faults.join("; ")));
            }
            faults.is_empty()
        });

        if connectors.len() > limits::CONNECTORS_MAX {
            let error = format!("it has more than {} connectors", limits::CONNECTORS_MAX);
            self.errors.push(SetupError::invalid("IDP_CONNECTORS", &error));
        }
        let connectors =
            connectors.into_values().map(|it| it.record).take(limits::CONNECTORS_MAX).collect();
        self.command.connectors = Some(ConnectorRecords { connectors });
    }

    fn add_client(
        &mut self,
        mut input: identity_v2::OidcClient,
        settings: muster_proto::v1::ClientSettings,
        context: &SetupContext<'_>,
    ) {
        let id = input.id.clone();
        let secret_generated = input.secret.is_empty();
        if secret_generated {
            input.secret = entropy::client_secret();
        } else if settings.public {
            self.warnings.push(format!(
                "OIDC client {id:?} from the environment is not public, as it has a secret"
            ));
        }

        let settings =
            client_settings::of_new_client(settings, !secret_generated).map_err(str::to_owned);
        match settings.and_then(|settings| check_client(input, settings, context)) {
            Ok(client) => {
                self.command.clients.push(CreateClient { client: Some(client), secret_generated });
            }
            Err(error) => self.errors.push(SetupError::invalid_entry("OIDC client", &id, &error)),
        }
    }
}

/// A set-up refuses a misspelled key, as the command that creates a connector does.
pub(super) fn misspelled_key(
    wanted: &IdpConnector,
    context: &SetupContext<'_>,
) -> Option<SetupError> {
    let checked = validation::check_connector(wanted.clone(), context.options, context.key).ok()?;
    let key = checked.new_misspelled_key(&ConnectorSet::default())?;
    Some(SetupError::invalid_entry("connector", &wanted.id, &key))
}

/// A further unknown key in a stored connector is probably a typing error, which would drop a setting.
pub(super) fn mistyped_key(
    wanted: &IdpConnector,
    state: &IdentityState,
    context: &SetupContext<'_>,
) -> Option<SetupError> {
    let after = validation::check_connector(wanted.clone(), context.options, context.key).ok()?;
    let stored = state.connectors().get(&wanted.id)?;

    let stored = IdpConnector {
        r#type: stored.r#type.clone(),
        json_config: decrypt_connector_config(stored, context.key?).ok()?,
        config: None,
        ..wanted.clone()
    };
    let before = validation::check_connector(stored, context.options, context.key).ok()?;

    let known = before.connector.unknown_keys();
    let new = after.connector.unknown_keys().iter().find(|key| !known.contains(key))?;
    Some(SetupError::invalid_entry("connector", &wanted.id, &format!("{new:?} {UNKNOWN_KEY}")))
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
                Err(InvalidConnector {
                    id: "worse".into(),
                    fault: ConnectorFault::Field("config".into()),
                }),
                Ok(connector_with(&"x".repeat(limits::TEXT_BYTES_MAX + 1), "mockPassword")),
                Ok(IdpConnector { name: "last".into(), ..connector_with("good", "mockPassword") }),
                Ok(connector_with("good", "weird")),
            ]),
            clients: ["", "a"]
                .map(|id| (client(id), muster_proto::v1::ClientSettings::default()))
                .into(),
            has_unreadable_connectors: false,
        };
        let roots = TrustedRoots::load(&[]).unwrap();
        let options = &ConnectorOptions { allow_mocks: true, roots, clock: Arc::new(SystemClock) };
        let key = DataKey::from_text(&"k".repeat(32));
        let context = SetupContext { options, key: key.as_ref() };
        let plan = IdentityPlan::new(&environment, &context);
        assert_eq!(plan.errors.len(), 6);
        let wanted = plan.command;
        assert_eq!(wanted.config, None);
        let connectors = wanted.connectors.unwrap().connectors;
        let names = connectors.iter().map(|it| (it.id.as_str(), it.name.as_str()));
        assert_eq!(names.collect::<Vec<_>>(), [("good", "last")]);
        let [client] = wanted.clients.as_slice() else { panic!("one client expected") };
        assert!(client.secret_generated);
        assert_eq!(client.client.as_ref().unwrap().id, "a");
    }
}
