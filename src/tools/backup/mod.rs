//! `muster backup …`: writes, lists and verifies backups. Only `run`, and `list` without
//! a destination, need a group.

mod list;
mod trial;

use bytes::{Buf as _, Bytes};
use clap::{Args, Subcommand};
use muster_backup::disaster_recovery::{CheckedSnapshot, RestorableSnapshot};
use muster_backup::{
    BackupError, BackupKeys, BackupName, BackupStore, Destination, StoredBackup, disaster_recovery,
    lineage,
};
use muster_base::secrets::data_key::DataKey;
use muster_cli::client::connect::{Invocation, Server};
use muster_cli::client::remote::{Format, Remote, request_failure};
use muster_cli::format::table::Table;
use muster_cli::key_files::{BackupKeyFiles, DataKeyFiles};
use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_cli::progress::Progress;
use muster_cluster::snapshot;
use muster_proto::v1::{CreateBackupRequest, ListBackupsRequest};
use muster_state::State;
use muster_system::saturating_cast;
use serde::Serialize;

use self::list::List;
use super::snapshot::warn_if_newer;

const LATEST: &str = "latest";

/// Write, list and verify backups.
#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Make the server write and verify a backup now, with its own destination and key. Retention
    /// does not delete it.
    Create(Remote),
    /// Write a backup from this machine, verify it and print its name. Retention does not
    /// delete it.
    Run(Run),
    /// List the backups, oldest first. Without `--from`, the server lists its own, and says when the
    /// next one is due.
    List(List),
    /// Read backups and verify their checksums, state and invariants.
    Verify(Verify),
    /// Restore a backup into a temporary copy, check it with the data key, print what it contains, and
    /// remove it. This has no effect on the running group.
    Test(trial::Trial),
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Directory, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. The `AWS_*`,
    /// `GOOGLE_*` or `AZURE_*` variables configure the access.
    #[arg(long, env = "MUSTER_BACKUP_TO", value_name = "DESTINATION")]
    to: String,
    #[command(flatten)]
    keys: BackupKeyFiles,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
struct Source {
    /// Directory, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. The `AWS_*`,
    /// `GOOGLE_*` or `AZURE_*` variables configure the access.
    #[arg(long, env = "MUSTER_BACKUP_TO", value_name = "DESTINATION")]
    from: String,
    /// Ignore the backups of other groups. The first 8 digits of the ID also match the groups that
    /// were restored from this one.
    #[arg(long, value_name = "ID", value_parser = parse_group)]
    group: Option<String>,
}

#[derive(Debug, Args)]
#[command(mut_arg("from", |flag| flag.required(false).default_value("").hide_default_value(true)))]
pub(crate) struct Verify {
    /// Name of the backup, or `latest`: the latest one of each group that no restore has replaced.
    #[arg(value_name = "BACKUP", default_value = LATEST, conflicts_with = "all")]
    backup: String,
    /// Verify all backups.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    keys: BackupKeyFiles,
    #[command(flatten)]
    data_key: DataKeyFiles,
    #[command(flatten)]
    source: Source,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

pub(crate) async fn run(command: Backup, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Backup::Create(remote) => create(&remote, invocation).await,
        Backup::Run(command) => command.run(invocation).await,
        Backup::List(command) => command.run(invocation).await,
        Backup::Verify(command) => command.run().await,
        Backup::Test(command) => command.run().await,
    }
}

#[derive(Serialize)]
struct CreatedJson<'a> {
    name: &'a str,
    bytes: u64,
    destination: &'a str,
    encrypted: bool,
}

async fn create(remote: &Remote, invocation: &Invocation) -> Result<(), Failure> {
    let server = remote.connect(invocation).await?;
    let response = server.call(server.backup().create(CreateBackupRequest {})).await;
    let created = response.map_err(|status| request_failure(&server, "cannot back up", &status))?;

    let backup = created.backup.unwrap_or_default();
    let encrypted = !created.key_id.is_empty();
    let kind = if encrypted { "encrypted" } else { "unencrypted" };
    output::write_stderr_line(&format!(
        "the server has written and verified an {kind} backup in {}",
        created.destination
    ));
    remote.output.print(
        || format!("{}\n", backup.name),
        || CreatedJson {
            name: &backup.name,
            bytes: backup.bytes,
            destination: &created.destination,
            encrypted,
        },
    )
}

impl Run {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let destination = parse_destination(&self.to)?;
        let cannot_write =
            |error| backup_failure(format!("cannot write a backup to {destination}"), &error);
        self.keys.read()?;
        let store = BackupStore::create(&destination).map_err(cannot_write)?;

