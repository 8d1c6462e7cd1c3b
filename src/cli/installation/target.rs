//! The files of a replica on its host, and what a bundle changes in them.
//!
//! The data folder is never touched. A bundle may be years old, so a file that was changed on the host
//! is kept, and so are the keys of a replica that has data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use muster_cluster::folder;
use muster_config::revisions::{self, Revisions};
use muster_state::secret::token_digest;
use serde::{Deserialize, Serialize};
use toml::Table;

use super::bundle::{Bundle, ENVIRONMENT, SETTINGS};
use super::files::{self, Owner};
use super::public_certificate::valid_from;
use super::settings::{self, BACKUP_FOLDER, CONFIG_FOLDER, DATA_FOLDER, KEY_FILES};
use super::site::Site;
use super::systemd::{self, Activation};
use super::{PUBLIC_FILES, environment};
use crate::output::{Exit, Failure};

const RECEIPT: &str = ".installed.json";

/// What the last installation has put on the host.
#[derive(Default, Serialize, Deserialize)]
struct Receipt {
    /// A digest of the bootstrap token, which never changes.
    installation: String,
    replica: String,
    digests: BTreeMap<String, String>,
}

pub(super) struct Target {
    pub(super) config: PathBuf,
    pub(super) data: PathBuf,
    /// The user of the service; none for a directory of the current user.
    pub(super) owner: Option<Owner>,
}

/// Whether any secret of the group is encrypted with the data key that the host has now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataKeyUse {
    Possible,
    /// The running replica has said so.
    None,
}

pub(super) struct Plan {
    /// All files of the host after the installation.
    pub(super) result: Bundle,
    /// The files to write, each with its present content.
    changed: BTreeMap<String, Option<Vec<u8>>>,
    pub(super) warnings: Vec<String>,
    receipt: Receipt,
    present_receipt: Option<Vec<u8>>,
}

impl Plan {
    pub(super) fn replica(&self) -> &str {
        &self.receipt.replica
    }

    pub(super) fn activation(&self, target: &Target) -> Activation {
        let is_reloaded = |name: &String| {
            ["api", "api-ca", "peer", "peer-ca", "public", revisions::FILE]
                .contains(&name.split('.').next().unwrap_or_default())
        };
        if target.has_data() && self.changed.keys().all(is_reloaded) {
            return Activation::Reload;
        }
        Activation::Restart
    }

    /// Empty if the file is new, or does not change.
    fn replaced_text(&self, name: &str) -> String {
        let content = self.changed.get(name).and_then(Option::as_deref).unwrap_or_default();
        muster_text::read_from(content).unwrap_or_default()
    }

    /// Scripts roll back with an older bundle, so that is only a warning.
    fn warn_of_older_bundle(&mut self) {
        let present = Revisions::parse(&self.replaced_text(revisions::FILE));
        let given = Revisions::parse(&self.result.text(revisions::FILE));
        if given.builds_on(&present) {
            return;
        }

        let mut undone = self.changed_settings();
        let files = self
            .changed
            .keys()
            .filter(|name| ![SETTINGS, revisions::FILE].contains(&name.as_str()));
        undone.extend(files.map(|name| format!("the file {name}")));
        let undone =
            if undone.is_empty() { "nothing on this host".to_owned() } else { undone.join(", ") };
        self.warnings.push(format!(
            "this bundle is older than the installed one, or from another copy of the installation: it \
             undoes {undone} (it has {given}, and this host had {present})"
        ));
    }

    /// A text may be a secret, so only other values are shown.
    fn changed_settings(&self) -> Vec<String> {
        if !self.changed.contains_key(SETTINGS) {
            return Vec::new();
        }
        let present = settings::parse(&self.replaced_text(SETTINGS)).unwrap_or_default();
        let given = settings::parse(&self.result.text(SETTINGS)).unwrap_or_default();

        let names: BTreeSet<&String> = present.keys().chain(given.keys()).collect();
        let changed = names.into_iter().filter(|name| present.get(*name) != given.get(*name));
        let describe = |name: &String| match present.get(name) {
            Some(value) if value.is_integer() || value.is_bool() => format!("{name} = {value}"),
            Some(_) | None => format!("the setting {name}"),
        };
        changed.map(describe).collect()
    }

    fn warn_of_dropped_variables(&mut self) {
        let present = self.replaced_text(ENVIRONMENT);
        let given = self.result.text(ENVIRONMENT);
        let kept = environment::variables(&given).unwrap_or_default();
        let mut dropped = environment::variables(&present).unwrap_or_default();
        dropped.retain(|name, _| !kept.contains_key(name));

        if !dropped.is_empty() {
            let names = dropped.into_keys().collect::<Vec<_>>().join(", ");
            self.warnings
                .push(format!("the bundle's environment file lacks {names}, which this host had"));
        }
    }
}

impl Target {
    pub(super) fn system() -> Result<Target, Failure> {
        let owner = systemd::prepare_host()?;
        Ok(Target { config: CONFIG_FOLDER.into(), data: DATA_FOLDER.into(), owner: Some(owner) })
    }

