//! Compares the settings of a running replica with new ones.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::definitions::SETTINGS;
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

/// The settings that a replica uses: those of its start, and the reloaded ones.
#[derive(Clone, Debug)]
pub struct ActiveSettings {
    settings: Settings,
    /// Digests of the files of [`READ_AT_START`].
    contents: BTreeMap<&'static str, [u8; 32]>,
}

impl ActiveSettings {
    /// Reads the key files that the settings name.
    pub fn new(settings: Settings) -> ActiveSettings {
        let digest = |name| {
            let texts =
                settings.values(name).iter().map(|path| muster_text::pem::read(path.as_ref()));
            let add = |hash: Sha256, text: String| hash.chain_update(Sha256::digest(text.trim()));
            (name, texts.flatten().fold(Sha256::new(), add).finalize().into())
        };
        ActiveSettings { contents: READ_AT_START.into_iter().map(digest).collect(), settings }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// As [`Settings::print`].
    pub fn print(&self) -> String {
        self.settings.print()
    }

    /// Takes the reloadable settings from `new`, and returns all differences. Those that need a
    /// restart are returned again by the next call.
    pub fn update(&mut self, new: &ActiveSettings) -> Vec<SettingChange> {
        let mut changes = Vec::new();
        for key in SETTINGS {
            let name = key.name;
            let shown = |it: &Settings| it.display(key).unwrap_or_else(|| "not set".to_owned());
            let old = shown(&self.settings);
            let mut value = shown(&new.settings);
            if self.settings.values(name) == new.settings.values(name) {
                if self.contents.get(name) == new.contents.get(name) {
                    continue;
                }
                value.push_str(" with other content");
            }
            let effect = if RELOADABLE.contains(&name) {
                ChangeEffect::Applied
            } else if FIRST_START_ONLY.contains(&name) {
                ChangeEffect::Unused
            } else {
                ChangeEffect::NeedsRestart
            };
            changes.push(SettingChange { name, old, new: value, effect });
        }
        for name in RELOADABLE {
            match new.settings.values.get(name) {
                Some(value) => self.settings.values.insert(name, value.clone()),
                None => self.settings.values.remove(name),
            };
        }
        changes
    }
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
