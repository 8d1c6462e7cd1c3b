//! How one entry differs from the stored one.

use std::collections::{BTreeMap, BTreeSet};

use muster_proto::v1;
use muster_views::configuration::HIDDEN;
use serde::Serialize;
use serde_json::Value;

/// What to do with an entry. A change without fields that is no deletion has no effect.
#[derive(Debug)]
pub(super) enum Outcome {
    Change(Change),
    Skip(String),
    /// The entry is skipped for this reason, and the command fails after it has applied the others.
    Missed(String),
}

impl Outcome {
    pub(super) fn deletion() -> Outcome {
        Outcome::Change(Change::default())
    }

    /// Somebody has created such an entry for the work that is going on, such as a role for the person on call.
    pub(super) fn spare_temporary_entry() -> Outcome {
        Outcome::Skip("it was created outside the files, and ends by itself".to_owned())
    }
}

#[derive(Debug, Default)]
pub(super) struct Change {
    pub(super) fields: Vec<FieldChange>,
    pub(super) notes: Vec<String>,
    /// An update that removes something only because of `--prune`.
    pub(super) prunes: bool,
}

/// `null` = not set.
#[derive(Debug)]
pub(super) struct FieldChange {
    pub(super) field: String,
    pub(super) from: Value,
    pub(super) to: Value,
}

impl From<FieldChange> for v1::FieldChange {
    fn from(FieldChange { field, from, to }: FieldChange) -> v1::FieldChange {
        v1::FieldChange { field, from: from.to_string(), to: to.to_string() }
    }
}

impl Change {
    /// Has the fields that differ. Neither value may contain a secret.
    pub(super) fn between<T: Serialize>(old: Option<&T>, new: &T) -> Change {
        let [mut old, mut new] = [old, Some(new)].map(|entry| {
            let mut fields = BTreeMap::new();
            flatten("", serde_json::to_value(entry).unwrap_or_default(), &mut fields);
            fields
        });
        let names: BTreeSet<String> = old.keys().chain(new.keys()).cloned().collect();
        let mut change = Change::default();
        for field in names {
            let [from, to] =
                [&mut old, &mut new].map(|fields| fields.remove(&field).unwrap_or_default());
            if from != to {
                change.fields.push(FieldChange { field, from, to });
            }
        }
        change
    }

    /// Replaces the values of the fields that `is_secret` selects.
    pub(super) fn hide(&mut self, is_secret: impl Fn(&FieldChange) -> bool) {
        for change in self.fields.iter_mut().filter(|change| is_secret(change)) {
            for value in
                [&mut change.from, &mut change.to].into_iter().filter(|value| !value.is_null())
            {
                *value = HIDDEN.into();
            }
        }
    }

    /// Adds a secret that is replaced, unless the change of this field is already visible.
    pub(super) fn replace_secret(&mut self, field: &str) {
        if self.fields.iter().all(|change| change.field != field) {
            let from = HIDDEN.into();
            let to = HIDDEN.into();
            self.fields.push(FieldChange { field: field.to_owned(), from, to });
        }
    }
}

/// Nested maps become keys with dots.
fn flatten(path: &str, value: Value, into: &mut BTreeMap<String, Value>) {
    let Value::Object(fields) = value else {
        into.insert(path.to_owned(), value);
        return;
    };
    for (key, value) in fields {
        flatten(&if path.is_empty() { key } else { format!("{path}.{key}") }, value, into);
    }
}
