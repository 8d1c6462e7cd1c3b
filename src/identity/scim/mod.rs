//! The messages of SCIM 2.0 (RFC 7643 and 7644), with the deviations of Okta and Entra ID. Nothing
//! here reads the state or the network.

pub mod discovery;
mod draft;
mod error;
pub mod filter;
mod members;
pub mod parser;
mod patch;
pub mod query;
pub mod schema;

use serde_json::{Map, Value, json};

pub use self::draft::Draft;
pub use self::error::ScimError;

pub type Object = Map<String, Value>;

/// Fits a group with 100,000 members.
pub const BODY_BYTES_MAX: usize = 8 << 20;

/// The error has no part of the body, which may contain a password.
pub fn parse_body(body: &[u8]) -> Result<Object, ScimError> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    serde_json::from_slice(body).map_err(|error| {
        ScimError::invalid_syntax(format!(
            "the body must be a JSON object with at most 128 levels: see line {}, column {}",
            error.line(),
            error.column()
        ))
    })
}

/// Names of attributes have no case, and null is the same as no value.
fn field<'a>(object: &'a Object, name: &str) -> Option<&'a Value> {
    let (_, value) = object.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    if value.is_null() { None } else { Some(value) }
}

/// The items of a list. Providers also send a single item without the list.
fn items(value: &Value) -> &[Value] {
    if value.is_null() {
        return &[];
    }
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

pub fn format_id(id: u64) -> String {
    format!("{id:016x}")
}

pub fn parse_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

pub fn list_response(resources: Vec<Value>, start_index: usize, total: usize) -> Value {
    json!({
        "schemas": ["urn:ietf:params:scim:api:messages:2.0:ListResponse"],
        "totalResults": total,
        "startIndex": start_index,
        "itemsPerPage": resources.len(),
        "Resources": Value::Array(resources),
    })
}

#[cfg(test)]
mod tests;
