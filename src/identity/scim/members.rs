//! Collects the changes of a group's members, so that adding one does not depend on their number.

use std::collections::BTreeSet;

use muster_log::MemberChanges;
use serde_json::Value;

use super::filter::{Filter, Path};
use super::patch::Verb;
use super::{ScimError, field, items, parse_id};

/// This many IDs fit into one log entry.
const CHANGES_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct MemberDraft {
    replaces_all: bool,
    added: BTreeSet<u64>,
    removed: BTreeSet<u64>,
}

impl MemberDraft {
    pub(super) fn patch(
        &mut self,
        verb: Verb,
        path: &Path,
        value: &Value,
    ) -> Result<(), ScimError> {
        // Only the IDs of members are stored.
        if path.part.as_ref().is_some_and(|part| !part.eq_ignore_ascii_case("value")) {
            return Ok(());
        }
        let Some(filter) = &path.filter else { return self.change(verb, value) };

        if verb != Verb::Add {
            for id in selected_ids(filter)? {
                self.remove(id);
            }
        }
        if verb == Verb::Remove { Ok(()) } else { self.change(Verb::Add, value) }
    }

    pub(super) fn change(&mut self, verb: Verb, members: &Value) -> Result<(), ScimError> {
        // By the RFC, a removal has no value and empties the group. Entra ID names who leaves.
        if verb == Verb::Replace || (verb == Verb::Remove && members.is_null()) {
            self.replaces_all = true;
            self.added.clear();
        }

        for member in items(members) {
            let value =
                member.as_object().and_then(|member| field(member, "value")).unwrap_or(member);
            let text =
                value.as_str().ok_or_else(|| ScimError::invalid_value("a member has no value"))?;
            let Some(id) = parse_id(text) else { continue };

            // SCIM 1.1 marks a removal in the member itself, which must not be taken for an addition.
            if verb == Verb::Remove || member.get("operation").is_some_and(|it| it == "delete") {
                self.remove(id);
            } else {
                self.removed.remove(&id);
                self.added.insert(id);
            }
        }
        Ok(())
    }

    fn remove(&mut self, id: u64) {
        self.added.remove(&id);
        self.removed.insert(id);
    }

    pub(super) fn finish(self) -> Result<MemberChanges, ScimError> {
        if self.added.len() + self.removed.len() > CHANGES_MAX {
            return Err(ScimError::new(
                413,
                format!("a request can name at most {CHANGES_MAX} members"),
            ));
        }
        Ok(MemberChanges {
            replaces_all: self.replaces_all,
            added: self.added.into_iter().collect(),
            removed: self.removed.into_iter().collect(),
        })
    }
}

fn selected_ids(filter: &Filter) -> Result<Vec<u64>, ScimError> {
    let alternatives =
        if let Filter::Any(all) = filter { all } else { std::slice::from_ref(filter) };
    let mut ids = Vec::new();
    for alternative in alternatives {
        let Some(text) = alternative.required_value("value") else {
            return Err(ScimError::invalid_filter(
                "members can only be selected by value eq \"ID\"",
            ));
        };
        ids.extend(parse_id(text));
    }
    Ok(ids)
}
