//! Reads YAML and JSON. Each field is checked on its own, so that all mistakes are reported at once,
//! each with its line.

use std::rc::Rc;

use muster_config::is_text_field;
use muster_text::parse_error;
use serde_json::{Map, Value, json};

use super::document::{Document, SCHEMA_KEY, Section};
use super::kinds::{Kind, SECTIONS};
use super::problem::{EntryProblem, Problems, Source, SourceLocation};
use super::yaml_tree::{self, Entry, Node};

/// All other fields are texts, also if they look like numbers.
const SWITCHES: [&str; 7] =
    ["muted", "paused", "maintenance", "take_over", "public", "device_flow", "client_credentials"];

pub(super) fn read(source: &Rc<Source>, text: &str, into: &mut Document, problems: &mut Problems) {
    // Tabs are valid in JSON, but not in YAML.
    let spaced = text.trim_start().starts_with('{').then(|| text.replace('\t', " "));
    let mut reader = Reader { source, problems };
    match yaml_tree::documents(spaced.as_deref().unwrap_or(text)) {
        Ok(documents) => {
            for (line, node) in documents {
                reader.document(line, node, into);
            }
        }
        Err(error) => reader.add(error.line, &error.text),
    }
}

/// `path` has the section, the name of the entry, and the keys that lead to the node.
fn to_value(node: Node, path: &mut Vec<String>, location: &mut SourceLocation) -> Value {
    match node {
        Node::Null => Value::Null,
        Node::Plain { value, .. } if !is_text(path) && !value.is_null() => value,
        Node::Plain { written: text, .. } | Node::Text(text) => text.into(),
        Node::List(items) => items.into_iter().map(|item| to_value(item, path, location)).collect(),
        Node::Map(entries) => {
            let mut fields = Map::new();
            for Entry { key, line, value } in entries {
                path.push(key.clone());
                location.fields.insert(path.get(2..).unwrap_or_default().join("."), line);
                fields.insert(key, to_value(value, path, location));
                path.pop();
            }
            Value::Object(fields)
        }
    }
}

fn is_text(path: &[String]) -> bool {
    match path {
        [section, _, inner @ ..] if section == "connectors" => is_text_field(inner),
        [_, _, field] => !SWITCHES.contains(&field.as_str()),
        _ => true,
    }
}

struct Reader<'a> {
    source: &'a Rc<Source>,
    problems: &'a mut Problems,
}

impl Reader<'_> {
    fn add(&mut self, line: u64, text: &str) {
        self.problems.add(self.source, line, text);
    }

    fn document(&mut self, line: u64, node: Node, into: &mut Document) {
        let expected = format!("expected one of the sections {}", SECTIONS.join(", "));
        let Node::Map(sections) = node else { return self.add(line, &expected) };
        for section in sections {
            match section.key.as_str() {
                "clusters" => self.section(section, &mut into.clusters),
                "policies" => self.section(section, &mut into.policies),
                "receivers" => self.section(section, &mut into.receivers),
                "maintenance" => self.section(section, &mut into.maintenance),
                "role_bindings" => self.section(section, &mut into.role_bindings),
                "connectors" => self.section(section, &mut into.connectors),
                "clients" => self.section(section, &mut into.clients),
                SCHEMA_KEY => (),
                name => self.add(section.line, &format!("unknown section `{name}`, {expected}")),
            }
        }
    }

    fn section<K: Kind>(&mut self, given: Entry, into: &mut Option<Section<K>>) {
        let section = into.get_or_insert_default();
        // With `--prune`, a truncated file would delete all entries.
        if matches!(given.value, Node::Null) {
            let text = format!("{0} has no value: write {0}: {{}} for no entries", K::SECTION);
            return self.add(given.line, &text);
        }
        let Node::Map(entries) = given.value else {
            let text = format!("{} must have each name as a key, with its settings", K::SECTION);
            return self.add(given.line, &text);
        };
        for Entry { key: name, line, value } in entries {
            let mut location = SourceLocation::new(self.source, line);
            let mut path = vec![K::SECTION.to_owned(), name.clone()];
            match entry::<K>(to_value(value, &mut path, &mut location)) {
                Ok(entry) => section.add(&name, entry, location, self.problems),
                Err(all) => {
                    for problem in all {
                        self.problems.add_at(&location, &K::title(&name), &problem);
                    }
                }
            }
        }
    }
}

fn entry<K: Kind>(mut value: Value) -> Result<K, Vec<EntryProblem>> {
    // serde would assign the items of a list to the fields.
    if value.is_array() != K::IS_LIST || value.is_null() {
        let expected = if K::IS_LIST { "a list" } else { "its fields, or {}" };
        return Err(vec![EntryProblem::new("", format!("expected {expected}"))]);
    }
    if let Some(fields) = value.as_object_mut() {
        let is_empty = |value: &Value| {
            value.is_null() || value.as_str().is_some_and(|it| it.trim().is_empty())
        };
        if let Some(field) =
            K::NARROWING_FIELDS.iter().find(|field| fields.get(**field).is_some_and(is_empty))
        {
            return Err(vec![EntryProblem::new(
                field,
                "this key has no value: give it one, or remove the line",
            )]);
        }

        // `null` leaves a field out, but only one that exists.
        let is_unknown = |field: &String| {
            K::deserialize(json!({ field: null }))
                .is_err_and(|error| error.to_string().starts_with("unknown field"))
        };
        fields.retain(|field, value| !value.is_null() || is_unknown(field));
    }
    K::deserialize(&value).map_err(|error| {
        let of_field = |(field, value): (&String, &Value)| {
            let text = describe(&K::deserialize(json!({ field: value })).err()?);
            (!text.starts_with("missing field")).then(|| EntryProblem::new(field, text))
        };
        let all: Vec<_> = value.as_object().into_iter().flatten().filter_map(of_field).collect();
        if all.is_empty() { vec![EntryProblem::new("", describe(&error))] } else { all }
    })
}

/// Without the value, which may be a secret.
fn describe(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.rsplit_once("`, expected ") {
        _ if text.starts_with("invalid ") => parse_error::json(error),
        Some((_, expected)) if text.starts_with("unknown field") => {
            format!("unknown field, expected {expected}")
        }
        Some((_, expected)) => format!("expected {expected}"),
        None => text,
    }
}
