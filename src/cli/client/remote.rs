//! Connections to Muster's own services on any replica: through the enterprise context of
//! pachctl's config file, or at given addresses.

use std::future::ready;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use muster_base::net::address::Address;
use muster_base::net::dial::TrustedCertificates;
use muster_text::file_name;
use muster_text::pem::PemError;
use tonic::{Code, Status};

use super::connect::{Invocation, Server, with_timeout};
use super::failures::is_auth_inactive;
use super::other_replicas;
use super::target::Target;
use crate::format::go_format;
use crate::output::Failure;
use crate::pachctl::context::Context;

#[derive(Debug, Args)]
pub struct Remote {
    #[command(flatten)]
    pub connection: Connection,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    pub output: Format,
}

// Not a doc comment: clap would print it as the description of each command. How to reach a group.
#[derive(Debug, Args)]
pub struct Connection {
    /// `[grpc://|grpcs://]HOST[:PORT]` of a replica. If several are given, the first one that
    /// responds is used. Default: the address of the enterprise context.
    #[arg(long, env = "MUSTER_ADDRESS", value_name = "ADDRESS", value_delimiter = ',')]
    address: Vec<String>,
    /// PEM file of the CA certificates to trust for `--address` instead of the system's.
    #[arg(long, env = "MUSTER_CA_CERT", value_name = "FILE", requires = "address")]
    ca_cert: Option<PathBuf>,
    /// PEM file of the certificate that the server at `--address` must present, instead of
    /// `--ca-cert`. It need not contain the host of the address.
    #[arg(
        long,
        env = "MUSTER_SERVER_CERT",
        value_name = "FILE",
        requires = "address",
        conflicts_with = "ca_cert"
    )]
    server_cert: Option<PathBuf>,
    /// File with the token to send to `--address`. A context has its own token.
    #[arg(long, env = "MUSTER_TOKEN_FILE", value_name = "FILE", requires = "address")]
    token_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable.
    Table,
    /// Machine-readable.
    Json,
}

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl Remote {
    pub async fn connect(&self, invocation: &Invocation) -> Result<Server, Failure> {
        self.connection.connect(invocation).await
    }
}

impl Connection {
    /// For a server that is named by other flags.
    pub fn to(
        address: String,
        ca_cert: Option<PathBuf>,
        token_file: Option<PathBuf>,
    ) -> Connection {
        Connection { address: vec![address], ca_cert, server_cert: None, token_file }
    }

    /// Connects to all addresses in parallel and returns the first replica that responds.
    pub async fn connect(&self, invocation: &Invocation) -> Result<Server, Failure> {
        if self.address.is_empty() {
            return match Server::open_enterprise_context(invocation, CONNECT_TIMEOUT).await {
                Err(failure) if failure.is_no_response() => {
                    other_replicas::connect_to_cached(invocation).await.ok_or(failure)
                }
                result => result,
            };
        }
        let (server, _others) = futures::future::select_ok(self.dials(invocation)?).await?;
        Ok(server)
    }

    /// Like [`Connection::connect`], but prefers any replica to the one at `failed`.
    pub(crate) async fn connect_to_other(
        &self,
        invocation: &Invocation,
        failed: &Address,
    ) -> Result<Server, Failure> {
        let is_other = |server: &Server| server.address != *failed;
        let other = if self.address.is_empty() {
            other_replicas::connect_to_cached(invocation).await.filter(is_other)
        } else {
            let dials: FuturesUnordered<_> = self.dials(invocation)?.into_iter().collect();
            dials.filter_map(|dialed| ready(dialed.ok().filter(is_other))).next().await
        };
        match other {
            Some(server) => Ok(server),
            None => self.connect(invocation).await,
        }
    }

