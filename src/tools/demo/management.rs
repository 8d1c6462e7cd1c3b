//! Shows with the real commands and agents that clusters enroll with a token, that a user signs in
//! to them through Muster, and that she loses that access when she leaves the company.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use muster_base::secrets::entropy;
use muster_cli::output::Failure;
use muster_pachyderm::identity_v2::api_client::ApiClient as IdentityClient;
use muster_pachyderm::identity_v2::{
    CreateIdpConnectorRequest, IdpConnector, ListIdpConnectorsRequest, UpdateIdpConnectorRequest,
};
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{ListRequest, UnlockUserRequest};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use super::company::{CONNECTOR, Company, Employee, Employment, RESEARCH};
use super::example_fleet::{COMMANDS, ExampleCluster, FAILING, LAB, OTHERS, TEAM};
use super::replicas::{Replicas, RootChannel};
use super::setup::retry_on_replicas;
use super::stand_in::StandIn;
use super::story::{Chapter, Verbosity};
use super::waiting::{retry, wait_for};
use super::{RETRY_PAUSE, storage_failure, write_config, write_secret};

const LEAVER: Employee = Employee::Ada;

/// The provider, the clusters and their agents run until this value is dropped.
pub(super) struct ManagementDemo {
    pub(super) company: Company,
    /// The clusters of the story.
    clusters: Vec<ManagedCluster>,
    other_clusters: Vec<ManagedCluster>,
    /// The working directory of the commands. New in each run, as the stand-ins are.
    folder: TempDir,
    /// The configuration of the administrator's commands.
    config: PathBuf,
    /// The addresses of all replicas, separated by commas.
    addresses: String,
    issuer: String,
    redirect: String,
    channels: Vec<RootChannel>,
}

struct ManagedCluster {
    id: String,
    pachd: StandIn,
    agent: Mutex<Child>,
    agent_log: PathBuf,
}

impl ManagedCluster {
    /// Fails if the agent has exited, because waiting for it would never end.
    fn check_agent(&self) -> Result<(), Failure> {
        let Ok(Some(status)) = self.agent.lock().try_wait() else { return Ok(()) };
        let log = muster_text::read(&self.agent_log).unwrap_or_default();
        Err(failure()
            .cause(format!("the agent of {} exited unexpectedly ({status})", self.id))
            .cause(log.lines().last().unwrap_or_default()))
    }

    /// Returns a token of this cluster, or none if the provider refuses the user.
    async fn sign_in(&self, employee: Employee) -> Result<Option<String>, Failure> {
        let what = format!("{} to sign in to {}", employee.email(), self.id);
        retry(&what, || async { self.pachd.sign_in(&mut employee.browser()?).await }).await
    }
}

fn failure() -> Failure {
    Failure::new("cannot show an enrollment and a lock")
}

fn io_failure(error: &io::Error) -> Failure {
    failure().caused_by(error)
}

impl ManagementDemo {
    pub(super) async fn new(replicas: &Replicas, data: &Path) -> Result<ManagementDemo, Failure> {
        let cannot = |error: io::Error| storage_failure(data, &error);
        let absolute = std::path::absolute(data).map_err(cannot)?;
        let folder = tempfile::Builder::new().prefix("enrollment-").tempdir_in(&absolute);
        let folder = folder.map_err(cannot)?;
        Ok(ManagementDemo {
            company: Company::start(&replicas.issuer(), replicas.redirect_uri()).await?,
            clusters: Vec::new(),
            other_clusters: Vec::new(),
            config: write_config(folder.path(), replicas).map_err(cannot)?,
            folder,
            addresses: replicas.addresses().collect::<Vec<_>>().join(","),
            issuer: replicas.issuer(),
            redirect: replicas.redirect_uri(),
            channels: replicas.channels().collect(),
        })
    }

    /// Sets up the login, and enrolls clusters that are no part of the story. Prints nothing.
    pub(super) async fn prepare(&mut self, examples: &[ExampleCluster]) -> Result<(), Failure> {
        self.delete_earlier_clusters().await?;
        self.set_up_login().await?;
        if examples.is_empty() { Ok(()) } else { self.populate(examples).await }
    }

    /// The stand-ins of an earlier run are gone, and their agents would be waited for.
    async fn delete_earlier_clusters(&self) -> Result<(), Failure> {
        for id in self.succeed("cluster list -o name").await?.lines() {
            if LAB.iter().chain(&OTHERS).any(|example| example.id == id) {
                self.succeed(&format!("cluster delete {id} --yes")).await?;
            }
        }
        Ok(())
    }

