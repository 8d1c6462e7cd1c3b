//! The error response of SCIM (RFC 7644, section 3.12).

use serde_json::{Value, json};

use super::Object;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScimError {
    pub status: u16,
    pub scim_type: Option<&'static str>,
    /// Has no value of the request, so that it can be logged.
    pub detail: String,
}

impl ScimError {
    pub fn new(status: u16, detail: impl Into<String>) -> ScimError {
        ScimError { status, scim_type: None, detail: detail.into() }
    }

    pub fn not_found() -> ScimError {
        ScimError::new(404, "there is no such resource")
    }

    pub(super) fn bad_request(scim_type: &'static str, detail: impl Into<String>) -> ScimError {
        ScimError { scim_type: Some(scim_type), ..ScimError::new(400, detail) }
    }

    pub fn invalid_value(detail: impl Into<String>) -> ScimError {
        ScimError::bad_request("invalidValue", detail)
    }

    pub(super) fn invalid_syntax(detail: impl Into<String>) -> ScimError {
        ScimError::bad_request("invalidSyntax", detail)
    }

    pub(super) fn invalid_path(detail: impl Into<String>) -> ScimError {
        ScimError::bad_request("invalidPath", detail)
    }

    pub(super) fn invalid_filter(detail: impl Into<String>) -> ScimError {
        ScimError::bad_request("invalidFilter", detail)
    }

    pub fn to_json(&self) -> Value {
        let mut error = Object::new();
        error.insert("schemas".into(), json!(["urn:ietf:params:scim:api:messages:2.0:Error"]));
        error.insert("status".into(), self.status.to_string().into());
        error.insert("detail".into(), self.detail.clone().into());
        if let Some(scim_type) = self.scim_type {
            error.insert("scimType".into(), scim_type.into());
        }
        Value::Object(error)
    }
}
