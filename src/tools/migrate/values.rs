//! `muster migrate values`: converts the values of Pachyderm's Helm chart for Muster's chart.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use muster_cli::output;
use muster_cli::output::Failure;
use muster_text::escape::escape;
use muster_text::yaml::{self, Booleans};
use muster_text::{file_name, parse_error};
use serde::Deserialize;
use serde_json::{Map, Value};

/// The chart uses the same table for values that were not converted.
const TABLE: &str = include_str!("../../../deploy/helm/muster/files/pachyderm-values.yaml");

/// Parts of the names of the values in Muster's chart that have numbers or booleans.
#[rustfmt::skip]
const TYPED_TARGETS: &[&str] = &[
    "affinity", "resources", "tolerations", ".ports.", ".nodePorts.", ".enabled", ".https",
    "fixedUser", "localhostIssuer", "mockConnector",  "trustForOutbound",
];

/// Convert values of Pachyderm's Helm chart to those of Muster's chart and print them. Settings
/// without an equivalent are listed on standard error.
#[derive(Debug, Args)]
pub(crate) struct Values {
    /// Values of an enterprise server, or `-` for standard input. `helm get values RELEASE -o yaml`
    /// prints them.
    file: PathBuf,
}

/// See the comments in the file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Table {
    defaults: BTreeMap<String, Value>,
    moved: BTreeMap<String, String>,
    on_by_default: Vec<String>,
    only_with: BTreeMap<String, String>,
    switches: Vec<String>,
    reasons: BTreeMap<String, String>,
}

#[derive(Debug, Default)]
struct Conversion {
    values: Value,
    /// Settings without an equivalent, with the reason. Never their values, which may be secret.
    dropped: Vec<String>,
}

impl Values {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let name = file_name(&self.file);
        let failed = || Failure::new(format!("cannot convert {name}"));
        let text = if self.file == Path::new("-") {
            muster_text::read_from(io::stdin())
        } else {
            muster_text::read(&self.file)
        };
        let text = text.map_err(|error| failed().caused_by(&error))?;
        let text = only_document(&text).ok_or_else(|| {
            failed().cause("the file has several YAML documents").hint("merge them into one")
        })?;

        let table: Table = serde_saphyr::from_str(TABLE)
            .map_err(|error| failed().cause(parse_error::yaml(&error)))?;
        // Like Helm, this reads `yes` and `no` without quotes as booleans.
        let given = yaml::read(&text, Booleans::Lenient, &|path, value| table.is_text(path, value))
            .map_err(|error| failed().cause(error.to_string()))?;
        if !is_on(&given, "enterpriseServer.enabled") || is_on(&given, "pachd.enabled") {
            return Err(failed()
                .cause("an enterprise server has enterpriseServer.enabled: true, and no pachd")
                .hint("the values of member clusters need no conversion"));
        }

        let Conversion { values, dropped } = table.convert(&given);
        let options = serde_saphyr::ser_options! { compact_list_indent: false };
        let yaml = serde_saphyr::to_string_with_options(&values, options)
            .map_err(|error| failed().caused_by(&error))?;
        if contains_secrets(&values) { output::secret(&yaml) } else { output::data(&yaml) }?;
        print_list("settings without an equivalent", &dropped);
        print_list("differences from Pachyderm's chart", &differences(&given, &values));
        Ok(())
    }
}

impl Table {
    /// Whether a value becomes a text in Muster's chart. A setting that is `false` or 0 is not set.
    fn is_text(&self, path: &[String], value: &Value) -> bool {
        let mut splits = (1..=path.len()).map(|length| path.split_at(length));
        let moved = splits.find_map(|(key, below)| Some((self.moved.get(&key.join("."))?, below)));
        match moved {
            Some((target, below @ [_, ..])) if target.starts_with("identity.") => {
                muster_config::is_text_field(below)
            }
            Some((_, [])) if is_empty(value) => false,
            Some((target, _)) => !TYPED_TARGETS.iter().any(|part| target.contains(part)),
            None => false,
        }
    }

    fn convert(&self, given: &Value) -> Conversion {
        let mut conversion = Conversion::default();
        for (path, value) in &self.defaults {
            set(&mut conversion.values, path, value.clone());
        }
        for (key, value) in given.as_object().into_iter().flatten() {
            self.convert_setting(given, key, value, &mut conversion);
        }
        conversion
    }

