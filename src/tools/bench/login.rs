//! Benchmark of logins and refreshes, compared with this machine's rate of RS256 signatures.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use muster_base::net::http_client::HttpError;
use muster_base::secrets::entropy;
use muster_cli::output::Failure;
use muster_identity::bench_client::{BenchClient, REDIRECT_URI};
use muster_identity::keys::{TokenKind, TokenSigner};
use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::identity_v2::{
    CreateOidcClientRequest, DeleteOidcClientRequest, GetIdentityServerConfigRequest, OidcClient,
};
use muster_system::saturating_cast;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Status;

use super::load::{Load, LoadClient, Measurement, in_parallel};
use super::session::{Part, read_token, request_failure, signed};

const REQUESTS_IN_FLIGHT: usize = 64;

/// Measure logins and refreshes at the built-in identity provider. A login or refresh needs two RS256
/// signatures, so their rates are compared with the rate at which this machine can sign. Creates
/// OIDC clients named `bench-…`, and deletes them unless it is interrupted. Use at most 10 clients:
/// the connector has one user, whose 21st browser session ends the oldest, so more clients make
/// each other's requests fail.
#[derive(Debug, Args)]
pub(crate) struct Login {
    #[command(flatten)]
    pub(super) load: Load,
    /// File with a token that has clusterAdmin.
    #[arg(long, env = "MUSTER_BENCH_TOKEN_FILE", value_name = "FILE")]
    token_file: PathBuf,
    /// ID of a connector of the type mockCallback.
    #[arg(long, value_name = "ID")]
    connector: String,
    /// The issuer URL at each replica that gets logins. Default: the issuer URL.
    #[arg(long, value_name = "URL", num_args = 1.., value_delimiter = ',')]
    provider: Vec<String>,
}

impl Login {
    /// The first part is the signatures.
    pub(super) async fn measure(&self) -> Result<Vec<Part>, Failure> {
        let token = read_token(&self.token_file)?;
        let channels = self.load.connect().await?;

        let mut providers = self.provider.clone();
        if providers.is_empty()
            && let Some(channel) = channels.first()
        {
            let request = signed(GetIdentityServerConfigRequest {}, &token);
            let found =
                IdentityClient::new(channel.clone()).get_identity_server_config(request).await;
            let found = found.map_err(|status| request_failure("read the issuer URL", &status))?;
            providers.push(found.into_inner().config.unwrap_or_default().issuer);
        }

        let run = entropy::uuid();
        let secret = entropy::uuid();
        let browser = BenchClient::new(&secret, &self.load.targets.ca_pem()?)
            .map_err(|error| Failure::new("cannot use TLS").cause(&error))?;

        // The connector has one user, whose refresh tokens for each client are limited.
        let count = self.load.clients.into();
        let id = |number: u64| format!("bench-{run}-{number}");
        let created = in_parallel(&channels, count, REQUESTS_IN_FLIGHT, |channel, number| {
            let client = Some(OidcClient {
                id: id(number),
                name: "muster bench login".to_owned(),
                secret: secret.clone(),
                redirect_uris: vec![REDIRECT_URI.to_owned()],
                trusted_peers: Vec::new(),
            });
            let request = signed(CreateOidcClientRequest { client }, &token);
            async move { IdentityClient::new(channel).create_oidc_client(request).await.map(drop) }
        });
        created.await.map_err(|status| request_failure("create a client", &status))?;

        let clients = (0..count).zip(providers.iter().cycle());
        let clients: Vec<_> = clients.map(|(number, base)| browser.at(base, &id(number))).collect();
        let parts = self.measure_parts(&clients).await;

        let deleted = in_parallel(&channels, count, REQUESTS_IN_FLIGHT, |channel, number| {
            let request = signed(DeleteOidcClientRequest { id: id(number) }, &token);
            async move { IdentityClient::new(channel).delete_oidc_client(request).await.map(drop) }
        });
        deleted.await.map_err(|status| request_failure("delete a client", &status))?;
        parts
    }

    async fn measure_parts(&self, clients: &[BenchClient]) -> Result<Vec<Part>, Failure> {
        let mut users = Vec::new();
        for client in clients {
            let token = client.sign_in(&self.connector).await.map_err(|error| {
                let what =
                    format!("cannot sign in with the mockCallback connector {}", self.connector);
                Failure::new(what).caused_by(&error).hint(
                    "start the replicas with --allow-mock-connectors, and create a connector from \
                     {id: mock, name: Mock, type: mockCallback, config: {unused: 1}}",
                )
            })?;
            users.push(User { client: client.clone(), step: Step::Refresh(token) });
        }

        let signatures = sign_for(Duration::from_secs(self.load.seconds.into())).await?;
        let mut users = users.into_iter();
        let refreshes = self.load.run(|| users.next()).await;
        let step = Step::Login(self.connector.clone());
        let mut users = clients.iter().map(|it| User { client: it.clone(), step: step.clone() });
        let logins = self.load.run(|| users.next()).await;
        Ok(vec![("RS256 signature", signatures), ("login", logins), ("refresh", refreshes)])
    }
}

/// Signs on all cores.
async fn sign_for(window: Duration) -> Result<Measurement, Failure> {
    let signer = TokenSigner::temporary();
    let signer = Arc::new(signer.map_err(|error| Failure::new("cannot sign").caused_by(&error))?);
    let end = Instant::now() + window;
    let mut threads = JoinSet::new();
    for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
        let signer = Arc::clone(&signer);
        threads.spawn_blocking(move || {
            let mut measured = Measurement::empty();
            let mut start = Instant::now();
            while start < end && signer.sign(TokenKind::Id, &"claims").is_ok() {
                let micros = saturating_cast::<u64>(start.elapsed().as_micros());
                measured.latencies.saturating_record(micros);
                start = Instant::now();
            }
            measured
        });
    }

    let mut all = Measurement { window, ..Measurement::empty() };
    threads.join_all().await.into_iter().for_each(|measured| all.add(measured));
    Ok(all)
}

struct User {
    client: BenchClient,
    step: Step,
}

#[derive(Clone)]
enum Step {
    /// With the ID of the connector.
    Login(String),
    /// With the current refresh token.
    Refresh(String),
}

impl LoadClient for Option<User> {
    async fn send(&mut self, _: u64) -> Result<(), Status> {
        let User { client, step } = self.as_mut().ok_or_else(|| Status::internal("no client"))?;
        let result = match step {
            Step::Login(connector) => client.sign_in(connector).await.map(drop),
            Step::Refresh(token) => client.refresh(token).await.map(|next| *token = next),
        };
        result.map_err(|error| {
            let is_limited = matches!(error, HttpError::Status(429));
            if is_limited { Status::resource_exhausted("") } else { Status::unknown("") }
        })
    }
}
