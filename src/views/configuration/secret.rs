//! Secrets, of which files contain only the place.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;

/// Stands for a secret in a plan.
pub const HIDDEN: &str = "(secret)";
pub const NOT_STORED: &str = "the server has no such secret: give {file: PATH} or {env: NAME}";

/// Where a secret is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Secret {
    /// A file with the secret, relative to the file that names it.
    File(PathBuf),
    /// An environment variable with the secret.
    Env(String),
    /// The server keeps the secret that it has.
    Stored,
}

impl Secret {
    pub fn from_value(value: &Value) -> Option<Secret> {
        if value == "stored" {
            return Some(Secret::Stored);
        }
        let (key, text) = value.as_object().filter(|fields| fields.len() == 1)?.iter().next()?;
        match (key.as_str(), text.as_str()?) {
            ("file", path) => Some(Secret::File(path.into())),
            ("env", name) => Some(Secret::Env(name.to_owned())),
            _ => None,
        }
    }

    /// Its name in a request; none for the stored one.
    pub fn reference(&self) -> Option<String> {
        match self {
            Secret::File(path) => Some(format!("file:{}", path.display())),
            Secret::Env(name) => Some(format!("env:{name}")),
            Secret::Stored => None,
        }
    }
}

/// Not derived, as that error would quote a secret that is written in the file.
impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Secret, D::Error> {
        Secret::from_value(&Value::deserialize(deserializer)?).ok_or_else(|| {
            de::Error::custom("a secret must be {file: PATH}, {env: NAME} or stored")
        })
    }
}