        let server = self.remote.connect(invocation).await?;
        let store = store.with_keys(keys_for_writing(&self.keys, &server).await?);
        let progress = Progress::start("taking a snapshot");
        let content = fetch_snapshot(&server, &progress).await?;
        let meta = snapshot::read_bytes("of the replica", &content).map(|it| it.meta().clone());
        let meta = meta.map_err(|error| {
            Failure::new(format!("{} sent an invalid snapshot", server.address)).caused_by(&error)
        })?;

        // The name has the group's time, as the clock of this machine may be wrong.
        let name = BackupName::manual(meta.group, meta.time, meta.index);
        let upload = store.clone().with_progress(progress.transfer("writing the backup"));
        // An existing backup with this name has the same index, and so the same content.
        let bytes = saturating_cast(content.len());
        upload.write(name, content.reader(), bytes).await.map_err(cannot_write)?;
        drop(progress);

        let verified = read_checked(&store, name, "verifying the backup").await;
        let verified = verified.map_err(|error| cannot_verify(name, &error))?;
        warn_if_newer(&name.to_string(), &verified);
        self.remote
            .output
            .print(|| format!("{name}\n"), || verification_json(name, &Ok(summary(&verified))))
    }
}

/// The keys for a copy of the server's data. Fails if it would be readable, unlike the server's backups.
pub(crate) async fn keys_for_writing(
    files: &BackupKeyFiles,
    server: &Server,
) -> Result<BackupKeys, Failure> {
    let response = server.call(server.backup().list(ListBackupsRequest {})).await;
    // A caller who may not ask gets the reason from the request for the snapshot.
    let id = response.map_or_default(|list| list.key_id);
    let keys = files.read_or_find(&id)?;
    if keys.id().is_none() && !id.is_empty() {
        return Err(Failure::new("nothing was written, because it would not be encrypted")
            .cause("the server encrypts its backups, and never hands out its backup key")
            .hint("add --backup-key-file, such as installation/keys/backup-key")
            .hint("muster backup create makes the server write an encrypted backup")
            .exit(Exit::Usage));
    }
    Ok(keys)
}

async fn fetch_snapshot(server: &Server, progress: &Progress) -> Result<Bytes, Failure> {
    let show_received = progress.transfer("receiving the snapshot");
    let content = server.download_snapshot(|bytes| show_received(bytes, 0)).await;
    content.map_err(|status| request_failure(server, "cannot back up", &status))
}

fn parse_group(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    if !(8..=32).contains(&text.len()) || !text.bytes().all(|it| it.is_ascii_hexdigit()) {
        return Err("must be the first 8 or more hex digits of the ID of a group");
    }
    // Names contain only the first half.
    Ok(text.to_ascii_lowercase().chars().take(16).collect())
}

fn group_of(name: BackupName) -> String {
    format!("{:016x}", name.group)
}

impl Source {
    async fn select_one(
        &self,
        store: &BackupStore,
        backups: &[StoredBackup],
        wanted: &str,
    ) -> Result<BackupName, Failure> {
        let names = self.select(store, backups, Some(wanted)).await?;
        // After a loss of all data, the newest backup may belong to a new, empty group.
        let [name] = names[..] else {
            let what = format!("{} has backups of several groups", self.from);
            let failure = Failure::new(what).hint(
                "name the backup or its --group; muster backup verify shows how many clusters \
                 each backup contains",
            );
            let cause = |name| format!("the latest backup of one group is {name}");
            return Err(names.iter().map(cause).fold(failure, Failure::cause));
        };
        Ok(name)
    }

    /// The backups of all groups.
    async fn list(&self) -> Result<(BackupStore, Vec<StoredBackup>), Failure> {
        let destination = parse_destination(&self.from)?;
        let failed =
            |error| backup_failure(format!("cannot list the backups in {destination}"), &error);
        let _progress = Progress::start("listing the backups");
        let store = BackupStore::open(&destination).map_err(failed)?;
        let backups = store.list().await.map_err(failed)?;
        Ok((store, backups))
    }

    /// The backups that `--group` selects. Warns of those with a wrong date.
    fn filter(&self, backups: &[StoredBackup]) -> Vec<StoredBackup> {
        let group = self.group.as_deref().unwrap_or_default();
        let mut backups = backups.to_vec();
        backups.retain(|it| group_of(it.name).starts_with(group));
        if let Some(ahead) = backups.iter().rfind(|it| lineage::is_dated_ahead(it)) {
            output::write_stderr_line(&format!(
                "warning: {} is dated in the future: check the clocks of the replicas and of the storage",
                ahead.name
            ));
        }
        backups
    }

