//! Benchmark of `WhoAmI` and `Authorize` compared with heartbeats, in interleaved rounds.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use muster_base::net::bench_connection::Connection;
use muster_base::net::metadata::TOKEN;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::secrets::entropy;
use muster_cli::output;
use muster_cli::output::Failure;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{
    AuthorizeRequest, DeleteExpiredAuthTokensRequest, ModifyRoleBindingRequest, Permission,
    Resource, ResourceType, RestoreAuthTokenRequest, TokenInfo, WhoAmIRequest,
};
use muster_state::rpcs;
use muster_state::secret;
use muster_system::saturating_cast;
use prost::Message as _;
use prost_types::Timestamp;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::heartbeat::{BenchClusters, HeartbeatClient};
use super::load::{Load, LoadClient, Measurement, in_parallel};

const REQUESTS_IN_FLIGHT: usize = 512;
/// The lifetime of the permanent tokens. The server deletes them after their expiration.
pub(super) const TOKEN_LIFETIME: Duration = Duration::from_hours(24);
/// The maximum time to restore one token, from which the lifetime of the short-lived ones follows.
const RESTORE_TIME_MAX: Duration = Duration::from_millis(1);

/// Measure `WhoAmI` and `Authorize` requests, and compare their rates with that of heartbeats. It first
/// creates tokens and role bindings for the test. The servers need auth.
#[derive(Debug, Args)]
pub(crate) struct Session {
    #[command(flatten)]
    pub(super) load: Load,
    /// File with a token that has clusterAdmin.
    #[arg(long, env = "MUSTER_BENCH_TOKEN_FILE", value_name = "FILE")]
    token_file: PathBuf,
    /// Number of tokens, which are used in turn. They expire after a day.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(super) tokens: u64,
    /// Number of token owners that get a role on the server, which is not removed.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=200_000))]
    bindings: u64,
    /// Number of clusters for the heartbeats.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    clusters: u64,
    /// Rounds of heartbeats, `WhoAmI` and `Authorize`. Each part of a round takes `--seconds`.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Number of additional tokens that are deleted after their expiration while `WhoAmI` is
    /// measured.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=1_000_000))]
    expiring: u64,
}

