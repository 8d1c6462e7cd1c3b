//! The `AZURE_*` variables.

use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

use super::variables::{Variables, endpoint, url_part};

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

pub(super) fn builder(
    container: &str,
    variables: &Variables,
) -> Result<MicrosoftAzureBuilder, String> {
    let mut builder = MicrosoftAzureBuilder::new();
    if let Some(text) = variables.get(CONNECTION_STRING) {
        builder = with_connection_string(builder, text)?;
    }
    // The names of Azure's command line, and the variable of App Service and Container Apps.
    if let Some(account) = variables.get("AZURE_STORAGE_ACCOUNT") {
        builder = builder.with_account(url_part("AZURE_STORAGE_ACCOUNT", account)?);
    }
    if let Some(key) = variables.get("AZURE_STORAGE_KEY") {
        builder = builder.with_access_key(key);
    }
    if let Some(url) = variables.get("IDENTITY_ENDPOINT") {
        builder = builder.with_msi_endpoint(endpoint("IDENTITY_ENDPOINT", url)?);
    }
    for (key, value) in variables.options("")? {
        builder = builder.with_config(key, value);
    }

    variables.require_https("AZURE_AUTHORITY_HOST")?;
    check_complete(&builder)?;
    Ok(builder.with_container_name(container))
}

/// Fails if the account, or a part of the credentials of an application, is missing.
fn check_complete(builder: &MicrosoftAzureBuilder) -> Result<(), String> {
    let has = |key| builder.get_config_value(&key).is_some();
    if !has(Key::AccountName) {
        return Err("AZURE_STORAGE_ACCOUNT must name the storage account".to_owned());
    }

    // With incomplete credentials, `object_store` would use the identity of the machine instead.
    let is_application = has(Key::ClientSecret) || has(Key::FederatedTokenFile);
    let has_other = has(Key::AccessKey) || has(Key::SasKey) || has(Key::Token);
    if is_application && !has_other && !(has(Key::ClientId) && has(Key::AuthorityId)) {
        return Err(
            "AZURE_CLIENT_ID and AZURE_TENANT_ID are required with AZURE_CLIENT_SECRET or \
                    AZURE_FEDERATED_TOKEN_FILE"
                .to_owned(),
        );
    }
    Ok(())
}

fn with_connection_string(
    mut builder: MicrosoftAzureBuilder,
    text: &str,
) -> Result<MicrosoftAzureBuilder, String> {
    let field = |name: &str| {
        let mut fields = text.split(';').filter_map(|field| field.split_once('='));
        fields.find(|it| it.0.trim().eq_ignore_ascii_case(name)).map(|it| it.1.trim())
    };

    // A string with a shared access signature names the account only in its endpoint.
    let host = field("BlobEndpoint").and_then(|url| url.split_once("://")?.1.split('.').next());
    let Some(account) = field("AccountName").or(host) else {
        return Err(format!("{CONNECTION_STRING} has neither AccountName nor BlobEndpoint"));
    };
    let url = if let Some(url) = field("BlobEndpoint") {
        url.to_owned()
    } else {
        let scheme = field("DefaultEndpointsProtocol").unwrap_or("https");
        let suffix = field("EndpointSuffix").unwrap_or("core.windows.net");
        format!("{scheme}://{account}.blob.{suffix}")
    };
    let url = endpoint(&format!("the endpoint in {CONNECTION_STRING}"), &url)?;
    let account = url_part(&format!("the account in {CONNECTION_STRING}"), account)?;

    for (key, name) in [(Key::AccessKey, "AccountKey"), (Key::SasKey, "SharedAccessSignature")] {
        if let Some(value) = field(name) {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder.with_account(account).with_config(Key::Endpoint, url))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No client is built.
    fn values(variables: &[(&str, &str)]) -> Result<String, String> {
        let builder = builder("c", &Variables::new("AZURE_", variables.iter().copied()))?;
        let keys = [Key::AccountName, Key::Endpoint, Key::AccessKey, Key::SasKey];
        Ok(keys.map(|key| builder.get_config_value(&key).unwrap_or("-".to_owned())).join(" "))
    }

    #[test]
    fn the_connection_strings_of_the_portal_are_read() {
        for (text, expected) in [
            (
                "DefaultEndpointsProtocol=https;AccountName=a;AccountKey=aw==;EndpointSuffix=example",
                "a https://a.blob.example aw== -",
            ),
            (
                "BlobEndpoint=https://a.blob.example/;SharedAccessSignature=sv=1&sig=x;\n",
                "a https://a.blob.example - sv=1&sig=x",
            ),
        ] {
            assert_eq!(values(&[(CONNECTION_STRING, text)]).unwrap(), expected);
        }
    }

    #[test]
    fn incomplete_settings_are_named() {
        let account = ("AZURE_STORAGE_ACCOUNT", "a");
        for (variables, expected) in [
            (&[("AZURE_STORAGE_KEY", "planted")][..], "must name the storage account"),
            (&[(CONNECTION_STRING, "AccountKey=planted")], "neither AccountName"),
            (&[account, ("AZURE_CLIENT_SECRET", "planted")], "AZURE_TENANT_ID are required"),
            (&[account, ("AZURE_AUTHORITY_HOST", "http://login.example")], "in plaintext"),
        ] {
            let error = values(variables).unwrap_err();
            assert!(error.contains(expected) && !error.contains("planted"), "{error}");
        }
    }
}
