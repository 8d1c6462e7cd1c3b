//! A group of real replicas on the loopback, each with its own data folder, ports and log.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use muster_proto::v1::Role;
use tempfile::TempDir;

use muster_state::level;

use super::authority::{Authority, code};
use super::client::Client;
use super::process::{Process, tail};
use super::{http, keys, ports, wait};

const TOKEN: &str = "a-token-that-all-replicas-of-the-tests-share";

/// Options of a group.
#[derive(Default, Clone)]
pub(crate) struct Setup {
    /// Mutual TLS between the replicas, with certificates of `muster tls init`.
    pub(crate) peer_tls: bool,
    /// TLS for clients, with certificates of `muster tls init`.
    pub(crate) api_tls: bool,
    /// Additional flags of `muster serve`.
    pub(crate) flags: Vec<String>,
    /// Additional environment variables of `muster serve`.
    pub(crate) env: Vec<(String, String)>,
}

impl Setup {
    pub(crate) fn with_flags(flags: &[&str]) -> Setup {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        Setup { flags, ..Setup::default() }
    }
}

pub(crate) struct Replicas {
    // Dropped before the folder: stops the processes, and prints their logs after a failure.
    members: Vec<Replica>,
    folder: TempDir,
    setup: Setup,
}

/// As an operator does before the start. A folder without its parent stays missing, like an unmounted share.
fn create_backup_folder(command: &Command) {
    let variable = command.get_envs().find(|(name, _)| *name == "MUSTER_BACKUP_TO");
    let mut folder = variable.and_then(|(_, value)| value?.to_str());
    let mut arguments = command.get_args().filter_map(std::ffi::OsStr::to_str);
    while let Some(argument) = arguments.next() {
        if argument == "--backup-to" {
            folder = arguments.next();
        } else {
            folder = argument.strip_prefix("--backup-to=").or(folder);
        }
    }
    if let Some(folder) =
        folder.filter(|folder| !folder.contains("://") && !folder.starts_with("/proc/"))
    {
        let base = command.get_current_dir().map_or_default(PathBuf::from);
        drop(fs::create_dir(base.join(folder)));
    }
}

pub(crate) struct Replica {
    pub(crate) name: String,
    pub(crate) grpc: u16,
    pub(crate) ops: u16,
    pub(crate) peer: u16,
    pub(crate) identity: u16,
    login: u16,
    data: PathBuf,
    process: Option<Process>,
}

impl Replicas {
    /// Starts `size` replicas and waits until all are ready.
    pub(crate) fn start(size: usize) -> Replicas {
        Replicas::start_with(size, Setup::default())
    }

    pub(crate) fn start_with(size: usize, setup: Setup) -> Replicas {
        let mut replicas = Replicas::prepare(size, setup);
        for at in 0..size {
            replicas.launch(at);
        }
        replicas.wait_ready();
        // A new group is ready a moment before its leader raises the feature level.
        let own_level = replicas.setup.env.iter().find(|(name, _)| name == LEVEL_VARIABLE);
        let level = own_level.map_or_else(level_of_new_groups, |(_, it)| it.parse().unwrap());
        for at in 0..size {
            let file = replicas.data_folder(at).join("incarnation");
            wait::until("the feature level", || {
                let format = format!("\"format\":{},", level.min(level::NEWEST));
                fs::read_to_string(&file).ok()?.contains(&format).then_some(())
            });
        }
        replicas
    }

    /// Starts replicas and activates a license. Returns them with a client of the first one.
    pub(crate) async fn start_licensed(size: usize) -> (Replicas, Client) {
        let replicas = Replicas::start(size);
        let client = replicas.client(0);
        client.activate(&code()).await.unwrap();
        (replicas, client)
    }

    /// Starts only the first replica, as a group of one that the others can join.
    pub(crate) fn start_first(size: usize, setup: Setup) -> Replicas {
        let mut replicas = Replicas::prepare(size, setup);
        let mut command = replicas.command_without_peers(0);
        replicas.launch_command(0, &mut command);
        replicas.wait_replica_ready(0);
        replicas
    }

