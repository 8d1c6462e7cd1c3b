//! The settings that all voters should share, because the group uses its leader's values, or
//! because clients would get different answers.

use std::collections::BTreeMap;
use std::fmt::Display;

use muster_base::secrets::data_key::DataKey;
use sha2::{Digest as _, Sha256};

use super::Config;

impl Config {
    /// A digest of each shared setting, by its name; zero if it is not set. It covers the meaning of
    /// the value, so `60s` equals `1m`. Peers of other releases compare these digests.
    pub fn shared_settings(&self) -> BTreeMap<String, u32> {
        let backups = self.backups.as_ref();
        let mut digests = vec![
            ("data-key-file", self.data_key.as_ref().map(DataKey::id).map_or(0, digest)),
            ("heartbeat-grace", digest(self.heartbeat_grace.as_millis())),
            ("sso-lifetime", digest(self.sso_lifetime.as_millis())),
            ("session-duration", digest(self.session_lifetime.as_millis())),
            ("allow-mock-connectors", digest(self.allow_mock_connectors)),
            ("license-public-key", self.license_keys_digest()),
            ("no-default-license-key", digest(self.default_license_key)),
            ("compat-version", digest(&self.compat_version)),
            ("audit-records", digest(self.audit.records)),
            ("audit-age", digest(self.audit.age.as_millis())),
            ("backup-schedule", backups.map_or(0, |backups| digest(&backups.schedule))),
        ];
        if let Some(backups) = backups {
            digests.extend([
                ("backup-to", digest(backups.destination.to_string().trim_end_matches('/'))),
                ("backup-key-file", self.backup_keys.id().map_or(0, digest)),
                ("backup-keep", digest(backups.retention.keep)),
                ("backup-max-age", digest(backups.retention.max_age.as_millis())),
                ("backup-keep-daily", digest(backups.retention.daily)),
                ("backup-keep-weekly", digest(backups.retention.weekly)),
            ]);
        }
        digests.into_iter().map(|(name, digest)| (name.to_owned(), digest)).collect()
    }

    /// It reads the files, whose paths, order and line breaks do not count.
    fn license_keys_digest(&self) -> u32 {
        let texts = self.license_keys.iter().filter_map(|path| muster_text::pem::read(path).ok());
        let mut keys: Vec<String> = texts.map(|text| text.split_whitespace().collect()).collect();
        keys.sort();
        keys.dedup();
        if keys.is_empty() { 0 } else { digest(keys.concat()) }
    }
}

fn digest(value: impl Display) -> u32 {
    let [a, b, c, d, ..] = <[u8; 32]>::from(Sha256::digest(value.to_string()));
    u32::from_be_bytes([a, b, c, d]).max(1)
}
