//! The arguments that most of Muster's own commands share, and the failures of their requests.

use std::path::Path;
use std::time::Duration;

use clap::{Args, ValueEnum};
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::failover::ProxyAnswer;
use muster_text::file_name;
use muster_text::pem::PemError;
use serde::Serialize;
use tonic::{Code, Status};

use super::connect::{Invocation, Server};
pub use super::connection::Connection;
use super::failures::{is_auth_inactive, with_next_step};
use crate::format::go_format;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub struct Remote {
    #[command(flatten)]
    pub connection: Connection,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    pub output: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable.
    Table,
    /// Machine-readable.
    Json,
}

impl Format {
    /// Writes a result to standard output, in this format.
    pub fn print<T: Serialize>(
        self,
        table: impl FnOnce() -> String,
        json: impl FnOnce() -> T,
    ) -> Result<(), Failure> {
        output::data(&match self {
            Format::Table => table(),
            Format::Json => output::json_text(json()),
        })
    }
}

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl Remote {
    pub async fn connect(&self, invocation: &Invocation) -> Result<Server, Failure> {
        self.connection.connect(invocation).await
    }

    /// For a command that shows a plan or asks a question, which must name the server.
    pub async fn connect_for_plan(&self, invocation: &Invocation) -> Result<Server, Failure> {
        let server = self.connect(invocation).await?;
        server.announce();
        Ok(server)
    }
}

/// The certificates in a PEM file, or the system's certificates.
pub(crate) fn read_roots(path: Option<&Path>) -> Result<TrustedCertificates, Failure> {
    let Some(path) = path else { return Ok(TrustedCertificates::System) };
    TrustedCertificates::read(path).map_err(|error| unreadable_roots(path, &error))
}

pub(super) fn unreadable_roots(path: &Path, error: &PemError) -> Failure {
    Failure::new(format!("cannot read the certificates in {}", file_name(path))).caused_by(error)
}

pub(crate) fn read_token(path: &Path) -> Result<String, Failure> {
    let name = file_name(path);
    let text = muster_text::read(path).map_err(|error| {
        Failure::new(format!("cannot read the token in {name}")).caused_by(&error)
    })?;
    // This is how `get-robot-token` prints a token without `--quiet`.
    match text.trim().trim_start_matches("Token: ") {
        "" => Err(Failure::new(format!("{name} contains no token"))),
        token => Ok(token.to_owned()),
    }
}

/// As in Pachyderm, an expired token has the code `Internal`.
pub(crate) fn needs_login(status: &Status) -> bool {
    status.code() == Code::Unauthenticated
        || status.message() == muster_replica::status::TOKEN_EXPIRED
}

pub fn request_failure(server: &Server, what: &str, status: &Status) -> Failure {
    let failure =
        Failure::new(format!("{what} {}", server.address)).cause(go_format::rpc_error(status));
    match status.code() {
        Code::Aborted => failure.hint("repeat the command, which reads the current settings"),
        Code::Unimplemented if is_auth_inactive(status) => {
            failure.hint("run muster auth activate --enterprise")
        }
        Code::Unimplemented => failure
            .hint("if the server runs the previous release of Muster, upgrade all replicas")
            .hint("if it is a Pachyderm server, name a Muster replica with --address"),
        // The text of tonic for a connection that broke before the response.
        Code::Unknown if status.message() == "transport error" => failure
            .hint("the connection was interrupted: check whether the change was made, then retry"),
        Code::Unavailable if ProxyAnswer::behind(status).is_some() => {
            failure.hint(super::dial::PROXY_HINT).no_response()
        }
        Code::Unavailable => failure.hint("check muster status, then retry"),
        _ if needs_login(status) => {
            failure.hint(format!("run muster login {}, or use --token-file", server.address))
        }
        _ => with_next_step(failure, status),
    }
}
