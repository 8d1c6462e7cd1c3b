//! Converts the settings of connectors that would not work the same way in Muster.

use std::mem::take;
use std::path::PathBuf;

use muster_cli::output::Failure;
use muster_identity::validation::config_text;
use muster_pachyderm::identity_v2::IdpConnector;
use muster_state::identity::connector_type::ConnectorType;
use muster_text::file_name;
use serde_json::{Map, Value};

use super::server_data::ServerData;

const SERVICE_ACCOUNT_FILE: &str = "serviceAccountFilePath";
/// The settings that name files in Dex. Muster takes the content instead.
const FILE_KEYS: [&str; 6] =
    ["ca", "clientCert", "clientKey", "rootCA", "rootCAs", SERVICE_ACCOUNT_FILE];

/// A local copy of a file of the enterprise server.
#[derive(Clone, Debug)]
pub(super) struct ConnectorFile {
    /// As the connector names it. Never opened: the source must not choose what is read here.
    path: String,
    copy: PathBuf,
}

impl ConnectorFile {
    pub(super) fn parse(text: &str) -> Result<ConnectorFile, &'static str> {
        let parts =
            text.split_once('=').filter(|(path, copy)| !path.is_empty() && !copy.is_empty());
        let (path, copy) = parts.ok_or("expected PATH=FILE, such as /dexcreds/ca.pem=ca.pem")?;
        Ok(ConnectorFile { path: path.to_owned(), copy: copy.into() })
    }

    fn read(&self) -> Result<String, Failure> {
        muster_text::read(&self.copy).map_err(|error| {
            Failure::new(format!("cannot read {}", file_name(&self.copy))).caused_by(&error)
        })
    }
}

/// Leaves out connectors that name a file without a copy.
pub(super) fn convert(source: &mut ServerData, files: &[ConnectorFile]) -> Result<(), Failure> {
    for mut connector in take(&mut source.connectors) {
        let Some(given) = parse(&connector) else {
            // The plan reports invalid configurations.
            source.connectors.push(connector);
            continue;
        };

        let mut config = given.clone();
        let missing = insert_files(&mut config, files)?;
        if !missing.is_empty() {
            let reason = format!(
                "its configuration refers to files: copy them, and add {}",
                missing.join(" ")
            );
            source.skip(format!("connector {}", connector.id), reason);
            continue;
        }

        match ConnectorType::parse(&connector.r#type) {
            Some(ConnectorType::Authproxy) => read_only_user_header(&mut config),
            Some(ConnectorType::Google) => rename_service_account(&mut config),
            _ => (),
        }
        if config != given {
            connector.json_config = Value::Object(config).to_string();
            connector.config = None;
        }
        source.connectors.push(connector);
    }
    Ok(())
}

fn parse(connector: &IdpConnector) -> Option<Map<String, Value>> {
    serde_json::from_str(&config_text(connector)?).ok()
}

/// Replaces paths by the content of their copies. Returns the flags for paths without a copy.
fn insert_files(
    config: &mut Map<String, Value>,
    files: &[ConnectorFile],
) -> Result<Vec<String>, Failure> {
    let mut missing = Vec::new();
    for (key, setting) in config {
        if !FILE_KEYS.iter().any(|it| it.eq_ignore_ascii_case(key)) {
            continue;
        }
        let values = if let Value::Array(values) = setting {
            values.as_mut_slice()
        } else {
            std::slice::from_mut(setting)
        };

        for value in values {
            let Some(text) = value.as_str() else { continue };
            if let Some(file) = files.iter().find(|file| file.path == text) {
                *value = file.read()?.into();
            } else if is_path(text) {
                missing.push(format!("--connector-file {text}=FILE"));
            }
        }
    }
    Ok(missing)
}

/// False for PEM, JSON and base64, which may be secret.
fn is_path(text: &str) -> bool {
    (text.starts_with('/') || text.contains('.'))
        && !text.contains(['\n', '{'])
        && !text.contains("-----")
}

/// The name of Dex's key would hide that the value is now a secret.
fn rename_service_account(config: &mut Map<String, Value>) {
    let key = config.keys().find(|key| key.eq_ignore_ascii_case(SERVICE_ACCOUNT_FILE)).cloned();
    let account = key.and_then(|key| config.remove(&key));
    if let Some(account) = account.filter(|it| it.as_str().is_some_and(|text| !text.is_empty())) {
        config.entry("serviceAccount").or_insert(account);
    }
}

/// Pachyderm takes the whole identity from `userHeader`, so the proxy may let the other headers of
/// browsers pass.
fn read_only_user_header(config: &mut Map<String, Value>) {
    let setting = |key: &str| {
        let (_, value) = config.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?;
        value.as_str().filter(|text| !text.is_empty())
    };
    let user = setting("userHeader").unwrap_or("X-Remote-User").to_owned();
    let keys = ["emailHeader", "userIDHeader", "userNameHeader"];
    let unset: Vec<&str> = keys.into_iter().filter(|key| setting(key).is_none()).collect();
    config.extend(unset.into_iter().map(|key| (key.to_owned(), user.as_str().into())));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_key_of_google_gets_its_own_setting() {
        for (given, converted) in [
            (json!({"ServiceAccountFilePath": "{}"}), json!({"serviceAccount": "{}"})),
            (json!({"serviceAccountFilePath": ""}), json!({})),
            (json!({"serviceAccount": "{}"}), json!({"serviceAccount": "{}"})),
        ] {
            let mut config = given.as_object().unwrap().clone();
            rename_service_account(&mut config);
            assert_eq!(Value::Object(config), converted);
        }
    }

    #[test]
    fn contents_are_never_printed_as_paths() {
        assert!(is_path("/dexcreds/ca") && is_path("certs/ca.pem"));
        for content in ["", "LS0tLS1C/+==", r#"{"client_email": "a@b.c"}"#, "a.b -----BEGIN X"] {
            assert!(!is_path(content), "{content}");
        }
    }
}