    /// The backup with this name, the latest ones, or without a name all. There is at least one.
    async fn select(
        &self,
        store: &BackupStore,
        backups: &[StoredBackup],
        wanted: Option<&str>,
    ) -> Result<Vec<BackupName>, Failure> {
        let backups = self.filter(backups);
        let names = backups.iter().map(|backup| backup.name);
        let (found, what): (Vec<BackupName>, _) = match wanted {
            None => (names.collect(), String::new()),
            Some(wanted) if wanted.eq_ignore_ascii_case(LATEST) => {
                (latest_backups(store, &backups).await, String::new())
            }
            Some(wanted) => {
                (names.filter(|it| it.to_string() == wanted).collect(), format!(" {wanted:?}"))
            }
        };

        if found.is_empty() {
            let group = self.group.as_ref().map_or_default(|it| format!(" of group {it}"));
            let what = format!("there is no backup{what}{group} in {}", self.from);
            return Err(Failure::new(what).hint("muster backup list"));
        }
        Ok(found)
    }
}

/// The latest backup of each group that no restore has replaced.
async fn latest_backups(store: &BackupStore, backups: &[StoredBackup]) -> Vec<BackupName> {
    let read_index = |name| async move {
        Some(read_checked(store, name, "comparing the backups").await.ok()?.meta().index)
    };
    if let Some(damaged) = backups.last().filter(|it| it.is_damaged) {
        output::write_stderr_line(&format!(
            "warning: skipping {}, which is marked as damaged",
            damaged.name
        ));
    }
    let backups = without_copies(store, backups).await;
    let mut latest = lineage::latest(&backups);
    for name in &mut latest {
        *name = lineage::most_advanced(*name, &backups, read_index).await;
    }
    latest
}

async fn without_copies(store: &BackupStore, backups: &[StoredBackup]) -> Vec<StoredBackup> {
    let may_be_copy = |name| async move {
        let backup = load(store, name, "comparing the backups").await;
        let may_be_copy = backup.is_ok_and(|backup| backup.state.may_be_copy());
        if may_be_copy {
            output::write_stderr_line(&format!(
                "ignoring the backups of group {}, an unconfirmed restore that ran beside another \
                 group, and that no cluster has reached",
                group_of(name)
            ));
        }
        may_be_copy
    };
    lineage::without_copies(backups, may_be_copy).await
}

/// What is printed about a verified backup.
struct Summary {
    index: u64,
    /// `None` for a backup of a later feature level.
    state: Option<StateSummary>,
}

struct StateSummary {
    clusters: usize,
    content: String,
}

fn summary(verified: &CheckedSnapshot) -> Summary {
    let state = verified.state().map(|state| StateSummary {
        clusters: state.fleet().len(),
        content: hex::encode(state.content_digest()),
    });
    Summary { index: verified.meta().index, state }
}

/// Why a backup failed the verification.
struct Defect {
    reason: String,
    is_damage: bool,
}

impl Verify {
    async fn run(self) -> Result<(), Failure> {
        let source = &self.source;
        if source.from.is_empty() {
            return Err(Failure::new("--from is required")
                .cause(
                    "this command reads the backups itself, and a server never hands out its \
                     backup key or its storage credentials",
                )
                .hint("add --from with the destination of the backups, which muster backup list shows")
                .hint("add --backup-key-file, such as installation/keys/backup-key")
                .hint("muster backup create makes the server write and verify a new backup")
                .exit(Exit::Usage));
        }
        let data_key = self.data_key.read()?;
        let keys = self.keys.read()?;
        let (store, backups) = source.list().await?;
        let store = store.with_keys(keys);
        let wanted = if self.all { None } else { Some(self.backup.as_str()) };
        let names = source.select(&store, &backups, wanted).await?;

        let mut results = Vec::new();
        for (number, name) in (1..).zip(&names) {
            let activity = format!("verifying backup {number} of {}", names.len());
            let loaded = read_checked(&store, *name, &activity).await;
            results.push((*name, check(*name, loaded, data_key.as_ref())));
        }

        output::data(&format_verifications(&results, self.output))?;
        if !self.all && names.len() > 1 {
            output::write_stderr_line(&format!(
                "warning: {} has backups of several groups: select yours with --group",
                source.from
            ));
        }

        let defects: Vec<&Defect> = results.iter().filter_map(|it| it.1.as_ref().err()).collect();
        if defects.is_empty() {
            return Ok(());
        }
        let exit = if defects.iter().any(|it| it.is_damage) { Exit::Damaged } else { Exit::Failed };
        let what = format!("{} of {} backups failed the verification", defects.len(), names.len());
        Err(Failure::new(what).exit(exit))
    }
}

