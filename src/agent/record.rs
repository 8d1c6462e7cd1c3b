//! The agent's persistent state, which is called its *record*.
//!
//! [`AgentRecord`] holds the license server and the license. [`RecordFile`] stores a record as JSON
//! with a checksum, and replaces the file atomically. A managing agent has a second such file for
//! its management record.
//!
//! The checksum covers the stored text, and unknown fields are ignored, so an agent can be rolled back.

use std::fs;
use std::io::{self, Write};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use muster_cluster::folder::sync_parent;
use muster_pachyderm::enterprise_v2::{LicenseRecord, State};
use muster_text::parse_error;
use prost_types::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

const FORMAT: u32 = 1;

/// The license server, with the credentials for heartbeats.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LicenseServerCredentials {
    /// `[scheme://]host[:port]`, exactly as it was given to the agent.
    pub(super) license_server: String,
    /// The ID under which the cluster is registered at the license server.
    pub(super) id: String,
    pub(super) secret: String,
}

impl std::fmt::Debug for LicenseServerCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let LicenseServerCredentials { license_server, id, .. } = self;
        f.debug_struct("LicenseServerCredentials")
            .field("license_server", license_server)
            .field("id", id)
            .finish_non_exhaustive()
    }
}

/// The license in a heartbeat response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AgentLicense {
    pub(super) activation_code: String,
    /// Seconds since the Unix epoch.
    pub(super) expires_seconds: i64,
    pub(super) expires_nanos: i32,
}

impl std::fmt::Debug for AgentLicense {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AgentLicense")
            .field("expires_seconds", &self.expires_seconds)
            .finish_non_exhaustive()
    }
}

impl From<LicenseRecord> for AgentLicense {
    fn from(record: LicenseRecord) -> Self {
        let expires = record.expires.unwrap_or_default();
        AgentLicense {
            activation_code: record.activation_code,
            expires_seconds: expires.seconds,
            expires_nanos: expires.nanos,
        }
    }
}

impl AgentLicense {
    pub(super) fn expires(&self) -> Timestamp {
        Timestamp { seconds: self.expires_seconds, nanos: self.expires_nanos }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AgentRecord {
    /// The ID that `InspectCluster` returns. It is generated at the first start, and is unrelated
    /// to the ID in `credentials`.
    pub(super) cluster_id: String,
    /// Used if no deployment id is configured.
    pub(super) deployment_id: String,
    /// `None` while the agent has no license server. The file keeps an older name for the field.
    #[serde(rename = "tie")]
    pub(super) credentials: Option<LicenseServerCredentials>,
    pub(super) license: Option<AgentLicense>,
    /// The last heartbeat was rejected because of an invalid id or secret.
    pub(super) heartbeat_failed: bool,
    /// When the last heartbeat was accepted, in microseconds since the Unix epoch.
    pub(super) last_heartbeat_us: Option<u64>,
    /// The last known status of the pachd that `--cluster` names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) pachd: Option<PachdStatus>,
}

/// What a pachd responded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PachdStatus {
    pub(super) version: String,
    pub(super) auth_enabled: bool,
}

impl AgentRecord {
    pub(super) fn new(cluster_id: String, deployment_id: String) -> Self {
        AgentRecord {
            cluster_id,
            deployment_id,
            credentials: None,
            license: None,
            heartbeat_failed: false,
            last_heartbeat_us: None,
            pachd: None,
        }
    }

    /// The enterprise state, as `GetState` reports it.
    pub(super) fn state(&self, now: &Timestamp) -> State {
        if self.heartbeat_failed {
            return State::HeartbeatFailed;
        }
        let Some(license) = &self.license else { return State::None };

        let expires = (license.expires_seconds, license.expires_nanos);
        if (now.seconds, now.nanos) > expires { State::Expired } else { State::Active }
    }

    /// Stores the license from a successful response. A response without one removes the license.
    pub(super) fn heartbeat_accepted(&mut self, license: Option<LicenseRecord>, now_us: u64) {
        self.license = license.map(AgentLicense::from);
        self.heartbeat_failed = false;
        self.last_heartbeat_us = Some(now_us);
    }

    /// Disables the enterprise features, as the id or the secret is invalid.
    pub(super) fn heartbeat_rejected(&mut self) {
        self.license = None;
        self.heartbeat_failed = true;
    }

