//! `muster demo`: three local replicas and simulated clusters.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use muster_base::license;
use muster_base::net::address::Address;
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock, SystemClock};
use muster_base::secrets::entropy;
use muster_cli::client::connect::Invocation;
use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_proto::v1::CreateConsoleLinkRequest;
use muster_views::shell;
use serde_json::json;
use time::format_description::well_known::Iso8601;
use time::{Duration as Days, OffsetDateTime};
use tokio::signal::unix::{SignalKind, signal};

mod browser;
mod company;
mod example_fleet;
mod failover_test;
mod inbox;
mod incident;
mod local_http;
mod management;
mod receivers;
mod replicas;
mod setup;
mod simulated_clusters;
mod stand_in;
mod story;
mod waiting;

use incident::Clients;
use management::ManagementDemo;
use receivers::NotifyFlags;
use replicas::{AfterKill, Replicas};
use simulated_clusters::SimulatedClusters;
use story::Verbosity;

/// More than the 30 days before the expiry at which an incident opens.
const LICENSE_DAYS: i64 = 60;
const MEMBERS_DEFAULT: u16 = 8;
const LICENSE_BITS: usize = 2048;
const INTERVAL: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const LINK_LIFETIME: Duration = Duration::from_hours(12);

/// Start three local replicas and a simulated fleet. The demo kills the leader, loses a cluster, and
/// locks out a user who leaves the company. It ends with a link to the web console, and keeps running.
/// `--verbose` prints the details of each step.
#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Directory for the data, which the next run reuses. Default: a temporary directory.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Number of simulated clusters without an agent, in addition to the managed example fleet. By
    /// default there are 8, which are deleted after the failover and the incident.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    members: Option<u16>,
    /// Print all details, and exit at the end. The exit code is 0 only if every step has worked, and no
    /// acknowledged write was lost.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    notify: NotifyFlags,
}

pub(crate) fn run(command: &Demo, invocation: &Invocation) -> Result<(), Failure> {
    let is_detailed = command.once || invocation.verbose;
    let verbosity = if is_detailed { Verbosity::Detailed } else { Verbosity::OneScreen };
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new("cannot start").caused_by(&error).exit(Exit::Internal))?
        .block_on(command.run(verbosity))
}

impl Demo {
    async fn run(&self, verbosity: Verbosity) -> Result<(), Failure> {
        self.notify.check()?;
        let temporary;
        let folder = if let Some(folder) = &self.data {
            fs::create_dir_all(folder).map_err(|error| storage_failure(folder, &error))?;
            folder.as_path()
        } else {
            let made = tempfile::Builder::new().prefix("muster-demo-").tempdir();
            temporary = made.map_err(|error| {
                Failure::new("cannot create a temporary directory").caused_by(&error)
            })?;
            temporary.path()
        };

        // After an interrupt, dropping `replicas` kills the processes, then the folder is deleted.
        let secrets = DemoSecrets::load(folder).map_err(|error| storage_failure(folder, &error))?;
        output::write_stderr_line("starting three replicas");
        let replicas = Replicas::start(folder, &secrets.root_token)?;
        let (mut fleet, until) = tokio::select! {
            biased;
            interrupted = shutdown_signal() => return Err(interrupted),
            failure = replicas.supervise(AfterKill::Fail) => return Err(failure),
            prepared = Box::pin(self.prepare(&replicas, secrets)) => prepared?,
        };

        if self.once {
            let steps = Box::pin(run_once(&replicas, &mut fleet, folder, &until, &self.notify));
            let result = tokio::select! {
                biased;
                interrupted = shutdown_signal() => Err(interrupted),
                failure = replicas.supervise(AfterKill::Fail) => Err(failure),
                done = steps => done,
            };
            replicas.kill_all().await;
            return result;
        }

        let demonstrate =
            Box::pin(self.demonstrate(&replicas, &mut fleet, folder, &until, verbosity));
        // Ctrl-C also stops the replicas, which is no failure.
        let result = tokio::select! {
            biased;
            _ = shutdown_signal() => Ok(()),
            failure = replicas.supervise(AfterKill::Restart) => Err(failure),
            failed = demonstrate => failed,
        };

        fleet.stop().await;
        output::write_stderr_line("stopping");
        replicas.stop().await;
        result
    }

