//! The attributes that are stored. All others are dropped when a request is read, and so is a password.

use muster_log::ScimKind;
use serde_json::Value;

use super::{Object, ScimError, field, items};

/// Items of one list, except the members of a group.
pub(super) const ITEMS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Text,
    Boolean,
    UserReference,
    Complex(&'static [Attribute]),
    List(&'static [Attribute]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attribute {
    pub(super) name: &'static str,
    pub(super) shape: Shape,
}

const fn text(name: &'static str) -> Attribute {
    Attribute { name, shape: Shape::Text }
}

const NAME: &[Attribute] = &[
    text("formatted"),
    text("familyName"),
    text("givenName"),
    text("middleName"),
    text("honorificPrefix"),
    text("honorificSuffix"),
];
const EMAIL: &[Attribute] = &[
    text("value"),
    text("display"),
    text("type"),
    Attribute { name: "primary", shape: Shape::Boolean },
];
const MEMBER: &[Attribute] =
    &[text("value"), Attribute { name: "$ref", shape: Shape::UserReference }];

pub const MEMBERS: &str = "members";
pub const EXTERNAL_ID: &str = "externalId";
pub(super) const ACTIVE: &str = "active";

#[derive(Debug)]
pub struct Schema {
    pub kind: ScimKind,
    pub name: &'static str,
    pub endpoint: &'static str,
    pub urn: &'static str,
    /// The attribute that is required and unique.
    pub name_attribute: &'static str,
    pub(super) attributes: &'static [Attribute],
}

pub static USER: Schema = Schema {
    kind: ScimKind::User,
    name: "User",
    endpoint: "Users",
    urn: "urn:ietf:params:scim:schemas:core:2.0:User",
    name_attribute: "userName",
    attributes: &[
        text(EXTERNAL_ID),
        text("userName"),
        text("displayName"),
        Attribute { name: ACTIVE, shape: Shape::Boolean },
        Attribute { name: "name", shape: Shape::Complex(NAME) },
        Attribute { name: "emails", shape: Shape::List(EMAIL) },
    ],
};

pub static GROUP: Schema = Schema {
    kind: ScimKind::Group,
    name: "Group",
    endpoint: "Groups",
    urn: "urn:ietf:params:scim:schemas:core:2.0:Group",
    name_attribute: "displayName",
    attributes: &[
        text(EXTERNAL_ID),
        text("displayName"),
        Attribute { name: MEMBERS, shape: Shape::List(MEMBER) },
    ],
};

pub static SCHEMAS: [&Schema; 2] = [&USER, &GROUP];

pub(super) fn find(attributes: &'static [Attribute], name: &str) -> Option<&'static Attribute> {
    attributes.iter().find(|attribute| attribute.name.eq_ignore_ascii_case(name))
}

impl Attribute {
    /// Stores a value of a request in `object`. Null and empty values delete the attribute.
    pub(super) fn assign(&self, object: &mut Object, value: &Value) -> Result<(), ScimError> {
        let value = self.read(value)?;
        let is_empty = value.is_null()
            || value == ""
            || value.as_array().is_some_and(Vec::is_empty)
            || value.as_object().is_some_and(Object::is_empty);

        if is_empty {
            object.remove(self.name);
        } else {
            object.insert(self.name.to_owned(), value);
        }
        Ok(())
    }

    fn read(&self, value: &Value) -> Result<Value, ScimError> {
        if value.is_null() {
            return Ok(Value::Null);
        }
        match self.shape {
            Shape::Text | Shape::UserReference => self.read_text(unwrapped(value)),
            Shape::Boolean => self.read_boolean(unwrapped(value)),
            Shape::Complex(_) => Ok(self.read_object(value)?.into()),
            Shape::List(_) => Ok(self.read_list(value)?.into()),
        }
    }

    fn read_text(&self, value: &Value) -> Result<Value, ScimError> {
        if value.is_number() {
            return Ok(value.to_string().into());
        }
        value.as_str().map(Value::from).ok_or_else(|| self.must_be("a string"))
    }

    /// Entra ID sends the texts `True` and `False`.
    fn read_boolean(&self, value: &Value) -> Result<Value, ScimError> {
        let from_text = value.as_str().and_then(|text| text.to_ascii_lowercase().parse().ok());
        value.as_bool().or(from_text).map(Value::Bool).ok_or_else(|| self.must_be("true or false"))
    }

    fn read_object(&self, value: &Value) -> Result<Object, ScimError> {
        let mut object = Object::new();
        self.merge(&mut object, value)?;
        Ok(object)
    }

    pub(super) fn read_list(&self, value: &Value) -> Result<Vec<Object>, ScimError> {
        if items(value).len() > ITEMS_MAX {
            return Err(self.must_be(&format!("a list of at most {ITEMS_MAX} items")));
        }
        let list = items(value).iter().map(|item| self.read_object(item));
        let mut list = list.collect::<Result<Vec<_>, _>>()?;
        list.retain(|item| !item.is_empty());
        Ok(list)
    }

    /// Stores the sub-attributes that `value` has, and leaves the others.
    pub(super) fn merge(&self, object: &mut Object, value: &Value) -> Result<(), ScimError> {
        for (name, value) in value.as_object().ok_or_else(|| self.must_be("an object"))? {
            if let Some(part) = find(self.parts(), name) {
                part.assign(object, value)?;
            }
        }
        Ok(())
    }

    pub(super) fn parts(&self) -> &'static [Attribute] {
        match self.shape {
            Shape::Complex(parts) | Shape::List(parts) => parts,
            Shape::Text | Shape::Boolean | Shape::UserReference => &[],
        }
    }

    fn must_be(&self, expected: &str) -> ScimError {
        ScimError::invalid_value(format!("{} must be {expected}", self.name))
    }
}

/// Some providers send a simple value as `[{"value": …}]`.
fn unwrapped(value: &Value) -> &Value {
    match items(value) {
        [Value::Object(only)] => field(only, "value").unwrap_or(value),
        _ => value,
    }
}
