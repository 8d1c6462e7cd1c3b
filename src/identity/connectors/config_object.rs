//! Reads a connector's configuration like Go's `encoding/json`: keys are case-insensitive and
//! `null` counts as absent. Unknown keys are ignored with a warning.

use std::cell::RefCell;
use std::rc::Rc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use muster_base::net::client_tls::TrustedRoots;
use serde_json::{Map, Value, json};

use super::error::{ConnectorConfigError, invalid_setting};
use super::ignored_restrictions::distance;

/// A JSON object that notes which keys are read, so that the unknown ones remain.
#[derive(Clone)]
pub(super) struct ConfigObject<'a> {
    /// Path of the object, for error messages: empty, or with a dot at the end.
    path: String,
    members: Vec<(&'a str, &'a Value)>,
    /// The members that nobody has read.
    remaining: Vec<(&'a str, &'a Value)>,
    /// The keys that have no value.
    nulls: Vec<&'a str>,
    /// Shared with all nested objects.
    remarks: Rc<RefCell<Remarks>>,
}

#[derive(Default)]
struct Remarks {
    warnings: Vec<String>,
    unknown_keys: Vec<UnknownKey>,
    /// The keys that the connector has asked for, with their paths.
    known_keys: Vec<(String, String)>,
}

#[derive(Clone)]
pub(super) struct UnknownKey {
    /// Of the object that has it: empty, or with a dot at the end.
    pub(super) path: String,
    pub(super) name: String,
    pub(super) value: Value,
}

/// Warnings about one configuration, more are dropped.
const WARNINGS_MAX: usize = 16;
/// Characters of a key in a warning.
const KEY_CHARS_MAX: usize = 100;
/// The end of the warning about an unknown key.
pub const UNKNOWN_KEY: &str = "is unknown and has no effect";

pub fn parse_config(config: &str) -> Result<Value, ConnectorConfigError> {
    serde_json::from_str(config).map_err(|error| {
        let reason = if error.is_eof() {
            "unexpected end of JSON input".to_owned()
        } else {
            format!("invalid JSON at line {}, column {}", error.line(), error.column())
        };
        ConnectorConfigError::InvalidJson(reason)
    })
}

impl<'a> ConfigObject<'a> {
    pub(super) fn new(config: &'a Value) -> Result<ConfigObject<'a>, ConnectorConfigError> {
        let object = config.as_object();
        if object.is_none() && !config.is_null() {
            let reason = "the configuration must be an object";
            return Err(ConnectorConfigError::InvalidJson(reason.to_owned()));
        }
        Ok(ConfigObject::from_map(String::new(), object, Rc::default()))
    }

    fn from_map(
        path: String,
        object: Option<&'a Map<String, Value>>,
        remarks: Rc<RefCell<Remarks>>,
    ) -> ConfigObject<'a> {
        let members = object.into_iter().flatten().map(|(key, value)| (key.as_str(), value));
        let (nulls, members): (Vec<_>, _) = members.partition(|(_, value)| value.is_null());
        let nulls = nulls.into_iter().map(|(key, _)| key).collect();
        ConfigObject { path, remaining: members.clone(), members, nulls, remarks }
    }

    /// Whether the key is present without a value, as after a template has lacked its variable.
    pub(super) fn lacks_value(&self, key: &str) -> bool {
        self.nulls.iter().any(|spelled| spelled.eq_ignore_ascii_case(key))
    }

    pub(super) fn warn(&self, warning: impl Into<String>) {
        let warnings = &mut self.remarks.borrow_mut().warnings;
        if warnings.len() < WARNINGS_MAX {
            warnings.push(warning.into());
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.remarks.borrow().warnings.clone()
    }

    pub(super) fn unknown_keys(&self) -> Vec<UnknownKey> {
        self.remarks.borrow().unknown_keys.clone()
    }

    /// A sentence for each unknown key that resembles a known one of the same object.
    pub(super) fn misspelled_keys(&self) -> Vec<String> {
        let remarks = self.remarks.borrow();
        let describe = |unknown: &UnknownKey| {
            let siblings = remarks.known_keys.iter().filter(|(path, _)| *path == unknown.path);
            let similar =
                siblings.filter_map(|(_, key)| Some((distance(&unknown.name, key)?, key)));
            let (_, meant) = similar.min()?;
            Some(format!(
                "\"{}{}\" is unknown: write {meant}, or remove it",
                unknown.path, unknown.name
            ))
        };
        remarks.unknown_keys.iter().filter_map(describe).collect()
    }

    /// Notes `key` as known. An exact match takes precedence over one in another case.
    fn take(&mut self, key: &str) -> Option<&'a Value> {
        self.remarks.borrow_mut().known_keys.push((self.path.clone(), key.to_owned()));
        let exact = self.members.iter().find(|(spelled, _)| *spelled == key);
        let other_case = self.members.iter().find(|(spelled, _)| spelled.eq_ignore_ascii_case(key));
        let &(found, value) = exact.or(other_case)?;
        self.remaining.retain(|(spelled, _)| *spelled != found);
        Some(value)
    }

