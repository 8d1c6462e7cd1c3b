//! `muster install`: puts a bundle on this host.
//!
//! It never touches the data folder. A bundle may be years old, so a file that was changed on the host
//! is kept, and so are the keys of a replica that has data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use muster_cluster::folder;
use muster_state::secret::token_digest;
use muster_views::shell::quote;
use serde::{Deserialize, Serialize};

use super::bundle::{Bundle, ENVIRONMENT, SETTINGS};
use super::files::{self, Owner};
use super::settings::{self, BACKUP_FOLDER, CONFIG_FOLDER, DATA_FOLDER, KEY_FILES};
use super::site::{Host, Site};
use super::systemd::{self, Activation};
use crate::output::{self, Exit, Failure};

const RECEIPT: &str = ".installed.json";

/// Put a bundle on this host and start its replica. It needs root and systemd.
///
/// The same command replaces a lost host, and installs renewed certificates or changed settings. It
/// keeps existing data, its keys, and files that you have changed on this host.
#[derive(Debug, Args)]
pub(crate) struct Install {
    /// The bundle of this host. Default: standard input.
    bundle: Option<PathBuf>,
    /// After the loss of all disks, restore this backup. Set it on all hosts. With `none`, the group
    /// starts empty although there are backups.
    #[arg(long, value_name = "latest|NAME|none")]
    restore: Option<String>,
    /// Put the files and the data into this directory, and start nothing. This needs neither root nor
    /// systemd.
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
}

/// What the last installation has put on the host.
#[derive(Default, Serialize, Deserialize)]
struct Receipt {
    /// A digest of the bootstrap token, which never changes.
    installation: String,
    replica: String,
    digests: BTreeMap<String, String>,
}

struct Target {
    config: PathBuf,
    data: PathBuf,
    /// The user of the service; none for a directory of the current user.
    owner: Option<Owner>,
}

struct Plan {
    /// All files of the host after the installation.
    result: Bundle,
    changed: Vec<String>,
    warnings: Vec<String>,
    receipt: Receipt,
}

impl Install {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let bundle = read_bundle(self.bundle.as_deref())?;
        let target = match &self.to {
            Some(folder) => Target::folder(folder)?,
            None => Target::system()?,
        };
        if target.has_data() && self.restore.is_some() {
            return Err(Failure::new(format!(
                "{} has the data of a replica, so nothing is restored",
                target.data.display()
            ))
            .cause("a replica that waits joins by itself once another host has restored the backup")
            .hint(
                "check muster restore status; only if the group is really lost, stop all replicas \
                 and move their data away",
            ));
        }
        if self.to.is_none() && !target.has_data() {
            check_is_for_this_host(&bundle)?;
        }

        let plan = target.plan(bundle)?;
        self.check(&target, &plan.result)?;
        for warning in &plan.warnings {
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        match target.owner {
            Some(owner) => self.install_service(&target, owner, &plan),
            None => self.install_in_folder(&target, &plan),
        }
    }

    /// Lets the server check a copy of the files, so that a mistake changes nothing.
    fn check(&self, target: &Target, result: &Bundle) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::new("cannot check the settings").caused_by(&error);
        let copy = tempfile::tempdir().map_err(failed)?;
        for (name, content) in &result.files {
            files::write(&copy.path().join(name), content)?;
        }
        let mut text = result.text(SETTINGS);
        for name in result.files.keys() {
            text = settings::with_folder(&text, &target.config.join(name), &copy.path().join(name));
        }
        files::write(&copy.path().join(SETTINGS), text)?;

        let mut server = Command::new(std::env::current_exe().map_err(failed)?);
        server.args(["serve", "--check-config", "--config"]).arg(copy.path().join(SETTINGS));
        server.args(self.restore_flag()).envs(systemd::variables(&result.text(ENVIRONMENT))?);
        let checked = server.output().map_err(failed)?;
        if checked.status.success() {
            return Ok(());
        }

