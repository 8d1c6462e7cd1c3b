//! Shows with the real commands and agents that one command enrolls a cluster, and that one command
//! removes a user from all managed clusters.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use muster_cli::output;
use muster_cli::output::Failure;
use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::identity_v2::{
    GetIdentityServerConfigRequest, SetIdentityServerConfigRequest,
};
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{DescribeRequest, UnlockUserRequest};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::example_fleet::TEAM;
use super::replicas::{Replicas, RootChannel};
use super::setup::retry_on_replicas;
use super::stand_in::StandIn;
use super::{RETRY_PAUSE, config_text, print_step, storage_failure, write_secret};

const REGIONS: [&str; 2] = ["eu", "us"];
const USER: &str = "ada@example.com";
/// Longer than a lock waits for its confirmations.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The clusters and their agents run until this value is dropped.
pub(super) struct ManagementDemo {
    agents: Vec<Child>,
    clusters: Vec<(String, StandIn)>,
    /// The working directory of the commands. New in each run, as the stand-ins are.
    folder: TempDir,
    root_token_file: PathBuf,
    /// The addresses of all replicas, separated by commas.
    addresses: String,
    issuer: String,
    channels: Vec<RootChannel>,
    started: Instant,
}

#[derive(Clone, Copy)]
enum TokenState {
    Valid,
    Revoked,
}

fn failure() -> Failure {
    Failure::new("cannot show an enrollment and a lock")
}

fn io_failure(error: &io::Error) -> Failure {
    failure().caused_by(error)
}

