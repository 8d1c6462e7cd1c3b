//! The settings that all voters should share, because the group uses its leader's values, or
//! because clients would get different answers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use muster_base::secrets::data_key::DataKey;
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::{Config, PachydermEnvironment};
use crate::definitions as setting;

const ROLES: &str = "AUTH_CLUSTER_RBAC";
const CONNECTORS: &str = "IDP_CONNECTORS";
const CLIENTS: &str = "IDP_CLIENTS";

impl Config {
    /// A digest of each shared setting, by its name; zero if it is not set. It covers the meaning of
    /// the value, so `60s` equals `1m`. Peers of other releases compare these digests.
    pub fn shared_settings(&self) -> BTreeMap<String, u32> {
        let backups = self.backups.as_ref();
        let mut digests = vec![
            (setting::DATA_KEY_FILE, self.data_key.as_ref().map(DataKey::id).map_or(0, digest)),
            (setting::HEARTBEAT_GRACE, digest(self.heartbeat_grace.as_millis())),
            (setting::SSO_LIFETIME, digest(self.sso_lifetime.as_millis())),
            (setting::SESSION_DURATION, digest(self.session_lifetime.as_millis())),
            (setting::ALLOW_MOCK_CONNECTORS, digest(self.allow_mock_connectors)),
            (setting::LICENSE_PUBLIC_KEY, self.license_keys_digest()),
            (setting::NO_DEFAULT_LICENSE_KEY, digest(self.default_license_key)),
            (setting::COMPAT_VERSION, digest(&self.compat_version)),
            (setting::AUDIT_RECORDS, digest(self.audit.records)),
            (setting::AUDIT_AGE, digest(self.audit.age.as_millis())),
            (setting::BACKUP_SCHEDULE, backups.map_or(0, |backups| digest(&backups.schedule))),
        ];
        if let Some(backups) = backups {
            digests.extend([
                (setting::BACKUP_TO, digest(backups.destination.to_string().trim_end_matches('/'))),
                (setting::BACKUP_KEY_FILE, self.backup_keys.id().map_or(0, digest)),
                (setting::BACKUP_KEEP, digest(backups.retention.keep)),
                (setting::BACKUP_MAX_AGE, digest(backups.retention.max_age.as_millis())),
                (setting::BACKUP_KEEP_DAILY, digest(backups.retention.daily)),
                (setting::BACKUP_KEEP_WEEKLY, digest(backups.retention.weekly)),
            ]);
        }
        let settings = digests.into_iter().map(|(name, digest)| (name.to_string(), digest));
        settings.chain(self.environment.shared_variables()).collect()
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

impl PachydermEnvironment {
    /// The variables that each start writes to the group. One that is not set changes nothing, and is left out.
    pub fn shared_variables(&self) -> Vec<(String, u32)> {
        let identity = &self.identity;
        let mut digests = Vec::new();
        if let Some(bindings) = &self.cluster_roles {
            let pairs = bindings.iter().flat_map(|(principal, roles)| {
                roles.iter().map(move |role| format!("{principal} {role}").into_bytes())
            });
            digests.push((ROLES.to_owned(), digest_of_set(pairs)));
        }
        if let Some(connectors) = &identity.connectors {
            let encoded = connectors.iter().flatten().map(Message::encode_to_vec);
            digests.push((CONNECTORS.to_owned(), digest_of_set(encoded)));
        }
        if !identity.clients.is_empty() {
            let encoded = identity.clients.iter().map(|(client, settings)| {
                [client.encode_to_vec(), settings.encode_to_vec()].concat()
            });
            digests.push((CLIENTS.to_owned(), digest_of_set(encoded)));
        }
        digests
    }

    /// Takes a name from [`Self::shared_variables`].
    pub fn unset_shared_variable(&mut self, name: &str) {
        match name {
            ROLES => self.cluster_roles = None,
            CONNECTORS => self.identity.connectors = None,
            CLIENTS => self.identity.clients.clear(),
            _ => {}
        }
    }
}

/// The order of the items does not count.
fn digest_of_set(items: impl Iterator<Item = Vec<u8>>) -> u32 {
    let items: BTreeSet<String> = items.map(|item| hex::encode(Sha256::digest(item))).collect();
    digest(String::from_iter(items))
}

fn digest(value: impl Display) -> u32 {
    let [a, b, c, d, ..] = <[u8; 32]>::from(Sha256::digest(value.to_string()));
    u32::from_be_bytes([a, b, c, d]).max(1)
}