    fn type_error(&self, key: &str, expected: &str) -> ConnectorConfigError {
        ConnectorConfigError::InvalidJson(format!("{}{key} must be {expected}", self.path))
    }

    /// A string; empty if absent.
    pub(super) fn string(&mut self, key: &str) -> Result<String, ConnectorConfigError> {
        Ok(self.optional_string(key)?.unwrap_or_default())
    }

    /// A string, for settings whose empty value differs from their default.
    pub(super) fn optional_string(
        &mut self,
        key: &str,
    ) -> Result<Option<String>, ConnectorConfigError> {
        match self.take(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(_) => Err(self.type_error(key, "a string")),
        }
    }

    /// A string; `default` if absent or empty.
    pub(super) fn string_or(
        &mut self,
        key: &str,
        default: &str,
    ) -> Result<String, ConnectorConfigError> {
        let text = self.string(key)?;
        Ok(if text.is_empty() { default.to_owned() } else { text })
    }

    pub(super) fn boolean(&mut self, key: &str) -> Result<Option<bool>, ConnectorConfigError> {
        match self.take(key) {
            None => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(*flag)),
            Some(_) => Err(self.type_error(key, "true or false")),
        }
    }

    /// A number from 0 to 100. It may be a text, as in values from the environment.
    pub(super) fn small_number(&mut self, key: &str) -> Result<Option<u8>, ConnectorConfigError> {
        let Some(value) = self.take(key) else { return Ok(None) };
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        // The numbers of a protobuf message have a fraction.
        match text.trim_end_matches(".0").parse() {
            Ok(percent @ 0..=100) => Ok(Some(percent)),
            _ => Err(self.type_error(key, "a whole number from 0 to 100")),
        }
    }

    /// A list of strings, or one string; empty if absent.
    pub(super) fn strings(&mut self, key: &str) -> Result<Vec<String>, ConnectorConfigError> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let texts = match self.take(key) {
            None => Some(Vec::new()),
            Some(Value::Array(values)) => values.iter().map(text).collect(),
            Some(value) => text(value).map(|text| vec![text]),
        };
        texts.ok_or_else(|| self.type_error(key, "a list of strings"))
    }

    /// An object; empty if absent.
    pub(super) fn object(&mut self, key: &str) -> Result<ConfigObject<'a>, ConnectorConfigError> {
        let path = format!("{}{key}.", self.path);
        let object = match self.take(key) {
            None => None,
            Some(Value::Object(object)) => Some(object),
            Some(_) => return Err(self.type_error(key, "an object")),
        };
        Ok(ConfigObject::from_map(path, object, Rc::clone(&self.remarks)))
    }

    /// All members, including those without a value.
    pub(super) fn into_members(self) -> Vec<(&'a str, &'a Value)> {
        let nulls = self.nulls.into_iter().map(|key| (key, &Value::Null));
        self.remaining.into_iter().chain(nulls).collect()
    }

    /// An object, or its JSON text as it comes from a file.
    pub(super) fn json(&mut self, key: &str) -> Result<Option<Value>, ConnectorConfigError> {
        match self.take(key) {
            Some(Value::String(text)) => {
                serde_json::from_str(text).map(Some).map_err(|_| self.type_error(key, "JSON"))
            }
            value => Ok(value.cloned()),
        }
    }

    /// An object whose values are strings; empty if absent.
    pub(super) fn string_map(
        &mut self,
        key: &str,
    ) -> Result<Vec<(String, String)>, ConnectorConfigError> {
        let members = self.object(key)?.remaining.into_iter();
        let texts =
            members.map(|(name, value)| Some((name.to_owned(), value.as_str()?.to_owned())));
        texts.collect::<Option<_>>().ok_or_else(|| self.type_error(key, "an object of strings"))
    }

    /// A list of objects; empty if absent.
    pub(super) fn objects(
        &mut self,
        key: &str,
    ) -> Result<Vec<ConfigObject<'a>>, ConnectorConfigError> {
        let path = format!("{}{key}.", self.path);
        let remarks = Rc::clone(&self.remarks);
        let nested = |it: &'a Value| {
            Some(ConfigObject::from_map(path.clone(), Some(it.as_object()?), Rc::clone(&remarks)))
        };
        let objects = match self.take(key) {
            None => return Ok(Vec::new()),
            Some(value) => value.as_array().map(|values| values.iter().map(nested).collect()),
        };
        objects.flatten().ok_or_else(|| self.type_error(key, "a list of objects"))
    }

    /// PEM, or base64 of it. File paths, which Dex supports, are rejected: users who may create
    /// connectors could read this machine's files.
    pub(super) fn pem(&mut self, key: &str) -> Result<Vec<u8>, ConnectorConfigError> {
        let text = self.string(key)?;
        decode_pem(&text).ok_or_else(|| {
            let reason = "must be PEM or base64 of PEM, not a file path";
            invalid_setting(format!("{}{key} {reason}", self.path))
        })
    }

    /// `own` and the certificates of `rootCAs`.
    pub(super) fn root_cas(
        &mut self,
        own: &TrustedRoots,
    ) -> Result<TrustedRoots, ConnectorConfigError> {
        self.strings("rootCAs")?.iter().try_fold(own.clone(), |roots, certificate| {
            let pem = decode_pem(certificate).ok_or_else(|| {
                invalid_setting("rootCAs must hold PEM or base64 of PEM, not file paths")
            })?;
            roots.with_pem(&pem).map_err(|reason| invalid_setting(format!("rootCAs: {reason}")))
        })
    }

    /// Rejects a setting of Dex that is not supported and must not be ignored.
    pub(super) fn reject(&mut self, key: &str) -> Result<(), ConnectorConfigError> {
        let is_empty = |value: &Value| [json!([]), json!({}), json!("")].contains(value);
        match self.take(key).filter(|value| !is_empty(value)) {
            None => Ok(()),
            Some(_) => Err(invalid_setting(format!("{}{key} is not supported", self.path))),
        }
    }

    /// Warns about the remaining keys, which are unknown.
    pub(super) fn warn_unknown_keys(&mut self) {
        let mut left = std::mem::take(&mut self.remaining);
        left.sort_by_key(|(key, _)| *key);
        for (key, value) in left {
            let unknown =
                UnknownKey { path: self.path.clone(), name: key.to_owned(), value: value.clone() };
            self.remarks.borrow_mut().unknown_keys.push(unknown);

            let key: String = format!("{}{key}", self.path).chars().take(KEY_CHARS_MAX).collect();
            self.warn(format!("{key:?} {UNKNOWN_KEY}"));
        }
    }
}

