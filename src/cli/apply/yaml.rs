//! Reads YAML and JSON. Each field is checked on its own, so that all mistakes are reported at once,
//! each with its line.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use muster_config::is_text_field;
use muster_text::parse_error;
use muster_text::yaml::{self, Booleans};
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value, json};
use serde_saphyr::Spanned;

use super::document::{Document, SCHEMA_KEY, Section};
use super::kinds::{Kind, SECTIONS};
use super::problem::{Place, Problem, Problems, Source};

/// All other fields are texts, also if they look like numbers.
const SWITCHES: [&str; 4] = ["muted", "public", "device_flow", "client_credentials"];

/// It does not name the key, which may be the second half of a password.
const BARE_KEY: &str =
    "a key has no value: write key: value, and put a text with a comma in quotes";

pub(super) fn read(source: &Rc<Source>, text: &str, into: &mut Document, problems: &mut Problems) {
    for (lines_before, text) in documents(text) {
        let mut reader = Reader { source, lines_before, problems };
        match parse(&text) {
            Ok((value, outline)) => match outline.bare_keys(&text).as_slice() {
                [] => reader.document(value, &outline, into),
                lines => lines.iter().for_each(|line| reader.add(*line, BARE_KEY)),
            },
            Err(error) if matches!(error.without_snippet(), serde_saphyr::Error::Budget { .. }) => {
                let text = "the document is too large or too deep: split it into several with ---";
                reader.add(error.location().map_or(1, |at| at.line()), text);
            }
            Err(error) => {
                let message = parse_error::yaml(&error);
                let what = message.split(" at line ").next().unwrap_or_default();
                reader.add(error.location().map_or(1, |it| it.line()), what);
            }
        }
    }
}

/// Splits at `---`, and returns each document with the number of lines before it.
fn documents(text: &str) -> Vec<(u64, String)> {
    let mut all: Vec<(u64, String)> = Vec::new();
    for (before, line) in (0..).zip(text.split_inclusive('\n')) {
        let is_start = line.starts_with("---") && line.split_whitespace().next() == Some("---");
        match all.last_mut() {
            Some((_, document)) if !is_start => document.push_str(line),
            // A directive has no effect, and would be invalid without its document.
            None if line.starts_with('%') => {}
            Some(_) | None => all.push((before, line.to_owned())),
        }
    }
    all
}

fn parse(text: &str) -> Result<(Value, Outline), serde_saphyr::Error> {
    // Tabs are valid in JSON, but not in YAML.
    let is_json = text.trim_start().starts_with('{');
    let spaced = if is_json { text.replace('\t', " ") } else { text.to_owned() };
    let mut options = yaml::options(Booleans::Strict);
    options.reject_unsupported_tags = true;
    let outline = serde_saphyr::from_str_with_options(&spaced, options)?;
    Ok((yaml::read(text, Booleans::Strict, &|path, _| is_text(path))?, outline))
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
    lines_before: u64,
    problems: &'a mut Problems,
}

impl Reader<'_> {
    fn add(&mut self, line: u64, text: &str) {
        self.problems.add(self.source, self.lines_before + line, text);
    }

    fn document(&mut self, value: Value, outline: &Outline, into: &mut Document) {
        let expected = format!("expected one of the sections {}", SECTIONS.join(", "));
        let Some(sections) = as_map(value) else { return self.add(1, &expected) };
        for (name, value) in sections {
            let outline = outline.get(&name);
            match name.as_str() {
                "clusters" => self.section(value, outline, &mut into.clusters),
                "policies" => self.section(value, outline, &mut into.policies),
                "receivers" => self.section(value, outline, &mut into.receivers),
                "maintenance" => self.section(value, outline, &mut into.maintenance),
                "role_bindings" => self.section(value, outline, &mut into.role_bindings),
                "connectors" => self.section(value, outline, &mut into.connectors),
                "clients" => self.section(value, outline, &mut into.clients),
                SCHEMA_KEY => (),
                _ => self.add(outline.line, &format!("unknown section `{name}`, {expected}")),
            }
        }
    }

    fn section<K: Kind>(&mut self, value: Value, outline: &Outline, into: &mut Option<Section<K>>) {
        let section = into.get_or_insert_default();
        // With `--prune`, a truncated file would delete all entries.
        if value.is_null() {
            let text = format!("{0} has no value: write {0}: {{}} for no entries", K::SECTION);
            return self.add(outline.line, &text);
        }
        let Some(entries) = as_map(value) else {
            let text = format!("{} must have each name as a key, with its settings", K::SECTION);
            return self.add(outline.line, &text);
        };
        for (name, value) in entries {
            let outline = outline.get(&name);
            let mut place = Place::new(self.source, self.lines_before + outline.line);
            outline.list("", self.lines_before, &mut place.fields);
            match entry::<K>(value) {
                Ok(entry) => section.add(&name, entry, place, self.problems),
                Err(all) => {
                    for problem in all {
                        self.problems.add_at(&place, &K::title(&name), &problem);
                    }
                }
            }
        }
    }
}

