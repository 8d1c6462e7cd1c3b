//! `muster backup list`: the backups in a destination, or those that a server sees.

use clap::Args;
use muster_backup::{BackupKind, BackupName, StoredBackup};
use muster_base::runtime::clock;
use muster_cli::arguments::listing::{ListOptions, Listing};
use muster_cli::client::connect::Invocation;
use muster_cli::client::remote::request_failure;
use muster_cli::format::relative_time::whole_seconds;
use muster_cli::format::table::Table;
use muster_cli::output::{self, Failure};
use muster_proto::v1::{BackupFile, ListBackupsRequest};
use prost_types::Timestamp;
use serde::Serialize;

use super::{Source, group_of, parse_group};

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Directory, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. The `AWS_*`,
    /// `GOOGLE_*` or `AZURE_*` variables configure the access. Default: ask the server.
    #[arg(long, env = "MUSTER_BACKUP_TO", value_name = "DESTINATION")]
    from: Option<String>,
    /// Ignore the backups of other groups. The first 8 digits of the ID also match the groups that
    /// were restored from this one.
    #[arg(long, value_name = "ID", value_parser = parse_group, requires = "from")]
    group: Option<String>,
    #[command(flatten)]
    remote: ListOptions,
}

#[derive(Serialize)]
struct BackupsJson {
    backups: Vec<BackupJson>,
}

impl List {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let backups = if let Some(from) = self.from {
            let source = Source { from, group: self.group };
            source.filter(&source.list().await?.1)
        } else {
            ask_server(&self.remote, invocation).await?
        };

        let names = backups.iter().map(|backup| backup.name.to_string()).collect();
        let text = Table::of(&backups)
            .column("NAME", |it| it.name)
            .column("KIND", |it| if it.is_damaged { "DAMAGED" } else { kind(it.name) })
            .column("WRITTEN", written)
            .column("BYTES", |it| it.bytes)
            .column("GROUP", |it| group_of(it.name))
            .text();
        let backups = backups.iter().map(object).collect();
        self.remote.print(Listing::of_table(names, text, BackupsJson { backups }))
    }
}

async fn ask_server(
    remote: &ListOptions,
    invocation: &Invocation,
) -> Result<Vec<StoredBackup>, Failure> {
    let server = remote.connect(invocation).await?;
    let listed = server.call(server.backup().list(ListBackupsRequest {})).await;
    let listed =
        listed.map_err(|status| request_failure(&server, "cannot list the backups of", &status))?;

    if listed.schedule.is_empty() {
        return Err(Failure::new("the server has no backup schedule").hint(
            "run muster doctor to see which settings are needed, or list a directory or a \
                 bucket with --from",
        ));
    }
    if !listed.error.is_empty() {
        let what = format!("the server cannot list the backups in {}", listed.destination);
        return Err(Failure::new(what).cause(listed.error));
    }

    if listed.due.is_none() && listed.total == 0 {
        output::write_stderr_line(&format!(
            "this restored group writes its first backup after a heartbeat, a change or the \
             confirmation; to list earlier ones, add --from {}",
            listed.destination
        ));
        return Ok(Vec::new());
    }
    output::write_stderr_line(&format!(
        "the newest {} of {} backups in {}; the next one is due at {}",
        listed.backups.len(),
        listed.total,
        listed.destination,
        whole_seconds(listed.due.as_ref())
    ));
    Ok(listed.backups.iter().rev().filter_map(stored).collect())
}

fn stored(file: &BackupFile) -> Option<StoredBackup> {
    Some(StoredBackup {
        name: BackupName::parse(&file.name)?,
        bytes: file.bytes,
        is_damaged: file.damaged,
        written: clock::from_message(file.written.as_ref().or(file.time.as_ref())?)?,
    })
}

fn kind(name: BackupName) -> &'static str {
    match name.kind {
        BackupKind::Scheduled => "scheduled",
        BackupKind::Manual(_) => "manual",
        BackupKind::Change(_) => "change",
    }
}

fn written(backup: &StoredBackup) -> String {
    whole_seconds(Some(&clock::to_message(backup.written)))
}

#[derive(Serialize)]
struct BackupJson {
    name: String,
    kind: &'static str,
    group: String,
    time: String,
    written: String,
    bytes: u64,
    damaged: bool,
}

fn object(backup: &StoredBackup) -> BackupJson {
    let name = backup.name;
    BackupJson {
        name: name.to_string(),
        kind: kind(name),
        group: group_of(name),
        time: whole_seconds(Some(&Timestamp { seconds: name.seconds, nanos: 0 })),
        written: written(backup),
        bytes: backup.bytes,
        damaged: backup.is_damaged,
    }
}
