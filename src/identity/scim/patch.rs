//! The operations of a PATCH (RFC 7644, section 3.5.2). Those on attributes that are not stored
//! succeed, because their failure would also stop a deactivation in the same request.

use serde_json::{Value, json};

use super::filter::{Filter, Path};
use super::parser::parse_path;
use super::schema::{self, Attribute, MEMBERS, Shape};
use super::{Draft, Object, ScimError, field, items};

const OPERATIONS_MAX: usize = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Add,
    Replace,
    Remove,
}

fn verb_of(operation: &Object) -> Result<Verb, ScimError> {
    let name = field(operation, "op").and_then(Value::as_str).unwrap_or_default();
    match name.to_ascii_lowercase().as_str() {
        "add" => Ok(Verb::Add),
        "replace" => Ok(Verb::Replace),
        "remove" => Ok(Verb::Remove),
        _ => Err(ScimError::invalid_syntax("op must be add, replace or remove")),
    }
}

impl Draft {
    pub fn patch(&mut self, body: &Object) -> Result<(), ScimError> {
        let malformed = || ScimError::invalid_syntax("Operations must be a list of objects");
        let operations = items(field(body, "Operations").ok_or_else(malformed)?);
        if operations.len() > OPERATIONS_MAX {
            return Err(ScimError::new(
                413,
                format!("a request can have at most {OPERATIONS_MAX} operations"),
            ));
        }

        for operation in operations {
            self.apply_operation(operation.as_object().ok_or_else(malformed)?)?;
        }
        Ok(())
    }

    fn apply_operation(&mut self, operation: &Object) -> Result<(), ScimError> {
        let verb = verb_of(operation)?;
        let value = field(operation, "value").unwrap_or(&Value::Null);
        let path = field(operation, "path").and_then(Value::as_str).unwrap_or_default();
        if !path.is_empty() && !path.eq_ignore_ascii_case(self.schema.urn) {
            return self.apply_at(verb, &parse_path(path)?, value);
        }

        if verb == Verb::Remove {
            return Err(ScimError::bad_request("noTarget", "remove needs a path"));
        }
        let Some(values) = value.as_object() else {
            return Err(ScimError::invalid_value("without a path, the value must be an object"));
        };
        let qualified = field(values, self.schema.urn).and_then(Value::as_object);
        for (path, value) in values.iter().chain(qualified.into_iter().flatten()) {
            self.apply_at(verb, &parse_path(path)?, value)?;
        }
        Ok(())
    }

    fn apply_at(&mut self, verb: Verb, path: &Path, value: &Value) -> Result<(), ScimError> {
        let Some(attribute) = schema::find(self.schema.attributes, &path.attribute) else {
            return Ok(());
        };
        if verb == Verb::Remove && attribute.name == self.schema.name_attribute {
            return Err(ScimError::bad_request(
                "mutability",
                format!("{} is required", attribute.name),
            ));
        }
        // As in a PUT, a missing value must not readmit a user.
        if verb != Verb::Remove && value.is_null() && attribute.name == schema::ACTIVE {
            return Ok(());
        }
        if attribute.name == MEMBERS {
            return self.members.patch(verb, path, value);
        }

        let change = Change { attribute, verb, path, value };
        let stored = self.document.get(attribute.name).unwrap_or(&Value::Null);
        let changed = match attribute.shape {
            Shape::List(_) => change.of_list(attribute.read_list(stored)?)?.into(),
            Shape::Complex(_) => {
                change.of_object(stored.as_object().cloned().unwrap_or_default())?.into()
            }
            Shape::Text | Shape::Boolean | Shape::UserReference => change.of_simple_value()?,
        };
        attribute.assign(&mut self.document, &changed)
    }
}

/// One operation on one stored attribute.
struct Change<'a> {
    attribute: &'static Attribute,
    verb: Verb,
    path: &'a Path,
    value: &'a Value,
}

impl Change<'_> {
    fn new_value(&self) -> &Value {
        if self.verb == Verb::Remove { &Value::Null } else { self.value }
    }

    fn is_of_whole_attribute(&self) -> bool {
        self.path.filter.is_none() && self.path.part.is_none()
    }

    fn of_simple_value(&self) -> Result<Value, ScimError> {
        if !self.is_of_whole_attribute() {
            return Err(ScimError::invalid_path(format!("{} has no parts", self.attribute.name)));
        }
        Ok(self.new_value().clone())
    }

    fn of_object(&self, mut object: Object) -> Result<Object, ScimError> {
        match &self.path.part {
            Some(part) => self.attribute.merge(&mut object, &json!({ part: self.new_value() }))?,
            None if self.new_value().is_null() => object.clear(),
            None => self.attribute.merge(&mut object, self.value)?,
        }
        Ok(object)
    }

    fn of_list(&self, mut list: Vec<Object>) -> Result<Vec<Object>, ScimError> {
        if self.is_of_whole_attribute() {
            return self.of_whole_list(list);
        }

        let filter = self.path.filter.as_deref();
        let mut has_match = false;
        for item in list.iter_mut().filter(|item| filter.is_none_or(|it| it.matches(item))) {
            *item = self.of_object(std::mem::take(item))?;
            has_match = true;
        }
        // Entra ID expects the item that its filter describes to be created.
        if !has_match && !self.new_value().is_null() {
            list.push(self.of_object(self.described_item(filter))?);
        }
        Ok(list)
    }

    fn of_whole_list(&self, mut list: Vec<Object>) -> Result<Vec<Object>, ScimError> {
        let given = self.attribute.read_list(self.value)?;
        match self.verb {
            Verb::Replace => list = given,
            Verb::Remove if self.value.is_null() => list.clear(),
            Verb::Remove => {
                list.retain(|item| given.iter().all(|it| it.get("value") != item.get("value")));
            }
            Verb::Add => {
                list.retain(|item| !given.contains(item));
                list.extend(given);
            }
        }
        Ok(list)
    }

    fn described_item(&self, filter: Option<&Filter>) -> Object {
        let mut item = Object::new();
        for part in self.attribute.parts() {
            if let Some(value) = filter.and_then(|filter| filter.required_value(part.name)) {
                item.insert(part.name.to_owned(), value.into());
            }
        }
        item
    }
}
