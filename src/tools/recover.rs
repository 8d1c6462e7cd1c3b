//! `muster recover …`: disaster recovery after a permanent loss of quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use muster_backup::disaster_recovery;
use muster_backup::disaster_recovery::{InspectedReplica, RecoveryError};
use muster_cli::arguments::confirm;
use muster_cli::client::remote::Format;
use muster_cli::format::table::{Table, or_dash};
use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_cluster::types::ReplicaId;
use serde::Serialize;

/// Recover a group after a permanent loss of quorum.
#[derive(Debug, Subcommand)]
pub(crate) enum Recover {
    /// Compare the data directories of stopped replicas. With --survivor, make that replica the
    /// first one of a new group. The new group rejects all other replicas permanently, and writes
    /// that only they stored are lost. First rule out a network partition, and switch the other
    /// hosts off.
    ForceNewGroup(ForceNewGroup),
}

#[derive(Debug, Args)]
pub(crate) struct ForceNewGroup {
    /// Data directory of a stopped replica. Repeat the flag for every replica that is left.
    #[arg(long = "data", value_name = "DIR", required = true)]
    folders: Vec<PathBuf>,
    /// Name or ID of the replica to keep; it must have the most recent log of all given
    /// directories. Without this flag nothing is changed.
    #[arg(long, value_name = "REPLICA")]
    survivor: Option<String>,
    /// ID of a lost replica, for scripts. Repeat the flag for every other replica of the group.
    /// Without it, the IDs have to be typed as a confirmation.
    #[arg(long = "lost", value_name = "ID", requires = "survivor")]
    lost: Vec<String>,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

const PARTITION_WARNING: &str = "warning: first rule out a network partition: check from another host or \
    region that the other replicas are not serving, and switch their hosts off. Otherwise they stop when they \
    meet the new group, and every write that they have acknowledged since the survivor lost contact is lost, \
    including locks of users";

pub(crate) fn run(command: Recover) -> Result<(), Failure> {
    match command {
        Recover::ForceNewGroup(command) => command.run(),
    }
}

#[derive(Serialize)]
struct RecoveredJson<'a> {
    group: String,
    epoch: u64,
    replica: String,
    name: &'a str,
    given_up: String,
}

impl ForceNewGroup {
    fn run(self) -> Result<(), Failure> {
        let all = disaster_recovery::inspect_replicas(&self.folders)
            .map_err(|error| recovery_failure("cannot read the data directories", &error))?;
        let comparison = match self.output {
            Format::Table => format_folders(&all),
            Format::Json => output::json_text(folders_json(&all)),
        };
        output::write_stderr_line(PARTITION_WARNING);
        let Some(survivor) = &self.survivor else { return output::data(&comparison) };
        output::write_stderr(&comparison);

        let chosen = disaster_recovery::select_survivor(all, survivor).map_err(|error| {
            recovery_failure("cannot recover with the chosen surviving replica", &error)
        })?;
        self.confirm(&chosen)?;

        let old_group = chosen.summary().identity.group;
        let identity = disaster_recovery::force_new_group(chosen)
            .map_err(|error| recovery_failure("cannot create a new group", &error))?;

        self.output.print(
            || {
                format!(
                    "created {}, the first replica of group {}, epoch {}; group {old_group} is \
                     abandoned\nstart the replica as usual, with its settings\nthen run muster \
                     restore status, and join the other replicas with empty data directories\n",
                    identity.name, identity.group, identity.lineage.epoch,
                )
            },
            || RecoveredJson {
                group: identity.group.to_string(),
                epoch: identity.lineage.epoch,
                replica: identity.replica.to_string(),
                name: &identity.name,
                given_up: old_group.to_string(),
            },
        )
    }

    /// Requires the IDs of exactly the other replicas of the group.
    fn confirm(&self, chosen: &InspectedReplica) -> Result<(), Failure> {
        let others = chosen.other_members();
        let wanted: BTreeSet<String> = others.keys().map(ReplicaId::to_string).collect();
        let list = wanted.iter().cloned().collect::<Vec<_>>().join(" ");
        if self.lost.is_empty() && !wanted.is_empty() {
            let question = format!(
                "The other replicas of the group are abandoned permanently. If a majority of \
                 them can still start, abort. They are: {}",
                format_replicas(others)
            );
            let flag = "--lost ID for each abandoned replica";
            return confirm::require_typed(&question, &list, flag);
        }

        let given: BTreeSet<String> = self.lost.iter().cloned().collect();
        if given == wanted {
            return Ok(());
        }
        let what = "the --lost IDs do not match the other replicas of the group";
        Err(Failure::new(what).hint(format!("--lost for each of: {list}")).exit(Exit::Usage))
    }
}

pub(crate) fn recovery_failure(what: &str, error: &RecoveryError) -> Failure {
    let failure = Failure::new(what).caused_by(error);
    if error.is_damage() { failure.exit(Exit::Damaged) } else { failure }
}

fn format_replicas(others: &BTreeMap<ReplicaId, String>) -> String {
    let names = others.iter().map(|(id, name)| match name.as_str() {
        "" => id.to_string(),
        name => format!("{id} ({name})"),
    });
    names.collect::<Vec<_>>().join(" ")
}

fn format_folders(all: &[InspectedReplica]) -> String {
    let table = Table::of(all)
        .column("NAME", |it| it.summary().identity.name.clone())
        .column("ID", |it| it.summary().identity.replica)
        .column("TERM", |it| it.summary().term)
        .column("LAST ENTRY", |it| {
            format!("{} of term {}", it.summary().last.index, it.summary().last.term)
        })
        .column("AGREED", |it| it.summary().commit)
        .column("STATE", |it| hex::encode(it.state().digest()).chars().take(16).collect::<String>())
        .column("FOLDER", |it| it.summary().path.display().to_string());
    let first = all.first().map(|first| first.summary().identity.name.clone());
    format!("{}most recent log: {}\n", table.text(), or_dash(&first.unwrap_or_default()))
}

#[derive(Serialize)]
struct FoldersJson<'a> {
    most_advanced_first: Vec<FolderJson<'a>>,
}

#[derive(Serialize)]
struct MemberJson<'a> {
    replica: String,
    name: &'a str,
}

#[derive(Serialize)]
struct FolderJson<'a> {
    folder: String,
    group: String,
    epoch: u64,
    name: &'a str,
    replica: String,
    term: u64,
    last_index: u64,
    last_term: u64,
    commit_index: u64,
    state: String,
    others: Vec<MemberJson<'a>>,
}

fn folders_json(all: &[InspectedReplica]) -> FoldersJson<'_> {
    let folders = all.iter().map(|stopped| {
        let summary = stopped.summary();
        FolderJson {
            folder: summary.path.display().to_string(),
            group: summary.identity.group.to_string(),
            epoch: summary.identity.lineage.epoch,
            name: &summary.identity.name,
            replica: summary.identity.replica.to_string(),
            term: summary.term,
            last_index: summary.last.index,
            last_term: summary.last.term,
            commit_index: summary.commit,
            state: hex::encode(stopped.state().digest()),
            others: stopped
                .other_members()
                .iter()
                .map(|(id, name)| MemberJson { replica: id.to_string(), name })
                .collect(),
        }
    });
    FoldersJson { most_advanced_first: folders.collect() }
}