    /// An attempt to connect for each address of `--address`.
    pub fn dials<'a>(
        &self,
        invocation: &'a Invocation,
    ) -> Result<Vec<LocalBoxFuture<'a, Result<Server, Failure>>>, Failure> {
        let roots = self.roots()?;
        let session_token = self.token()?;
        let mut dials = Vec::new();
        for address in self.addresses()? {
            let target = Target { address, roots: roots.clone() };
            let context = Context { session_token: session_token.clone(), ..Context::default() };
            dials.push(connect_and_check(invocation, target, context).boxed_local());
        }
        Ok(dials)
    }

    /// The addresses of `--address`.
    pub fn addresses(&self) -> Result<Vec<Address>, Failure> {
        let parse = |text: &String| {
            let invalid = || Failure::new(format!("{text:?} is not an address"));
            text.parse::<Address>().map_err(|error| invalid().caused_by(&error))
        };
        self.address.iter().map(parse).collect()
    }

    /// Ignores the files of `--server-cert` and `--token-file` if they do not exist.
    pub(crate) fn ignore_missing_files(&mut self) {
        self.server_cert.take_if(|path| !path.exists());
        self.token_file.take_if(|path| !path.exists());
    }

    fn roots(&self) -> Result<TrustedCertificates, Failure> {
        let Some(path) = &self.server_cert else { return read_roots(self.ca_cert.as_deref()) };
        TrustedCertificates::read_pinned(path).map_err(|error| unreadable_roots(path, &error))
    }

    /// The token of `--token-file`, or an empty string.
    pub fn token(&self) -> Result<String, Failure> {
        self.token_file.as_deref().map_or(Ok(String::new()), read_token)
    }
}

/// The certificates in a PEM file, or those of the system.
pub(crate) fn read_roots(path: Option<&Path>) -> Result<TrustedCertificates, Failure> {
    let Some(path) = path else { return Ok(TrustedCertificates::System) };
    TrustedCertificates::read(path).map_err(|error| unreadable_roots(path, &error))
}

fn unreadable_roots(path: &Path, error: &PemError) -> Failure {
    Failure::new(format!("cannot read the certificates in {}", file_name(path))).caused_by(error)
}

pub(crate) fn read_token(path: &Path) -> Result<String, Failure> {
    let name = file_name(path);
    let text = muster_text::read(path).map_err(|error| {
        Failure::new(format!("cannot read the token in {name}")).caused_by(&error)
    })?;
    match text.trim() {
        "" => Err(Failure::new(format!("{name} contains no token"))),
        token => Ok(token.to_owned()),
    }
}

/// Connects and requests the version: the kernel also accepts connections for a suspended process.
async fn connect_and_check(
    invocation: &Invocation,
    target: Target,
    context: Context,
) -> Result<Server, Failure> {
    let server = Server::open_address(invocation, target, context, CONNECT_TIMEOUT).await?;
    let response =
        server.call(with_timeout(CONNECT_TIMEOUT, server.version().get_version(()))).await;
    match response {
        Err(status)
            if matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Unknown
            ) =>
        {
            Err(request_failure(&server, "no response from", &status).no_response())
        }
        // An error status is a response, too.
        Ok(_) | Err(_) => Ok(server),
    }
}

pub fn request_failure(server: &Server, what: &str, status: &Status) -> Failure {
    let failure =
        Failure::new(format!("{what} {}", server.address)).cause(go_format::rpc_error(status));
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other codes need no hint")]
    match status.code() {
        Code::Unimplemented if is_auth_inactive(status) => {
            failure.hint("run muster auth activate --enterprise")
        }
        Code::Unimplemented => {
            failure.hint("this may be a Pachyderm server: name a Muster replica with --address")
        }
        // The text of tonic for a connection that broke before the response.
        Code::Unknown if status.message() == "transport error" => {
            failure.hint("use grpcs:// in the address if the server requires TLS")
        }
        Code::Unavailable => failure.hint("use another replica with --address, or retry"),
        Code::Unauthenticated => failure.hint(
            "auth is active: run muster auth login, or use --token-file together with --address",
        ),
        _ => failure,
    }
}
