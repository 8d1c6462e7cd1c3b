//! The credentials of a receiver. They are read from files, so that no list of processes shows them.

use std::path::{Path, PathBuf};

use clap::Args;
use muster_proto::v1::ReceiverCredentials;
use muster_text::file_name;
use muster_views::receiver::trimmed;

use crate::output::Failure;

#[derive(Debug, Args)]
pub(super) struct CredentialFlags {
    /// User name for basic authentication, or for the mail server.
    #[arg(long, value_name = "NAME", requires = "password_file")]
    username: Option<String>,
    /// File with the password of `--username`.
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
    /// File with a bearer token for the receiver. Not for `email`.
    #[arg(long, value_name = "FILE", conflicts_with = "username")]
    bearer_token_file: Option<PathBuf>,
    /// File with further HTTP headers: one line `Name: value` for each. Not for `email`.
    #[arg(long, value_name = "FILE")]
    header_file: Option<PathBuf>,
    /// For `pagerduty`: file with the routing key of an integration with the Events API v2.
    #[arg(long, value_name = "FILE")]
    routing_key_file: Option<PathBuf>,
}

impl CredentialFlags {
    pub(super) fn read(&self) -> Result<ReceiverCredentials, Failure> {
        let texts = ReceiverCredentials {
            username: self.username.clone().unwrap_or_default(),
            password: read("password", self.password_file.as_deref())?,
            headers: vec![read("headers", self.header_file.as_deref())?],
            routing_key: read("routing key", self.routing_key_file.as_deref())?,
            token: read("token", self.bearer_token_file.as_deref())?,
        };
        Ok(trimmed(texts))
    }
}

/// Empty without a file. An empty file is an error, as it would silently keep the stored value.
fn read(what: &str, path: Option<&Path>) -> Result<String, Failure> {
    let Some(path) = path else { return Ok(String::new()) };
    let failure = || Failure::new(format!("cannot read the {what} in {}", file_name(path)));
    let text = muster_text::read(path).map_err(|error| failure().caused_by(&error))?;
    if text.trim().is_empty() {
        return Err(failure().cause("the file is empty"));
    }
    Ok(text)
}
