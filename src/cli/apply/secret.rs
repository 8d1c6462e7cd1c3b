//! Secrets, of which files contain only the place.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

use muster_text::{file_name, is_content};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;

use super::problem::EntryProblem;

/// Stands for a secret in a plan.
pub(super) const HIDDEN: &str = "(secret)";
pub(super) const NOT_STORED: &str =
    "the server has no such secret: give {file: PATH} or {env: NAME}";

/// The base of relative paths. Each file is read once for all plans, because it may be a pipe.
#[derive(Debug, Default)]
pub(super) struct Directory {
    path: PathBuf,
    texts: RefCell<BTreeMap<PathBuf, Result<String, String>>>,
}

impl Directory {
    pub(super) fn of(file: &Path) -> Directory {
        Directory { path: file.parent().map_or_default(Path::to_owned), ..Directory::default() }
    }

    fn read(&self, file: &Path) -> Result<String, String> {
        let read = |path: &PathBuf| muster_text::read(path).map_err(|error| error.to_string());
        self.texts.borrow_mut().entry(self.path.join(file)).or_insert_with_key(read).clone()
    }
}

/// Where a secret is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Secret {
    /// A file with the secret, relative to the file that names it.
    File(PathBuf),
    /// An environment variable with the secret.
    Env(String),
    /// The server keeps the secret that it has.
    Stored,
}

impl Secret {
    pub(super) fn from_value(value: &Value) -> Option<Secret> {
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

    /// The secret without line breaks at its end; none if it is the stored one.
    pub(super) fn read(
        &self,
        field: &str,
        directory: &Directory,
    ) -> Result<Option<String>, EntryProblem> {
        let (location, text) = match self {
            Secret::Stored => return Ok(None),
            Secret::File(path) => (format!("the file {}", file_name(path)), directory.read(path)),
            Secret::Env(name) => {
                let text = env::var_os(name).ok_or("it is not set");
                let text =
                    text.and_then(|value| value.into_string().map_err(|_| "it is not UTF-8"));
                let is_secret = is_content(name) && name.contains(char::is_lowercase);
                let name = if is_secret { HIDDEN } else { name };
                (format!("the variable {name}"), text.map_err(str::to_owned))
            }
        };
        let reason = match text {
            Ok(text) if text.trim().is_empty() => "it is empty".to_owned(),
            Ok(text) => return Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned())),
            Err(reason) => reason,
        };
        Err(EntryProblem::new(field, format!("cannot read {location}: {reason}")))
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
