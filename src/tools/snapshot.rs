//! `muster snapshot …`: saves and verifies snapshots.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, Subcommand};
use muster_backup::disaster_recovery::CheckedSnapshot;
use muster_backup::{BackupKeys, CipherError, disaster_recovery};
use muster_base::runtime::clock;
use muster_cli::client::connect::Invocation;
use muster_cli::client::remote::{Format, Remote, request_failure};
use muster_cli::format::go_format;
use muster_cli::format::table::properties;
use muster_cli::key_files::BackupKeyFiles;
use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_cli::progress::Progress;
use muster_cluster::snapshot::{self, SnapshotError, SnapshotInfo, SnapshotMeta};
use muster_log::LicenseState;
use muster_proto::v1::{SaveSnapshotRequest, SaveSnapshotResponse};
use muster_state::State;
use serde::Serialize;
use tonic::Status;

use super::backup::keys_for_writing;
use super::recover;

/// Save and verify snapshots of the whole state.
#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Verify the checksums of a snapshot file and print its metadata.
    Inspect(Inspect),
    /// Verify a snapshot file and its content: load the state, check its invariants and print its
    /// hash.
    Verify(Inspect),
    /// Save a snapshot of a replica's current state. With `FILE`, or `-` for standard output, it is
    /// downloaded, verified, and encrypted if the server encrypts its backups. Without, it stays on the replica's host, and its path is printed.
    Save(Save),
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// Snapshot or backup file.
    file: PathBuf,
    #[command(flatten)]
    keys: BackupKeyFiles,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

#[derive(Debug, Args)]
pub(crate) struct Save {
    /// File to create; it must not exist yet. `-` is standard output.
    file: Option<PathBuf>,
    #[command(flatten)]
    keys: BackupKeyFiles,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Snapshot, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Snapshot::Inspect(command) => command.run(),
        Snapshot::Verify(command) => command.verify(),
        Snapshot::Save(command) => command.run(invocation).await,
    }
}

impl Save {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let failed =
            |status: Status| request_failure(&server, "cannot save a snapshot of", &status);
        let Some(file) = &self.file else {
            let response =
                server.call(server.replica().save_snapshot(SaveSnapshotRequest {})).await;
            return output::data(&format_saved(&response.map_err(failed)?, self.remote.output));
        };

        let cannot_write = || Failure::new(format!("cannot write {}", file.display()));
        let is_stdout = file.as_os_str() == "-";
        if is_stdout && io::stdout().is_terminal() {
            return Err(Failure::new("refusing to write a snapshot to a terminal")
                .hint("muster snapshot save - >FILE"));
        }
        if !is_stdout && file.exists() {
            return Err(cannot_write().cause("the file exists already"));
        }

        let keys = keys_for_writing(&self.keys, &server).await?;
        let response = server.call(server.replica().fetch_snapshot(SaveSnapshotRequest {})).await;
        let mut chunks = response.map_err(failed)?;
        let draft = match file.parent() {
            _ if is_stdout => tempfile::NamedTempFile::new(),
            Some(folder) if !folder.as_os_str().is_empty() => {
                tempfile::NamedTempFile::new_in(folder)
            }
            _ => tempfile::NamedTempFile::new_in("."),
        };
        let mut draft = draft.map_err(|error| cannot_write().caused_by(&error))?;
        let mut content = Vec::new();
        while let Some(chunk) = chunks.message().await.map_err(failed)? {
            content.extend_from_slice(&chunk.content);
        }
        let encrypted = keys.encrypt(&content).map_err(|error| cannot_write().caused_by(&error))?;
        draft
            .write_all(&encrypted.unwrap_or(content))
            .map_err(|error| cannot_write().caused_by(&error))?;

        // The draft is verified before it gets its name, so that no incomplete file has that name.
        let verified = verify(draft.path(), &self.keys)?;
        warn_if_newer("the snapshot", &verified);
        if is_stdout {
            let mut out = io::stdout().lock();
            let written = draft.rewind().and_then(|()| io::copy(draft.as_file_mut(), &mut out));
            written.and_then(|_| out.flush()).map_err(|error| cannot_write().caused_by(&error))?;
            output::write_stderr(&format_verified(&verified, self.remote.output));
            return Ok(());
        }
        draft.as_file().sync_all().map_err(|error| cannot_write().caused_by(&error))?;
        draft.persist_noclobber(file).map_err(|error| cannot_write().caused_by(&error.error))?;
        output::data(&format_verified(&verified, self.remote.output))
    }
}

