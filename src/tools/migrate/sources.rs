//! `muster migrate database` and `muster migrate api`: read the data of the previous server.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use muster_cli::client::connect::{Invocation, Server};
use muster_cli::client::remote::{Connection, request_failure};
use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_cli::progress::Progress;
use muster_pachyderm::auth_v2::{TokenInfo, WhoAmIRequest};
use muster_state::auth::principal::ROOT;
use muster_state::secret::token_digest;
use muster_text::file_name;

use super::api_reader;
use super::destination::{Destination, read_file};
use super::postgres::{self, Connector, PostgresError, PostgresOptions};
use super::server_data::ServerData;

#[derive(Debug, Args)]
pub(crate) struct FromDatabase {
    /// Connection string, such as `postgres://pachyderm@localhost:5432/pachyderm`. The default user
    /// and database are `pachyderm`. libpq's variables, such as PGSSLMODE, apply. Nothing is written
    /// there.
    #[arg(long, value_name = "URL")]
    postgres: Option<String>,
    /// File with the password. Default: the variable PGPASSWORD, or `~/.pgpass`.
    #[arg(long, value_name = "FILE")]
    postgres_password_file: Option<PathBuf>,
    /// Require TLS, and verify the server's certificate with the CA certificates in this PEM file.
    #[arg(long, value_name = "FILE")]
    postgres_ca_cert: Option<PathBuf>,
    /// Database of the identity provider, on the same server.
    #[arg(long, value_name = "NAME", default_value = "dex")]
    dex_database: String,
    #[command(flatten)]
    destination: Destination,
}

#[derive(Debug, Args)]
pub(crate) struct FromApi {
    /// `[grpc://|grpcs://]HOST[:PORT]` of Pachyderm's enterprise server. Nothing is written there.
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    /// File with its root token, which then stays valid, or the token of a clusterAdmin.
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// PEM file of the CA certificates to trust for `--from` instead of the system's.
    #[arg(long, value_name = "FILE")]
    from_ca_cert: Option<PathBuf>,
    /// YAML or JSON file that maps the IDs of clusters to their secrets. Other clusters are not
    /// migrated.
    #[arg(long, value_name = "FILE")]
    cluster_secrets: Option<PathBuf>,
    #[command(flatten)]
    destination: Destination,
}

impl FromDatabase {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let options = PostgresOptions {
            connection: self.postgres.unwrap_or_default(),
            variables: invocation.environment.postgres.clone(),
            home: invocation.environment.home.clone(),
            password: self.postgres_password_file.as_deref().map(read_file).transpose()?,
            ca_certificates: self.postgres_ca_cert.as_deref().map(read_pem).transpose()?,
        };
        let connector =
            Connector::new(&options).map_err(|error| postgres_failure(&error.into()))?;
        for warning in &connector.warnings {
            output::write_stderr_line(&format!("warning: {warning}"));
        }

        let progress = Progress::start("reading the databases");
        let data = postgres::read(&connector, &self.dex_database).await;
        drop(progress);
        let data = data.map_err(|error| postgres_failure(&error))?;
        self.destination.migrate(data, invocation).await
    }
}

fn postgres_failure(error: &PostgresError) -> Failure {
    const UPGRADE: &str = "upgrade the enterprise server to Pachyderm 2.11 and start it once, which \
                           updates its databases; or use muster migrate api";
    let failure =
        Failure::new("cannot read the databases of the enterprise server").caused_by(error);
    match error {
        PostgresError::Setting(_) => failure
            .hint("postgres://USER@HOST:PORT/DATABASE?sslmode=verify-full&sslrootcert=FILE")
            .exit(Exit::Usage),
        PostgresError::Connect { .. } | PostgresError::Timeout(_) => {
            failure.hint("check --postgres, --dex-database, and the password in PGPASSWORD")
        }
        PostgresError::OldSchema(_) => failure.hint(UPGRADE),
        PostgresError::OtherSchema { .. } => {
            failure.hint(format!("check the names of the databases. If they are right, {UPGRADE}"))
        }
        PostgresError::Denied { .. } => failure
            .hint("connect as the database owner, or grant the user the role pg_read_all_data"),
        PostgresError::Query(_) => failure,
    }
}

impl FromApi {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let connection = Connection::to(&self.from, self.from_ca_cert, self.from_token_file);
        let server = connection.connect(invocation).await?;
        let hint = "--from-token-file needs the root token, or that of a clusterAdmin";
        let mut data = api_reader::read(&server, hint).await?;

        if data.roles.is_some() {
            add_root_token(&mut data, &server).await?;
            data.omit(
                "tokens of users",
                "the API does not return them: users have to log in again",
            );
        }
        if let Some(file) = &self.cluster_secrets {
            add_secrets(&mut data, file)?;
        }
        self.destination.migrate(data, invocation).await
    }
}

/// Migrates the token of the connection, if it is the root token.
async fn add_root_token(data: &mut ServerData, server: &Server) -> Result<(), Failure> {
    let caller = server.call(server.auth().who_am_i(WhoAmIRequest {})).await;
    let caller = caller.map_err(|status| request_failure(server, "cannot read", &status))?;
    if caller.username == ROOT {
        let hashed_token = hex::encode(token_digest(server.token()));
        data.tokens.push(TokenInfo { subject: caller.username, expiration: None, hashed_token });
    }
    Ok(())
}

fn read_pem(path: &Path) -> Result<String, Failure> {
    muster_text::pem::read(path)
        .map_err(|error| Failure::new(format!("cannot read {}", file_name(path))).caused_by(&error))
}

/// Errors contain nothing of the file: even a key may be a secret by mistake.
fn add_secrets(data: &mut ServerData, file: &Path) -> Result<(), Failure> {
    let invalid = || Failure::new(format!("{} is invalid", file_name(file)));
    let secrets: Result<BTreeMap<String, String>, _> = serde_saphyr::from_str(&read_file(file)?);
    let mut secrets =
        secrets.map_err(|_| invalid().hint("write one line for each cluster: ID: \"SECRET\""))?;
    for cluster in &mut data.clusters {
        cluster.secret = secrets.remove(&cluster.id).unwrap_or_default();
    }
    if secrets.is_empty() {
        return Ok(());
    }
    Err(invalid()
        .cause(format!("{} of the file's cluster IDs are not registered", secrets.len()))
        .hint("compare the IDs with pachctl license list-clusters"))
}