    /// Creates folders, ports and certificates without starting a process.
    pub(crate) fn prepare(size: usize, setup: Setup) -> Replicas {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("token"), TOKEN).unwrap();
        fs::write(folder.path().join("license.pub"), Authority::trusted().public_key()).unwrap();
        let members = (0..size)
            .map(|at| Replica {
                name: format!("r{at}"),
                grpc: ports::free(),
                ops: ports::free(),
                peer: ports::free(),
                identity: ports::free(),
                login: ports::free(),
                data: folder.path().join(format!("data-{at}")),
                process: None,
            })
            .collect();
        let replicas = Replicas { members, folder, setup };
        if replicas.setup.peer_tls || replicas.setup.api_tls {
            replicas.make_certificates("tls");
        }
        replicas
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn replica(&self, at: usize) -> &Replica {
        &self.members[at]
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn data_folder(&self, at: usize) -> PathBuf {
        self.members[at].data.clone()
    }

    /// Sets the data folder for the next start.
    pub(crate) fn set_data_folder(&mut self, at: usize, data: PathBuf) {
        self.members[at].data = data;
    }

    /// Copies the data folder of a running replica as a snapshot of its disk would, and returns the copy.
    pub(crate) fn copy_data_folder(&mut self, at: usize, name: &str) -> PathBuf {
        let copy = self.folder.path().join(format!("{name}-{at}"));
        self.process(at).signal("-STOP");
        let copied = Command::new("cp").arg("-a").arg(self.data_folder(at)).arg(&copy).status();
        self.process(at).signal("-CONT");
        assert!(copied.unwrap().success());
        copy
    }

    pub(crate) fn login_port(&self, at: usize) -> u16 {
        self.members[at].login
    }

    /// Chooses another port for peers, used from the next start on.
    pub(crate) fn change_peer_port(&mut self, at: usize) {
        self.members[at].peer = ports::free();
    }

    pub(crate) fn log_path(&self, at: usize) -> PathBuf {
        self.folder.path().join(format!("log-{at}"))
    }

    /// The log of all starts of a replica.
    pub(crate) fn log_text(&self, at: usize) -> String {
        fs::read_to_string(self.log_path(at)).unwrap_or_default()
    }

    /// Waits for a log line that contains all these texts.
    pub(crate) fn wait_log_line(&self, at: usize, texts: &[&str]) {
        wait::until(&format!("a log line of replica {at} with {texts:?}"), || {
            let log = self.log_text(at);
            let is_found = log.lines().any(|line| texts.iter().all(|text| line.contains(text)));
            is_found.then_some(())
        });
    }

    pub(crate) fn metrics(&self, at: usize) -> String {
        http::get(self.members[at].ops, "/metrics").unwrap().body
    }

    /// The value of an integer metric; `name` includes its labels.
    pub(crate) fn metric(&self, at: usize, name: &str) -> Option<u64> {
        let metrics = http::get(self.members[at].ops, "/metrics")?.body;
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    }

    pub(crate) fn client(&self, at: usize) -> Client {
        Client::new(&self.address(at))
    }

    pub(crate) fn address(&self, at: usize) -> String {
        format!("http://127.0.0.1:{}", self.members[at].grpc)
    }

    /// The address in the format of pachctl.
    pub(crate) fn pachd_address(&self, at: usize) -> String {
        format!("grpc://127.0.0.1:{}", self.members[at].grpc)
    }

    /// The command that starts a replica.
    pub(crate) fn command(&self, at: usize) -> Command {
        let mut command = self.command_without_peers(at);
        if self.members.len() > 1 {
            command.args(["--initial-cluster", &self.initial_cluster()]);
            command.arg("--bootstrap-token-file").arg(self.folder.path().join("token"));
        }
        command
    }

    /// The command that starts a replica without a list of peers.
    pub(crate) fn command_without_peers(&self, at: usize) -> Command {
        let replica = &self.members[at];
        let mut command = muster();
        command
            .arg("serve")
            .arg("--data")
            .arg(self.data_folder(at))
            .args(["--name", &replica.name])
            .args(["--grpc-listen", &format!("127.0.0.1:{}", replica.grpc)])
            .args(["--ops-listen", &format!("127.0.0.1:{}", replica.ops)])
            .args(["--peer-listen", &format!("127.0.0.1:{}", replica.peer)])
            .args(["--identity-listen", &format!("127.0.0.1:{}", replica.identity)])
            // The default port belongs to the demo. A flag of the test overrides the variable.
            .env("MUSTER_LOGIN_LISTEN", format!("127.0.0.1:{}", replica.login))
            .arg("--license-public-key")
            .arg(self.folder.path().join("license.pub"));
        let tls = self.folder.path().join("tls").join(&replica.name);
        if self.setup.peer_tls {
            command.arg("--peer-ca").arg(tls.join("peer-ca.crt"));
            command.arg("--peer-cert").arg(tls.join("peer.crt"));
            command.arg("--peer-key").arg(tls.join("peer.key"));
        }
        if self.setup.api_tls {
            command.arg("--tls-cert").arg(tls.join("api.crt"));
            command.arg("--tls-key").arg(tls.join("api.key"));
        }
        command.args(&self.setup.flags);
        command.envs(self.setup.env.iter().cloned());
        command
    }

    pub(crate) fn initial_cluster(&self) -> String {
        let listed: Vec<String> = self
            .members
            .iter()
            .map(|replica| format!("{}=127.0.0.1:{}", replica.name, replica.peer))
            .collect();
        listed.join(",")
    }

    /// Starts a replica without waiting until it is ready.
    pub(crate) fn launch(&mut self, at: usize) {
        let mut command = self.command(at);
        self.launch_command(at, &mut command);
    }

    pub(crate) fn launch_command(&mut self, at: usize, command: &mut Command) {
        create_backup_folder(command);
        let log = self.log_path(at);
        let process = Process::spawn(&self.members[at].name, command, &log);
        self.members[at].process = Some(process);
    }

    /// Waits until every running replica is ready.
    pub(crate) fn wait_ready(&mut self) {
        for at in 0..self.members.len() {
            if self.members[at].process.is_some() {
                self.wait_replica_ready(at);
            }
        }
    }

    pub(crate) fn wait_replica_ready(&mut self, at: usize) {
        self.wait_readyz(at, |response| response.status == 200);
    }

    /// Waits until a replica is ready, or would be ready if it could decrypt the stored secrets.
    pub(crate) fn wait_replica_started(&mut self, at: usize) {
        let is_started = |response: &http::HttpResponse| {
            response.status == 200 || response.body.contains("stored secrets cannot be decrypted")
        };
        self.wait_readyz(at, is_started);
    }

    fn wait_readyz(&mut self, at: usize, is_right: impl Fn(&http::HttpResponse) -> bool) {
        let log = self.log_path(at);
        let replica = &mut self.members[at];
        wait::until(&format!("{} to be ready", replica.name), || {
            let ended = replica.process.as_mut().and_then(Process::exit_status);
            if let Some(status) = ended {
                panic!("{} exited with {status}:\n{}", replica.name, tail(&log, 40));
            }
            http::get(replica.ops, "/readyz").filter(|response| is_right(response))
        });
    }

    pub(crate) fn is_running(&self, at: usize) -> bool {
        self.members[at].process.is_some()
    }

    pub(crate) fn process(&mut self, at: usize) -> &mut Process {
        self.members[at].process.as_mut().unwrap()
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self, at: usize) {
        never_repeat();
        if let Some(mut process) = self.members[at].process.take() {
            process.kill();
        }
    }

    /// Sends SIGTERM and waits for the exit.
    pub(crate) fn terminate(&mut self, at: usize) -> ExitStatus {
        never_repeat();
        let mut process = self.members[at].process.take().unwrap();
        process.terminate()
    }

    pub(crate) fn wait_exit(&mut self, at: usize) -> ExitStatus {
        let mut process = self.members[at].process.take().unwrap();
        process.wait()
    }

    /// Replaces a replica with a new group of one, which it restores with these flags into a new folder.
    pub(crate) fn restore(&mut self, at: usize, flags: &[&str]) {
        self.kill(at);
        let folder = tempfile::tempdir_in(self.folder.path()).unwrap().keep();
        self.set_data_folder(at, folder.join("restored"));
        let mut command = self.command_without_peers(at);
        self.launch_command(at, command.args(flags));
        self.wait_replica_ready(at);
    }

    pub(crate) fn restart(&mut self, at: usize) {
        self.kill(at);
        self.launch(at);
        self.wait_replica_ready(at);
    }

    /// Waits for a leader.
    pub(crate) async fn leader(&self) -> usize {
        wait::until_ok("a leader", || async {
            for at in 0..self.len() {
                if !self.is_running(at) {
                    continue;
                }
                if let Ok(status) = self.client(at).status().await
                    && status.role() == Role::Leader
                {
                    return Ok(at);
                }
            }
            Err("no leader")
        })
        .await
    }

    /// A running follower.
    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.len()).find(|at| *at != leader && self.is_running(*at)).unwrap()
    }

    /// Waits until all running replicas have applied the same index, and returns it.
    pub(crate) async fn wait_same_index(&self) -> u64 {
        never_repeat();
        wait::until_ok("the same applied index on all replicas", || async {
            let mut applied = Vec::new();
            for at in (0..self.len()).filter(|at| self.is_running(*at)) {
                let status = self.client(at).status().await.map_err(|e| e.to_string())?;
                applied.push(status.applied_index);
            }
            let first = applied.first().copied().unwrap_or_default();
            if applied.iter().all(|index| *index == first) {
                Ok(first)
            } else {
                Err(format!("applied {applied:?}"))
            }
        })
        .await
    }

    /// Index and digest of each replica's state, once all have applied the same entries.
    pub(crate) async fn state_digests(&self) -> Vec<(u64, u32)> {
        wait::until_ok("snapshots of the same index", || async {
            self.wait_same_index().await;
            // All at the same time: each request is audited, which appends a log entry.
            let saved = (0..self.len()).map(async |at| {
                let saved = self.client(at).save_snapshot().await.map_err(|e| e.to_string())?;
                let found = muster_cluster::snapshot::inspect(Path::new(&saved.path)).unwrap();
                Ok::<_, String>((found.meta.index, found.meta.digest))
            });
            let digests = futures::future::try_join_all(saved).await?;
            let is_level = digests.windows(2).all(|pair| pair[0].0 == pair[1].0);
            if is_level { Ok(digests) } else { Err(format!("{digests:?}")) }
        })
        .await
    }

    /// Creates a CA and certificates for all replicas in a subfolder.
    pub(crate) fn make_certificates(&self, folder: &str) {
        let mut command = muster();
        command.args(["tls", "init", "--out"]).arg(self.folder.path().join(folder));
        for replica in &self.members {
            command.arg("--replica").arg(format!("{}=127.0.0.1,localhost", replica.name));
        }
        let made = command.output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
}

