//! Merges defaults, file, environment variables and flags.

use std::collections::BTreeMap;
use std::fmt;

use muster_base::secrets::redact;

use super::definitions::{Flags, SETTINGS, SettingDefinition, ValueKind};
use super::names;
use super::secret::Secret;
use crate::definitions::Setting;

/// The source of a value, with the path or name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingSource {
    Default,
    File(String),
    Variable(String),
    Flag(String),
}

impl fmt::Display for SettingSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SettingSource::Default => f.write_str("default"),
            SettingSource::File(path) => write!(f, "file {path}"),
            SettingSource::Variable(name) => write!(f, "variable {name}"),
            SettingSource::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

/// The merged settings as text, before validation.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) values: BTreeMap<&'static str, (Vec<String>, SettingSource)>,
    /// Pachyderm's environment variables.
    pub(super) pachyderm: BTreeMap<&'static str, Secret>,
    /// Errors that were found before validation.
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Whether the file could not be read, so that settings may be missing.
    pub(super) is_partial: bool,
}

/// Environment variables of Pachyderm's enterprise server that are read.
pub(super) const PACHYDERM: [&str; 23] = [
    "LICENSE_KEY",
    "ENTERPRISE_SECRET",
    "CLUSTER_DEPLOYMENT_ID",
    "ACTIVATE_AUTH",
    "AUTH_ROOT_TOKEN",
    "AUTH_CLUSTER_RBAC",
    "AUTH_CONFIG",
    "AUTH_CLIENT_SECRET",
    "SESSION_DURATION_MINUTES",
    "IDP_CONFIG",
    "IDP_CONNECTORS",
    "IDP_CLIENTS",
    "IDP_ADDITIONAL_CLIENTS",
    "TRUSTED_PEERS",
    "CONSOLE_OAUTH_ID",
    "CONSOLE_OAUTH_SECRET",
    "DETERMINED_OAUTH_ID",
    "DETERMINED_OAUTH_SECRET",
    "DETERMINED_API_URL",
    "PORT",
    "PEER_PORT",
    "OIDC_PORT",
    "PROMETHEUS_PORT",
];

impl Settings {
    /// Merges the defaults, the file from `flags` or `MUSTER_CONFIG`, environment variables and
    /// flags. [`super::Config::check`] reports an unreadable file and unknown settings.
    pub fn merge(flags: &Flags, variable: &dyn Fn(&str) -> Option<String>) -> Settings {
        let non_empty_variable = |name: &str| variable(name).filter(|text| !text.is_empty());

        // Each source overrides the sources before it.
        let mut settings = Settings::with_defaults();
        if let Some(path) = flags.file.clone().or_else(|| variable("MUSTER_CONFIG")) {
            settings.merge_file(&path);
        }
        for key in SETTINGS {
            let name = names::variable(key.name);
            if let Some(text) = non_empty_variable(&name) {
                settings
                    .values
                    .insert(key.name, (split(key, &text), SettingSource::Variable(name)));
            }
        }
        for (name, given) in &flags.given {
            settings.values.insert(*name, (given.clone(), SettingSource::Flag((*name).to_owned())));
        }

        for name in PACHYDERM {
            if let Some(text) = non_empty_variable(name) {
                settings.pachyderm.insert(name, Secret::new(text));
            }
        }
        settings.check_variable_files();
        settings.with_current_files()
    }

    fn with_defaults() -> Settings {
        let mut values = BTreeMap::new();
        for key in SETTINGS.iter().filter(|key| !key.default.is_empty()) {
            values.insert(key.name, (vec![key.default.to_owned()], SettingSource::Default));
        }
        Settings {
            values,
            pachyderm: BTreeMap::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
            is_partial: false,
        }
    }

    fn merge_file(&mut self, path: &str) {
        match read_file(path, &mut self.problems) {
            Ok(entries) => {
                for (name, texts) in entries {
                    self.values.insert(name, (texts, SettingSource::File(path.to_owned())));
                }
            }
            Err(problem) => {
                self.problems.push(problem);
                self.is_partial = true;
            }
        }
    }

    #[must_use]
    pub fn warn_of_unknown_variables(
        mut self,
        names: impl IntoIterator<Item = String>,
    ) -> Settings {
        self.warnings.extend(names::unknown_variables(names));
        self
    }

