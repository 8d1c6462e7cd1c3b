//! The section `connectors`.

use std::collections::BTreeMap;

use futures::future::join_all;
use muster_actors::context::ServerContext;
use muster_identity::connectors::{self, NEW_IDS, id_source};
use muster_log::{CreateConnector, DeleteConnector, UpdateConnector};
use muster_pachyderm::identity_v2::IdpConnector;
use muster_proto::v1::WarningKind;
use muster_state::access::AccessRule;
use muster_state::command::ReplicatedCommand as _;
use muster_state::{State, rpcs};
use muster_views::configuration::{Connector, EntryProblem, Kind as _, NOT_STORED, Secret};
use muster_views::directory::STOPS_FOLLOWING;
use serde_json::{Map, Value};
use tonic::Status;

use super::change::{Change, Outcome};
use super::planner::Planned;
use super::section::{Context, Secrets, Section};
use crate::connector_trial;
use crate::dry_run::DryRun;
use crate::plan_warnings::about;
use crate::services::identity::IdentityService;
use crate::services::identity::connectors::warnings;

impl Section for Connector {
    const READ: AccessRule = rpcs::IDENTITY_LIST_IDP_CONNECTORS.access;
    const CHANGE: AccessRule = CreateConnector::ACCESS;

    /// With its secrets.
    type Stored = Connector;

    fn list(
        run: &DryRun<'_>,
        identity: &IdentityService,
        _: Option<&BTreeMap<String, Connector>>,
    ) -> Result<BTreeMap<String, Connector>, Status> {
        let entries = run.before.identity().connectors().iter().map(|record| {
            let stored = identity.decrypted(record, false)?;
            let config = connectors::parse_config(&stored.json_config).unwrap_or_default();
            let config = config.as_object().cloned().unwrap_or_default();
            Ok((stored.id, Connector { name: stored.name, r#type: stored.r#type, config }))
        });
        entries.collect()
    }

    fn exported(stored: &Connector) -> Connector {
        let config = stored.config.iter().map(|(key, value)| (key.clone(), masked(key, value)));
        Connector { config: config.collect(), ..stored.clone() }
    }

    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&Connector>,
    ) -> Result<Outcome, EntryProblem> {
        let Context { run, identity, is_preview, .. } = context;
        let secrets = (!*is_preview).then_some(context.secrets);
        let mut resolver = Resolver { secrets, is_incomplete: false, hidden: Vec::new() };
        let config = resolver.object("config", &self.config, stored.map(|it| &it.config))?;
        let new = Connector { config, ..self.clone() };

        let mut change = Change::between(stored, &new);
        change.hide(|change| {
            let has_secret = |value: &Value| masked(&change.field, value) != *value;
            resolver.hidden.contains(&change.field)
                || has_secret(&change.from)
                || has_secret(&change.to)
        });
        if change.fields.is_empty() {
            return Ok(Outcome::Change(change));
        }

        if stored.is_some_and(|stored| id_source_of(stored) != id_source_of(&new)) {
            change.notes.push(NEW_IDS.to_owned());
        }

        let old = run.before.identity().connectors().get(name);
        let checked = identity.validate(IdpConnector {
            id: name.to_owned(),
            name: new.name,
            r#type: new.r#type,
            config_version: old.map_or(0, |old| old.version.saturating_add(1)),
            json_config: Value::Object(new.config).to_string(),
            config: None,
        });
        if checked.is_err() && resolver.is_incomplete {
            change.notes.push("a preview cannot check it without its secrets".to_owned());
            return Ok(Outcome::Change(change));
        }
        let checked = checked?;
        identity.require_no_faults(&run.after, &checked)?;
        let connector = Some(checked.record.clone());
        if old.is_some() {
            run.execute(UpdateConnector { connector })?;
        } else {
            run.execute(CreateConnector { connector })?;
        }

        let texts = warnings(run.before, &checked).into_iter();
        run.warnings
            .extend(texts.map(|it| about(WarningKind::ConnectorSetting, "connector", name, it)));
        if identity.stops_following(old, &checked) {
            change.notes.push(STOPS_FOLLOWING.to_owned());
        }
        change.notes.extend(identity.totp_change(old, &checked).map(str::to_owned));
        if !*is_preview {
            context.connectors.push(checked);
        }
        Ok(Outcome::Change(change))
    }

    fn prune(run: &mut DryRun<'_>, name: &str, _: &Connector) -> Result<Outcome, Status> {
        run.execute(DeleteConnector { id: name.to_owned() })?;
        Ok(Outcome::deletion())
    }
}

fn id_source_of(connector: &Connector) -> String {
    id_source(&connector.r#type, &Value::Object(connector.config.clone()))
}

/// Adds the results as notes, and refuses to replace a connector that works with one that fails.
pub(super) async fn test_at_providers(
    server: &ServerContext,
    state: &State,
    planned: &mut Planned,
) {
    let Planned { plan, connectors, after, is_forced, .. } = planned;
    let trials = connectors.iter().map(|new| connector_trial::run(server, state, after, new));
    for (trial, checked) in join_all(trials).await.into_iter().zip(connectors.iter()) {
        let mut changes = plan.changes.iter_mut();
        if let Some(change) =
            changes.find(|it| it.kind == Connector::NOUN && it.name == checked.record.id)
        {
            change.notes.extend(trial.notes);
        }
        let Some(effect) = trial.regression else { continue };
        if !*is_forced {
            plan.refusals.push(format!(
                "the connector {} works now, but would fail its check: correct it, or add --force",
                effect.name
            ));
        }
        plan.effects.get_or_insert_default().effects.push(effect);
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
    /// None in a preview.
    secrets: Option<Secrets<'a>>,
    /// Whether a preview lacks a secret that the server does not have either.
    is_incomplete: bool,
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
            let text = match self.secrets {
                Some(secrets) => secrets.read(&secret, path)?.map(Value::String),
                None if stored.is_some() || secret == Secret::Stored => None,
                None => {
                    self.is_incomplete = true;
                    Some("unknown".into())
                }
            };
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
