//! Connectors to upstream identity providers.

use crate::apply::declared;
use clap::Args;
use muster_identity::protobuf_struct;
use muster_pachyderm::identity_v2::{
    CreateIdpConnectorRequest, DeleteIdpConnectorRequest, GetIdpConnectorRequest, IdpConnector,
    ListIdpConnectorsRequest, UpdateIdpConnectorRequest,
};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{ConnectorState, ConnectorUpdate, ListConnectorStatesRequest};
use muster_text::escape::escape_line;
use muster_text::parse_error;
use muster_views::configuration::Connector;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::arguments::listing::{ListStyle, Listing};
use crate::arguments::shown::Shown;
use crate::client::connect::Server;
use crate::client::failures::failure_without_code;
use crate::cluster::effects::{self, Consent};
use crate::format::relative_time::whole_seconds;
use crate::output::{self, Failure};
use crate::pachctl::auth::if_implemented;
use crate::pachctl::idp::{DocumentArgs, parse_failure, print_document};
use crate::pachctl::input;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PrintedConnector {
    config: Value,
    #[serde(rename = "ID")]
    id: String,
    name: String,
    r#type: String,
    version: i64,
}

pub(crate) async fn create(server: &Server, document: &DocumentArgs) -> Result<(), Failure> {
    let connector = read(document.read()?).map_err(parse_failure)?;
    let id = connector.id.clone();
    let step = Step::CreateConnector(planned(&connector));
    effects::require_consent(server, step, Consent::yes(false)).await?;
    let request = CreateIdpConnectorRequest { connector: Some(connector) };
    let response = server.call(server.identity().create_idp_connector(request)).await;
    response.map_err(|status| failure_without_code(&status))?;
    server.confirm(&format!("Created the connector {id}"));
    Ok(())
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    #[command(flatten)]
    document: DocumentArgs,
    /// Accept a connector that fails its check although the stored one works, or that locks out all its users or the last administrator.
    #[arg(long)]
    force: bool,
}

impl Update {
    pub(crate) async fn run(&self, server: &Server) -> Result<(), Failure> {
        let given = self.document.read()?;
        let has_version = given.as_object().is_some_and(|fields| {
            fields
                .iter()
                .any(|(key, value)| key.eq_ignore_ascii_case("version") && !value.is_null())
        });
        let mut connector = read(given).map_err(parse_failure)?;
        let id = connector.id.clone();
        if !has_version {
            connector.config_version = next_version(server, &id).await.unwrap_or_default();
        }

        let step = Step::UpdateConnector(planned(&connector));
        effects::require_consent(server, step, Consent::force(self.force)).await?;

        let request = UpdateIdpConnectorRequest { connector: Some(connector) };
        let response = server.call(server.identity().update_idp_connector(request)).await;
        response.map_err(|status| failure_without_code(&status))?;
        server.confirm(&format!("Updated the connector {id}"));
        Ok(())
    }
}

fn planned(connector: &IdpConnector) -> ConnectorUpdate {
    let config = connector.config.as_ref().filter(|config| !config.fields.is_empty());
    ConnectorUpdate {
        id: connector.id.clone(),
        r#type: connector.r#type.clone(),
        config: config.map_or_default(|config| protobuf_struct::to_json(config).to_string()),
    }
}

/// None if the connector cannot be read. The update then fails with the reason.
async fn next_version(server: &Server, id: &str) -> Option<i64> {
    let request = GetIdpConnectorRequest { id: id.to_owned() };
    let response = server.call(server.identity().get_idp_connector(request)).await;
    response.ok()?.connector?.config_version.checked_add(1)
}

pub(crate) async fn get(server: &Server, id: String, shown: Shown) -> Result<(), Failure> {
    let request = GetIdpConnectorRequest { id };
    let response = server.call(server.identity().get_idp_connector(request)).await;
    let found =
        response.map_err(|status| failure_without_code(&status))?.connector.unwrap_or_default();
    let config = config_of(&found)?;
    declared::print_note::<Connector>(server, Some(&found.id)).await;
    print_document(
        shown,
        &PrintedConnector {
            config,
            id: found.id,
            name: found.name,
            r#type: found.r#type,
            version: found.config_version,
        },
    )
}

pub(crate) async fn delete(server: &Server, id: String) -> Result<(), Failure> {
    let request = DeleteIdpConnectorRequest { id: id.clone() };
    let response = server.call(server.identity().delete_idp_connector(request)).await;
    response.map_err(|status| failure_without_code(&status))?;
    server.confirm(&format!("Deleted the connector {id}"));
    Ok(())
}

#[derive(Serialize)]
struct ConnectorsJson<'a> {
    connectors: Vec<ConnectorJson<'a>>,
}

#[derive(Serialize)]
struct ConnectorJson<'a> {
    id: &'a str,
    name: &'a str,
    r#type: &'a str,
    version: i64,
    error: Option<&'a String>,
}