/// Rejects an empty value of a required setting.
pub(super) fn check_required(key: &str, value: &str) -> Result<(), ConnectorConfigError> {
    if value.is_empty() {
        return Err(invalid_setting(format!("no {key} supplied")));
    }
    Ok(())
}

/// PEM, base64 of it, or a certificate without its PEM lines; none for other texts.
pub(super) fn decode_pem(text: &str) -> Option<Vec<u8>> {
    const BEGIN: &str = "-----BEGIN ";
    if text.is_empty() || text.contains(BEGIN) {
        return Some(text.as_bytes().to_vec());
    }
    let plain: String = text.split_ascii_whitespace().collect();
    let decoded = BASE64_STANDARD.decode(plain).ok()?;
    if x509_parser::parse_x509_certificate(&decoded).is_ok_and(|(rest, _)| rest.is_empty()) {
        return Some(muster_text::pem::write("CERTIFICATE", &decoded).into_bytes());
    }
    muster_text::pem::decode(&decoded).contains(BEGIN).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_are_case_insensitive_and_exact_matches_take_precedence() {
        let json = json!({"ClientId": "a", "NAME": "other", "name": "exact", "none": null});
        let mut config = ConfigObject::new(&json).unwrap();
        assert_eq!(config.string("clientID").unwrap(), "a");
        assert_eq!(config.string("name").unwrap(), "exact");
        assert_eq!(config.string("none").unwrap(), "");
        config.warn_unknown_keys();
        assert_eq!(config.warnings(), ["\"NAME\" is unknown and has no effect"]);
    }

    #[test]
    fn type_errors_name_the_key() {
        let json = json!({"username": 5});
        let error = ConfigObject::new(&json).unwrap().string("username").unwrap_err();
        assert_eq!(error.to_string(), "unable to deserialize JSON: username must be a string");
        let error = ConfigObject::new(&json!([])).err().unwrap();
        assert!(error.to_string().ends_with("the configuration must be an object"), "{error}");
        assert!(ConfigObject::new(&Value::Null).unwrap().remaining.is_empty());
    }

    #[test]
    fn type_errors_name_the_path() {
        let json = json!({"A": {"b": [{"c": 1}], "d": ["x", 2]}});
        let mut config = ConfigObject::new(&json).unwrap();
        let mut inner = config.object("a").unwrap();
        let error = inner.objects("b").unwrap()[0].string("c").unwrap_err().to_string();
        assert!(error.ends_with("a.b.c must be a string"), "{error}");
        let error = inner.strings("d").unwrap_err().to_string();
        assert!(error.ends_with("a.d must be a list of strings"), "{error}");
        assert!(config.object("none").unwrap().remaining.is_empty());
    }

    #[test]
    fn a_certificate_needs_no_pem_lines() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        let pem = decode_pem(&BASE64_STANDARD.encode(certificate.der())).unwrap();
        let found = muster_text::pem::certificates(&String::from_utf8(pem).unwrap()).unwrap();
        assert_eq!(found, std::slice::from_ref(certificate.der()));
    }

    #[test]
    fn file_paths_are_rejected_as_pem() {
        let text = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
        assert_eq!(decode_pem(text).unwrap(), text.as_bytes());
        assert_eq!(decode_pem(&BASE64_STANDARD.encode(text)).unwrap(), text.as_bytes());
        assert_eq!(decode_pem("").unwrap(), b"");
        for wrong in ["/etc/ssl/ca.pem", "/etc/passwd", "AAAA"] {
            assert_eq!(decode_pem(wrong), None, "{wrong}");
        }
    }
}
