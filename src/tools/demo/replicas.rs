//! Three local `muster serve` processes of this executable.

use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use muster_base::net::metadata::TOKEN;
use muster_cli::output;
use muster_cli::output::Failure;
use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::enterprise_v2::api_client::ApiClient as EnterpriseClient;
use muster_pachyderm::license_v2::api_client::ApiClient as LicenseClient;
use muster_proto::v1::console_client::ConsoleClient;
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::incident_client::IncidentClient;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_proto::v1::{ReplicaStatus, Role, StatusRequest};
use parking_lot::Mutex;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::waiting::wait_for;

const NAMES: [&str; 3] = ["muster-0", "muster-1", "muster-2"];
/// One for each replica.
pub(super) const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The distance between the ports of two replicas.
const PORT_DISTANCE: u16 = 10;
const GRPC_PORT: u16 = 31650;
/// Offsets from the gRPC port.
const RESERVATION_PORT_OFFSET: u16 = 5;
const OPS_PORT_OFFSET: u16 = 6;
const LOGIN_PORT_OFFSET: u16 = 7;
const IDENTITY_PORT_OFFSET: u16 = 8;
const PEER_PORT_OFFSET: u16 = 9;
const POLL: Duration = Duration::from_millis(20);

/// The three replicas. Dropping this value kills their processes.
pub(super) struct Replicas {
    folder: PathBuf,
    all: Vec<Replica>,
    root: RootToken,
    _reservation: TcpListener,
}

/// Adds the root token to every request.
#[derive(Clone, Debug)]
pub(super) struct RootToken(MetadataValue<Ascii>);

impl Interceptor for RootToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(TOKEN, self.0.clone());
        Ok(request)
    }
}

pub(super) type RootChannel = InterceptedService<Channel, RootToken>;

struct Replica {
    name: &'static str,
    region: &'static str,
    grpc_port: u16,
    channel: Channel,
    /// `None` while the demo has killed it on purpose.
    process: Mutex<Option<Child>>,
}

/// What happens after a signal from outside the demo has killed a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterKill {
    Restart,
    Fail,
}

impl Replicas {
    /// Starts the replicas with the secrets and their data in `folder`.
    pub(super) fn start(folder: &Path, root_token: &str) -> Result<Replicas, Failure> {
        let (ports, reservation) = reserve_ports()?;
        let mut replicas = Vec::new();
        for ((name, region), grpc_port) in NAMES.into_iter().zip(REGIONS).zip(ports) {
            let channel = Endpoint::from_shared(format!("http://127.0.0.1:{grpc_port}"))
                .map_err(|error| Failure::new("cannot connect to this machine").caused_by(&error))?
                .tcp_nodelay(true)
                .connect_lazy();
            replicas.push(Replica { name, region, grpc_port, channel, process: Mutex::new(None) });
        }

        let root = root_token.parse().map(RootToken);
        let root = root
            .map_err(|error| Failure::new("the stored root token is invalid").caused_by(&error))?;
        let replicas =
            Replicas { folder: folder.to_owned(), all: replicas, root, _reservation: reservation };
        for at in 0..NAMES.len() {
            replicas.launch(at)?;
        }
        Ok(replicas)
    }

    pub(super) fn root_token(&self) -> &str {
        self.root.0.to_str().unwrap_or_default()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.all.iter().map(|replica| replica.name)
    }

    /// `HOST:PORT` of each replica's API.
    pub(super) fn addresses(&self) -> impl Iterator<Item = String> {
        self.all.iter().map(|replica| format!("127.0.0.1:{}", replica.grpc_port))
    }

    /// `HOST:PORT` of each replica's probes and metrics.
    pub(super) fn ops_addresses(&self) -> impl Iterator<Item = String> {
        self.all.iter().map(|replica| format!("127.0.0.1:{}", replica.grpc_port + OPS_PORT_OFFSET))
    }

    /// The URL of the identity provider at the first replica.
    pub(super) fn issuer(&self) -> String {
        format!("http://127.0.0.1:{}", self.first_port() + IDENTITY_PORT_OFFSET)
    }

    /// Where a login to Muster itself ends.
    pub(super) fn redirect_uri(&self) -> String {
        let port = self.first_port() + LOGIN_PORT_OFFSET;
        format!("http://127.0.0.1:{port}/authorization-code/callback")
    }

    fn first_port(&self) -> u16 {
        self.all.first().map_or(GRPC_PORT, |replica| replica.grpc_port)
    }

    pub(super) fn licenses(&self) -> Vec<LicenseClient<RootChannel>> {
        self.channels().map(LicenseClient::new).collect()
    }

