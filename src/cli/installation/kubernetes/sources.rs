//! Which file of the directory fills which key of which Secret.

use std::collections::BTreeMap;
use std::path::Path;

use super::values::{Release, Values};
use crate::installation::{ENVIRONMENT, environment, files};
use crate::output::{self, Failure};

pub(super) const ROOT_TOKEN: &str = "root-token";
pub(super) const LICENSE: &str = "license";
pub(super) const CONNECTORS: &str = "keys/connectors.yaml";
pub(super) const AUTHORITY: &str = "keys/authority.pub";
pub(super) const DATA_KEY: &str = "keys/data-key";
pub(super) const BACKUP_KEY: &str = "keys/backup-key";
pub(super) const BOOTSTRAP_TOKEN: &str = "keys/bootstrap-token";
pub(super) const JOIN_TOKEN: &str = "keys/join-token";
pub(super) const ENTERPRISE_SECRET: &str = "keys/enterprise-secret";
pub(super) const CLIENT_SECRET: &str = "keys/pachd-oauth-client-secret";
pub(super) const PREVIOUS_DATA_KEY: &str = "keys/previous-data-key";
pub(super) const PREVIOUS_BACKUP_KEY: &str = "keys/previous-backup-key";

/// The keys that only decrypt, each with the chart's value that makes the pods read it.
pub(super) const PREVIOUS_KEYS: [(&str, &str); 2] = [
    ("previousDataKey", PREVIOUS_DATA_KEY),
    ("backup.encryption.previousKey", PREVIOUS_BACKUP_KEY),
];

/// Keys of a Secret with their texts, which have no white space at their ends.
pub(super) type Entries = BTreeMap<String, String>;
/// By name.
pub(super) type Secrets = BTreeMap<String, Entries>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Required,
    /// Without the file, the key stays as it is, because a secret store may fill it.
    Optional,
    /// Without the file, the key is removed.
    Previous,
    /// A CA's certificate, which is of no use in the directory without its private key.
    Authority,
}

#[derive(Clone, Debug)]
pub(super) struct Source {
    /// Relative to the directory.
    pub(super) file: String,
    pub(super) secret: String,
    /// None if the file has lines `NAME=value`, which are all keys of the Secret.
    pub(super) key: Option<String>,
    pub(super) kind: Kind,
}

pub(super) fn of(values: &Values, release: &Release) -> Vec<Source> {
    let name = &release.name;
    let mut sources = Vec::new();
    let mut add = |secret: &str, key: Option<&str>, file: &str, kind| {
        let key = key.map(str::to_owned);
        sources.push(Source { file: file.to_owned(), secret: secret.to_owned(), key, kind });
    };

    let keys = values.text("existingSecret").unwrap_or(name);
    let usual = format!("{name}-backup");
    let backup = values.text("backup.encryption.existingSecret").unwrap_or(&usual);
    for (secret, file, kind) in [
        (keys, BOOTSTRAP_TOKEN, Kind::Required),
        (keys, DATA_KEY, Kind::Required),
        (keys, PREVIOUS_DATA_KEY, Kind::Previous),
        (keys, JOIN_TOKEN, Kind::Required),
        (keys, ROOT_TOKEN, Kind::Optional),
        (keys, ENTERPRISE_SECRET, Kind::Optional),
        (keys, CLIENT_SECRET, Kind::Optional),
        (backup, BACKUP_KEY, Kind::Optional),
        (backup, PREVIOUS_BACKUP_KEY, Kind::Previous),
    ] {
        add(secret, Some(file.trim_start_matches("keys/")), file, kind);
    }

    let connectors = ["setup.connectors.existingSecret", "identity.connectors.existingSecret"];
    let stores =
        ["backup.s3.existingSecret", "backup.gcs.existingSecret", "backup.azure.existingSecret"];
    for (paths, key, file) in [
        (&["license.key.existingSecret"][..], Some("enterprise-license-key"), LICENSE),
        (&["license.publicKeySecret"], Some("authority.pub"), AUTHORITY),
        (&connectors, Some("upstream-idps"), CONNECTORS),
        (&stores, None, ENVIRONMENT),
    ] {
        if let Some(secret) = paths.iter().find_map(|path| values.text(path)) {
            add(secret, key, file, Kind::Optional);
        }
    }

    for (value, suffix, usage) in [("tls", "tls", "api"), ("peerTLS", "peer-tls", "peer")] {
        let is_from_elsewhere = values.is_on(&format!("{value}.certManager.enabled"))
            || values.text(&format!("{value}.secretName")).is_some()
            || values.text(&format!("{value}.certificate")).is_some();
        if is_from_elsewhere {
            continue;
        }
        let secret = format!("{name}-{suffix}");
        add(&secret, Some("ca.crt"), &format!("tls/{usage}-ca.crt"), Kind::Authority);
        add(&secret, Some("tls.crt"), &format!("tls/{name}-0/{usage}.crt"), Kind::Required);
        add(&secret, Some("tls.key"), &format!("tls/{name}-0/{usage}.key"), Kind::Required);
    }

    // Any other name is that of a Secret which cert-manager or the user renews.
    if values.text("sharedPort.tls.secretName") == Some(PUBLIC_SECRET) {
        add(PUBLIC_SECRET, Some("ca.crt"), "tls/public-ca.crt", Kind::Optional);
        add(PUBLIC_SECRET, Some("tls.crt"), "tls/public.crt", Kind::Required);
        add(PUBLIC_SECRET, Some("tls.key"), "tls/public.key", Kind::Required);
    }
    sources
}

pub(super) const PUBLIC_SECRET: &str = "muster-public-tls";

impl Source {
    pub(super) fn is_certificate_of_pods(&self) -> bool {
        self.kind == Kind::Authority
    }

    /// None if an optional file does not exist.
    pub(super) fn read(&self, directory: &Path) -> Result<Option<Entries>, Failure> {
        let path = directory.join(&self.file);
        if matches!(self.kind, Kind::Optional | Kind::Previous) && !path.exists() {
            return Ok(None);
        }
        let text = files::read(&path).map_err(|failure| {
            failure
                .hint("Git ignores the secrets: copy them from your secure copy of the directory")
        })?;

        let Some(key) = &self.key else {
            let variables = environment::variables(&text)?.into_iter();
            return Ok(Some(
                variables.map(|(name, it)| (name.to_owned(), it.trim().to_owned())).collect(),
            ));
        };
        if text.trim().is_empty() {
            return Err(Failure::new(format!("{} is empty", path.display())));
        }
        Ok(Some(Entries::from([(key.clone(), text.trim().to_owned())])))
    }

    pub(super) fn write(&self, directory: &Path, entries: &Entries) -> Result<(), Failure> {
        let line = |(name, text): (&String, &String)| {
            if self.key.is_some() { text.clone() } else { environment::line(name, text) }
        };
        files::write(&directory.join(&self.file), output::lines(entries.iter().map(line)))
    }

    /// This file's part of these Secrets; none if they lack it.
    pub(super) fn find_in(&self, secrets: &Secrets) -> Option<Entries> {
        let mut entries = secrets.get(&self.secret)?.clone();
        if let Some(key) = &self.key {
            entries.retain(|name, _| name == key);
        }
        (!entries.is_empty()).then_some(entries)
    }
}
