//! The merged content of all files, and its JSON Schema.

use std::borrow::Cow;
use std::collections::{BTreeMap, btree_map};

use muster_proto::v1::{
    Configuration, ConfigurationSecret, ConfigurationSection, EntryRemark, ReportedAttribute,
};
use muster_text::escape::escape_line;
use muster_views::configuration::{
    Client, Cluster, Connector, EntryProblem, Kind, Maintenance, Policy, Receiver, RoleBinding,
};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::problem::{Problems, SourceLocation};
use super::secret::references;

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
        self.sections().next().is_none()
    }

    fn sections(&self) -> impl Iterator<Item = &dyn AnySection> {
        fn any<K: Kind>(section: Option<&Section<K>>) -> Option<&dyn AnySection> {
            Some(section?)
        }
        let sections = [
            any(self.clusters.as_ref()),
            any(self.policies.as_ref()),
            any(self.receivers.as_ref()),
            any(self.maintenance.as_ref()),
            any(self.role_bindings.as_ref()),
            any(self.connectors.as_ref()),
            any(self.clients.as_ref()),
        ];
        sections.into_iter().flatten()
    }

    /// Reads the secrets that the entries refer to.
    pub(super) fn to_message(&self) -> Configuration {
        let mut message = Configuration::default();
        self.sections().for_each(|section| section.add_to(&mut message));
        for (id, (cluster, _)) in self.clusters.iter().flat_map(|section| &section.0) {
            let attribute =
                |key: &String| ReportedAttribute { cluster: id.clone(), key: key.clone() };
            message.reported.extend(cluster.reported.iter().map(attribute));
        }
        message
    }

    /// The server's problems, at their places in the files.
    pub(super) fn locate(&self, remarks: &[EntryRemark]) -> Problems {
        let mut problems = Problems::default();
        for EntryRemark { kind, name, field, text } in remarks {
            if let Some(location) = self.sections().find_map(|it| it.location(kind, name)) {
                problems.add_at(
                    location,
                    &format!("{kind} {name}"),
                    &EntryProblem::new(field, text),
                );
            }
        }
        problems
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

trait AnySection {
    fn add_to(&self, message: &mut Configuration);

    fn location(&self, kind: &str, name: &str) -> Option<&SourceLocation>;
}

impl<K: Kind> AnySection for Section<K> {
    fn add_to(&self, message: &mut Configuration) {
        let mut entries = serde_json::Map::new();
        for (name, (entry, location)) in &self.0 {
            let value = json!(entry);
            for secret in if K::HAS_SECRETS { references(&value) } else { Vec::new() } {
                let read = location.directory().read(&secret);
                message.secrets.push(ConfigurationSecret {
                    section: K::SECTION.to_owned(),
                    name: name.clone(),
                    reference: secret.reference().unwrap_or_default(),
                    error: read.clone().err().unwrap_or_default(),
                    value: read.unwrap_or_default(),
                });
            }
            entries.insert(name.clone(), value);
        }
        let json = Value::Object(entries).to_string();
        message.sections.push(ConfigurationSection { name: K::SECTION.to_owned(), json });
    }

    fn location(&self, kind: &str, name: &str) -> Option<&SourceLocation> {
        if kind != K::NOUN {
            return None;
        }
        self.0.get(name).map(|(_, location)| location)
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
