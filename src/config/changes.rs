//! Compares the settings of a running replica with new ones.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::definitions::{SETTINGS, SettingDefinition};
use super::settings::Settings;

/// Settings that `serve::reload` applies to a running replica.
pub const RELOADABLE: [&str; 9] = [
    "no-rate-limits",
    "rate-limit",
    "trusted-proxy",
    "unlimited-address",
    "limit-loopback",
    "heartbeat-grace",
    "drain-delay",
    "drain-timeout",
    "log-level",
];
const FIRST_START_ONLY: [&str; 8] = [
    "join",
    "join-ca",
    "join-token",
    "join-token-file",
    "bootstrap-token",
    "bootstrap-token-file",
    "restore",
    "restore-from",
];
/// Files that are only read at the start, unlike certificates.
const READ_AT_START: [&str; 5] = [
    "data-key-file",
    "previous-data-key-file",
    "backup-key-file",
    "issuer-ca",
    "license-public-key",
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
        let digests = READ_AT_START.map(|name| (name, digest_of_files(settings.values(name))));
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

        for name in RELOADABLE {
            match new.settings.values.get(name) {
                Some(value) => self.settings.values.insert(name, value.clone()),
                None => self.settings.values.remove(name),
            };
        }
        changes
    }

    /// How one setting differs in `new`: by its value, or by the content of its files.
    fn difference(&self, key: &SettingDefinition, new: &ActiveSettings) -> Option<SettingChange> {
        let name = key.name;
        let has_same_value = self.settings.values(name) == new.settings.values(name);
        if has_same_value && self.contents.get(name) == new.contents.get(name) {
            return None;
        }

        let display = |it: &Settings| it.display(key).unwrap_or_else(|| "not set".to_owned());
        let old_value = display(&self.settings);
        let mut new_value = display(&new.settings);
        if has_same_value {
            new_value.push_str(" with other content");
        }
        Some(SettingChange { name, old: old_value, new: new_value, effect: effect_of_change(name) })
    }
}

fn effect_of_change(name: &'static str) -> ChangeEffect {
    if RELOADABLE.contains(&name) {
        ChangeEffect::Applied
    } else if FIRST_START_ONLY.contains(&name) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_listed_names_are_settings() {
        for name in RELOADABLE.iter().chain(&FIRST_START_ONLY).chain(&READ_AT_START) {
            assert!(SETTINGS.iter().any(|key| key.name == *name), "{name}");
        }
    }
}