    pub(super) fn folder(folder: &Path) -> Result<Target, Failure> {
        let config = files::absolute(folder)?;
        Ok(Target { data: config.join("data"), config, owner: None })
    }

    pub(super) fn has_data(&self) -> bool {
        folder::has_identity(&self.data)
    }

    /// Empty if there are none, or if they are invalid.
    pub(super) fn present_settings(&self) -> Table {
        let text = files::read(&self.config.join(SETTINGS)).unwrap_or_default();
        settings::parse(&text).unwrap_or_default()
    }

    pub(super) fn plan(&self, mut bundle: Bundle, key_use: DataKeyUse) -> Result<Plan, Failure> {
        self.adapt(&mut bundle)?;
        let table = settings::parse(&bundle.text(SETTINGS))?;
        let receipt = self.receipt_for(
            digest(bundle.text("bootstrap-token").trim()),
            settings::text(&table, "name"),
        )?;
        let mut plan = Plan {
            result: Bundle::default(),
            changed: BTreeMap::new(),
            warnings: Vec::new(),
            receipt,
            present_receipt: fs::read(self.config.join(RECEIPT)).ok(),
        };
        plan.result.add_if_present(&self.config.join(ENVIRONMENT))?;
        self.choose_public_certificate(&mut bundle, &mut plan.receipt);

        for (name, wanted) in bundle.files {
            let path = self.config.join(&name);
            let present = fs::read(&path).ok();
            if present.as_ref() != Some(&wanted) {
                if let Some(present) = &present
                    && let Some(reason) =
                        self.reason_to_keep(&name, present, &plan.receipt, key_use)
                {
                    plan.warnings.push(format!(
                        "{} differs from the bundle and is kept, {reason}",
                        path.display()
                    ));
                    plan.result.add(&name, present.clone());
                    continue;
                }
                plan.changed.insert(name.clone(), present);
            }
            plan.receipt.digests.insert(name.clone(), digest(&wanted));
            plan.result.add(&name, wanted);
        }

        plan.warn_of_older_bundle();
        plan.warn_of_dropped_variables();
        Ok(plan)
    }

    /// If the host has renewed its certificate, the newer one wins, together with its key.
    fn choose_public_certificate(&self, bundle: &mut Bundle, receipt: &mut Receipt) {
        let [chain, _] = PUBLIC_FILES;
        let Ok(site) = Site::from_settings(&bundle.text(SETTINGS)) else { return };
        let Ok(present) = fs::read(self.config.join(chain)) else { return };
        if receipt.digests.get(chain).is_none_or(|installed| *installed == digest(&present)) {
            return;
        }

        let host = &site.url.host;
        let is_bundle_newer = valid_from(&bundle.text(chain), host)
            > valid_from(&String::from_utf8_lossy(&present), host);
        for name in PUBLIC_FILES {
            if is_bundle_newer {
                receipt.digests.remove(name);
            } else {
                bundle.files.remove(name);
            }
        }
    }

    /// Gives the bundle the paths of this target, and variables in the form that systemd reads.
    fn adapt(&self, bundle: &mut Bundle) -> Result<(), Failure> {
        if bundle.files.contains_key(ENVIRONMENT) {
            bundle.add(ENVIRONMENT, environment::for_systemd(&bundle.text(ENVIRONMENT))?);
        }
        // A missing file would leave the revision of the previous bundle on the host.
        bundle.files.entry(revisions::FILE.to_owned()).or_default();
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
        key_use: DataKeyUse,
    ) -> Option<&'static str> {
        if name == "data-key" && key_use == DataKeyUse::None {
            return None;
        }
        if self.has_data() && KEY_FILES.contains(&name) {
            return Some(
                "because the data may need it: if it is the group's key, copy it to the \
                 installation's keys directory; otherwise delete it and install again",
            );
        }
        if *receipt.digests.get(name)? != digest(present) {
            return Some(
                "because it was changed on this host: to use the bundle's file, delete it and install again",
            );
        }
        None
    }

    pub(super) fn write(&self, plan: &Plan) -> Result<(), Failure> {
        for (name, content) in &plan.result.files {
            let Some(present) = plan.changed.get(name) else { continue };
            // The keys of an earlier installation may be the only ones that read its backups.
            if let Some(replaced) = present {
                let short: String = digest(replaced).chars().take(8).collect();
                files::write(&self.config.join(format!("replaced/{name}.{short}")), replaced)?;
            }
            files::write_for(self.owner, &self.config.join(name), content)?;
        }
        files::write(&self.config.join(RECEIPT), format!("{:#}\n", serde_json::json!(plan.receipt)))
    }

    /// Puts back what [`Target::write`] has replaced, also if that has failed halfway.
    pub(super) fn undo(&self, plan: &Plan) -> Result<(), Failure> {
        for (name, present) in &plan.changed {
            files::set(self.owner, &self.config.join(name), present.as_deref())?;
        }
        files::set(None, &self.config.join(RECEIPT), plan.present_receipt.as_deref())
    }
}

fn digest(content: impl AsRef<[u8]>) -> String {
    hex::encode(token_digest(content))
}