impl Inspect {
    fn run(self) -> Result<(), Failure> {
        let found = match decrypt(&self.file, &self.keys)? {
            Some(content) => inspect_decrypted(&self.file, &content),
            None => snapshot::inspect(&self.file),
        };
        let found = found.map_err(|error| {
            let failure = Failure::new(format!("cannot verify {}", self.file.display()));
            let is_damaged = matches!(error, SnapshotError::Corrupt { .. });
            let failure = failure.caused_by(&error);
            if is_damaged { failure.exit(Exit::Damaged) } else { failure }
        })?;
        output::data(&format_inspection(&found, self.output))
    }

    fn verify(self) -> Result<(), Failure> {
        let verified = verify(&self.file, &self.keys)?;
        warn_if_newer("the snapshot", &verified);
        output::data(&format_verified(&verified, self.output))
    }
}

/// The content of an encrypted backup. `None` for other files, also unreadable ones.
fn decrypt(file: &Path, keys: &BackupKeyFiles) -> Result<Option<Bytes>, Failure> {
    let mut start = [0; 16];
    let read = File::open(file).and_then(|mut file| file.read_exact(&mut start));
    if read.is_err() {
        return Ok(None);
    }
    let Some(id) = BackupKeys::id_in(&start) else { return Ok(None) };
    let failure = || Failure::new(format!("cannot verify {}", file.display()));
    let encrypted = fs::read(file).map_err(|error| failure().caused_by(&error))?;
    let content = keys.read_or_find(&id)?.decrypt(encrypted).map_err(|error| {
        let exit =
            if matches!(error, CipherError::Damaged(_)) { Exit::Damaged } else { Exit::Failed };
        failure().caused_by(&error).exit(exit)
    })?;
    Ok(Some(content.into()))
}

fn inspect_decrypted(file: &Path, content: &Bytes) -> Result<SnapshotInfo, SnapshotError> {
    let chunks = snapshot::read_bytes(&file.display().to_string(), content)?;
    let meta = chunks.meta().clone();
    let file_bytes = fs::metadata(file).map_or(0, |it| it.len());
    let mut found = SnapshotInfo { meta, records: 0, content_bytes: 0, file_bytes };
    for chunk in chunks {
        found.records += 1;
        found.content_bytes += u64::try_from(chunk?.len()).unwrap_or_default();
    }
    Ok(found)
}

fn verify(file: &Path, keys: &BackupKeyFiles) -> Result<CheckedSnapshot, Failure> {
    let _progress = Progress::start("verifying the snapshot");
    let verified = match decrypt(file, keys)? {
        Some(content) => disaster_recovery::verify_bytes(&file.display().to_string(), &content),
        None => disaster_recovery::verify(file),
    };
    let what = format!("cannot verify {}", file.display());
    CheckedSnapshot::of(verified).map_err(|error| recover::recovery_failure(&what, &error))
}

/// A nightly backup must not fail because the server was upgraded before the command line.
pub(crate) fn warn_if_newer(name: &str, checked: &CheckedSnapshot) {
    if let CheckedSnapshot::Newer { reason, .. } = checked {
        output::write_stderr_line(&format!(
            "warning: only the checksums of {name} were verified, because {reason}"
        ));
    }
}

#[derive(Serialize)]
struct VerifiedJson {
    verified: bool,
    group: String,
    index: u64,
    term: u64,
    time: String,
    state: String,
    content: String,
    clusters: usize,
    license: &'static str,
    tokens: usize,
    role_bindings: usize,
    quarantined: bool,
}

fn format_verified(verified: &CheckedSnapshot, format: Format) -> String {
    let meta = verified.meta();
    let time = go_format::rfc3339_or_nil(Some(&clock::to_message(meta.time)));
    let Some(state) = verified.state() else { return format_checksums_only(meta, time, format) };
    let hash = hex::encode(state.digest());
    let content = hex::encode(state.content_digest());
    let quarantined = state.quarantine().is_active();

    match format {
        Format::Table => properties(&[
            ("verified", "yes".to_owned()),
            ("group", meta.group.to_string()),
            ("index", meta.index.to_string()),
            ("term", meta.term.to_string()),
            ("time", time),
            ("state", hash),
            ("content", content),
            ("clusters", state.fleet().len().to_string()),
            ("license", license_state(state).to_owned()),
            ("tokens", state.auth().tokens().len().to_string()),
            ("role bindings", state.auth().bindings().size().to_string()),
            ("quarantine", if quarantined { "yes" } else { "no" }.to_owned()),
        ]),
        Format::Json => {
            let value = VerifiedJson {
                verified: true,
                group: meta.group.to_string(),
                index: meta.index,
                term: meta.term,
                time,
                state: hash,
                content,
                clusters: state.fleet().len(),
                license: license_state(state),
                tokens: state.auth().tokens().len(),
                role_bindings: state.auth().bindings().size(),
                quarantined,
            };
            output::json_text(value)
        }
    }
}

