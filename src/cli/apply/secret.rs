//! Reads the secrets that entries refer to.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

use muster_text::{file_name, is_content};
use muster_views::configuration::{HIDDEN, Secret};
use serde_json::Value;

/// The base of relative paths. Each file is read once, because it may be a pipe.
#[derive(Debug, Default)]
pub(super) struct Directory {
    path: PathBuf,
    texts: RefCell<BTreeMap<PathBuf, Result<String, String>>>,
}

impl Directory {
    pub(super) fn of(file: &Path) -> Directory {
        Directory { path: file.parent().map_or_default(Path::to_owned), ..Directory::default() }
    }

    fn read_file(&self, file: &Path) -> Result<String, String> {
        let read = |path: &PathBuf| muster_text::read(path).map_err(|error| error.to_string());
        self.texts.borrow_mut().entry(self.path.join(file)).or_insert_with_key(read).clone()
    }

    /// The secret without line breaks at its end, or why it cannot be read.
    pub(super) fn read(&self, secret: &Secret) -> Result<String, String> {
        let (location, text) = match secret {
            Secret::Stored => return Ok(String::new()),
            Secret::File(path) => (format!("the file {}", file_name(path)), self.read_file(path)),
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
            Ok(text) => return Ok(text.trim_end_matches(['\r', '\n']).to_owned()),
            Err(reason) => reason,
        };
        Err(format!("cannot read {location}: {reason}"))
    }
}

/// The secrets in an entry.
pub(super) fn references(value: &Value) -> Vec<Secret> {
    match value {
        Value::Object(fields) => match Secret::from_value(value) {
            Some(secret) => vec![secret],
            None => fields.values().flat_map(references).collect(),
        },
        Value::Array(items) => items.iter().flat_map(references).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}
