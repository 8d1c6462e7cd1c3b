//! The S3 client, configured by the `AWS_*` variables.

use std::env;
use std::path::Path;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientOptions, RetryConfig};
use reqwest::Url;
use reqwest::redirect::Policy;

use crate::net::client_tls::{ClientTlsOptions, TrustedRoots};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For one request: enough for the largest snapshot at 1 MB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(10);
/// Few retries, so that errors are reported soon. The scheduler repeats failed backups.
const RETRIES_MAX: usize = 2;

/// Does not connect yet. Errors name variables, never their values.
pub(super) fn client(bucket: &str) -> Result<AmazonS3, String> {
    // Not all compatible servers implement the request that deletes several objects.
    let mut builder =
        AmazonS3Builder::new().with_config(AmazonS3ConfigKey::DisableBulkDelete, "true");
    let mut ca_bundle = String::new();
    for (name, value) in variables() {
        if value.contains(char::is_control) {
            return Err(format!("{name} contains a control character"));
        }
        if name.starts_with("AWS_ENDPOINT") && !is_endpoint(&value) {
            return Err(format!("{name} must be a URL such as https://s3.example:9000"));
        }
        if name == "AWS_CA_BUNDLE" {
            ca_bundle = muster_text::pem::read(Path::new(&value))
                .map_err(|error| format!("cannot read the file of {name}: {error}"))?;
        } else if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    let roots = TrustedRoots::load(ca_bundle.as_bytes())
        .map_err(|error| format!("AWS_CA_BUNDLE is invalid: {error}"))?;
    let http = reqwest::Client::builder()
        .tls_backend_preconfigured(ClientTlsOptions::with_roots(&roots).client_config()?)
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .user_agent(concat!("muster/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|error| error.to_string())?;
    builder
        .with_bucket_name(bucket)
        .with_retry(RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() })
        .with_http_connector(SharedClient(http))
        .build()
        .map_err(|error| error.to_string())
}

/// Trimmed, because variables in containers often end with a line break. Empty ones are unset.
fn variables() -> impl Iterator<Item = (String, String)> {
    env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .map(|(name, value)| (name, value.trim().to_owned()))
        .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
}

fn is_endpoint(text: &str) -> bool {
    let is_plain = text.chars().all(|c| c.is_ascii_graphic() && !['@', '?', '#'].contains(&c));
    let has_scheme = text.starts_with("http://") || text.starts_with("https://");
    is_plain && has_scheme && Url::parse(text).is_ok()
}

/// Provides a client with Muster's TLS settings.
#[derive(Debug)]
struct SharedClient(reqwest::Client);

impl HttpConnector for SharedClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

/// Replaces the XML document in the text of an error by its code and message. The other elements can
/// repeat the request, including its session token.
pub(super) fn without_error_document(text: &str) -> String {
    let Some((before, document)) = text.split_once('<') else { return text.to_owned() };
    let element = |name: &str| {
        let (_, rest) = document.split_once(&format!("<{name}>"))?;
        rest.split('<').next()
    };
    let parts: Vec<&str> = ["Code", "Message"].into_iter().filter_map(element).collect();
    format!("{before}{}", parts.join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_repeat_the_request() {
        let text = "403 Forbidden: <?xml version=\"1.0\"?>\n<Error><Code>SignatureDoesNotMatch</Code>\
                    <Message>Check your key.</Message>\
                    <CanonicalRequest>x-amz-security-token:planted</CanonicalRequest></Error>";
        let expected = "403 Forbidden: SignatureDoesNotMatch: Check your key.";
        assert_eq!(without_error_document(text), expected);
    }
}