    pub(super) fn enterprises(&self) -> Vec<EnterpriseClient<RootChannel>> {
        self.channels().map(EnterpriseClient::new).collect()
    }

    pub(super) fn auths(&self) -> Vec<AuthClient<RootChannel>> {
        self.channels().map(AuthClient::new).collect()
    }

    fn clients(&self) -> Vec<ReplicaClient<RootChannel>> {
        self.channels().map(ReplicaClient::new).collect()
    }

    pub(super) fn consoles(&self) -> Vec<ConsoleClient<RootChannel>> {
        self.channels().map(ConsoleClient::new).collect()
    }

    pub(super) fn fleets(&self) -> Vec<FleetClient<RootChannel>> {
        self.channels().map(FleetClient::new).collect()
    }

    pub(super) fn incidents(&self) -> Vec<IncidentClient<RootChannel>> {
        self.channels().map(IncidentClient::new).collect()
    }

    pub(super) fn notifications(&self) -> Vec<NotificationClient<RootChannel>> {
        self.channels().map(NotificationClient::new).collect()
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = RootChannel> {
        let channels = self.all.iter().map(|replica| replica.channel.clone());
        channels.map(|channel| InterceptedService::new(channel, self.root.clone()))
    }

    /// The value of `--initial-cluster`.
    fn initial_cluster(&self) -> String {
        let peers = self.all.iter().map(|replica| {
            format!("{}=127.0.0.1:{}", replica.name, replica.grpc_port + PEER_PORT_OFFSET)
        });
        peers.collect::<Vec<_>>().join(",")
    }

    pub(super) fn launch(&self, at: usize) -> Result<(), Failure> {
        let initial_cluster = self.initial_cluster();
        let Some(replica) = self.all.get(at) else { return Ok(()) };
        let cannot_start = |error: io::Error| {
            Failure::new(format!("cannot start {}", replica.name)).caused_by(&error)
        };
        let port = replica.grpc_port;
        let log = File::options()
            .append(true)
            .create(true)
            .open(self.folder.join(format!("{}.log", replica.name)))
            .map_err(cannot_start)?;

        let mut command = Command::new(std::env::current_exe().map_err(cannot_start)?);
        command
            .env_clear()
            .arg("serve")
            .arg("--data")
            .arg(self.folder.join(replica.name))
            .args(["--name", replica.name, "--drain-delay", "0s", "--heartbeat-grace", "1s"])
            .args(["--grpc-listen", &format!("127.0.0.1:{port}")])
            .args(["--ops-listen", &format!("127.0.0.1:{}", port + OPS_PORT_OFFSET)])
            .args(["--login-listen", &format!("127.0.0.1:{}", port + LOGIN_PORT_OFFSET)])
            .args(["--identity-listen", &format!("127.0.0.1:{}", port + IDENTITY_PORT_OFFSET)])
            .args(["--peer-listen", &format!("127.0.0.1:{}", port + PEER_PORT_OFFSET)])
            .args(["--initial-cluster", &initial_cluster, "--region", replica.region])
            .arg("--bootstrap-token-file")
            .arg(self.folder.join("bootstrap-token"))
            .arg("--data-key-file")
            .arg(self.folder.join("data-key"))
            .args(["--backup-keep", "24", "--backup-to"])
            .arg(self.folder.join("backups"))
            .arg("--backup-key-file")
            .arg(self.folder.join("backup-key"))
            .arg("--license-public-key")
            .arg(self.folder.join("license.pub"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(cannot_start)?)
            .stderr(log)
            .kill_on_drop(true);
        *replica.process.lock() = Some(command.spawn().map_err(cannot_start)?);
        Ok(())
    }

    /// Waits until all running replicas follow the same leader, and returns its position.
    pub(super) async fn wait_for_leader(&self) -> usize {
        wait_for("the replicas to elect a leader", async {
            loop {
                if let Some(at) = self.agreed_leader(&self.statuses().await) {
                    return at;
                }
                sleep(POLL).await;
            }
        })
        .await
    }

    /// The position of the leader, if all running replicas follow it.
    fn agreed_leader(&self, statuses: &[Option<ReplicaStatus>]) -> Option<usize> {
        let leads = |status: &ReplicaStatus| status.role() == Role::Leader;
        let at = statuses.iter().position(|status| status.as_ref().is_some_and(leads))?;
        let leader = statuses.get(at)?.as_ref()?;

        let follows = |status: &ReplicaStatus| status.leader == leader.id;
        for (status, replica) in statuses.iter().zip(&self.all) {
            if replica.process.lock().is_some() && !status.as_ref().is_some_and(follows) {
                return None;
            }
        }
        Some(at)
    }

    /// Waits until all replicas have applied all entries of the same log.
    pub(super) async fn wait_for_equal_index(&self) {
        wait_for("all replicas to catch up", async {
            while !have_equal_index(&self.statuses().await) {
                sleep(POLL).await;
            }
        })
        .await;
    }

    /// `None` for a replica that does not respond.
    pub(super) async fn statuses(&self) -> Vec<Option<ReplicaStatus>> {
        let statuses = self.clients().into_iter().map(|mut client| async move {
            Some(client.status(StatusRequest {}).await.ok()?.into_inner())
        });
        futures::future::join_all(statuses).await
    }

    /// Sends SIGKILL and waits for the exit of the process.
    pub(super) async fn kill(&self, at: usize) -> Result<(), Failure> {
        let Some(replica) = self.all.get(at) else { return Ok(()) };
        let Some(mut process) = replica.process.lock().take() else { return Ok(()) };
        let killed = process.kill().await;
        killed.map_err(|error| {
            Failure::new(format!("cannot kill {}", replica.name)).caused_by(&error)
        })
    }

    /// Waits for the processes, which get the terminal's SIGINT too, and kills them after a
    /// timeout.
    pub(super) async fn stop(mut self) {
        const GRACE: Duration = Duration::from_secs(10);
        let processes = self.all.iter_mut().filter_map(|it| it.process.get_mut().as_mut());
        drop(timeout(GRACE, futures::future::join_all(processes.map(Child::wait))).await);
        self.kill_all().await;
    }

    pub(super) async fn kill_all(&self) {
        for at in 0..self.all.len() {
            // A process that cannot be killed has exited.
            drop(self.kill(at).await);
        }
    }

    /// Watches the processes. Returns when one of them has exited, and is not restarted.
    pub(super) async fn supervise(&self, after_kill: AfterKill) -> Failure {
        loop {
            if let Err(failure) = self.check_processes(after_kill) {
                return failure;
            }
            sleep(POLL).await;
        }
    }

    fn check_processes(&self, after_kill: AfterKill) -> Result<(), Failure> {
        for (at, Replica { name, process, .. }) in self.all.iter().enumerate() {
            let exited = process.lock().as_mut().and_then(|process| process.try_wait().ok()?);
            let Some(status) = exited else { continue };

            let (Some(signal), AfterKill::Restart) = (status.signal(), after_kill) else {
                let what = format!("{name} exited unexpectedly ({status})");
                return Err(self.failure_with_logs(&what));
            };
            output::write_stderr_line(&format!(
                "{name} was killed by signal {signal}, restarting it"
            ));
            self.launch(at)?;
        }
        Ok(())
    }

    fn failure_with_logs(&self, what: &str) -> Failure {
        const LAST_LINES: usize = 3;
        let mut failure = Failure::new(what);
        for replica in &self.all {
            let log = muster_text::read(&self.folder.join(format!("{}.log", replica.name)));
            let log = log.unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            for line in lines.iter().skip(lines.len().saturating_sub(LAST_LINES)) {
                failure = failure.cause(format!("{}: {line}", replica.name));
            }
        }
        failure
    }
}

fn have_equal_index(statuses: &[Option<ReplicaStatus>]) -> bool {
    let Some(Some(first)) = statuses.first() else { return false };
    let has_same_log = |status: &ReplicaStatus| {
        status.applied_index == first.last_index && status.last_index == first.last_index
    };
    statuses.iter().all(|status| status.as_ref().is_some_and(has_same_log))
}

/// The gRPC ports of the replicas: from the documented one if it is free, otherwise lower ones,
/// which are below the kernel's ephemeral ports. The listener keeps other demos away from them,
/// also before the replicas listen.
fn reserve_ports() -> Result<([u16; 3], TcpListener), Failure> {
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port));
    let offsets = [0, OPS_PORT_OFFSET, LOGIN_PORT_OFFSET, IDENTITY_PORT_OFFSET, PEER_PORT_OFFSET];
    for shift in 0..300 {
        let first = GRPC_PORT - shift * 3 * PORT_DISTANCE;
        let ports = [first, first + PORT_DISTANCE, first + 2 * PORT_DISTANCE];
        if let Ok(reservation) = bind(first + RESERVATION_PORT_OFFSET)
            && ports.iter().all(|port| offsets.iter().all(|offset| bind(port + offset).is_ok()))
        {
            return Ok((ports, reservation));
        }
    }
    Err(Failure::new("too few free ports on 127.0.0.1"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demos_that_start_together_get_different_ports() {
        let (first, second) = (reserve_ports().unwrap(), reserve_ports().unwrap());
        assert!(first.0.iter().all(|port| !second.0.contains(port)), "{first:?} {second:?}");
    }
}