    /// Removes the license server and the license.
    pub(super) fn deactivate(&mut self) {
        self.credentials = None;
        self.license = None;
        self.heartbeat_failed = false;
        self.last_heartbeat_us = None;
    }
}

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("cannot {operation} the agent's state {path}: {source}")]
    Io {
        path: PathBuf,
        /// `read`, `write` or `lock`.
        operation: &'static str,
        source: io::Error,
    },
    #[error("the agent's state {path} is damaged: {reason}")]
    Damaged { path: PathBuf, reason: String },
    #[error(
        "the agent's state file {path} has format {format}, which only a later release can read"
    )]
    LaterFormat { path: PathBuf, format: u32 },
    #[error("the agent's state {path} is in use by another agent")]
    InUse { path: PathBuf },
}

/// The content of the file, with a checksum.
#[derive(Serialize, Deserialize)]
struct ChecksummedRecord<R> {
    format: u32,
    /// The hexadecimal digest of `record` as compact JSON.
    sha256: String,
    record: R,
}

impl<R: Clone + Serialize> ChecksummedRecord<R> {
    fn new(record: &R) -> io::Result<Self> {
        let sha256 = hex::encode(Sha256::digest(serde_json::to_vec(record)?));
        Ok(ChecksummedRecord { format: FORMAT, sha256, record: record.clone() })
    }
}

impl ChecksummedRecord<Box<RawValue>> {
    /// Returns the record if its checksum is right.
    fn verify<R: DeserializeOwned>(&self) -> Result<R, String> {
        let text = self.record.get();
        if hex::encode(Sha256::digest(compact(text))) != self.sha256 {
            return Err("checksum mismatch".to_owned());
        }
        serde_json::from_str(text).map_err(|error| parse_error::json(&error))
    }
}

/// Removes the white space between the tokens of valid JSON, and keeps the order of its fields.
fn compact(json: &str) -> String {
    let mut result = String::new();
    let mut is_in_string = false;
    let mut characters = json.chars();
    while let Some(character) = characters.next() {
        if character.is_ascii_whitespace() && !is_in_string {
            continue;
        }
        result.push(character);
        match character {
            '"' => is_in_string = !is_in_string,
            '\\' => result.extend(characters.next()),
            _ => {}
        }
    }
    result
}

/// The file that stores one record of type `R`.
#[derive(Clone, Debug)]
pub(super) struct RecordFile<R = AgentRecord> {
    path: PathBuf,
    content: PhantomData<R>,
}

impl<R: Clone + Serialize + DeserializeOwned> RecordFile<R> {
    pub(super) fn new(path: PathBuf) -> Self {
        RecordFile { path, content: PhantomData }
    }

    /// `None` if there is no file.
    pub(super) fn read(&self) -> Result<Option<R>, RecordError> {
        let text = match fs::read(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(RecordError::Io { path: self.path.clone(), operation: "read", source });
            }
        };

