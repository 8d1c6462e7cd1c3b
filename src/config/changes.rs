//! Compares the settings of a running replica with new ones.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::definitions::{self as setting, SETTINGS, Setting};
use super::settings::Settings;

/// Settings that `serve::reload` applies to a running replica.
pub(super) const RELOADABLE: [Setting; 9] = [
    setting::NO_RATE_LIMITS,
    setting::RATE_LIMIT,
    setting::TRUSTED_PROXY,
    setting::UNLIMITED_ADDRESS,
    setting::LIMIT_LOOPBACK,
    setting::HEARTBEAT_GRACE,
    setting::DRAIN_DELAY,
    setting::DRAIN_TIMEOUT,
    setting::LOG_LEVEL,
];
const FIRST_START_ONLY: [Setting; 8] = [
    setting::JOIN,
    setting::JOIN_CA,
    setting::JOIN_TOKEN,
    setting::JOIN_TOKEN_FILE,
    setting::BOOTSTRAP_TOKEN,
    setting::BOOTSTRAP_TOKEN_FILE,
    setting::RESTORE,
    setting::RESTORE_FROM,
];
/// Files that are only read at the start, unlike certificates.
const READ_AT_START: [Setting; 5] = [
    setting::DATA_KEY_FILE,
    setting::PREVIOUS_DATA_KEY_FILE,
    setting::BACKUP_KEY_FILE,
    setting::ISSUER_CA,
    setting::LICENSE_PUBLIC_KEY,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeEffect {
    Applied,
    NeedsRestart,
    /// Only the first start uses the setting.
    Unused,
}

/// A difference to the active settings. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    pub name: &'static str,
    pub old: String,
    pub new: String,
    pub effect: ChangeEffect,
}

/// The settings that a replica uses: the settings that it started with, updated by reloads.
#[derive(Clone, Debug)]
pub struct ActiveSettings {
    settings: Settings,
    /// Digests of the files of [`READ_AT_START`].
    contents: BTreeMap<&'static str, [u8; 32]>,
}

impl ActiveSettings {
    /// Reads the key files that the settings name.
    pub fn new(settings: Settings) -> ActiveSettings {
        let digests = READ_AT_START.map(|key| (key.name, digest_of_files(settings.values(key))));
        ActiveSettings { settings, contents: BTreeMap::from(digests) }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// As [`Settings::print`].
    pub fn print(&self) -> String {
        self.settings.print()
    }

    /// Takes the reloadable settings from `new`, and returns all differences. A difference that needs
    /// a restart is returned again by the next call.
    pub fn update(&mut self, new: &ActiveSettings) -> Vec<SettingChange> {
        let changes = SETTINGS.iter().filter_map(|key| self.difference(key, new)).collect();

        for name in RELOADABLE.map(|key| key.name) {
            match new.settings.values.get(name) {
                Some(value) => self.settings.values.insert(name, value.clone()),
                None => self.settings.values.remove(name),
            };
        }
        changes
    }

    /// How one setting differs in `new`: by its value, or by the content of its files.
    fn difference(&self, key: Setting, new: &ActiveSettings) -> Option<SettingChange> {
        let name = key.name;
        let has_same_value = self.settings.values(key) == new.settings.values(key);
        if has_same_value && self.contents.get(name) == new.contents.get(name) {
            return None;
        }

        let display = |it: &Settings| it.display(key).unwrap_or_else(|| "not set".to_owned());
        let old_value = display(&self.settings);
        let mut new_value = display(&new.settings);
        if has_same_value {
            new_value.push_str(" with other content");
        }
        Some(SettingChange { name, old: old_value, new: new_value, effect: effect_of_change(key) })
    }
}

pub fn is_reloadable(name: &str) -> bool {
    RELOADABLE.iter().any(|key| key.name == name)
}

fn effect_of_change(key: Setting) -> ChangeEffect {
    if RELOADABLE.contains(&key) {
        ChangeEffect::Applied
    } else if FIRST_START_ONLY.contains(&key) {
        ChangeEffect::Unused
    } else {
        ChangeEffect::NeedsRestart
    }
}

/// Unreadable files are left out of the digest.
fn digest_of_files(paths: &[String]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for path in paths {
        if let Ok(text) = muster_text::pem::read(path.as_ref()) {
            hash.update(Sha256::digest(text.trim()));
        }
    }
    hash.finalize().into()
}
