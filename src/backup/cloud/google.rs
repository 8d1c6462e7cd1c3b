//! The `GOOGLE_*` variables.

use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};
use serde_json::Value;

use super::variables::{Variables, endpoint};

const KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
const FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const EMULATOR: &str = "STORAGE_EMULATOR_HOST";

pub(super) fn builder(
    bucket: &str,
    variables: &Variables,
) -> Result<GoogleCloudStorageBuilder, String> {
    // Emulators lack the batch API, and a single deletion says why a backup is protected.
    let mut builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
    // As in Google's libraries, an emulator gets no credentials. With `SkipSignature`, `object_store`
    // would still get a token for uploads from the metadata server.
    if let Some(host) = variables.get(EMULATOR) {
        let url = if host.contains("://") { host.to_owned() } else { format!("http://{host}") };
        builder = builder.with_config(Key::BaseUrl, endpoint(EMULATOR, &url)?);
        return Ok(builder.with_bearer_token("emulator").with_bucket_name(bucket));
    }

    if let Some(key) = variables.get(KEY) {
        credential_type(KEY, key)?;
        builder = builder.with_service_account_key(key);
    } else if let Some(path) = variables.get(FILE) {
        if path.starts_with('{') {
            return Err(format!(
                "{FILE} must be the name of a file; to pass the content of the file, use {KEY}"
            ));
        }
        let text = muster_text::read(path.as_ref())
            .map_err(|error| format!("cannot read the file of {FILE}: {error}"))?;
        // `object_store` would read the file only as UTF-8 without a byte-order mark.
        if credential_type(FILE, &text)? == "service_account" {
            builder = builder.with_service_account_key(text);
        }
    }

    for (key, value) in variables.options(KEY)? {
        builder = builder.with_config(key, value);
    }
    Ok(builder.with_bucket_name(bucket))
}

/// Errors of the JSON parser are not passed on, because they can quote the key.
fn credential_type(name: &str, json: &str) -> Result<&'static str, String> {
    let credentials: Value = serde_json::from_str(json).unwrap_or_default();
    match credentials.get("type").and_then(Value::as_str) {
        Some("service_account") => Ok("service_account"),
        Some("authorized_user") => Ok("authorized_user"),
        Some(_) => Err(format!(
            "{name} has a type of credentials that is not supported, such as external_account: \
             use the key of a service account, or unset it for the workload identity of GKE"
        )),
        None => Err(format!("{name} is not the JSON key of a service account")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_credentials_are_named_without_their_content() {
        for (name, value, expected) in [
            (KEY, "\"planted\"", "is not the JSON key"),
            (KEY, r#"{"type": "external_account", "a": "planted"}"#, "not supported"),
            (FILE, r#"{"private_key": "planted"}"#, "must be the name of a file"),
            (FILE, "/missing/planted", "cannot read the file"),
            ("GOOGLE_BASE_URL", "planted", "must be a URL"),
        ] {
            let error = builder("b", &Variables::new("GOOGLE_", [(name, value)])).unwrap_err();
            assert!(error.contains(name) && error.contains(expected), "{error}");
            assert!(!error.contains("planted"), "{error}");
        }
    }
}