    async fn populate(&mut self, examples: &[ExampleCluster]) -> Result<(), Failure> {
        for example in examples {
            let cluster = self.enroll(*example, None).await?;
            if cluster.id == FAILING {
                cluster.pachd.fail_storage_after_first_write();
            }
            self.other_clusters.push(cluster);
        }

        for (cluster, example) in self.other_clusters.iter().zip(examples) {
            self.wait_for_agent(cluster).await?;
            for employee in Employee::ALL.into_iter().filter(|it| it.group() == example.team) {
                cluster.sign_in(employee).await?;
            }
        }
        for line in COMMANDS {
            self.succeed(line).await?;
        }
        Ok(())
    }

    pub(super) async fn run(&mut self, verbosity: Verbosity) -> Result<(), Failure> {
        let heading = "A user leaves (with stand-ins for pachd and the identity provider)";
        let chapter = Chapter::begin(verbosity, heading);

        for example in LAB {
            let cluster = self.enroll(example, Some(&chapter)).await?;
            self.clusters.push(cluster);
        }
        for cluster in &self.clusters {
            self.wait_for_agent(cluster).await?;
        }
        let ids: Vec<&str> = self.clusters.iter().map(|cluster| cluster.id.as_str()).collect();
        chapter.step(&format!("the agents of {} have enrolled with a token", ids.join(" and ")));

        let colleague_tokens = self.sign_in_everywhere(Employee::Grace).await?;
        let leaver_tokens = self.sign_in_everywhere(LEAVER).await?;
        chapter.step(&format!("{} signs in to both clusters through Muster", LEAVER.email()));

        for cluster in &self.clusters {
            cluster.pachd.work_as(&LEAVER.email());
        }
        self.succeed("access list --refresh --managed").await?;

        retry("a SCIM request", || self.company.provision(LEAVER, Employment::Ended)).await?;
        chapter
            .step("the identity provider deactivates the user, and notifies Muster through SCIM");
        wait_for("the agents to revoke the tokens", self.revocation_of(&leaver_tokens)).await?;
        self.check_leaver_cannot_sign_in().await?;
        if self.accepting_clusters(&colleague_tokens) < self.clusters.len() {
            return Err(failure().cause("a user who was not deactivated has also lost access"));
        }
        chapter.step(
            "both clusters have revoked the user's tokens, and the user cannot sign in again",
        );

        let describe = format!("user describe {}", LEAVER.name());
        let described = self.succeed(&describe).await?;
        chapter.detail(&format!("an administrator runs: muster {describe}"), described.lines());
        Ok(())
    }

    /// Connects Muster to the company. All steps can be repeated with the data of an earlier run.
    async fn set_up_login(&self) -> Result<(), Failure> {
        let ManagementDemo { issuer, redirect, .. } = self;
        for line in [
            format!("auth activate --enterprise --issuer {issuer} --redirect {redirect}"),
            "auth set enterprise clusterAdmin group:platform".to_owned(),
            format!("auth set enterprise fleetViewer group:{RESEARCH}"),
        ] {
            self.succeed(&line).await?;
        }

        retry_on_replicas("add the connector", None, self.channels.clone(), async |channel| {
            set_connector(IdentityClient::new(channel), self.company.connector()).await
        })
        .await?;
        retry("SCIM requests", || self.company.provision_all()).await?;

        // The story needs these two, whom the user of an earlier run may have locked.
        retry_on_replicas("end an earlier lock", None, self.channels.clone(), async |channel| {
            let mut api = ManagementClient::new(channel);
            for employee in [LEAVER, Employee::Grace] {
                api.unlock_user(UnlockUserRequest { user: employee.email() }).await?;
            }
            Ok(())
        })
        .await
    }