/// An empty document counts as an empty map.
fn as_map(value: Value) -> Option<Map<String, Value>> {
    if let Value::Object(map) = value { Some(map) } else { value.is_null().then(Map::new) }
}

fn entry<K: Kind>(mut value: Value) -> Result<K, Vec<Problem>> {
    // serde would assign the items of a list to the fields.
    if value.is_array() != K::IS_LIST || value.is_null() {
        let expected = if K::IS_LIST { "a list" } else { "its fields, or {}" };
        return Err(vec![Problem::new("", format!("expected {expected}"))]);
    }
    if let Some(fields) = value.as_object_mut() {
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
            (!text.starts_with("missing field")).then(|| Problem::new(field, text))
        };
        let all: Vec<_> = value.as_object().into_iter().flatten().filter_map(of_field).collect();
        if all.is_empty() { vec![Problem::new("", describe(&error))] } else { all }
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

/// The lines of the keys in nested maps.
#[derive(Debug, Default)]
struct Outline {
    line: u64,
    /// The byte after its key.
    key_end: Option<usize>,
    /// The maps in a list.
    items: Vec<Outline>,
    keys: BTreeMap<String, Outline>,
}

impl Outline {
    fn get(&self, key: &str) -> &Outline {
        self.keys.get(key).unwrap_or(self)
    }

    /// The lines with a key that has no colon, such as `b` in `{a: x,b}`. YAML gives it the value `null`.
    fn bare_keys(&self, text: &str) -> Vec<u64> {
        let rest = self.key_end.and_then(|end| text.get(end..));
        let own = rest.filter(|rest| !rest.trim_start().starts_with(':')).map(|_| self.line);
        let inner = self.keys.values().chain(&self.items).flat_map(|inner| inner.bare_keys(text));
        let mut lines: Vec<u64> = own.into_iter().chain(inner).collect();
        lines.sort_unstable();
        lines.dedup();
        lines
    }

    /// Adds the lines of all keys. Nested keys are joined with dots.
    fn list(&self, prefix: &str, lines_before: u64, into: &mut BTreeMap<String, u64>) {
        for (key, inner) in &self.keys {
            into.insert(format!("{prefix}{key}"), lines_before + inner.line);
            inner.list(&format!("{prefix}{key}."), lines_before, into);
        }
    }
}

impl<'de> Deserialize<'de> for Outline {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Outline, D::Error> {
        deserializer.deserialize_any(Outline::default())
    }
}

macro_rules! ignore_scalars {
    ($($method:ident: $type:ty),*) => {
        $(fn $method<E>(self, _: $type) -> Result<Outline, E> { Ok(self) })*
    };
}

impl<'de> Visitor<'de> for Outline {
    type Value = Outline;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    ignore_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Outline, E> {
        Ok(self)
    }

    fn visit_none<E>(self) -> Result<Outline, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Outline, A::Error> {
        while let Some(item) = items.next_element::<Outline>()? {
            self.items.extend(Some(item).filter(|item| !item.keys.is_empty()));
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Outline, A::Error> {
        while let Some((key, inner)) = map.next_entry::<Spanned<String>, Outline>()? {
            // Through an alias, the text is elsewhere, and is checked there.
            let span = Some(key.defined).filter(|at| *at == key.referenced).map(|at| at.span());
            let key_end =
                span.and_then(|span| usize::try_from(span.byte_offset()? + span.byte_len()?).ok());
            self.keys.insert(key.value, Outline { line: key.referenced.line(), key_end, ..inner });
        }
        Ok(self)
    }
}