pub(crate) async fn list(server: &Server, style: ListStyle) -> Result<(), Failure> {
    let request = ListIdpConnectorsRequest {};
    let response = server.call(server.identity().list_idp_connectors(request)).await;
    let found = response.map_err(|status| failure_without_code(&status))?.connectors;
    let request = ListConnectorStatesRequest {};
    let states =
        if_implemented(server.call(server.provider().list_connector_states(request)).await);
    let states = states.map_err(|status| failure_without_code(&status))?.unwrap_or_default().states;

    let text =
        output::lines(found.iter().map(|it| format!("{} - {} ({})", it.id, it.name, it.r#type)));
    let listed = found.iter().map(|connector| {
        let failed =
            states.iter().find(|state| state.id == connector.id && !state.error.is_empty());
        ConnectorJson {
            id: &connector.id,
            name: &connector.name,
            r#type: &connector.r#type,
            version: connector.config_version,
            error: failed.map(|state| &state.error),
        }
    });
    let names = found.iter().map(|connector| connector.id.clone()).collect();
    let json = output::to_json(ConnectorsJson { connectors: listed.collect() });
    style.print(Listing { names, rows: text.clone(), text, json })?;

    // Scripts expect the same standard output as from pachctl.
    for state in
        states.iter().filter(|state| found.iter().any(|connector| connector.id == state.id))
    {
        output::write_stderr_line(&format!("{}{}", state.id, state_text(state)));
    }
    declared::print_note::<Connector>(server, None).await;
    Ok(())
}

fn state_text(state: &ConnectorState) -> String {
    match (state.error.as_str(), &state.certificate_expires_at) {
        ("", None) => ": ok".to_owned(),
        ("", Some(time)) => format!(": ok, certificate valid until {}", whole_seconds(Some(time))),
        (error, _) => format!(": FAILING, {}", escape_line(error)),
    }
}

/// The connector's settings, from `config` or, for older servers, from `json_config`.
pub(crate) fn config_of(found: &IdpConnector) -> Result<Value, Failure> {
    if let Some(config) = found.config.as_ref().filter(|config| !config.fields.is_empty()) {
        return Ok(protobuf_struct::to_json(config));
    }
    if ["", "null"].contains(&found.json_config.as_str()) {
        return Err(Failure::pachctl("no configs are defined"));
    }
    serde_json::from_str(&found.json_config)
        .map_err(|error| Failure::pachctl(parse_error::json(&error)))
}

/// Reads a connector as pachctl does: five keys, case-insensitive.
pub(crate) fn read(given: Value) -> Result<IdpConnector, String> {
    let Value::Object(mut given) = given else {
        return Err("a connector must be an object with id, name, type and config".to_owned());
    };

    let [id, name, kind] =
        ["id", "name", "type"].map(|key| match take_ignoring_case(&mut given, key) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text),
            Some(_) => Err(format!("{key} is not a string")),
        });
    let config_version = match take_ignoring_case(&mut given, "version") {
        None => 0,
        Some(version) => version.as_i64().ok_or("version is not an integer")?,
    };
    let config = match take_ignoring_case(&mut given, "config") {
        None => Map::new(),
        Some(Value::Object(config)) => config,
        Some(_) => return Err("config is not an object".to_owned()),
    };

    let kind = kind?;
    muster_config::check_beside_config(&kind, &given).map_err(|fault| fault.to_string())?;

    input::refuse_unknown(&given.into_iter().map(|(key, _)| key).collect::<Vec<_>>())?;
    Ok(IdpConnector {
        id: id?,
        name: name?,
        r#type: kind,
        config_version,
        json_config: String::new(),
        config: Some(protobuf_struct::from_json(config)),
    })
}

/// Removes the value of `key`, which is case-insensitive. `null` counts as not set.
fn take_ignoring_case(given: &mut Map<String, Value>, key: &str) -> Option<Value> {
    let is_same = |spelled: &&String| spelled.eq_ignore_ascii_case(key);
    let spelled = if given.contains_key(key) {
        Some(key.to_owned())
    } else {
        given.keys().find(is_same).cloned()
    };
    given.remove(&spelled?).filter(|value| !value.is_null())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_restriction_beside_config_is_an_error() {
        let error = read(json!({"type": "oidc", "config": {}, "requireAMR": ["mfa"]})).unwrap_err();
        assert!(error.ends_with("write requireAMR: [METHOD] directly below config"), "{error}");
    }

    #[test]
    fn known_keys_are_case_insensitive_and_others_refused() {
        let given =
            json!({"ID": "a", "name": "A", "Type": "oidc", "VERSION": 1, "config": {"port": 30}});
        let misspelled = json!({"id": "a", "type": "oidc", "nmae": "A"});
        assert_eq!(read(misspelled).unwrap_err(), "unknown settings: nmae");
        let read = read(given).unwrap();
        assert_eq!((read.id.as_str(), read.r#type.as_str(), read.config_version), ("a", "oidc", 1));
        assert_eq!(read.json_config, "");
        assert_eq!(protobuf_struct::to_json(&read.config.unwrap()), json!({"port": 30}));
    }

    #[test]
    fn a_missing_config_is_an_empty_object() {
        assert_eq!(read(json!({"id": "a"})).unwrap().config, Some(prost_types::Struct::default()));
        assert!(read(json!({"config": []})).is_err());
        assert!(read(json!([])).is_err());
    }
}
