//! `muster install`: puts a bundle on this host, and takes it back if the replica does not start with it.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::Args;
use muster_cluster::folder::stored_format;
use muster_config::{Flags, Settings};
use muster_state::audit::Retention;
use muster_views::shell::quote;
use toml::Table;

use super::bundle::{Bundle, ENVIRONMENT, SETTINGS};
use super::files::{self, Owner};
use super::restore::RestoreFlags;
use super::running::{self, LocalReplica};
use super::site::{Host, Site};
use super::systemd::{self, Activation};
use super::target::{DataKeyUse, Plan, Target};
use super::{environment, moved_hosts, settings};
use crate::output::{self, Exit, Failure};
use crate::own_program;
use crate::upgrade::check::Acceptance;
use crate::upgrade::losses::NewSettings;

const CORRECT_FILES: &str = "correct the files of the installation, and run muster bundle";

/// Put a bundle on this host and start its replica. It needs root and systemd.
///
/// The same command replaces a lost host, and installs renewed certificates or changed settings. It
/// keeps existing data, its keys, and files that you have changed on this host. If the replica does
/// not start, or is no longer ready, the previous files are put back and started.
#[derive(Debug, Args)]
pub(crate) struct Install {
    /// The bundle of this host. Default: standard input.
    bundle: Option<PathBuf>,
    #[command(flatten)]
    restore: RestoreFlags,
    /// Put the files and the data into this directory, and start nothing. This needs neither root nor
    /// systemd.
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Restart the replica even if the group loses its quorum meanwhile. Default: wait for the other
    /// voters, and give up after a minute.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    lockouts: Acceptance,
}

impl Install {
    pub(crate) async fn run(&self) -> Result<(), Failure> {
        let bundle = read_bundle(self.bundle.as_deref())?;
        let target = match &self.to {
            Some(folder) => Target::folder(folder)?,
            None => Target::system()?,
        };
        if target.has_data() && self.restore.is_given() {
            return Err(Failure::new(format!(
                "{} has the data of a replica, so nothing is restored",
                target.data.display()
            ))
            .cause(
                "a waiting replica joins automatically once another host has restored the backup",
            )
            .hint(
                "if this host has restored the backup, install without --restore, and run muster \
                 restore status; to go back to a backup, follow muster help runbook undo-a-mistake",
            ));
        }
        if self.to.is_none() && !target.has_data() {
            check_is_for_this_host(&bundle)?;
        }

        let plan = target.plan(bundle, running::data_key_use(&target.present_settings()).await)?;
        for warning in &plan.warnings {
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        let installed = std::slice::from_ref(&plan.result);
        if let Some(warning) = moved_hosts::certificate_warning(installed, "installation") {
            output::write_stderr(&format!("warning: {warning}\n"));
        }

        match target.owner {
            Some(owner) => self.install_service(&target, owner, &plan).await?,
            None => self.install_in_folder(&target, &plan)?,
        }
        if self.restore.restores() {
            output::data(
                "the restore starts when all hosts run; then muster restore status lists what is \
                 left to do\n",
            )?;
        }
        Ok(())
    }

    /// A mistake that the server's check finds costs no restart.
    fn write_and_check(&self, target: &Target, plan: &Plan) -> Result<(), Failure> {
        let checked = target.write(plan).and_then(|()| self.check(target, plan));
        if checked.is_err() {
            target.undo(plan)?;
        }
        checked
    }

    fn check(&self, target: &Target, plan: &Plan) -> Result<(), Failure> {
        let mut arguments: Vec<OsString> = vec!["--check-config".into(), "--config".into()];
        arguments.push(target.config.join(SETTINGS).into());
        arguments.extend(self.restore.flags().into_iter().map(OsString::from));
        let environment = plan.result.text(ENVIRONMENT);
        let variables = environment::variables(&environment)?;
        let Some(causes) = own_program::configuration_errors(&arguments, variables)? else {
            return Ok(());
        };

        let failure = Failure::new("nothing was installed, because the replica could not start");
        let failure = causes.into_iter().fold(failure, Failure::cause);
        Err(failure.hint(CORRECT_FILES).exit(Exit::InvalidConfig))
    }

    /// This command has no token, so it reads the data of the replica itself.
    fn check_losses(
        &self,
        target: &Target,
        previous: &Table,
        wanted: &Table,
    ) -> Result<(), Failure> {
        let audit = retention(wanted);
        if audit == retention(previous) {
            return Ok(());
        }
        self.lockouts.check_folder(&target.data, &NewSettings { audit, ..NewSettings::default() })
    }

    async fn install_service(
        &self,
        target: &Target,
        owner: Owner,
        plan: &Plan,
    ) -> Result<(), Failure> {
        let previous = target.present_settings();
        let running = LocalReplica::of(&previous);
        let had_replica = target.has_data();
        let wanted = settings::parse(&plan.result.text(SETTINGS))?;
        let activation = plan.activation(target);
        if activation == Activation::Restart {
            let mut others = Site::from_settings(&plan.result.text(SETTINGS))?.hosts;
            others.retain(|host| host.name != plan.replica());
            let stored_level = stored_format(&target.data);
            Box::pin(LocalReplica::of(&wanted).check_release_of(&others, stored_level)).await?;
            if had_replica {
                self.check_losses(target, &previous, &wanted)?;
            }

            if let Some(folder) = settings::backup_folder(&wanted) {
                systemd::prepare_backup_folder(folder, owner)?;
            }
            if had_replica && !self.force {
                running.wait_until_dispensable().await?;
            }
        }

        let was_ready = had_replica && running.unready_reason().await.is_none();
        self.write_and_check(target, plan)?;
        if let Err(reasons) = self.start(&wanted, activation, was_ready).await {
            target.undo(plan)?;
            let outcome = if had_replica {
                start_previous(&previous, activation)
            } else {
                systemd::retire();
                "nothing was installed"
            };
            let failure =
                Failure::new(format!("the replica does not work with this bundle: {outcome}"));
            let failure = reasons.into_iter().fold(failure, Failure::cause);
            return Err(failure.hint(CORRECT_FILES).exit(Exit::InvalidConfig));
        }

        let name = plan.replica();
        output::data(&format!("replica {name} is installed and runs: {}\n", systemd::status()))
    }

    /// Fails with the replica's own words. A replica that was not ready before need not become so,
    /// because it may be waiting for the hosts that are installed next.
    async fn start(
        &self,
        settings: &Table,
        activation: Activation,
        must_be_ready: bool,
    ) -> Result<(), Vec<String>> {
        systemd::configure(settings, &self.restore.variables())
            .map_err(|failure| vec![failure.summary()])?;
        systemd::activate(activation)?;
        if must_be_ready {
            LocalReplica::of(settings).wait_until_ready().await.map_err(|reason| vec![reason])?;
        }
        Ok(())
    }

    fn install_in_folder(&self, target: &Target, plan: &Plan) -> Result<(), Failure> {
        self.write_and_check(target, plan)?;
        let name = plan.replica();
        if plan.activation(target) == Activation::Reload {
            return output::data(&format!("replica {name} is installed, and needs no restart\n"));
        }

        let file = quote(&target.config.join(SETTINGS).to_string_lossy());
        let flags: Vec<String> = self.restore.flags().iter().map(|flag| quote(flag)).collect();
        let restore = flags.join(" ");
        let command = format!("muster serve --config {file} {restore}");
        output::data(&format!(
            "replica {name} is installed; start it with:\n  {}\n",
            command.trim_end()
        ))?;
        if plan.result.files.contains_key(ENVIRONMENT) {
            output::data(&format!(
                "the replica needs the variables in {}\n",
                target.config.join(ENVIRONMENT).display()
            ))?;
        }
        Ok(())
    }
}

/// Says how that has ended.
fn start_previous(settings: &Table, activation: Activation) -> &'static str {
    if systemd::configure(settings, &[]).is_ok() && systemd::activate(activation).is_ok() {
        "the replica was rolled back, and runs with its previous files again"
    } else {
        "the replica was rolled back to its previous files, but still does not start: see \
         journalctl --unit muster"
    }
}