    async fn enroll(
        &self,
        example: ExampleCluster,
        chapter: Option<&Chapter>,
    ) -> Result<ManagedCluster, Failure> {
        let ExampleCluster { id, team, tier } = example;
        let region = example.region();
        let pachd = StandIn::start(format!("stand-in-{id}")).await.map_err(|it| io_failure(&it))?;

        let create = format!(
            "cluster enrollment-token create --cluster {id} --reusable --region {region} --tier {tier} --label {TEAM}={team}"
        );
        let token = self.succeed(&create).await?;

        // The short interval opens the incident before the story ends.
        let interval = if id == FAILING { "2s" } else { "10s" };
        let agent = format!(
            "agent --id {id} --enterprise-server {} --cluster {address} --url grpc://{address} \
             --enrollment-token-file {id}.token --root-token-file {id}.root-token \
             --record {id}.json --listen 127.0.0.1:0 --interval {interval}",
            self.addresses,
            address = pachd.address,
        );
        let agent_log = self.folder.path().join(format!("{id}.log"));
        let start = || {
            let folder = self.folder.path();
            write_secret(&folder.join(format!("{id}.token")), &token)?;
            write_secret(&folder.join(format!("{id}.root-token")), &entropy::uuid())?;
            let log = File::create(&agent_log)?;
            self.muster(&agent)?.stdout(log.try_clone()?).stderr(log).spawn()
        };
        let child = start().map_err(|error| io_failure(&error))?;
        if let Some(chapter) = chapter {
            chapter.detail(&format!("an administrator runs: muster {create}"), []);
            chapter.detail(&format!("the cluster's owner runs: muster {agent}"), []);
        }
        Ok(ManagedCluster { id: id.to_owned(), pachd, agent: Mutex::new(child), agent_log })
    }

    /// Waits until the agent has applied all locks. A lock of an earlier run would otherwise revoke
    /// the new tokens.
    async fn wait_for_agent(&self, cluster: &ManagedCluster) -> Result<(), Failure> {
        wait_for(&format!("the agent of {}", cluster.id), self.applied_locks(cluster)).await
    }

    async fn applied_locks(&self, cluster: &ManagedCluster) -> Result<(), Failure> {
        loop {
            for channel in &self.channels {
                cluster.check_agent()?;
                let id_prefix = cluster.id.clone();
                let request = ListRequest { id_prefix, page_size: 1, ..Default::default() };
                let listed = FleetClient::new(channel.clone()).list(request).await;
                let management =
                    listed.ok().and_then(|it| it.into_inner().clusters.pop()?.management);
                if management.is_some_and(|it| it.locks_applied) {
                    return Ok(());
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Returns a token of each cluster.
    async fn sign_in_everywhere(&self, employee: Employee) -> Result<Vec<String>, Failure> {
        let mut tokens = Vec::new();
        for cluster in &self.clusters {
            let Some(token) = cluster.sign_in(employee).await? else {
                return Err(failure().cause(format!("{} cannot sign in", employee.email())));
            };
            tokens.push(token);
        }
        Ok(tokens)
    }

    async fn revocation_of(&self, tokens: &[String]) -> Result<(), Failure> {
        while self.accepting_clusters(tokens) > 0 {
            self.clusters.iter().try_for_each(ManagedCluster::check_agent)?;
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    fn accepting_clusters(&self, tokens: &[String]) -> usize {
        let pairs = self.clusters.iter().zip(tokens);
        pairs.filter(|(cluster, token)| cluster.pachd.accepts(token)).count()
    }

    async fn check_leaver_cannot_sign_in(&self) -> Result<(), Failure> {
        for cluster in &self.clusters {
            if cluster.sign_in(LEAVER).await?.is_some() {
                return Err(failure()
                    .cause(format!("the deactivated user can still sign in to {}", cluster.id)));
            }
        }
        Ok(())
    }

    /// Runs a command as the administrator, and returns its standard output.
    async fn succeed(&self, line: &str) -> Result<String, Failure> {
        retry(&format!("muster {line}"), || self.run_command(line)).await
    }

    async fn run_command(&self, line: &str) -> Result<String, Failure> {
        let run = async {
            let mut command = self.muster(line)?;
            command.env("PACH_CONFIG", &self.config).output().await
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
}

async fn set_connector(
    mut api: IdentityClient<RootChannel>,
    connector: IdpConnector,
) -> Result<(), tonic::Status> {
    let listed = api.list_idp_connectors(ListIdpConnectorsRequest {}).await?.into_inner();
    let Some(stored) = listed.connectors.iter().find(|stored| stored.id == CONNECTOR) else {
        let request = CreateIdpConnectorRequest { connector: Some(connector) };
        return api.create_idp_connector(request).await.map(drop);
    };

    let connector = IdpConnector { config_version: stored.config_version + 1, ..connector };
    api.update_idp_connector(UpdateIdpConnectorRequest { connector: Some(connector) })
        .await
        .map(drop)
}
