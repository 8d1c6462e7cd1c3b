//! The replicas of the tested group: starting, stopping and status.

use std::fs::{self, File, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use muster_proto::v1::replica_client::ReplicaClient;
use muster_proto::v1::{
    ReplicaStatus, Role, SaveSnapshotRequest, StatusRequest, TransferLeaderRequest,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Endpoint;

use super::auth::{self, RootConnection};
use super::capabilities::Capabilities;
use super::cgroups::Cgroup;
use super::environment::{Environment, path_text};
use super::subprocess::run_program;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Replicas {
    pub(super) environment: Environment,
    binary: PathBuf,
    faketime: Option<PathBuf>,
    /// Flags that only some versions of the binary support.
    flags: Vec<String>,
    /// One per slot of the environment, also for replicas that have not joined.
    processes: Vec<ReplicaProcess>,
    /// Number of replicas in the group, which are always the first ones.
    group_size: Arc<AtomicUsize>,
}

struct ReplicaProcess {
    child: Option<Child>,
    started_at: Instant,
    cgroup: Cgroup,
    connection: RootConnection,
    /// The file with its join token, and the address of the replica through which it joined.
    joined_with: Option<(PathBuf, String)>,
    /// Replaces the binary of the group.
    binary: Option<PathBuf>,
    /// Further environment variables.
    variables: Vec<(&'static str, String)>,
    /// The replica whose name, certificate and settings it has.
    copy_of: Option<usize>,
}

/// An unexpected exit.
#[derive(Clone, Debug)]
pub(super) struct UnexpectedExit {
    pub(super) replica: usize,
    pub(super) status: ExitStatus,
}

impl Replicas {
    /// Creates keys, certificates and connections. Starts no process.
    pub(super) fn prepare(
        stage: Environment,
        binary: &Path,
        abilities: &Capabilities,
    ) -> Result<Replicas, String> {
        let say = |line: &[&str]| run_program(line).map_err(|error| error.to_string());
        let muster = path_text(binary);
        let folder = stage.folder.clone();
        fs::write(folder.join("token"), &stage.name).map_err(|error| error.to_string())?;
        let license = path_text(&folder.join("license"));
        say(&[&muster, "license", "keygen", "--out", &license, "--bits", "2048"])?;

        let tls = path_text(&folder.join("tls"));
        let mut line = vec![muster, "tls".into(), "init".into(), "--out".into(), tls];
        for at in 0..stage.max_replicas() {
            line.extend(["--replica".into(), format!("r{at}={},localhost", stage.host(at))]);
        }
        say(&line.iter().map(String::as_str).collect::<Vec<_>>())?;

        let mut members = Vec::new();
        for at in 0..stage.max_replicas() {
            set_clock(&stage, at, 0)?;
            let line = auth::root_connection(endpoint(&stage, at)?.connect_lazy());
            let cgroup = Cgroup::create(format!("{}-r{at}", stage.name));
            members.push(ReplicaProcess {
                child: None,
                started_at: Instant::now(),
                cgroup,
                connection: line,
                joined_with: None,
                binary: None,
                variables: Vec::new(),
                copy_of: None,
            });
        }
        let faketime = abilities.faketime.clone();

        // The clients also send wrong secrets, which must not be rate-limited. They change the
        // replica without the delay for load balancers.
        let help = say(&[&path_text(binary), "serve", "--help"])?;
        let flags = ["--no-rate-limits", "--drain-delay=0s"].iter();
        let flags = flags.filter(|flag| flag.split('=').next().is_some_and(|it| help.contains(it)));
        let flags = flags.map(|flag| (*flag).to_owned()).collect();

        let current = Arc::new(AtomicUsize::new(stage.initial_replicas));
        Ok(Replicas {
            environment: stage,
            binary: binary.to_owned(),
            faketime,
            flags,
            processes: members,
            group_size: current,
        })
    }

    pub(super) fn len(&self) -> usize {
        self.group_size.load(Ordering::Relaxed)
    }

    pub(super) fn capacity(&self) -> usize {
        self.processes.len()
    }

    pub(super) fn resize(&self, count: usize) {
        self.group_size.store(count.min(self.processes.len()), Ordering::Relaxed);
    }

    /// The number of replicas in the group, shared with the clients.
    pub(super) fn group_size(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.group_size)
    }

    pub(super) fn binary(&self) -> &Path {
        &self.binary
    }

    pub(super) fn connection(&self, at: usize) -> Option<RootConnection> {
        self.processes.get(at).map(|member| member.connection.clone())
    }

    pub(super) fn cgroup(&self, at: usize) -> Option<&Cgroup> {
        self.processes.get(at).map(|member| &member.cgroup)
    }

    pub(super) fn log_file(&self, at: usize) -> PathBuf {
        self.environment.folder.join(format!("r{at}.log"))
    }

    /// Sets the binary and further environment variables for the next start of a replica.
    pub(super) fn configure(
        &mut self,
        at: usize,
        binary: Option<PathBuf>,
        variables: Vec<(&'static str, String)>,
    ) {
        if let Some(process) = self.processes.get_mut(at) {
            process.binary = binary;
            process.variables = variables;
        }
    }

    /// Lets the next starts in a spare slot pass for another replica.
    pub(super) fn set_original(&mut self, at: usize, original: Option<usize>) {
        if let Some(process) = self.processes.get_mut(at) {
            process.copy_of = original;
        }
    }

    /// Starts a replica unless it is running.
    pub(super) fn start(&mut self, at: usize) -> Result<(), String> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_file(at))
            .map_err(|error| error.to_string())?;
        let mut command = self.command(at);
        let output: File = log.try_clone().map_err(|error| error.to_string())?;
        command.stdin(Stdio::null()).stdout(output).stderr(log).process_group(0);
        let Some(member) = self.processes.get_mut(at) else { return Ok(()) };
        if member.child.is_some() {
            return Ok(());
        }
        let child = command.spawn().map_err(|error| format!("cannot start r{at}: {error}"))?;
        member.cgroup.add_process(child.id());
        member.child = Some(child);
        member.started_at = Instant::now();
        Ok(())
    }

    /// Starts a replica that joins through a running one, with the token in a file.
    pub(super) fn start_joining(&mut self, at: usize, token: PathBuf) -> Result<(), String> {
        let through = (0..self.capacity()).find(|other| *other != at && self.is_running(*other));
        let through = through.ok_or("no running replica to join through")?;
        let address = self.environment.address(through, 0);
        if let Some(member) = self.processes.get_mut(at) {
            member.joined_with = Some((token, address));
        }
        self.start(at)
    }

    /// The exit status of a replica that was expected to exit.
    pub(super) fn take_exit_status(&mut self, at: usize) -> Option<ExitStatus> {
        let member = self.processes.get_mut(at)?;
        let status = member.child.as_mut()?.try_wait().ok()??;
        member.child = None;
        Some(status)
    }

    fn command(&self, at: usize) -> Command {
        let stage = &self.environment;
        let folder = &stage.folder;
        let mut line = stage.enter_replica_namespace(at);
        let process = self.processes.get(at);
        line.push(path_text(process.and_then(|it| it.binary.as_ref()).unwrap_or(&self.binary)));
        let mut words = line.into_iter();
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs(process.iter().flat_map(|it| it.variables.iter().cloned()));

        if let Some(library) = &self.faketime {
            command
                .env("LD_PRELOAD", library)
                .env("FAKETIME_TIMESTAMP_FILE", clock_file(stage, at))
                .env("FAKETIME_CACHE_DURATION", "1")
                .env("DONT_FAKE_MONOTONIC", "1");
        }

        let peers: Vec<_> = (0..stage.initial_replicas)
            .map(|at| format!("r{at}={}", stage.address(at, 2)))
            .collect();
        let original = process.and_then(|it| it.copy_of).unwrap_or(at);
        let name = format!("r{original}");
        let tls = folder.join("tls").join(&name);
        command
            .arg("serve")
            .arg("--data")
            .arg(stage.data(at))
            .args(["--name", &name, "--insecure", "--log-level", "info"])
            .args(["--grpc-listen", &stage.address(at, 0)])
            .args(["--ops-listen", &stage.address(at, 1)])
            .args(["--peer-listen", &stage.address(at, 2)])
            .args(["--snapshot-entries", "2000", "--promote-after", "2s", "--replace-after", "5s"])
            .args(&self.flags)
            .arg("--license-public-key")
            .arg(folder.join("license.pub"))
            .arg("--peer-ca")
            .arg(tls.join("peer-ca.crt"))
            .arg("--peer-cert")
            .arg(tls.join("peer.crt"))
            .arg("--peer-key")
            .arg(tls.join("peer.key"));

        match self.processes.get(original).and_then(|member| member.joined_with.as_ref()) {
            Some((token, through)) => {
                command.args(["--join", through, "--join-token-file"]).arg(token)
            }
            None => command
                .args(["--initial-cluster", &peers.join(","), "--bootstrap-token-file"])
                .arg(folder.join("token")),
        };
        command
    }

    pub(super) fn is_running(&self, at: usize) -> bool {
        self.processes.get(at).is_some_and(|member| member.child.is_some())
    }

    pub(super) fn process_and_uptime(&self, at: usize) -> Option<(u32, Duration)> {
        let member = self.processes.get(at)?;
        Some((member.child.as_ref()?.id(), member.started_at.elapsed()))
    }

    /// Sends SIGKILL.
    pub(super) fn kill(&mut self, at: usize) {
        let Some(mut child) = self.processes.get_mut(at).and_then(|member| member.child.take())
        else {
            return;
        };
        let _dead = child.kill();
        let _reaped = child.wait();
    }

    pub(super) fn signal(&self, at: usize, signal: &str) -> Result<(), String> {
        let child = self.processes.get(at).and_then(|member| member.child.as_ref());
        let Some(child) = child else { return Ok(()) };
        let sent = run_program(&["kill", &format!("-{signal}"), &child.id().to_string()]);
        sent.map(drop).map_err(|error| error.to_string())
    }

    /// Sends SIGTERM and returns the exit status.
    pub(super) async fn terminate(&mut self, at: usize) -> Result<ExitStatus, String> {
        self.signal(at, "TERM")?;
        let until = Instant::now() + Duration::from_secs(30);
        while Instant::now() < until {
            let child = self.processes.get_mut(at).and_then(|member| member.child.as_mut());
            let Some(child) = child else { break };
            if let Ok(Some(status)) = child.try_wait() {
                if let Some(member) = self.processes.get_mut(at) {
                    member.child = None;
                }
                return Ok(status);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("r{at} did not exit within 30 s of SIGTERM"))
    }

    /// Unexpected exits since the last call.
    pub(super) fn take_unexpected_exits(&mut self) -> Vec<UnexpectedExit> {
        let mut ended = Vec::new();
        for (at, member) in self.processes.iter_mut().enumerate() {
            if let Some(child) = &mut member.child
                && let Ok(Some(status)) = child.try_wait()
            {
                member.child = None;
                ended.push(UnexpectedExit { replica: at, status });
            }
        }
        ended
    }

    pub(super) async fn status(&self, at: usize) -> Option<ReplicaStatus> {
        let line = self.connection(at)?;
        if !self.is_running(at) {
            return None;
        }

        let call = async move { ReplicaClient::new(line).status(StatusRequest {}).await };
        Some(timeout(STATUS_TIMEOUT, call).await.ok()?.ok()?.into_inner())
    }

    /// The leader with the highest term.
    pub(super) async fn leader(&self) -> Option<usize> {
        let mut found: Option<(u64, usize)> = None;
        for at in 0..self.capacity() {
            if let Some(status) = self.status(at).await
                && status.role() == Role::Leader
            {
                found = found.max(Some((status.term, at)));
            }
        }
        found.map(|(_, at)| at)
    }

    pub(super) async fn await_leader(&self, timeout: Duration) -> Result<usize, String> {
        let until = Instant::now() + timeout;
        while Instant::now() < until {
            if let Some(at) = self.leader().await {
                return Ok(at);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("no leader was elected within {timeout:?}"))
    }

    /// Waits until all replicas run and know the leader, and their applied indexes differ by at
    /// most `lag`.
    pub(super) async fn await_catch_up(&self, lag: u64, timeout: Duration) -> Result<(), String> {
        let until = Instant::now() + timeout;
        let mut last = String::new();
        while Instant::now() < until {
            let mut applied = Vec::new();
            for at in 0..self.len() {
                match self.status(at).await {
                    Some(status) if !status.leader.is_empty() => applied.push(status.applied_index),
                    other => {
                        last = format!(
                            "r{at} without a leader: {:?}",
                            other.map(|status| status.role())
                        );
                    }
                }
            }

            if applied.len() == self.len() {
                if let Some(low) = applied.iter().min()
                    && let Some(high) = applied.iter().max()
                    && high - low <= lag
                {
                    return Ok(());
                }
                last = format!("applied {applied:?}");
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("the replicas did not catch up within {timeout:?}: {last}"))
    }

    /// Transfers the leadership to the most advanced follower.
    pub(super) async fn transfer_leadership(&self, leader: usize) -> Result<(), String> {
        let Some(line) = self.connection(leader) else { return Ok(()) };
        let request = TransferLeaderRequest::default();
        let call = async move { ReplicaClient::new(line).transfer_leader(request).await };
        match timeout(Duration::from_secs(10), call).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(format!("cannot transfer leadership: {status}")),
            Err(_) => Err("cannot transfer leadership: timeout".into()),
        }
    }

    /// Saves a snapshot and reads it from the disk. Returns its path, its index and the digest of
    /// the state.
    pub(super) async fn save_snapshot(&self, at: usize) -> Result<(String, (u64, u32)), String> {
        let Some(line) = self.connection(at) else { return Err("no such replica".into()) };
        let path = save_snapshot(line).await?;
        let found = muster_cluster::snapshot::inspect(Path::new(&path));
        let found = found.map_err(|error| format!("{path}: {error}"))?;
        Ok((path, (found.meta.index, found.meta.digest)))
    }

    /// Log lines of panics.
    pub(super) fn panics(&self) -> Vec<String> {
        let mut found = Vec::new();
        for at in 0..self.capacity() {
            let log = fs::read_to_string(self.log_file(at)).unwrap_or_default();
            let lines = log.lines().filter(|line| line.contains("panicked"));
            found.extend(lines.map(|line| format!("r{at}: {line}")));
        }
        found
    }
}

/// Saves a snapshot and returns its path.
pub(super) async fn save_snapshot(line: RootConnection) -> Result<String, String> {
    let call = async move { ReplicaClient::new(line).save_snapshot(SaveSnapshotRequest {}).await };
    let saved = timeout(Duration::from_secs(20), call)
        .await
        .map_err(|_| "saving a snapshot took more than 20 s".to_owned())?;
    Ok(saved.map_err(|status| status.to_string())?.into_inner().path)
}

/// Sets the offset of a replica's wall clock, seconds.
pub(super) fn set_clock(stage: &Environment, at: usize, seconds: i64) -> Result<(), String> {
    fs::write(clock_file(stage, at), format!("{seconds:+}\n")).map_err(|error| error.to_string())
}

fn clock_file(stage: &Environment, at: usize) -> PathBuf {
    stage.folder.join(format!("r{at}.clock"))
}

fn endpoint(stage: &Environment, at: usize) -> Result<Endpoint, String> {
    let endpoint = Endpoint::from_shared(format!("http://{}", stage.address(at, 0)));
    Ok(endpoint.map_err(|error| error.to_string())?.connect_timeout(Duration::from_millis(500)))
}