/// A host behind NAT has none of the addresses, so only the address of another replica is refused.
fn check_is_for_this_host(bundle: &Bundle) -> Result<(), Failure> {
    let text = bundle.text(SETTINGS);
    let table = settings::parse(&text)?;
    let name = settings::text(&table, "name");
    let mut here = Site::from_settings(&text)?.hosts;
    here.retain(Host::is_this_machine);

    match here.as_slice() {
        [other] if other.name != name => Err(Failure::new(format!(
            "nothing was installed: this host is {}, but this is the bundle of {name}",
            other.address
        ))
        .hint(format!("use {}.tar", other.name))
        .exit(Exit::InvalidConfig)),
        _ => Ok(()),
    }
}

/// Puts a new bundle into a new folder.
pub(super) fn unpack(bundle: &Path, folder: &Path) -> Result<(), Failure> {
    let target = Target::folder(folder)?;
    target.write(&target.plan(read_bundle(Some(bundle))?, DataKeyUse::Possible)?)
}

fn read_bundle(path: Option<&Path>) -> Result<Bundle, Failure> {
    if let Some(path) = path.filter(|path| *path != Path::new("-")) {
        return Bundle::read(
            File::open(path).map_err(|error| files::failure("read", path, &error))?,
        );
    }
    if io::stdin().is_terminal() {
        return Err(Failure::new("no bundle is given")
            .hint("muster install FILE")
            .exit(Exit::Usage));
    }
    Bundle::read(io::stdin())
}

/// The retention of the audit log by these settings.
fn retention(settings: &Table) -> Option<Retention> {
    let variable = |name: &str| {
        let key = name.strip_prefix("MUSTER_AUDIT_")?.to_lowercase();
        let value = settings.get(&format!("audit-{key}"))?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    NewSettings::of(&Settings::merge(&Flags::default(), &variable)).audit
}
