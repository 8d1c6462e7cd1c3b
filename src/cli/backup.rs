//! `muster backup …`: writes, lists, verifies and restores backups. Only `run` needs a group.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use muster::backup::disaster_recovery::RestorableSnapshot;
use muster::backup::{BackupError, BackupKind, BackupName, BackupStore, Destination, StoredBackup};
use muster::runtime::clock::{self, Clock as _, SystemClock};
use muster_cluster::snapshot;
use muster_proto::muster::v1::SaveSnapshotRequest;
use prost_types::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::Status;

use super::output::{self, Exit, Failure};
use super::snapshot::RestoreTarget;
use crate::client::connect::Invocation;
use crate::client::remote::{Format, Remote, request_failure};
use crate::format::relative_time::whole_seconds;
use crate::format::table::table;

const LATEST: &str = "latest";

/// Write, list, verify and restore backups in a directory or in S3.
#[derive(Debug, Subcommand)]
pub(super) enum Backup {
    /// Write a backup of a running group now, verify it and print its name. Retention does not
    /// delete it.
    Run(Run),
    /// List the backups, oldest first.
    List(List),
    /// Read backups and verify their checksums, state and invariants.
    Verify(Verify),
    /// Create the data directory of the first replica of a new group from a backup, as `muster
    /// snapshot restore` does.
    Restore(Restore),
}

#[derive(Debug, Args)]
pub(super) struct Run {
    /// Directory or `s3://BUCKET/PREFIX`. S3 is configured by the `AWS_*` variables.
    #[arg(long, env = "MUSTER_BACKUP_TO", alias = "backup-to", value_name = "DESTINATION")]
    to: String,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
struct Source {
    /// Directory or `s3://BUCKET/PREFIX`. S3 is configured by the `AWS_*` variables.
    #[arg(long, env = "MUSTER_BACKUP_TO", alias = "backup-to", value_name = "DESTINATION")]
    from: String,
}

#[derive(Debug, Args)]
pub(super) struct List {
    #[command(flatten)]
    source: Source,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

#[derive(Debug, Args)]
pub(super) struct Verify {
    /// Name of the backup, or `latest`.
    #[arg(value_name = "BACKUP", default_value = LATEST, conflicts_with = "all")]
    backup: String,
    /// Verify all backups.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    list: List,
}

#[derive(Debug, Args)]
pub(super) struct Restore {
    /// Name of the backup, or `latest`.
    #[arg(value_name = "BACKUP")]
    backup: String,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    target: RestoreTarget,
}

pub(super) async fn run(command: Backup, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Backup::Run(command) => command.run(invocation).await,
        Backup::List(command) => command.run().await,
        Backup::Verify(command) => command.run().await,
        Backup::Restore(command) => command.run().await,
    }
}

impl Run {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let destination = parse_destination(&self.to)?;
        let cannot_write =
            |error| backup_failure(format!("cannot write a backup to {destination}"), &error);
        let store = BackupStore::create(&destination).map_err(cannot_write)?;
        let server = self.remote.connect(invocation).await?;
        let failed = |status: Status| request_failure(&server, "cannot back up", &status);
        let response = server.call(server.replica().fetch_snapshot(SaveSnapshotRequest {})).await;
        let mut chunks = response.map_err(failed)?;
        let mut content = Vec::new();
        while let Some(chunk) = chunks.message().await.map_err(failed)? {
            content.extend(chunk.content);
        }
        let (_folder, file) = temporary_file()?;
        std::fs::write(&file, &content).map_err(|error| temporary_file_failure(&error))?;
        let found = snapshot::inspect(&file).map_err(|error| {
            Failure::new(format!("{} sent an invalid snapshot", server.address)).caused_by(&error)
        })?;
        let name = BackupName::manual(found.meta.group, SystemClock.now(), found.meta.index);
        // An existing backup with this name has the same index, and so the same content.
        store.write(name, content.into()).await.map_err(cannot_write)?;
        let verified = verify(&store, name).await?;
        output::data(&match self.remote.output {
            Format::Table => format!("{name}\n"),
            Format::Json => format!("{:#}\n", verification_json(name, &Ok(summary(&verified)))),
        })
    }
}

impl Source {
    async fn list(&self) -> Result<(BackupStore, Vec<StoredBackup>), Failure> {
        let destination = parse_destination(&self.from)?;
        let failed =
            |error| backup_failure(format!("cannot list the backups in {destination}"), &error);
        let store = BackupStore::open(&destination).map_err(failed)?;
        let backups = store.list().await.map_err(failed)?;
        Ok((store, backups))
    }

    /// The backup with this name, or the newest one.
    fn select(&self, backups: &[StoredBackup], wanted: &str) -> Result<BackupName, Failure> {
        let mut names = backups.iter().map(|backup| backup.name);
        let found = if wanted == LATEST {
            names.next_back()
        } else {
            names.find(|name| name.to_string() == wanted)
        };
        found.ok_or_else(|| {
            let what = if wanted == LATEST { String::new() } else { format!(" {wanted:?}") };
            Failure::new(format!("there is no backup{what} in {}", self.from))
                .hint("muster backup list")
        })
    }
}

