//! Reads YAML and JSON. Each field is checked on its own, so that all mistakes are reported at once,
//! each with its line.

use std::rc::Rc;

use muster_config::is_text_field;
use muster_text::parse_error;
use muster_text::yaml::{self, Booleans, Entry, Node};
use muster_views::configuration::{EntryProblem, Kind, SECTIONS};
use serde_json::{Value, json};

use super::document::{Document, SCHEMA_KEY, Section};
use super::problem::{Problems, Source, SourceLocation};

pub(super) fn read(source: &Rc<Source>, text: &str, into: &mut Document, problems: &mut Problems) {
    let mut reader = Reader { source, problems };
    match yaml::documents(text, Booleans::Strict) {
        Ok(documents) => {
            for (line, node) in documents {
                reader.document(line, node, into);
            }
        }
        Err(error) => reader.add(error.line, &error.text),
    }
}

/// Notes the line of each key. `prefix` has the keys that lead to the node, each followed by a dot.
fn note_lines(node: &Node, prefix: &str, location: &mut SourceLocation) {
    match node {
        Node::List(items) => items.iter().for_each(|item| note_lines(item, prefix, location)),
        Node::Map(entries) => {
            for Entry { key, line, value } in entries {
                location.fields.insert(format!("{prefix}{key}"), *line);
                note_lines(value, &format!("{prefix}{key}."), location);
            }
        }
        Node::Null | Node::Plain { .. } | Node::Text(_) => (),
    }
}

/// The boolean fields of an entry. All others are texts, also if they look like numbers.
fn switches<K: Kind>() -> Vec<String> {
    let schema = schemars::schema_for!(K);
    let fields = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
    let is_boolean = |field: &Value| {
        field.get("type").is_some_and(|it| *it == "boolean" || *it == json!(["boolean", "null"]))
    };
    fields.filter(|(_, field)| is_boolean(field)).map(|(name, _)| name.clone()).collect()
}

fn is_text(path: &[String], switches: &[String]) -> bool {
    match path {
        [section, _, inner @ ..] if section == "connectors" => is_text_field(inner),
        [_, _, field] => !switches.contains(field),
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
        let switches = switches::<K>();
        for Entry { key: name, line, value } in entries {
            let mut location = SourceLocation::new(self.source, line);
            let mut path = vec![K::SECTION.to_owned(), name.clone()];
            note_lines(&value, "", &mut location);
            match entry::<K>(value.into_value(&mut path, &|path, _| is_text(path, &switches))) {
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
        let has_no_value = |field: &&&str| fields.get(**field).is_some_and(is_empty);
        if let Some(field) = K::NARROWING_FIELDS.iter().find(has_no_value) {
            let text = "this key has no value: give it one, or remove the line";
            return Err(vec![EntryProblem::new(field, text)]);
        }
        // Without a value, the key would vanish below. The server refuses an empty selector.
        if let Some(selector) = fields.get_mut("selector").filter(|it| it.is_null()) {
            *selector = "".into();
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