    /// Whether the file with settings could not be read.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    pub(super) fn values(&self, setting: Setting) -> &[String] {
        self.values.get(setting.name).map_or(&[], |(values, _)| values)
    }

    pub(super) fn origin(&self, setting: Setting) -> SettingSource {
        self.values.get(setting.name).map_or(SettingSource::Default, |(_, origin)| origin.clone())
    }

    /// The value of a setting in TOML, if it is set. Secrets are masked.
    pub(super) fn display(&self, key: &SettingDefinition) -> Option<String> {
        let (values, _) = self.values.get(key.name)?;
        let shown: Vec<String> = values.iter().map(|value| display_value(key, value)).collect();
        Some(match key.kind {
            ValueKind::List => format!("[{}]", shown.join(", ")),
            ValueKind::Single | ValueKind::Switch => shown.join(", "),
        })
    }

    /// Every setting as a line of TOML with its source as a comment. Secrets are masked.
    pub fn print(&self) -> String {
        let mut lines = Vec::new();
        for key in SETTINGS {
            let Some(shown) = self.display(key) else {
                lines.push(format!("# {} is not set", key.name));
                continue;
            };
            lines.push(format!("{} = {shown}  # {}", key.name, self.origin(key)));
        }
        for name in self.pachyderm.keys() {
            lines.push(format!("# {name} is set in the environment"));
        }
        lines.push(String::new());
        lines.join("\n")
    }
}

/// The value name of settings that take a file.
pub(super) const FILE: &str = "FILE";

fn display_value(key: &SettingDefinition, value: &str) -> String {
    if key.secret || muster_text::is_content(value) && key.value_name == FILE {
        return "\"(secret)\"".to_owned();
    }
    match key.kind {
        ValueKind::Switch => value.to_owned(),
        ValueKind::Single | ValueKind::List => {
            toml::Value::String(redact::url(value).into_owned()).to_string()
        }
    }
}

fn split(key: &SettingDefinition, text: &str) -> Vec<String> {
    match key.kind {
        ValueKind::List => text.split(',').map(|part| part.trim().to_owned()).collect(),
        ValueKind::Single | ValueKind::Switch => vec![text.to_owned()],
    }
}

/// Reads the settings of a file. Errors of single settings are added to `problems`.
fn read_file(
    path: &str,
    problems: &mut Vec<String>,
) -> Result<Vec<(&'static str, Vec<String>)>, String> {
    let text = muster_text::read(path.as_ref())
        .map_err(|error| format!("{path}: cannot read the file: {error}"))?;
    let table = text.parse::<toml::Table>();
    let table = table.map_err(|error| format!("{path}: {}", toml_error(&text, &error)))?;

    let mut entries = Vec::new();
    for (name, value) in table {
        let Some(key) = SETTINGS.iter().find(|key| key.name == name) else {
            let hint = names::suggestion(&name);
            problems.push(format!("{path}: {name}: there is no such setting{hint}"));
            continue;
        };
        match value_texts(key, &value) {
            Some(texts) => entries.push((key.name, texts)),
            None => problems.push(format!(
                "{path}: {name}: must be a string, integer, boolean or list of strings"
            )),
        }
    }
    Ok(entries)
}

/// The parse error and its line number, without the line itself, which may contain a secret.
pub(super) fn toml_error(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let line = before.matches('\n').count() + 1;
    format!("line {line}: invalid TOML: {}", error.message())
}

/// The values of a setting: a TOML list, or a single value in the format of flags and variables.
fn value_texts(key: &SettingDefinition, value: &toml::Value) -> Option<Vec<String>> {
    match value {
        toml::Value::String(text) => Some(split(key, text)),
        toml::Value::Integer(number) => Some(vec![number.to_string()]),
        toml::Value::Boolean(on) => Some(vec![on.to_string()]),
        toml::Value::Array(items) => {
            items.iter().map(|item| item.as_str().map(str::to_owned)).collect()
        }
        toml::Value::Float(_) | toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn toml_errors_have_the_line_number_but_not_the_line() {
        let text = "name = \"a\"\nbootstrap-token = \"hush hush\n";
        let message = toml_error(text, &text.parse::<toml::Table>().unwrap_err());
        assert!(message.starts_with("line 2: "), "{message}");
        assert!(!message.contains("hush"), "{message}");
    }
}