        let damaged = |reason: String| RecordError::Damaged { path: self.path.clone(), reason };
        let content: ChecksummedRecord<Box<RawValue>> =
            serde_json::from_slice(&text).map_err(|error| damaged(parse_error::json(&error)))?;
        if content.format != FORMAT {
            return Err(RecordError::LaterFormat {
                path: self.path.clone(),
                format: content.format,
            });
        }
        content.verify().map(Some).map_err(damaged)
    }

    /// Keeps other agents out until the result is dropped. The record itself is replaced by each
    /// write, so the lock is on a file beside it.
    pub(super) fn lock(&self) -> Result<fs::File, RecordError> {
        let failed =
            |source| RecordError::Io { path: self.path.clone(), operation: "lock", source };
        let file = fs::File::create(self.path.with_added_extension("lock")).map_err(failed)?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(fs::TryLockError::WouldBlock) => {
                Err(RecordError::InUse { path: self.path.clone() })
            }
            Err(fs::TryLockError::Error(source)) => Err(failed(source)),
        }
    }

    /// Replaces the file atomically and durably.
    pub(super) fn write(&self, record: &R) -> Result<(), RecordError> {
        self.replace(record).map_err(|source| RecordError::Io {
            path: self.path.clone(),
            operation: "write",
            source,
        })
    }

    fn replace(&self, record: &R) -> io::Result<()> {
        let folder = match self.path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        fs::create_dir_all(folder)?;

        // Temporary files are only readable by their owner, which also protects the secret.
        let mut file = tempfile::Builder::new().prefix(".muster-agent-").tempfile_in(folder)?;
        file.write_all(&serde_json::to_vec_pretty(&ChecksummedRecord::new(record)?)?)?;
        file.write_all(b"\n")?;
        file.as_file().sync_all()?;

        file.persist(&self.path).map_err(|error| error.error)?;
        sync_parent(folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64, nanos: i32) -> Timestamp {
        Timestamp { seconds, nanos }
    }

    fn record() -> AgentRecord {
        AgentRecord::new("c".to_owned(), "d".to_owned())
    }

    fn license(expires: Timestamp) -> LicenseRecord {
        LicenseRecord { activation_code: "code".to_owned(), expires: Some(expires) }
    }

    #[test]
    fn licenses_expire_after_their_exact_expiry() {
        let mut record = record();
        assert_eq!(record.state(&at(0, 0)), State::None);
        record.heartbeat_accepted(Some(license(at(100, 5))), 7);
        assert_eq!(record.state(&at(100, 5)), State::Active);
        assert_eq!(record.state(&at(100, 6)), State::Expired);
    }

    #[test]
    fn a_rejection_removes_the_license_until_the_next_success() {
        let mut record = record();
        record.heartbeat_accepted(Some(license(at(100, 0))), 7);
        record.heartbeat_rejected();
        assert_eq!(record.state(&at(0, 0)), State::HeartbeatFailed);
        assert_eq!(record.license, None);
        record.heartbeat_accepted(Some(license(at(100, 0))), 8);
        assert_eq!(record.state(&at(0, 0)), State::Active);
        record.heartbeat_accepted(None, 9);
        assert_eq!(record.state(&at(0, 0)), State::None);
        record.heartbeat_rejected();
        record.deactivate();
        assert_eq!(record.state(&at(0, 0)), State::None);
    }

    #[test]
    fn records_are_restored_without_temporary_files() {
        let folder = tempfile::tempdir().unwrap();
        let file = RecordFile::new(folder.path().join("new/agent.json"));
        assert_eq!(file.read().unwrap(), None);
        let mut record = record();
        record.credentials = Some(LicenseServerCredentials {
            license_server: "grpc://es:31650".to_owned(),
            id: "i".to_owned(),
            secret: "s".to_owned(),
        });
        record.heartbeat_accepted(Some(license(at(100, 5))), 7);
        record.pachd = Some(PachdStatus { version: "2.12.0".to_owned(), auth_enabled: true });
        file.write(&record).unwrap();
        file.write(&record).unwrap();
        assert_eq!(file.read().unwrap(), Some(record));
        assert_eq!(fs::read_dir(folder.path().join("new")).unwrap().count(), 1);
    }

    #[test]
    fn files_without_a_pachd_are_as_before() {
        let text = serde_json::to_string(&record()).unwrap();
        assert_eq!(
            text,
            r#"{"cluster_id":"c","deployment_id":"d","tie":null,"license":null,"heartbeat_failed":false,"last_heartbeat_us":null}"#
        );
    }

    #[test]
    fn damaged_and_newer_files_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent.json");
        let file: RecordFile = RecordFile::new(path.clone());
        fs::write(&path, "{\"format\": 1").unwrap();
        assert!(matches!(file.read(), Err(RecordError::Damaged { .. })));
        let newer = ChecksummedRecord { format: 2, ..ChecksummedRecord::new(&record()).unwrap() };
        fs::write(&path, serde_json::to_string(&newer).unwrap()).unwrap();
        assert!(matches!(file.read(), Err(RecordError::LaterFormat { .. })));
    }

    #[test]
    fn fields_of_a_later_release_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent.json");
        let mut later = serde_json::to_value(record()).unwrap();
        later["later"] = serde_json::json!({"text": "a \" b \\", "list": [1, 2]});
        RecordFile::new(path.clone()).write(&later).unwrap();
        assert_eq!(RecordFile::new(path).read().unwrap(), Some(record()));
    }

    #[test]
    fn bit_flips_are_detected() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("agent.json");
        let file = RecordFile::new(path.clone());
        let mut record = record();
        record.heartbeat_accepted(Some(license(at(100, 5))), 7);
        file.write(&record).unwrap();
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[at / 8] ^= 1 << (at % 8);
            fs::write(&path, flipped).unwrap();
            // A bit flip can change white space into other white space.
            if let Ok(read) = file.read() {
                assert_eq!(read.as_ref(), Some(&record), "bit {at}");
            }
        }
    }
}
