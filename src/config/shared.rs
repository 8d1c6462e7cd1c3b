//! The settings that all voters should share, because the group uses its leader's values, or
//! because clients would get different answers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use muster_base::secrets::data_key::DataKey;
use muster_replica::health::Declared;
use muster_state::secret::without_line_break;
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::{Config, PachydermEnvironment};
use crate::auth_config::AuthConfig;
use crate::definitions as setting;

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
        digests.extend(self.deployment_id.as_ref().map(|id| (setting::DEPLOYMENT_ID, digest(id))));

        let settings = digests.into_iter().map(|(name, digest)| (name.to_string(), digest));
        let declared = self.environment.declared().into_iter();
        let variables = declared.map(|(thing, digest)| (thing.key(), digest));
        settings.chain(variables).collect()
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
    /// What the variables declare, each with a digest of its value.
    pub fn declared(&self) -> BTreeMap<Declared, u32> {
        let identity = &self.identity;
        let mut digests = BTreeMap::new();
        if let Some(code) = &self.license_key {
            let code: String = code.expose().split_whitespace().collect();
            digests.insert(Declared::License, digest(code));
        }
        if self.activates_auth
            && let Some(token) = &self.root_token
        {
            digests.insert(Declared::RootToken, digest(token.expose()));
        }
        if let Some(settings) = &identity.settings {
            digests.insert(Declared::Issuer, digest(hex::encode(settings.encode_to_vec())));
        }
        // A typing error in the file must not hand the connectors over to commands.
        if identity.connectors.is_some() || identity.has_unreadable_connectors {
            let encoded =
                identity.connectors.iter().flatten().flatten().map(Message::encode_to_vec);
            digests.insert(Declared::Connectors, digest_of_set(encoded));
        }
        for (client, settings) in &identity.clients {
            let mut client = client.clone();
            client.secret = without_line_break(&client.secret).to_owned();
            let encoded = [client.encode_to_vec(), settings.encode_to_vec()].concat();
            digests.insert(Declared::Client(client.id), digest(hex::encode(encoded)));
        }
        if let Some(AuthConfig(mut login)) = self.auth_config.clone() {
            login.client_secret = without_line_break(&login.client_secret).to_owned();
            digests.insert(Declared::Login, digest(hex::encode(login.encode_to_vec())));
        }
        if let Some(bindings) = &self.cluster_roles {
            let pairs = bindings.iter().flat_map(|(principal, roles)| {
                roles.iter().map(move |role| format!("{principal} {role}").into_bytes())
            });
            digests.insert(Declared::Roles, digest_of_set(pairs));
        }
        digests
    }

    pub fn unset(&mut self, thing: &Declared) {
        match thing {
            Declared::License => self.license_key = None,
            Declared::RootToken => self.root_token = None,
            Declared::Issuer => self.identity.settings = None,
            Declared::Connectors => self.identity.connectors = None,
            Declared::Client(id) => self.identity.clients.retain(|(client, _)| client.id != *id),
            Declared::Login => self.auth_config = None,
            Declared::Roles => self.cluster_roles = None,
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