impl List {
    async fn run(self) -> Result<(), Failure> {
        let (_, backups) = self.source.list().await?;
        let kind = |name: BackupName| match name.kind {
            BackupKind::Scheduled => "scheduled",
            BackupKind::Manual(_) => "manual",
        };
        let written =
            |backup: &StoredBackup| whole_seconds(Some(&clock::to_message(backup.written)));
        let row = |it: &StoredBackup| {
            [it.name.to_string(), kind(it.name).to_owned(), written(it), it.bytes.to_string()]
        };
        let object = |it: &StoredBackup| {
            json!({
                "name": it.name.to_string(),
                "kind": kind(it.name),
                "group": format!("{:016x}", it.name.group),
                "time": whole_seconds(Some(&Timestamp { seconds: it.name.seconds, nanos: 0 })),
                "written": written(it),
                "bytes": it.bytes,
            })
        };
        output::data(&match self.output {
            Format::Table => {
                let rows: Vec<_> = backups.iter().map(row).collect();
                table(["NAME", "KIND", "WRITTEN", "BYTES"], &rows)
            }
            Format::Json => {
                let backups: Vec<Value> = backups.iter().map(object).collect();
                format!("{:#}\n", json!({ "backups": backups }))
            }
        })
    }
}

/// What is printed about a verified backup.
struct Summary {
    index: u64,
    clusters: usize,
    content: String,
}

fn summary(verified: &RestorableSnapshot) -> Summary {
    Summary {
        index: verified.meta.index,
        clusters: verified.state.fleet().len(),
        content: hex::encode(verified.state.content_digest()),
    }
}

impl Verify {
    async fn run(self) -> Result<(), Failure> {
        let source = &self.list.source;
        let (store, backups) = source.list().await?;
        let selected = source.select(&backups, &self.backup)?;
        let names = backups.iter().map(|it| it.name).filter(|name| self.all || *name == selected);
        let (_folder, download) = temporary_file()?;
        let mut results = Vec::new();
        for name in names {
            results.push((name, store.verify(name, &download).await.map(|it| summary(&it))));
        }
        output::data(&format_verifications(&results, self.list.output))?;
        let errors: Vec<&BackupError> =
            results.iter().filter_map(|it| it.1.as_ref().err()).collect();
        if errors.is_empty() {
            return Ok(());
        }
        let exit =
            if errors.iter().any(|it| it.is_damage()) { Exit::Damaged } else { Exit::Failed };
        let what = format!("{} of {} backups failed the verification", errors.len(), results.len());
        Err(Failure::new(what).exit(exit))
    }
}

fn format_verifications(
    results: &[(BackupName, Result<Summary, BackupError>)],
    format: Format,
) -> String {
    match format {
        Format::Table => {
            let rows = results.iter().map(|(name, result)| match result {
                Ok(it) => {
                    [name.to_string(), it.index.to_string(), it.clusters.to_string(), "ok".into()]
                }
                Err(error) => [name.to_string(), "-".into(), "-".into(), error.to_string()],
            });
            table(["NAME", "INDEX", "CLUSTERS", "RESULT"], &rows.collect::<Vec<_>>())
        }
        Format::Json => {
            let backups = results.iter().map(|(name, result)| verification_json(*name, result));
            format!("{:#}\n", json!({ "backups": backups.collect::<Vec<_>>() }))
        }
    }
}

fn verification_json(name: BackupName, result: &Result<Summary, BackupError>) -> Value {
    match result {
        Ok(Summary { index, clusters, content }) => json!({
            "name": name.to_string(),
            "verified": true,
            "index": index,
            "clusters": clusters,
            "content": content,
        }),
        Err(error) => {
            json!({ "name": name.to_string(), "verified": false, "error": error.to_string() })
        }
    }
}

impl Restore {
    async fn run(self) -> Result<(), Failure> {
        let (store, backups) = self.source.list().await?;
        let name = self.source.select(&backups, &self.backup)?;
        // After a loss of all data, the newest backup may be that of a new, empty group.
        let newest: BTreeMap<u64, BackupName> =
            backups.iter().map(|backup| (backup.name.group, backup.name)).collect();
        if self.backup == LATEST && newest.len() > 1 {
            let failure =
                Failure::new(format!("{} has backups of several groups", self.source.from)).hint(
                    "name the backup; muster backup verify --all shows their numbers of clusters",
                );
            let cause = |name| format!("the latest of one group is {name}");
            return Err(newest.values().map(cause).fold(failure, Failure::cause));
        }
        let verified = verify(&store, name).await?;
        output::write_stderr_line(&format!("restoring {name}"));
        self.target.restore(verified)
    }
}

async fn verify(store: &BackupStore, name: BackupName) -> Result<RestorableSnapshot, Failure> {
    let (_folder, download) = temporary_file()?;
    let verified = store.verify(name, &download).await;
    verified.map_err(|error| backup_failure(format!("cannot verify {name}"), &error))
}

/// Not a value parser of clap, whose errors would repeat credentials in the text.
fn parse_destination(text: &str) -> Result<Destination, Failure> {
    text.parse().map_err(|what| Failure::new(format!("the destination {what}")).exit(Exit::Usage))
}

/// A path in a private folder, which is deleted when the first value is dropped.
fn temporary_file() -> Result<(TempDir, PathBuf), Failure> {
    let folder = tempfile::tempdir().map_err(|error| temporary_file_failure(&error))?;
    let file = folder.path().join("backup");
    Ok((folder, file))
}

fn temporary_file_failure(error: &std::io::Error) -> Failure {
    Failure::new("cannot write a temporary file")
        .caused_by(error)
        .hint("set TMPDIR to a writable folder")
}

fn backup_failure(what: String, error: &BackupError) -> Failure {
    let exit = if error.is_damage() { Exit::Damaged } else { Exit::Failed };
    Failure::new(what).cause(error.to_string()).exit(exit)
}