    fn convert_setting(
        &self,
        given: &Value,
        path: &str,
        value: &Value,
        conversion: &mut Conversion,
    ) {
        let is_in = |paths: &[String]| paths.iter().any(|it| it == path);
        let is_switched_off = !value.is_null() && is_in(&self.on_by_default);
        if (is_empty(value) && !is_switched_off) || is_in(&self.switches) {
            return;
        }

        let prefix = format!("{path}.");
        let is_off = |switch: &&String| get(given, switch) == Some(&Value::Bool(false));
        if let Some(switch) = self.only_with.get(path).filter(is_off) {
            conversion.dropped.push(format!("{path}: it has no effect with {switch}: false"));
        } else if let Some(target) = self.moved.get(path) {
            set(&mut conversion.values, target, value.clone());
        } else if let Some(children) = value.as_object()
            && self.moved.keys().any(|moved| moved.starts_with(&prefix))
        {
            for (key, child) in children {
                self.convert_setting(given, &format!("{prefix}{key}"), child, conversion);
            }
        } else if get(value, "enabled").is_none() || is_on(value, "enabled") {
            conversion.dropped.push(format!("{path}: {}", self.reason(path)));
        }
    }

    /// The reason for `path` or its nearest parent.
    fn reason(&self, path: &str) -> &str {
        let parent = || path.rsplit_once('.').map(|(parent, _)| self.reason(parent));
        self.reasons.get(path).map(String::as_str).or_else(parent).unwrap_or("unknown setting")
    }
}

/// The text without empty documents and their markers; the lines keep their numbers. `None` if more
/// than one document has content.
fn only_document(text: &str) -> Option<String> {
    let is_blank = |text: &str| text.trim().is_empty() || text.trim().starts_with('#');
    let mut kept = String::new();
    let mut has_content = false;
    let mut has_ended = false;
    for line in text.split_inclusive('\n') {
        let after_marker = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
        if after_marker.is_some_and(is_blank) || line.starts_with("%YAML") {
            has_ended = has_content;
            kept.push_str(if has_ended { "" } else { "\n" });
        } else if is_blank(line) {
            kept.push_str(if has_ended { "" } else { line });
        } else if has_ended || (has_content && line.starts_with("--- ")) {
            return None;
        } else {
            has_content = true;
            kept.push_str(line);
        }
    }
    Some(kept)
}

/// What Pachyderm's chart did by default, and Muster's does not.
fn differences(given: &Value, values: &Value) -> Vec<String> {
    let has = |path: &str| get(values, path).is_some();
    let mut found = Vec::new();
    if is_on(values, "sharedPort.enabled") && is_on(values, "ingress.enabled") {
        let text = "the Ingress hides the addresses of clients: set trustedProxies, or they share \
                    one rate limit";
        found.push(text.to_owned());
    }
    if !has("license.key") {
        return found;
    }

    if !has("identity.connectors") && get(given, "oidc.mockIDP").is_none() {
        let text = "oidc.mockIDP is not set: the test login admin/password is off; set \
                    identity.mockConnector to keep it";
        found.push(text.to_owned());
    }

    let has_host = has("identity.host") || has("ingress.enabled");
    for (source, target) in
        [("oidc.issuerURI", "identity.issuer"), ("pachd.oauthRedirectURI", "auth.redirectURI")]
    {
        if !has(target) && !has_host {
            found
                .push(format!("{source} is not set: {target} refers to the Service, not to pachd"));
        }
    }

    for (source, target) in [
        ("pachd.enterpriseSecret", "license.enterpriseSecret"),
        ("pachd.rootToken", "auth.rootToken"),
        ("pachd.oauthClientSecret", "auth.clientSecret"),
    ] {
        if !has(target) {
            found.push(format!(
                "{source} is not set: the chart generates none; muster init generates one, and \
                 muster install-secrets --adopt copies the current one"
            ));
        }
    }
    found
}

fn contains_secrets(values: &Value) -> bool {
    let is_secret = |(key, child): (&String, &Value)| key == "value" || contains_secrets(child);
    ["tls.key", "sharedPort.tls.key"].iter().any(|path| get(values, path).is_some())
        || values.as_object().is_some_and(|children| children.iter().any(is_secret))
}

fn print_list(title: &str, lines: &[String]) {
    if !lines.is_empty() {
        output::write_stderr_line(&format!("{title}:"));
    }
    for line in lines {
        output::write_stderr_line(&format!("  {}", escape(line)));
    }
}

/// As in Helm's templates.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_on) => !is_on,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(children) => children.is_empty(),
    }
}

fn is_on(values: &Value, path: &str) -> bool {
    get(values, path) == Some(&Value::Bool(true))
}

fn get<'a>(values: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(values, |parent, key| parent.get(key))
}

fn set(values: &mut Value, path: &str, value: Value) {
    let mut children =
        if let Value::Object(children) = values.take() { children } else { Map::new() };
    match path.split_once('.') {
        Some((key, rest)) => set(children.entry(key).or_insert(Value::Null), rest, value),
        None => drop(children.insert(path.to_owned(), value)),
    }
    *values = Value::Object(children);
}