/// The name and the result of one part of the run.
pub(super) type Part = (&'static str, Measurement);

impl Session {
    /// Prepares the servers and measures. The first part is the heartbeats.
    pub(super) async fn measure(&self) -> Result<Vec<Part>, Failure> {
        let token = read_token(&self.token_file)?;
        let channels = self.load.connect().await?;
        let run = entropy::uuid();
        let connections = self.load.connections_to_measure().await?;
        let bench = Setup { channels, connections, token, run };
        let fleet = BenchClusters::new(Some(bench.token.clone()));
        fleet.register(&bench.channels, self.clusters).await?;
        bench.restore("", self.tokens, TOKEN_LIFETIME).await?;
        bench.bind(self.bindings).await?;

        let mut parts: [Part; 3] = [
            ("heartbeat", Measurement::empty()),
            ("whoami", Measurement::empty()),
            ("authorize", Measurement::empty()),
        ];
        let [heartbeats, whoami, authorize] = &mut parts;
        for _ in 0..self.rounds {
            let clients = HeartbeatClient::clients(&fleet, &bench.connections, self.clusters);
            heartbeats.1.add(self.load.run(clients).await);
            whoami.1.add(self.load.run(bench.clients(self, Method::WhoAmI)).await);
            authorize.1.add(self.load.run(bench.clients(self, Method::Authorize)).await);
        }
        let mut parts = Vec::from(parts);
        if self.expiring > 0 {
            parts.extend(self.measure_deletion(&bench).await?);
        }
        Ok(parts)
    }

    /// Measures `WhoAmI` without other load, and while expired tokens are deleted.
    async fn measure_deletion(&self, bench: &Setup) -> Result<[Part; 2], Failure> {
        let count = saturating_cast::<u32>(self.expiring);
        let life = RESTORE_TIME_MAX * count + Duration::from_secs(10);
        let expired = Instant::now() + life;
        bench.restore("short-", self.expiring, life).await?;
        let calm = self.load.run(bench.clients(self, Method::WhoAmI)).await;
        tokio::time::sleep_until(expired + Duration::from_secs(1)).await;
        let deleted = bench.delete_expired();
        let (measured, deleted) =
            self.load.run_while(bench.clients(self, Method::WhoAmI), deleted).await;
        deleted.map_err(|status| request_failure("delete expired tokens", &status))?;
        output::write_stderr_line(&format!(
            "deleted {count} tokens in {:.1} s",
            measured.window.as_secs_f64()
        ));
        Ok([("whoami, calm", calm), ("whoami, sweep", measured)])
    }
}

struct Setup {
    /// For the preparation.
    channels: Vec<Channel>,
    /// For the measured requests.
    connections: Vec<Connection>,
    token: MetadataValue<Ascii>,
    run: String,
}

impl Setup {
    /// Restores tokens by their digests, as from a backup.
    async fn restore(&self, kind: &str, count: u64, life: Duration) -> Result<(), Failure> {
        let started = Instant::now();
        let ends = SystemClock.now().0 / 1_000_000 + life.as_secs();
        let expiration = Timestamp { seconds: saturating_cast::<i64>(ends), nanos: 0 };
        let restored = in_parallel(&self.channels, count, REQUESTS_IN_FLIGHT, |channel, number| {
            let text = format!("{kind}{}", self.token_text(number));
            let info = TokenInfo {
                subject: subject(number),
                expiration: Some(expiration),
                hashed_token: hex::encode(secret::token_digest(text)),
            };
            let request = self.signed(RestoreAuthTokenRequest { token: Some(info) });
            async move { AuthClient::new(channel).restore_auth_token(request).await.map(drop) }
        });
        restored.await.map_err(|status| request_failure("restore a token", &status))?;
        let seconds = started.elapsed().as_secs_f64();
        output::write_stderr_line(&format!("restored {count} tokens in {seconds:.1} s"));
        Ok(())
    }

    async fn bind(&self, count: u64) -> Result<(), Failure> {
        let started = Instant::now();
        let bound = in_parallel(&self.channels, count, REQUESTS_IN_FLIGHT, |channel, number| {
            let request = self.signed(ModifyRoleBindingRequest {
                resource: Some(server()),
                principal: subject(number),
                roles: vec!["licenseAdmin".to_owned()],
            });
            async move { AuthClient::new(channel).modify_role_binding(request).await.map(drop) }
        });
        bound.await.map_err(|status| request_failure("bind a role", &status))?;
        output::write_stderr_line(&format!(
            "bound {count} roles in {:.1} s",
            started.elapsed().as_secs_f64()
        ));
        Ok(())
    }

    fn delete_expired(&self) -> impl Future<Output = Result<(), Status>> + Send + 'static {
        let channel = self.channels.first().cloned();
        let token = self.token.clone();
        async move {
            let channel = channel.ok_or_else(|| Status::internal("no connection"))?;
            let request = signed(DeleteExpiredAuthTokensRequest {}, &token);
            AuthClient::new(channel).delete_expired_auth_tokens(request).await.map(drop)
        }
    }

    /// Creates clients that use the tokens in turn.
    fn clients(&self, session: &Session, method: Method) -> impl FnMut() -> SessionClient {
        let mut connections = self.connections.clone().into_iter().cycle();
        let run = self.run.clone();
        let tokens = session.tokens;
        move || SessionClient { connection: connections.next(), method, run: run.clone(), tokens }
    }

    fn token_text(&self, number: u64) -> String {
        token_text(&self.run, number)
    }

    fn signed<T>(&self, message: T) -> Request<T> {
        signed(message, &self.token)
    }
}

#[derive(Clone, Copy)]
enum Method {
    WhoAmI,
    Authorize,
}

struct SessionClient {
    connection: Option<Connection>,
    method: Method,
    run: String,
    tokens: u64,
}

impl LoadClient for SessionClient {
    async fn send(&mut self, number: u64) -> Result<(), Status> {
        let connection =
            self.connection.as_ref().ok_or_else(|| Status::internal("no connection"))?;
        let token = token_text(&self.run, number % self.tokens)
            .parse()
            .map_err(|_| Status::internal("the token is not valid metadata"))?;
        match self.method {
            Method::WhoAmI => {
                connection
                    .call(rpcs::AUTH_WHO_AM_I.path, Some(&token), &WhoAmIRequest {}.encode_to_vec())
                    .await
            }
            Method::Authorize => {
                let request = AuthorizeRequest {
                    resource: Some(server()),
                    permissions: vec![Permission::ClusterLicenseListClusters.into()],
                };
                connection
                    .call(rpcs::AUTH_AUTHORIZE.path, Some(&token), &request.encode_to_vec())
                    .await
            }
        }
    }
}

fn token_text(run: &str, number: u64) -> String {
    format!("bench-{run}-{number}")
}

fn subject(number: u64) -> String {
    format!("robot:bench-{number}")
}

fn server() -> Resource {
    Resource { r#type: ResourceType::Cluster.into(), name: String::new() }
}

pub(super) fn signed<T>(message: T, token: &MetadataValue<Ascii>) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(TOKEN, token.clone());
    request
}

pub(super) fn read_token(path: &Path) -> Result<MetadataValue<Ascii>, Failure> {
    let what = || Failure::new(format!("cannot read a token from {}", path.display()));
    let text = muster_text::read(path).map_err(|error| what().caused_by(&error))?;
    text.trim().parse().map_err(|_| what().cause("it must contain only visible ASCII characters"))
}

pub(super) fn request_failure(what: &str, status: &Status) -> Failure {
    Failure::new(format!("cannot {what}")).cause(status.message())
}