impl ManagementDemo {
    pub(super) fn new(replicas: &Replicas, data: &Path) -> Result<ManagementDemo, Failure> {
        let cannot = |error: io::Error| storage_failure(data, &error);
        let absolute = std::path::absolute(data).map_err(cannot)?;
        let folder = tempfile::Builder::new().prefix("enrollment-").tempdir_in(&absolute);
        Ok(ManagementDemo {
            agents: Vec::new(),
            clusters: Vec::new(),
            folder: folder.map_err(cannot)?,
            root_token_file: absolute.join("root-token"),
            addresses: replicas.addresses().collect::<Vec<_>>().join(","),
            issuer: replicas.login_url(),
            channels: replicas.channels().collect(),
            started: Instant::now(),
        })
    }

    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let shown = timeout(TIMEOUT, self.show()).await;
        shown.unwrap_or_else(|_| Err(failure().cause("it did not end in time")))
    }

    async fn show(&mut self) -> Result<(), Failure> {
        self.prepare().await?;
        drop(output::data(
            "\nOne command enrolls a cluster, and one removes a user from all managed clusters.\n\
             Commands and agents are real. Each cluster is a small stand-in for pachd 2.12:\n",
        ));

        self.started = Instant::now();
        for region in REGIONS {
            self.enroll(region).await?;
        }

        let mut configs = Vec::new();
        for (id, pachd) in &self.clusters {
            self.wait_for_agent(id).await?;
            let config = self.folder.path().join(format!("{id}.json"));
            let text = config_text(&pachd.address, &pachd.sign_in(&format!("user:{USER}")));
            write_secret(&config, &text).map_err(|error| io_failure(&error))?;
            self.try_token(&format!("{USER} has a token of {id}"), &config, TokenState::Valid)
                .await?;
            configs.push((id, config));
        }

        // The simulated clusters have no agent.
        let lock = format!("auth lock {USER} --ignore-unmanaged");
        let shown = self.succeed(&lock).await?;
        let summary = shown.lines().take_while(|line| !line.is_empty());
        self.print(&format!("an administrator runs: muster {lock}"), summary);
        for (id, config) in configs {
            self.try_token(&format!("{id} refuses the token"), &config, TokenState::Revoked)
                .await?;
        }
        Ok(())
    }

    /// Gives the identity provider an issuer unless it has one, and ends the lock of an earlier run.
    async fn prepare(&self) -> Result<(), Failure> {
        retry_on_replicas("prepare the enrollment", None, self.channels.clone(), async |channel| {
            let mut identity = IdentityClient::new(channel.clone());
            let found =
                identity.get_identity_server_config(GetIdentityServerConfigRequest {}).await?;
            let mut config = found.into_inner().config.unwrap_or_default();
            if config.issuer.is_empty() {
                config.issuer.clone_from(&self.issuer);
                let request = SetIdentityServerConfigRequest { config: Some(config) };
                identity.set_identity_server_config(request).await?;
            }
            let request = UnlockUserRequest { user: USER.to_owned() };
            ManagementClient::new(channel).unlock_user(request).await.map(drop)
        })
        .await
    }

    async fn enroll(&mut self, region: &str) -> Result<(), Failure> {
        let id = format!("lab-{region}");
        let pachd = StandIn::start(format!("stand-in-{id}")).await.map_err(|it| io_failure(&it))?;
        let cluster = format!("--cluster {}", pachd.address);
        let enroll =
            format!("fleet enroll {id} {cluster} --region {region} --label {TEAM}=lab --yes");
        let shown = self.succeed(&enroll).await?;
        // The plan is the same for both clusters.
        let is_plan = |line: &str| self.clusters.is_empty() && line.starts_with("  ");
        let lines = shown.lines().take_while(|line| !line.starts_with("Its root token"));
        let lines = lines.filter(|line| is_plan(line) || line.ends_with("is enrolled"));
        self.print(&format!("an administrator runs: muster {enroll}"), lines.map(str::trim));

        let credentials = format!("agent --credentials muster-{id}/credentials.json {cluster}");
        let agent = format!("{credentials} --record muster-{id}/record.json --listen 127.0.0.1:0");
        let start = || {
            let log = File::create(self.folder.path().join(format!("agent-{id}.log")))?;
            self.muster(&agent)?.stdout(log.try_clone()?).stderr(log).spawn()
        };
        let child = start().map_err(|error| io_failure(&error))?;
        self.print(&format!("its agent starts: muster {credentials} …"), []);
        self.agents.push(child);
        self.clusters.push((id, pachd));
        Ok(())
    }

    /// Waits until the agent has applied all locks. A lock of an earlier run would otherwise revoke
    /// the new tokens.
    async fn wait_for_agent(&self, id: &str) -> Result<(), Failure> {
        loop {
            let channels = self.channels.clone();
            let found =
                retry_on_replicas("describe the cluster", None, channels, async |channel| {
                    let request = DescribeRequest { id: id.to_owned() };
                    Ok(FleetClient::new(channel).describe(request).await?.into_inner().cluster)
                });
            if found.await?.and_then(|it| it.management).is_some_and(|it| it.locks_applied) {
                return Ok(());
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Asks the cluster of a config file who the user is, and fails unless it answers as expected.
    async fn try_token(
        &self,
        what: &str,
        config: &Path,
        expected: TokenState,
    ) -> Result<(), Failure> {
        let run = async { self.muster("auth whoami")?.env("PACH_CONFIG", config).output().await };
        let ran = run.await.map_err(|error: io::Error| io_failure(&error))?;
        let text =
            String::from_utf8_lossy(if ran.status.success() { &ran.stdout } else { &ran.stderr });

        let is_as_expected = match expected {
            TokenState::Valid => ran.status.success(),
            TokenState::Revoked => !ran.status.success() && text.contains("try logging in"),
        };
        if !is_as_expected {
            return Err(failure().cause(format!("expected that {what}")).cause(text.trim()));
        }
        self.print(&format!("{what}: muster auth whoami"), text.lines().take(1));
        Ok(())
    }

    /// Runs a command as the administrator, and returns its standard output.
    async fn succeed(&self, line: &str) -> Result<String, Failure> {
        let run = async {
            let mut command = self.muster(line)?;
            command.env("MUSTER_ADDRESS", &self.addresses);
            command.env("MUSTER_TOKEN_FILE", &self.root_token_file).output().await
        };
        let Output { status, stdout, stderr } =
            run.await.map_err(|error: io::Error| io_failure(&error))?;
        if !status.success() {
            let error = String::from_utf8_lossy(&stderr);
            let failure = failure().cause(format!("muster {line}"));
            return Err(error.lines().map(str::trim).fold(failure, Failure::cause));
        }
        Ok(String::from_utf8_lossy(&stdout).into_owned())
    }

    /// A command that knows nothing of the user's configuration.
    fn muster(&self, line: &str) -> io::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(line.split(' ')).env_clear().env("HOME", self.folder.path());
        command.current_dir(self.folder.path()).stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }

    fn print<'a>(&self, step: &'a str, output: impl IntoIterator<Item = &'a str>) {
        print_step(self.started, &[step].into_iter().chain(output).collect::<Vec<_>>());
    }
}