    /// Shows each step, prints the instructions, and keeps the demo running. Returns only on failure.
    async fn demonstrate(
        &self,
        replicas: &Replicas,
        fleet: &mut SimulatedClusters,
        folder: &Path,
        until: &str,
        verbosity: Verbosity,
    ) -> Result<(), Failure> {
        let failover = failover_test::run(replicas, fleet, verbosity).await?;
        if verbosity == Verbosity::Detailed {
            failover.print_summary(replicas, fleet, until).await?;
        }

        fleet.start_heartbeats(INTERVAL);
        let licenses = replicas.licenses();
        let _inbox = example_fleet::add_receiver(replicas).await?;

        let clients = Clients::of(replicas);
        let mut management = ManagementDemo::new(replicas, folder).await?;

        let user_link = management.company.user_link();
        let instructions = self.instructions(folder, replicas, &user_link, verbosity).await?;
        // The rest of the demo is still worth a look after a step has failed.
        let report = |failure: Failure| output::write_stderr_line(&failure.summary());

        // The incident mostly waits, so the example fleet enrolls meanwhile.
        let (incident, enrolled) = tokio::join!(
            incident::run(&clients, fleet, &self.notify, verbosity),
            management.prepare(&example_fleet::OTHERS),
        );
        incident.unwrap_or_else(report);
        enrolled?;

        // Clusters without an agent would make every lock and every access review incomplete.
        if self.members.is_none() {
            fleet.stop().await;
            let deleted =
                example_fleet::delete_clusters(licenses, |id| id.starts_with(incident::IDS));
            deleted.await.unwrap_or_else(report);
        }
        management.run(verbosity).await.unwrap_or_else(report);
        output::data(&instructions).unwrap_or_else(report);
        std::future::pending().await
    }

    /// Activates a license and registers the clusters. Also returns the expiration date of the
    /// license.
    async fn prepare(
        &self,
        replicas: &Replicas,
        secrets: DemoSecrets,
    ) -> Result<(SimulatedClusters, String), Failure> {
        replicas.wait_for_leader().await;
        let now = OffsetDateTime::from_unix_timestamp(clock::to_message(SystemClock.now()).seconds);
        let until = now.unwrap_or(OffsetDateTime::UNIX_EPOCH) + Days::days(LICENSE_DAYS);
        setup::set_up(replicas, &secrets, until).await?;

        let run = entropy::uuid();
        let mut fleet = SimulatedClusters::new(run, secrets.fleet_secret, replicas.licenses());
        fleet.register(self.members.unwrap_or(MEMBERS_DEFAULT).into()).await?;
        Ok((fleet, until.date().format(&Iso8601::DATE).unwrap_or_default()))
    }

    async fn instructions(
        &self,
        folder: &Path,
        replicas: &Replicas,
        user_link: &str,
        verbosity: Verbosity,
    ) -> Result<String, Failure> {
        let link = console_link(replicas).await?;

        let config =
            write_config(folder, replicas).map_err(|error| storage_failure(folder, &error))?;
        let config = shell::quote(&config.to_string_lossy());

        let mut text = String::new();
        if verbosity == Verbosity::Detailed {
            text = self.details(folder, replicas);
        }
        Ok(format!(
            "{text}\nThe demo runs until Ctrl-C. Open its console (the link works once):\n  \
             {link}\n\
             As an ordinary user, in a private window: {user_link}\n\
             Three things to try in another terminal:\n  \
             export PACH_CONFIG={config}\n  \
             muster status                       # which cluster is in trouble?\n  \
             muster cluster describe payroll-eu  # what has happened to it?\n  \
             muster user describe ada            # why is she locked out?\n"
        ))
    }

    fn details(&self, folder: &Path, replicas: &Replicas) -> String {
        let mut lines = vec![format!(
            "\nThe example fleet has {} managed clusters in three regions. The object store of {} fails.",
            example_fleet::LAB.len() + example_fleet::OTHERS.len(),
            example_fleet::FAILING,
        )];
        let addresses = replicas.addresses().zip(replicas.ops_addresses());
        for (name, (api, ops)) in replicas.names().zip(addresses) {
            lines.push(format!("  {name}   API grpc://{api}   metrics http://{ops}/metrics"));
        }

        let kept = if self.data.is_some() { "" } else { ", until the demo stops" };
        lines
            .push(format!("Data, logs and the file root-token are in {}{kept}.", folder.display()));
        lines.push(
            "Killed replicas are restarted, and `muster console` makes another link.".to_owned(),
        );
        output::lines(lines)
    }
}