/// The line by which `tests/runner` knows that a failure may be a lost write or unequal states.
pub(crate) const NEVER_REPEAT: &str = "this test checks consistency, and is never repeated";

fn never_repeat() {
    eprintln!("{NEVER_REPEAT}");
}

/// The binary under test, with a clean environment.
pub(crate) fn muster() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_muster"));
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    // No load balancer has to notice a shutdown.
    command.env("MUSTER_DRAIN_DELAY", "0s");
    command.env("MUSTER_TEST_SIGNING_KEYS", keys::DIRECTORY);
    if level_of_new_groups() != level::NEWEST {
        command.envs(deferred_at(level_of_new_groups()));
    }
    command
}

/// The suite `deferred` sets the variable to the level of the previous release.
#[expect(
    clippy::disallowed_methods,
    reason = "the variable belongs to the tests, and is no setting of Muster"
)]
pub(crate) fn level_of_new_groups() -> u32 {
    std::env::var(LEVEL_VARIABLE).map_or(level::NEWEST, |level| level.parse().unwrap())
}

/// The environment of replicas whose new group stays at this feature level, as in a deferred upgrade.
pub(crate) fn deferred_at(level: u32) -> Vec<(String, String)> {
    vec![starting_at(level), ("MUSTER_DEFER_FINALIZATION".to_owned(), "true".to_owned())]
}

/// The log does not record this first level. So every process that replays the log from its start
/// needs the variable, or it applies the first entries by other rules.
pub(crate) fn starting_at(level: u32) -> (String, String) {
    (LEVEL_VARIABLE.to_owned(), level.to_string())
}

const LEVEL_VARIABLE: &str = "MUSTER_TEST_FEATURE_LEVEL";

/// Whether the suite `deferred` runs this test at the previous feature level.
pub(crate) fn is_deferred() -> bool {
    std::env::var_os(LEVEL_VARIABLE).is_some()
}
