//! The clients of S3, Google Cloud Storage and Azure Blob Storage, configured by the environment.

mod azure;
pub(super) mod errors;
mod google;
mod listing;
mod s3;
pub(super) mod transport;
mod variables;

use std::time::Duration;

use object_store::{ObjectStore, RetryConfig};

use self::transport::Connector;
use self::variables::Variables;

/// Few retries, so that errors are reported soon. The scheduler repeats failed backups.
const RETRIES_MAX: usize = 2;
/// Shorter than the wait for a silent server, which is therefore not repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    S3,
    Google,
    Azure,
}

impl Cloud {
    pub(super) const ALL: [Cloud; 3] = [Cloud::S3, Cloud::Google, Cloud::Azure];

    pub(super) fn scheme(self) -> &'static str {
        match self {
            Cloud::S3 => "s3",
            Cloud::Google => "gs",
            Cloud::Azure => "az",
        }
    }

    fn variable_prefix(self) -> &'static str {
        match self {
            Cloud::S3 => "AWS_",
            Cloud::Google => "GOOGLE_",
            Cloud::Azure => "AZURE_",
        }
    }

    fn ca_variable(self) -> &'static str {
        match self {
            Cloud::S3 => "AWS_CA_BUNDLE",
            Cloud::Google => "GOOGLE_CA_BUNDLE",
            Cloud::Azure => "AZURE_CA_BUNDLE",
        }
    }

    /// Does not connect yet. Errors name variables, never their values.
    pub(super) fn client(self, bucket: &str) -> Result<Box<dyn ObjectStore>, String> {
        let variables = Variables::of_process(self.variable_prefix());
        let connector = Connector::new(self, &variables)?;
        let retry = RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_TIMEOUT,
            ..RetryConfig::default()
        };

        // The connector relies on the default options, which variables could have changed.
        macro_rules! build {
            ($builder:expr) => {
                Box::new(
                    $builder
                        .with_client_options(object_store::ClientOptions::new())
                        .with_http_connector(connector)
                        .with_retry(retry)
                        .build()
                        .map_err(|error| errors::explain(&error))?,
                )
            };
        }
        Ok(match self {
            Cloud::S3 => build!(s3::builder(bucket, &variables)?),
            Cloud::Google => build!(google::builder(bucket, &variables)?),
            Cloud::Azure => build!(azure::builder(bucket, &variables)?),
        })
    }
}

/// The text of the first XML element with this name.
fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    document.split_once(&format!("<{name}>"))?.1.split('<').next()
}
