//! `muster upgrade check`: names what a rollout would take away, before any replica has restarted.

use std::fs;
use std::path::Path;

use clap::Args;
use muster_backup::disaster_recovery;
use muster_base::release::Release;
use muster_cluster::offline;
use muster_cluster::state_machine::StateMachine as _;
use muster_config::{Flags, PachydermEnvironment, Settings};
use muster_proto::v1::GroupStatus;
use muster_replica::Machine;
use muster_state::State;
use muster_state::audit::Retention;
use muster_text::escape::escape;

use super::losses::{self, Loss, NewSettings};
use super::skipping;
use crate::client::connect::{Invocation, Server};
use crate::client::failures::is_auth_inactive;
use crate::client::remote::{Connection, request_failure};
use crate::output::{self, Exit, Failure};
use crate::replica::fetch_group;

const ACCEPT: &str = "to go on anyway, add --accept-lockouts (in Helm, upgrade.acceptLockouts: true \
    for this upgrade); the root token keeps working";

/// Name the roles, connectors and audit records that a rollout would delete, and the users whom it may deny. Run it with the new program,
/// and with the variables of the new replicas, such as `AUTH_CLUSTER_RBAC`, in its environment.
#[derive(Debug, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    connection: Connection,
}

impl Check {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        server.announce();
        let group = fetch_group(&server).await?;
        skipping::check_group(&group)?;
        check_group(&server, &group, &NewSettings::given()).await?;
        output::data(&format!(
            "the group can change to release {}, and the given settings delete nothing\n",
            Release::current()
        ))
    }
}

/// The flag of the commands that run the check before they restart a replica.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Acceptance {
    /// Go on although that deletes the roles, connectors or audit records that `muster upgrade check` names.
    #[arg(long, env = "MUSTER_UPGRADE_ACCEPT_LOCKOUTS")]
    accept_lockouts: bool,
}

impl Acceptance {
    pub(super) async fn check_group(
        self,
        server: &Server,
        group: &GroupStatus,
        settings: &NewSettings,
    ) -> Result<(), Failure> {
        if self.accept_lockouts {
            return Ok(());
        }
        Box::pin(check_group(server, group, settings)).await.map_err(|failure| failure.hint(ACCEPT))
    }

    /// Checks the data directory of a replica that may be running.
    pub(crate) fn check_folder(self, data: &Path, settings: &NewSettings) -> Result<(), Failure> {
        if self.accept_lockouts {
            return Ok(());
        }
        let state = read_folder(data).map_err(|failure| failure.hint(ACCEPT))?;
        require_none(&losses::find(&state, settings, &[])).map_err(|failure| failure.hint(ACCEPT))
    }
}

impl NewSettings {
    /// For the chart's hook, which has all settings of the new replicas in its environment. It gets
    /// `connectors` separately, if they are in a Secret of the user.
    pub(super) fn of_pods(connectors: Option<&str>) -> NewSettings {
        NewSettings::of(&own_settings(connectors))
    }

    /// For a command whose environment may have some of the new settings.
    pub(super) fn given() -> NewSettings {
        let mut given = NewSettings::of(&own_settings(None));
        if ["MUSTER_AUDIT_AGE", "MUSTER_AUDIT_RECORDS"].into_iter().all(|it| variable(it).is_none())
        {
            given.audit = None;
        }
        given
    }

    pub(crate) fn of(settings: &Settings) -> NewSettings {
        let environment = PachydermEnvironment::read(settings);
        let audit = if settings.is_partial() { None } else { settings.audit() };
        NewSettings {
            has_unknown_connectors: environment.identity.connectors.is_none()
                && settings.has_file_for("IDP_CONNECTORS"),
            environment,
            audit: audit.map(|it| Retention { records: it.records, seconds: it.age.as_secs() }),
        }
    }
}

fn own_settings(connectors: Option<&str>) -> Settings {
    Settings::merge(&Flags::default(), &|name| match name {
        "IDP_CONNECTORS" => variable(name).or_else(|| connectors.map(str::to_owned)),
        // Without it, the roles are not read.
        "ACTIVATE_AUTH" if variable("AUTH_CLUSTER_RBAC").is_some() => {
            variable(name).or_else(|| Some("true".to_owned()))
        }
        _ => variable(name),
    })
}

#[expect(clippy::disallowed_methods, reason = "the command has the variables of the new replicas")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

async fn check_group(
    server: &Server,
    group: &GroupStatus,
    settings: &NewSettings,
) -> Result<(), Failure> {
    if settings.environment.declared().is_empty()
        && !settings.has_unknown_connectors
        && settings.audit.is_none()
    {
        return Ok(());
    }

    let content = match server.download_snapshot(|_| ()).await {
        Ok(content) => content,
        // Such a group refuses other hosts, and has no roles.
        Err(status) if is_auth_inactive(&status) => return Ok(()),
        Err(status) => return Err(request_failure(server, "cannot read the data of", &status)),
    };
    let snapshot = disaster_recovery::verify_bytes("the snapshot", &content)
        .map_err(|error| Failure::new("cannot read the group's data").cause(error.to_string()))?;

    require_none(&losses::find(&snapshot.state, settings, &group.owning_variables))
}

fn require_none(losses: &[Loss]) -> Result<(), Failure> {
    if losses.is_empty() {
        return Ok(());
    }
    for same in losses.chunk_by(|one, other| one.remedy() == other.remedy()) {
        let remedy = same.first().map(|loss| format!("  {}", loss.remedy()));
        for line in same.iter().map(Loss::to_string).chain(remedy) {
            output::write_stderr_line(&escape(&line));
        }
    }
    Err(Failure::new("the rollout would delete a part of the group's data")
        .hint("correct that before the rollout")
        .exit(Exit::InvalidConfig))
}

fn read_folder(data: &Path) -> Result<State, Failure> {
    let unreadable = |reason: String| {
        Failure::new(format!("cannot read a copy of {}", data.display())).cause(reason)
    };
    let copy = tempfile::tempdir().map_err(|error| unreadable(error.to_string()))?;
    let folder = copy.path().join("data");
    copy_folder(data, &folder).map_err(|error| unreadable(error.to_string()))?;
    let replica = offline::open_stopped::<Machine>(&folder);
    Ok(replica.map_err(|error| unreadable(error.to_string()))?.machine.view())
}

fn copy_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