async fn console_link(replicas: &Replicas) -> Result<String, Failure> {
    let what = "get a link to the console";
    let link = setup::retry_on_replicas(what, None, replicas.consoles(), async |mut api| {
        let request = CreateConsoleLinkRequest { lifetime: LINK_LIFETIME.try_into().ok() };
        Ok(api.create_link(request).await?.into_inner())
    })
    .await?;
    // The link has its own port.
    let host = Address::Tcp { host: "127.0.0.1".to_owned(), port: 0, secured: false };
    Ok(muster_cli::console::url(&host, &link))
}

/// Writes a config file whose active contexts are the demo with its root token, and returns the
/// absolute path. The name is not `config.json`, because `--data` may be the user's `.pachyderm`.
fn write_config(folder: &Path, replicas: &Replicas) -> io::Result<PathBuf> {
    let address = replicas.addresses().next().unwrap_or_default();
    let path = std::path::absolute(folder.join("demo-config.json"))?;
    write_secret(&path, &config_text(&address, replicas.root_token()))?;
    Ok(path)
}

/// A config file for the server at `HOST:PORT`.
fn config_text(address: &str, token: &str) -> String {
    let address = format!("grpc://{address}");
    let config = json!({ "v2": {
        "active_context": "demo",
        "active_enterprise_context": "demo",
        "contexts": { "demo": { "pachd_address": address, "session_token": token } },
    }});
    format!("{config:#}\n")
}

/// Tests a failover, then shows an incident, an enrollment and a lock.
async fn run_once(
    replicas: &Replicas,
    fleet: &mut SimulatedClusters,
    folder: &Path,
    until: &str,
    notify: &NotifyFlags,
) -> Result<(), Failure> {
    let verbosity = Verbosity::Detailed;
    let failover = failover_test::run(replicas, fleet, verbosity).await?;
    failover.print_summary(replicas, fleet, until).await?;

    fleet.start_heartbeats(INTERVAL);
    incident::run(&Clients::of(replicas), fleet, notify, verbosity).await?;
    let mut management = ManagementDemo::new(replicas, folder).await?;
    management.prepare(&[]).await?;
    management.run(verbosity).await
}

/// The keys and tokens in the data directory, which the next run reuses.
struct DemoSecrets {
    private_key: String,
    root_token: String,
    fleet_secret: String,
}

impl DemoSecrets {
    /// Reads the secrets, or generates and stores them.
    fn load(folder: &Path) -> io::Result<DemoSecrets> {
        let key = folder.join("license.key");
        if !key.try_exists()? {
            let pair = license::keygen(LICENSE_BITS).map_err(io::Error::other)?;
            fs::write(folder.join("license.pub"), &pair.public)?;
            write_secret(&folder.join("bootstrap-token"), &entropy::uuid())?;
            write_secret(&folder.join("fleet-secret"), &entropy::url_secret())?;
            // With a newline, because `muster auth use-auth-token` reads a line.
            let root_token = format!("{}\n", entropy::uuid());
            write_secret(&folder.join("root-token"), &root_token)?;
            for name in ["data-key", "backup-key"] {
                write_secret(&folder.join(name), &hex::encode(entropy::bytes::<32>()))?;
            }
            fs::create_dir_all(folder.join("backups"))?;
            // Written last: it marks the folder as complete.
            write_secret(&key, &pair.private)?;
        }
        fs::create_dir_all(folder.join("backups"))?;

        let read = |name| muster_text::read(&folder.join(name)).map_err(io::Error::other);
        Ok(DemoSecrets {
            private_key: read("license.key")?,
            root_token: read("root-token")?.trim().to_owned(),
            fleet_secret: read("fleet-secret")?,
        })
    }
}

fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}

/// Returns after SIGINT or SIGTERM.
async fn shutdown_signal() -> Failure {
    let cannot_install = || Failure::new("cannot install signal handlers").exit(Exit::Internal);
    let interrupt = signal(SignalKind::interrupt());
    let terminate = signal(SignalKind::terminate());
    let Ok(mut interrupt) = interrupt else { return cannot_install() };
    let Ok(mut terminate) = terminate else { return cannot_install() };

    let interrupted_by = |signal: u8| Failure::new("interrupted").exit_code(128 + signal);
    tokio::select! {
        _ = interrupt.recv() => interrupted_by(2),
        _ = terminate.recv() => interrupted_by(15),
    }
}

fn storage_failure(folder: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("cannot store the demo's data in {}", folder.display())).caused_by(error)
}
