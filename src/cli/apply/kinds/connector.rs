//! The section `connectors`.

use std::collections::BTreeMap;

use muster_identity::protobuf_struct;
use muster_pachyderm::identity_v2::{
    CreateIdpConnectorRequest, DeleteIdpConnectorRequest, IdpConnector, ListIdpConnectorsRequest,
    UpdateIdpConnectorRequest,
};
use muster_proto::v1::CountConnectorUsersRequest;
use muster_proto::v1::{CheckConnectorRequest, ListSessionsRequest};
use muster_state::auth::user_name::UserName;
use muster_state::limits;
use muster_views::directory::STOPS_FOLLOWING;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tonic::Status;

use super::{Context, Kind, Target};
use crate::apply::plan::{Change, Outcome};
use crate::apply::problem::EntryProblem;
use crate::apply::request::Request;
use crate::apply::secret::{Directory, NOT_STORED, Secret};
use crate::client::connect::Server;
use crate::pachctl::idp::connectors::config_of;

/// A connector to an identity provider or a directory.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct Connector {
    /// Shown on the sign-in page.
    name: String,
    /// Such as `ldap`, `oidc` or `saml`.
    r#type: String,
    /// The settings of the type. Each text can be `{file: PATH}` or `{env: NAME}`. Passwords and
    /// private keys must be one of these, or `stored`.
    config: Map<String, Value>,
}

impl Kind for Connector {
    const SECTION: &'static str = "connectors";
    const NOUN: &'static str = "connector";
    const COUNT_MAX: usize = limits::CONNECTORS_MAX;

    /// With its secrets, and its version.
    type Stored = (Connector, i64);

    async fn list(server: &Server) -> Result<BTreeMap<String, Self::Stored>, Status> {
        let request = ListIdpConnectorsRequest {};
        let all = server.call(server.identity().list_idp_connectors(request)).await?.connectors;
        let entries = all.into_iter().map(|connector| {
            let config = config_of(&connector).ok().and_then(|config| config.as_object().cloned());
            let config = config.unwrap_or_default();
            let entry = Connector { name: connector.name, r#type: connector.r#type, config };
            (connector.id, (entry, connector.config_version))
        });
        Ok(entries.collect())
    }

    fn exported((stored, _): &Self::Stored) -> Connector {
        let config = stored.config.iter().map(|(key, value)| (key.clone(), masked(key, value)));
        Connector { config: config.collect(), ..stored.clone() }
    }

    async fn plan(
        &self,
        context: &Context<'_>,
        target: Target<'_, Self::Stored>,
    ) -> Result<Outcome, EntryProblem> {
        let old = target.stored.map(|(connector, _)| connector);
        let mut resolver = Resolver { directory: target.directory, hidden: Vec::new() };
        let config =
            resolver.object("config", &self.config, old.map(|connector| &connector.config))?;
        let new = Connector { config, ..self.clone() };

        let connector = Some(IdpConnector {
            id: target.name.to_owned(),
            name: new.name.clone(),
            r#type: new.r#type.clone(),
            // The server rejects the update if another one has happened in the meantime.
            config_version: target.stored.map_or(0, |(_, version)| version.saturating_add(1)),
            // An empty object would mean the stored configuration.
            json_config: if new.config.is_empty() { "{}" } else { "" }.to_owned(),
            config: Some(protobuf_struct::from_json(new.config.clone())),
        });
        let check = CheckConnectorRequest { connector: connector.clone(), ..Default::default() };
        let request = match old {
            Some(_) => Request::UpdateConnector(UpdateIdpConnectorRequest { connector }),
            None => Request::CreateConnector(CreateIdpConnectorRequest { connector }),
        };

        let mut change = Change::new(request).compare(old, &new);
        change.hide(|change| {
            let has_secret = |value: &Value| masked(&change.field, value) != *value;
            resolver.hidden.contains(&change.field)
                || has_secret(&change.from)
                || has_secret(&change.to)
        });

        if !change.fields.is_empty() {
            let server = context.server;
            let checked = server.call(server.provider().check_connector(check)).await?;
            if checked.stops_following {
                change.notes.push(STOPS_FOLLOWING.to_owned());
            }
            if !checked.totp_change.is_empty() {
                change.notes.push(checked.totp_change);
            }
            let failed = checked.steps.into_iter().filter(|step| !step.error.is_empty());
            change.notes.extend(
                failed.map(|step| format!("check failed: {}: {}", step.action, step.error)),
            );
        }
        Ok(Outcome::Change(change))
    }

    async fn prune(context: &Context<'_>, name: &str, _: &Self::Stored) -> Result<Outcome, Status> {
        let server = context.server;
        let user = context.caller().await?.name.clone();
        if UserName::is_user(&user) {
            let request = ListSessionsRequest { user, ..ListSessionsRequest::default() };
            // Without a known session, it can be any connector.
            let response = server.call(server.provider().list_sessions(request)).await;
            let sessions = response.unwrap_or_default().sessions;
            if sessions.is_empty() || sessions.iter().any(|session| session.connector == name) {
                return Ok(Outcome::Skip("you may need this connector to log in".to_owned()));
            }
        }
        let request = DeleteIdpConnectorRequest { id: name.to_owned() };
        let mut change = Change::new(Request::DeleteConnector(request));
        let count = CountConnectorUsersRequest { id: name.to_owned() };
        let users =
            server.call(server.provider().count_connector_users(count)).await.unwrap_or_default();
        if users.leaving > 0 {
            change.notes.push(format!(
                "{} user(s) without another account lose their access",
                users.leaving
            ));
        }
        Ok(Outcome::Change(change))
    }
}

/// Also true for likely names of settings that Muster does not know. `key` may be a path.
fn is_secret(key: &str, value: &Value) -> bool {
    let key = key.rsplit('.').next().unwrap_or(key).to_lowercase();
    let has_secret_name =
        ["secret", "password", "serviceaccount"].iter().any(|word| key.contains(word))
            || ["pw", "token", "privatekey", "clientkey", "apikey"]
                .iter()
                .any(|word| key.ends_with(word));
    has_secret_name && (value.is_number() || value.as_str().is_some_and(|text| !text.is_empty()))
}

/// The value with `stored` instead of its secrets.
fn masked(key: &str, value: &Value) -> Value {
    if let Some(fields) = value.as_object() {
        Value::Object(fields.iter().map(|(key, value)| (key.clone(), masked(key, value))).collect())
    } else if let Some(items) = value.as_array() {
        items.iter().map(|item| masked(key, item)).collect()
    } else if is_secret(key, value) {
        "stored".into()
    } else {
        value.clone()
    }
}

/// Replaces the places of secrets with the secrets.
struct Resolver<'a> {
    directory: &'a Directory,
    /// The paths of the settings that were read from files and variables.
    hidden: Vec<String>,
}