#[derive(Serialize)]
struct ChecksumsJson {
    verified: bool,
    checksums_only: bool,
    group: String,
    index: u64,
    term: u64,
    time: String,
}

fn format_checksums_only(meta: &SnapshotMeta, time: String, format: Format) -> String {
    match format {
        Format::Table => properties(&[
            ("verified", "yes, only the checksums".to_owned()),
            ("group", meta.group.to_string()),
            ("index", meta.index.to_string()),
            ("term", meta.term.to_string()),
            ("time", time),
        ]),
        Format::Json => {
            let value = ChecksumsJson {
                verified: true,
                checksums_only: true,
                group: meta.group.to_string(),
                index: meta.index,
                term: meta.term,
                time,
            };
            output::json_text(value)
        }
    }
}

/// The state of the license at the time of the snapshot.
fn license_state(state: &State) -> &'static str {
    match state.license_state(state.time()) {
        LicenseState::None => "NONE",
        LicenseState::Active => "ACTIVE",
        LicenseState::Expired => "EXPIRED",
        LicenseState::HeartbeatFailed => "HEARTBEAT_FAILED",
    }
}

#[derive(Serialize)]
struct InspectionJson {
    group: String,
    index: u64,
    term: u64,
    time: String,
    digest: String,
    records: u64,
    content_bytes: u64,
    file_bytes: u64,
}

fn format_inspection(found: &SnapshotInfo, format: Format) -> String {
    let meta = &found.meta;
    let time = go_format::rfc3339_or_nil(Some(&clock::to_message(meta.time)));
    match format {
        Format::Table => properties(&[
            ("group", meta.group.to_string()),
            ("index", meta.index.to_string()),
            ("term", meta.term.to_string()),
            ("time", time),
            ("digest", format!("{:08x}", meta.digest)),
            ("records", found.records.to_string()),
            ("content bytes", found.content_bytes.to_string()),
            ("file bytes", found.file_bytes.to_string()),
        ]),
        Format::Json => {
            let value = InspectionJson {
                group: meta.group.to_string(),
                index: meta.index,
                term: meta.term,
                time,
                digest: format!("{:08x}", meta.digest),
                records: found.records,
                content_bytes: found.content_bytes,
                file_bytes: found.file_bytes,
            };
            output::json_text(value)
        }
    }
}

#[derive(Serialize)]
struct SavedJson<'a> {
    path: &'a str,
    index: u64,
    term: u64,
}

fn format_saved(saved: &SaveSnapshotResponse, format: Format) -> String {
    match format {
        Format::Table => properties(&[
            ("path", saved.path.clone()),
            ("index", saved.index.to_string()),
            ("term", saved.term.to_string()),
        ]),
        Format::Json => {
            let value = SavedJson { path: &saved.path, index: saved.index, term: saved.term };
            output::json_text(value)
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use muster_cluster::snapshot::{FileSnapshots, SnapshotStore};
    use muster_cluster::types::{GroupId, Timestamp};

    use super::*;

    #[test]
    fn damaged_snapshot_files_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = FileSnapshots::open(folder.path()).unwrap();
        let meta = SnapshotMeta {
            group: GroupId(0xab),
            index: 7,
            term: 2,
            conf: Bytes::new(),
            time: Timestamp(1_621_622_256_072_156),
            digest: 0,
        };
        let mut chunks = [Bytes::from_static(b"one"), Bytes::from_static(b"two")].into_iter();
        snapshots.write(meta, &mut chunks).unwrap();
        let path = snapshots.path(7).unwrap();
        let found = snapshot::inspect(&path).unwrap();
        expect![[r#"
            group:         000000000000000000000000000000ab
            index:         7
            term:          2
            time:          2021-05-21T18:37:36.072156Z
            digest:        3a29fefb
            records:       2
            content bytes: 6
            file bytes:    101
        "#]]
        .assert_eq(&format_inspection(&found, Format::Table));

        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).unwrap();
        let keys = BackupKeyFiles::default();
        let failure = Inspect { file: path, keys, output: Format::Table }.run().unwrap_err();
        assert!(failure.text().starts_with("cannot verify "), "{}", failure.text());
    }
}
