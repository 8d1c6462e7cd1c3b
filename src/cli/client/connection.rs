//! The flags and variables that name a server. `choice.rs` has the rule that applies them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use muster_base::net::address::Address;
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::muster_address::MusterAddress;

use super::choice::{Choice, Style};
use super::connect::{Invocation, Server};
use super::remote::{read_roots, read_token, unreadable_roots};
use super::target::Target;
use crate::client::config::ContextKind;
use crate::output::{Exit, Failure};

/// The ID of the argument `--address`. Two commands use that flag for a cluster's address.
pub const SERVER_ADDRESS: &str = "server_address";
const HEADING: &str = "Server";

// Not a doc comment: clap would print it as the description of each command.
#[derive(Debug, Args)]
struct ConnectionArgs {
    /// Use this context, overriding environment variables and the active contexts.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    context: Option<String>,
    /// The `https://` URL of the installation, or `[grpc://|grpcs://]HOST[:PORT]` of the server or of
    /// several replicas with commas. Default: that of the context.
    #[arg(long = "address", alias = "server", env = "MUSTER_ADDRESS", value_name = "ADDRESS")]
    #[arg(value_delimiter = ',', help_heading = HEADING)]
    server_address: Vec<String>,
    /// PEM file of the CA certificates to trust for the server.
    #[arg(long, env = "MUSTER_CA_CERT", value_name = "FILE", help_heading = HEADING)]
    ca_cert: Option<OsString>,
    /// PEM file of the certificate that the server must present, instead of `--ca-cert`. It need not
    /// contain the host of the address.
    #[arg(long, env = "MUSTER_SERVER_CERT", value_name = "FILE", conflicts_with = "ca_cert")]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    server_cert: Option<OsString>,
    /// File with the token to send. Default: that of the context, if it is for the same group.
    #[arg(long, env = "MUSTER_TOKEN_FILE", value_name = "FILE", help_heading = HEADING)]
    token_file: Option<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Flag,
    Variable,
}

#[derive(Clone, Debug)]
pub(super) struct Setting<T> {
    value: T,
    pub(super) source: Source,
}

impl<T> Setting<T> {
    fn flag(value: T) -> Setting<T> {
        Setting { value, source: Source::Flag }
    }
}

/// What the user has said about the server.
#[derive(Clone, Debug, Default)]
pub struct Connection {
    pub(super) context: Option<String>,
    pub(super) address: Option<Setting<Vec<String>>>,
    ca_cert: Option<Setting<PathBuf>>,
    server_cert: Option<Setting<PathBuf>>,
    pub(super) token_file: Option<Setting<PathBuf>>,
    /// Instead of a file.
    trusted: Option<TrustedCertificates>,
}

impl Args for Connection {
    fn augment_args(command: Command) -> Command {
        ConnectionArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ConnectionArgs::augment_args_for_update(command)
    }
}

impl FromArgMatches for Connection {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Connection, clap::Error> {
        let args = ConnectionArgs::from_arg_matches(matches)?;
        let source = |id| match matches.value_source(id)? {
            ValueSource::CommandLine => Some(Source::Flag),
            ValueSource::EnvVariable | ValueSource::DefaultValue | _ => Some(Source::Variable),
        };
        let file =
            |id, path: Option<OsString>| Some(Setting { value: path?.into(), source: source(id)? });
        let connection = Connection {
            context: args.context,
            address: source(SERVER_ADDRESS)
                .map(|source| Setting { value: args.server_address, source }),
            ca_cert: file("ca_cert", args.ca_cert),
            server_cert: file("server_cert", args.server_cert),
            token_file: file("token_file", args.token_file),
            trusted: None,
        };