impl Resolver<'_> {
    fn object(
        &mut self,
        path: &str,
        given: &Map<String, Value>,
        stored: Option<&Map<String, Value>>,
    ) -> Result<Map<String, Value>, EntryProblem> {
        let fields = given.iter().map(|(key, value)| {
            let stored = stored.and_then(|fields| fields.get(key));
            Ok((key.clone(), self.value(&format!("{path}.{key}"), value, stored)?))
        });
        fields.collect()
    }

    fn value(
        &mut self,
        path: &str,
        given: &Value,
        stored: Option<&Value>,
    ) -> Result<Value, EntryProblem> {
        let is_secret = is_secret(path, given);
        if let Some(secret) = Secret::from_value(given)
            && (is_secret || given.is_object())
        {
            self.hidden.push(path.to_owned());
            let text = secret.read(path, self.directory)?.map(Value::String);
            return text
                .or_else(|| stored.cloned())
                .ok_or_else(|| EntryProblem::new(path, NOT_STORED));
        }
        if is_secret {
            return Err(EntryProblem::new(
                path,
                "a secret must be {file: PATH}, {env: NAME} or stored",
            ));
        }
        if let Some(fields) = given.as_object() {
            return self.object(path, fields, stored.and_then(Value::as_object)).map(Value::Object);
        }
        let Some(items) = given.as_array() else { return Ok(given.clone()) };
        self.list(path, items, stored)
    }

    fn list(
        &mut self,
        path: &str,
        items: &[Value],
        stored: Option<&Value>,
    ) -> Result<Value, EntryProblem> {
        let stored = match stored {
            Some(Value::Array(list)) => list.as_slice(),
            Some(only) => std::slice::from_ref(only),
            None => &[],
        };
        // At the end of a rotation, the first position would keep the old secret instead of the new one.
        if items.len() < stored.len()
            && items.iter().any(|it| it == "stored" && is_secret(path, it))
        {
            let text = "\"stored\" is ambiguous here, because it does not identify which secret to keep: \
                 use {file: PATH} or {env: NAME}";
            return Err(EntryProblem::new(path, text));
        }

        let known = self.hidden.len();
        let items = items.iter().enumerate();
        let list = items.map(|(at, item)| self.value(path, item, stored.get(at))).collect();
        // A plan shows a list as one value.
        if self.hidden.len() > known {
            self.hidden.push(path.to_owned());
        }
        list
    }
}