fn check(
    name: BackupName,
    loaded: Result<CheckedSnapshot, BackupError>,
    data_key: Option<&DataKey>,
) -> Result<Summary, Defect> {
    let verified =
        loaded.map_err(|it| Defect { reason: it.to_string(), is_damage: it.is_damage() })?;
    let defect = |reason| Defect { reason, is_damage: false };

    let group = verified.meta().group;
    if !name.belongs_to(group) {
        return Err(defect(format!("it was renamed, and belongs to group {group}")));
    }
    warn_if_newer(&name.to_string(), &verified);
    if let Some(state) = verified.state() {
        check_state(name, state, data_key).map_err(defect)?;
    }
    Ok(summary(&verified))
}

/// The error says why the secrets of the backup cannot be decrypted.
fn check_state(name: BackupName, state: &State, data_key: Option<&DataKey>) -> Result<(), String> {
    if state.is_empty() {
        output::write_stderr_line(&format!("warning: {name} has neither a license nor clusters"));
    }
    if data_key.is_none() {
        return Ok(());
    }

    if !disaster_recovery::needs_data_key(state) {
        output::write_stderr_line(&format!(
            "warning: {name} has no encrypted secrets, so the data key was not checked"
        ));
    }
    match disaster_recovery::check_data_key(state, data_key) {
        Ok(0) => Ok(()),
        Ok(count) => Err(format!(
            "{count} of its secrets are encrypted with another data key: add \
             --previous-data-key-file"
        )),
        Err(error) => Err(error.to_string()),
    }
}

#[derive(Serialize)]
struct VerificationsJson {
    backups: Vec<VerificationJson>,
}

fn format_verifications(
    results: &[(BackupName, Result<Summary, Defect>)],
    format: Format,
) -> String {
    match format {
        Format::Table => Table::of(results)
            .column("NAME", |(name, _)| name)
            .column("GROUP", |(name, _)| group_of(*name))
            .optional("INDEX", |(_, result)| Some(result.as_ref().ok()?.index))
            .optional("CLUSTERS", |(_, result)| {
                Some(result.as_ref().ok()?.state.as_ref()?.clusters)
            })
            .column("RESULT", |(_, result)| match result {
                Ok(Summary { state: Some(_), .. }) => "ok",
                Ok(Summary { state: None, .. }) => "ok, only the checksums",
                Err(defect) => &defect.reason,
            })
            .text(),
        Format::Json => {
            let backups = results.iter().map(|(name, result)| verification_json(*name, result));
            output::json_text(VerificationsJson { backups: backups.collect() })
        }
    }
}

#[derive(Serialize)]
struct VerificationJson {
    name: String,
    group: String,
    verified: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    checksums_only: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clusters: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

fn verification_json(name: BackupName, result: &Result<Summary, Defect>) -> VerificationJson {
    let summary = result.as_ref().ok();
    let state = summary.and_then(|it| it.state.as_ref());
    VerificationJson {
        name: name.to_string(),
        group: group_of(name),
        verified: result.is_ok(),
        checksums_only: result.is_ok() && state.is_none(),
        index: summary.map(|it| it.index),
        clusters: state.map(|it| it.clusters),
        content: state.map(|it| it.content.clone()),
        error: result.as_ref().err().map(|defect| defect.reason.clone()),
    }
}

async fn load(
    store: &BackupStore,
    name: BackupName,
    activity: &str,
) -> Result<RestorableSnapshot, BackupError> {
    let progress = Progress::start(activity);
    store.clone().with_progress(progress.transfer(activity)).load(name).await
}

async fn read_checked(
    store: &BackupStore,
    name: BackupName,
    activity: &str,
) -> Result<CheckedSnapshot, BackupError> {
    let progress = Progress::start(activity);
    store.clone().with_progress(progress.transfer(activity)).check(name).await
}

fn cannot_verify(name: BackupName, error: &BackupError) -> Failure {
    backup_failure(format!("cannot verify {name}"), error)
}

/// Not a value parser of clap, whose errors would repeat credentials in the text.
fn parse_destination(text: &str) -> Result<Destination, Failure> {
    text.parse().map_err(|what| Failure::new(format!("the destination {what}")).exit(Exit::Usage))
}

fn backup_failure(what: String, error: &BackupError) -> Failure {
    let exit = if error.is_damage() { Exit::Damaged } else { Exit::Failed };
    Failure::new(what).cause(error.to_string()).exit(exit)
}