        if connection.context.is_some() {
            return Ok(connection.without(Source::Variable));
        }
        Ok(connection)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Connection::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Connection {
    /// For a server that is named by other flags.
    pub fn to(address: &str, ca_cert: Option<PathBuf>, token_file: Option<PathBuf>) -> Connection {
        Connection {
            address: Some(Setting::flag(address.split(',').map(str::to_owned).collect())),
            ca_cert: ca_cert.map(Setting::flag),
            token_file: token_file.map(Setting::flag),
            ..Connection::default()
        }
    }

    pub(crate) fn trusting(self, roots: TrustedCertificates) -> Connection {
        Connection { trusted: Some(roots), ..self }
    }

    /// Connects for one of Muster's own commands.
    pub async fn connect(&self, invocation: &Invocation) -> Result<Server, Failure> {
        // A script that has lost its address must not act on the server of the context instead.
        let has_token_variable =
            self.token_file.as_ref().is_some_and(|file| file.source == Source::Variable);
        if has_token_variable && self.address.is_none() {
            return Err(Failure::new("MUSTER_TOKEN_FILE is set, but MUSTER_ADDRESS is not")
                .hint("name the server with --address or --context")
                .exit(Exit::Usage));
        }

        let which = ContextKind::Enterprise;
        Box::pin(Choice { invocation, connection: self, which, style: Style::Muster }.connect())
            .await
    }

    /// Connects to each given address, without moving to another replica. Those that fail are left out.
    pub async fn connect_to_each(&self, invocation: &Invocation) -> Result<Vec<Server>, Failure> {
        let roots = self.roots()?.unwrap_or_default();
        let token = self.token()?;
        let attempts = self.addresses_to_dial(invocation).await?.into_iter().map(async |address| {
            let target = Target { address, roots: roots.clone() };
            let mut server = Server::open_replica(invocation, target).await.ok()?;
            server.set_token(&token).ok()?;
            Some(server)
        });
        Ok(futures::future::join_all(attempts).await.into_iter().flatten().collect())
    }

    /// All addresses that `--address` may stand for.
    pub fn addresses(&self) -> Result<Vec<Address>, Failure> {
        Ok(self.typed_addresses()?.iter().flat_map(MusterAddress::candidates).collect())
    }

    pub(super) async fn addresses_to_dial(
        &self,
        invocation: &Invocation,
    ) -> Result<Vec<Address>, Failure> {
        let typed = self.typed_addresses()?;
        let narrowed = typed.iter().map(|typed| async {
            match super::dial::meant_address(typed, &invocation.environment).await {
                Some(address) => vec![address],
                None => typed.candidates(),
            }
        });
        Ok(futures::future::join_all(narrowed).await.concat())
    }

    fn typed_addresses(&self) -> Result<Vec<MusterAddress>, Failure> {
        let parse = |text: &String| {
            let invalid = || Failure::new(format!("{text:?} is not an address"));
            text.trim().parse::<MusterAddress>().map_err(|error| invalid().caused_by(&error))
        };
        self.address.iter().flat_map(|address| &address.value).map(parse).collect()
    }

    pub(crate) fn names_server(&self) -> bool {
        self.context.is_some() || self.address.is_some()
    }

    pub(crate) fn is_only_address(&self) -> bool {
        self.address.is_some() && self.context.is_none() && self.token_file.is_none()
    }

    pub(super) fn without(mut self, source: Source) -> Connection {
        if source == Source::Flag {
            self.context = None;
        }
        self.address.take_if(|address| address.source == source);
        for file in self.files() {
            file.take_if(|file| file.source == source);
        }
        self
    }

    /// Scripts for pachctl's commands may have empty variables, or name the file of a token that they
    /// are about to create.
    pub(super) fn without_unusable_variables(mut self) -> Connection {
        self.address.take_if(|address| address.source == Source::Variable && address.value == [""]);
        let is_missing =
            |path: &Path| path.metadata().map_or(true, |file| file.is_file() && file.len() == 0);
        for file in self.files() {
            file.take_if(|file| file.source == Source::Variable && is_missing(&file.value));
        }
        self
    }

    /// Ignores the files of `--server-cert` and `--token-file` if they do not exist.
    pub(crate) fn ignore_missing_files(&mut self) {
        self.server_cert.take_if(|file| !file.value.exists());
        self.token_file.take_if(|file| !file.value.exists());
    }

    fn files(&mut self) -> [&mut Option<Setting<PathBuf>>; 3] {
        [&mut self.ca_cert, &mut self.server_cert, &mut self.token_file]
    }

    /// `None` if no certificates are given.
    pub(super) fn roots(&self) -> Result<Option<TrustedCertificates>, Failure> {
        if self.trusted.is_some() {
            return Ok(self.trusted.clone());
        }
        if let Some(Setting { value: path, .. }) = &self.server_cert {
            let pinned = TrustedCertificates::read_pinned(path);
            return pinned.map(Some).map_err(|error| unreadable_roots(path, &error));
        }
        self.ca_cert.as_ref().map(|file| read_roots(Some(&file.value))).transpose()
    }

    /// The token of `--token-file`, or an empty string.
    pub fn token(&self) -> Result<String, Failure> {
        self.token_file.as_ref().map_or(Ok(String::new()), |file| read_token(&file.value))
    }
}
