//! A resource while a request changes it. Nothing is stored unless the whole request is valid.

use muster_log::{MemberChanges, ScimContent, ScimKind};
use serde_json::Value;

use super::members::MemberDraft;
use super::patch::Verb;
use super::schema::{ACTIVE, EXTERNAL_ID, MEMBERS, Schema};
use super::{Object, ScimError, field, items};

pub struct Draft {
    pub(super) schema: &'static Schema,
    pub(super) document: Object,
    pub(super) members: MemberDraft,
}

impl Draft {
    pub fn new(schema: &'static Schema, stored: Option<&ScimContent>) -> Draft {
        let mut document = Object::new();
        if let Some(stored) = stored {
            document = serde_json::from_str(&stored.document).unwrap_or_default();
        } else if schema.kind == ScimKind::User {
            document.insert(ACTIVE.to_owned(), true.into());
        }
        Draft { schema, document, members: MemberDraft::default() }
    }

    /// Applies the body of a POST or a PUT.
    pub fn replace(&mut self, body: &Object) -> Result<(), ScimError> {
        for attribute in self.schema.attributes {
            match (attribute.name, field(body, attribute.name)) {
                // Some clients write an empty list as null.
                (MEMBERS, None) if body.contains_key(MEMBERS) => {
                    self.members.change(Verb::Replace, &Value::Null)?;
                }
                // An omission must neither readmit a user nor empty a group.
                (ACTIVE | MEMBERS, None) => (),
                (MEMBERS, Some(members)) => self.members.change(Verb::Replace, members)?,
                (_, value) => {
                    attribute.assign(&mut self.document, value.unwrap_or(&Value::Null))?;
                }
            }
        }
        Ok(())
    }

    pub fn content(&self) -> Result<ScimContent, ScimError> {
        let text = |name| self.document.get(name).and_then(Value::as_str).unwrap_or_default();
        let name_attribute = self.schema.name_attribute;
        if text(name_attribute).trim().is_empty() {
            return Err(ScimError::invalid_value(format!("{name_attribute} is required")));
        }

        // The first address counts as the primary one. Some providers mark none, and only name its type.
        let mut emails: Vec<_> = self.document.get("emails").into_iter().flat_map(items).collect();
        emails.sort_by_key(|email| {
            let is_primary = email.get("primary") == Some(&Value::Bool(true));
            let is_for_work = email.get("type").and_then(Value::as_str) == Some("work");
            (!is_primary, !is_for_work)
        });

        Ok(ScimContent {
            document: Value::Object(self.document.clone()).to_string(),
            name: text(name_attribute).to_owned(),
            external_id: text(EXTERNAL_ID).to_owned(),
            emails: emails
                .iter()
                .filter_map(|it| Some(it.get("value")?.as_str()?.to_owned()))
                .collect(),
            is_inactive: self.document.get(ACTIVE) == Some(&Value::Bool(false)),
        })
    }

    pub fn member_changes(self) -> Result<MemberChanges, ScimError> {
        self.members.finish()
    }
}
