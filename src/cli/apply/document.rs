//! The merged content of all files, and its JSON Schema.

use std::borrow::Cow;
use std::collections::{BTreeMap, btree_map};

use muster_text::escape::escape_line;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::kinds::{Client, Cluster, Connector, Kind, Maintenance, Policy, Receiver, RoleBinding};
use super::problem::{EntryProblem, Problems, SourceLocation};

/// Tells editors where the schema of a JSON file is.
pub(super) const SCHEMA_KEY: &str = "$schema";

/// The configuration of a Muster server, for `muster apply`.
#[derive(Debug, Default, JsonSchema)]
#[schemars(title = "Muster configuration", deny_unknown_fields)]
pub(super) struct Document {
    /// Attributes of registered clusters, by ID.
    pub(super) clusters: Option<Section<Cluster>>,
    /// Access policies, by name.
    pub(super) policies: Option<Section<Policy>>,
    /// Receivers of notifications, by name.
    pub(super) receivers: Option<Section<Receiver>>,
    /// Maintenance windows, by name.
    pub(super) maintenance: Option<Section<Maintenance>>,
    /// Roles on the enterprise server itself, by principal.
    pub(super) role_bindings: Option<Section<RoleBinding>>,
    /// Connectors to identity providers, by ID.
    pub(super) connectors: Option<Section<Connector>>,
    /// OIDC clients, by ID.
    pub(super) clients: Option<Section<Client>>,
}

impl Document {
    pub(super) fn is_empty(&self) -> bool {
        self.clusters.is_none()
            && self.policies.is_none()
            && self.receivers.is_none()
            && self.maintenance.is_none()
            && self.role_bindings.is_none()
            && self.connectors.is_none()
            && self.clients.is_none()
    }

    /// In the draft that editors support best.
    pub(super) fn schema() -> String {
        let schema = SchemaSettings::draft07().into_generator().into_root_schema_for::<Document>();
        let mut schema = schema.to_value();
        if let Some(Value::Object(properties)) = schema.get_mut("properties") {
            properties.insert(SCHEMA_KEY.to_owned(), json!({"type": "string"}));
        }
        format!("{schema:#}\n")
    }
}

/// The entries of one kind, by name.
#[derive(Debug)]
pub(super) struct Section<K>(pub(super) BTreeMap<String, (K, SourceLocation)>);

impl<K> Default for Section<K> {
    fn default() -> Self {
        Section(BTreeMap::new())
    }
}

impl<K: Kind> Section<K> {
    pub(super) fn add(
        &mut self,
        name: &str,
        entry: K,
        location: SourceLocation,
        problems: &mut Problems,
    ) {
        let problem = match self.0.entry(name.to_owned()) {
            _ if name.is_empty() => "the name is empty".to_owned(),
            _ if escape_line(name) != name => "the name has invisible characters".to_owned(),
            btree_map::Entry::Occupied(first) => format!("it is also defined at {}", first.get().1),
            btree_map::Entry::Vacant(free) => {
                free.insert((entry, location));
                return;
            }
        };
        problems.add_at(&location, &K::title(name), &EntryProblem::new("", problem));
    }
}

impl<K: JsonSchema> JsonSchema for Section<K> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        BTreeMap::<String, K>::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        BTreeMap::<String, K>::json_schema(generator)
    }
}