        let report = String::from_utf8_lossy(&checked.stderr)
            .replace(&format!("{}/", copy.path().display()), "");
        let causes = report.lines().filter_map(|line| line.strip_prefix("  cause: "));
        let failure = Failure::new("nothing was installed, because the replica could not start");
        Err(causes
            .fold(failure, Failure::cause)
            .hint("correct the files of the installation, and run muster bundle")
            .exit(Exit::InvalidConfig))
    }

    fn restore_flag(&self) -> Option<String> {
        self.restore.as_ref().map(|backup| format!("--restore={backup}"))
    }

    fn install_service(&self, target: &Target, owner: Owner, plan: &Plan) -> Result<(), Failure> {
        let table = settings::parse(&plan.result.text(SETTINGS))?;
        let backup_to = Path::new(settings::text(&table, "backup-to"));
        let backups = backup_to.is_absolute().then_some(backup_to);
        let activation = plan.activation(target);
        if let Some(folder) = backups
            && activation == Activation::Restart
        {
            systemd::prepare_backup_folder(folder, owner)?;
        }

        target.write(plan)?;
        systemd::configure(backups, self.restore.as_deref())?;
        systemd::activate(activation)?;
        output::data(&format!(
            "replica {} is installed and runs: {}\n",
            plan.receipt.replica,
            systemd::status()
        ))
    }

    fn install_in_folder(&self, target: &Target, plan: &Plan) -> Result<(), Failure> {
        target.write(plan)?;
        let name = &plan.receipt.replica;
        if plan.activation(target) == Activation::Reload {
            return output::data(&format!("replica {name} is installed, and needs no restart\n"));
        }

        let file = quote(&target.config.join(SETTINGS).to_string_lossy());
        let restore = self.restore_flag().unwrap_or_default();
        let command = format!("muster serve --config {file} {restore}");
        output::data(&format!(
            "replica {name} is installed; start it with:\n  {}\n",
            command.trim_end()
        ))?;
        if plan.result.files.contains_key(ENVIRONMENT) {
            output::data(&format!(
                "it needs the variables in {}\n",
                target.config.join(ENVIRONMENT).display()
            ))?;
        }
        Ok(())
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
    target.write(&target.plan(read_bundle(Some(bundle))?)?)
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

impl Plan {
    fn activation(&self, target: &Target) -> Activation {
        let is_reloaded = |name: &String| {
            ["api", "api-ca", "peer", "peer-ca", "public"]
                .contains(&name.split('.').next().unwrap_or_default())
        };
        if target.has_data() && self.changed.iter().all(is_reloaded) {
            return Activation::Reload;
        }
        Activation::Restart
    }
}

impl Target {
    fn system() -> Result<Target, Failure> {
        let owner = systemd::prepare_host()?;
        Ok(Target { config: CONFIG_FOLDER.into(), data: DATA_FOLDER.into(), owner: Some(owner) })
    }

    fn folder(folder: &Path) -> Result<Target, Failure> {
        let config = files::absolute(folder)?;
        Ok(Target { data: config.join("data"), config, owner: None })
    }

    fn has_data(&self) -> bool {
        folder::has_identity(&self.data)
    }

    fn plan(&self, mut bundle: Bundle) -> Result<Plan, Failure> {
        self.adapt(&mut bundle)?;
        let table = settings::parse(&bundle.text(SETTINGS))?;
        let receipt = self.receipt_for(
            digest(bundle.text("bootstrap-token").trim()),
            settings::text(&table, "name"),
        )?;
        let mut plan =
            Plan { result: Bundle::default(), changed: Vec::new(), warnings: Vec::new(), receipt };
        plan.result.add_if_present(&self.config.join(ENVIRONMENT))?;

        for (name, wanted) in bundle.files {
            let path = self.config.join(&name);
            let present = fs::read(&path).ok();
            if present.as_ref() != Some(&wanted) {
                if let Some(present) = present
                    && let Some(reason) = self.reason_to_keep(&name, &present, &plan.receipt)
                {
                    plan.warnings.push(format!(
                        "{} differs from the bundle and is kept, {reason}",
                        path.display()
                    ));
                    plan.result.add(&name, present);
                    continue;
                }
                plan.changed.push(name.clone());
            }
            plan.receipt.digests.insert(name.clone(), digest(&wanted));
            plan.result.add(&name, wanted);
        }
        Ok(plan)
    }

    /// Gives the bundle the paths of this target, and variables in the form that systemd reads.
    fn adapt(&self, bundle: &mut Bundle) -> Result<(), Failure> {
        if bundle.files.contains_key(ENVIRONMENT) {
            bundle.add(ENVIRONMENT, systemd::environment_file(&bundle.text(ENVIRONMENT))?);
        }
        if self.owner.is_none() {
            let mut text = bundle.text(SETTINGS);
            text =
                settings::with_folder(&text, BACKUP_FOLDER.as_ref(), &self.config.join("backups"));
            text = settings::with_folder(&text, DATA_FOLDER.as_ref(), &self.data);
            text = settings::with_folder(&text, CONFIG_FOLDER.as_ref(), &self.config);
            bundle.add(SETTINGS, text);
        }
        Ok(())
    }

    /// The receipt of this replica's last installation, or a new one.
    fn receipt_for(&self, installation: String, replica: &str) -> Result<Receipt, Failure> {
        let stored = fs::read(self.config.join(RECEIPT)).unwrap_or_default();
        let stored: Receipt = serde_json::from_slice(&stored).unwrap_or_default();
        if stored.installation == installation && stored.replica == replica {
            return Ok(stored);
        }

        // A new system disk can come with the replica's data disk. The server refuses data of others.
        let has_keys =
            self.config.join("data-key").exists() || self.config.join("bootstrap-token").exists();
        let is_own_disk =
            !has_keys && folder::replica_name(&self.data).is_some_and(|name| name == replica);
        if !self.has_data() || is_own_disk {
            return Ok(Receipt { installation, replica: replica.to_owned(), ..Receipt::default() });
        }

        let owner = if stored.installation == installation {
            format!("the replica {}, but this is the bundle of {replica}", stored.replica)
        } else {
            "another installation or replica".to_owned()
        };
        Err(Failure::new(format!(
            "nothing was installed: {} has the data of {owner}",
            self.data.display()
        ))
        .hint("use the bundle of this host, or stop its replica and move that data away")
        .exit(Exit::InvalidConfig))
    }

    fn reason_to_keep(
        &self,
        name: &str,
        present: &[u8],
        receipt: &Receipt,
    ) -> Option<&'static str> {
        if self.has_data() && KEY_FILES.contains(&name) {
            return Some(
                "because the data may need it: make the installation's keys equal to those of the hosts",
            );
        }
        if *receipt.digests.get(name)? != digest(present) {
            return Some(
                "because it was changed on this host: to use the bundle's file, delete it and install again",
            );
        }
        None
    }

    fn write(&self, plan: &Plan) -> Result<(), Failure> {
        for (name, content) in
            plan.result.files.iter().filter(|(name, _)| plan.changed.contains(name))
        {
            let path = self.config.join(name);
            // The keys of an earlier installation may be the only ones that read its backups.
            if let Ok(replaced) = fs::read(&path) {
                let short: String = digest(&replaced).chars().take(8).collect();
                files::write(&self.config.join(format!("replaced/{name}.{short}")), replaced)?;
            }
            files::write_for(self.owner, &path, content)?;
        }
        files::write(&self.config.join(RECEIPT), format!("{:#}\n", serde_json::json!(plan.receipt)))
    }
}

fn digest(content: impl AsRef<[u8]>) -> String {
    hex::encode(token_digest(content))
}
