//! The scheduled backups, the quarantine after a restore, and how to restore.

use askama::Template;
use muster_proto::v1::backup_client::BackupClient;
use muster_proto::v1::restore_client::RestoreClient;
use muster_proto::v1::{
    CreateBackupRequest, GroupStatusRequest, HealthFinding, ListBackupsRequest,
    ListBackupsResponse, RestoreStatusRequest,
};
use muster_replica::health::{Concern, ProblemKind};
use muster_state::rpcs;
use muster_text::format_seconds;

use super::status_card::StatusCard;
use crate::console::Outcome;
use crate::console::command::{Command, muster};
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::request_context::RequestContext;
use crate::console::text::{Time, Tone, count, count_of, number, sentence};

const DAMAGED: &str = "The newest backup is damaged";

#[derive(Template)]
#[template(path = "console/backups.html")]
struct Backups<'a> {
    frame: Frame<'a>,
    status_card: StatusCard,
    /// Empty without a quarantine.
    quarantine: String,
    rows: Vec<Row>,
    summary: String,
    /// Empty without a schedule.
    facts: Vec<(&'static str, String)>,
    may_create: bool,
    run: Command,
    test: Command,
}

struct Row {
    name: String,
    time: Time,
    size: String,
    origin: &'static str,
    is_damaged: bool,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let list = BackupClient::new(context.channel()).list(ListBackupsRequest {}).await?.into_inner();
    let group = context.replica().group(GroupStatusRequest {}).await?.into_inner();
    let findings = group.health.unwrap_or_default().findings;
    let quarantine = quarantine(context).await.unwrap_or_default();

    let destination = if list.destination.is_empty() { "DESTINATION" } else { &list.destination };
    let command = |words: &str| muster(words).flag("--from", destination);
    let rows = list.backups.iter().map(|backup| Row {
        name: backup.name.clone(),
        time: context.relative(backup.written),
        size: format!("{} KiB", number(backup.bytes.div_ceil(1024))),
        origin: if backup.manual {
            "Manual"
        } else if backup.after_change {
            "After a change"
        } else {
            "Scheduled"
        },
        is_damaged: backup.damaged,
    });
    let backup_key = if list.key_id.is_empty() { "" } else { "BACKUP_KEY" };
    Ok(context.show(&Backups {
        frame: context.frame("Backups", command("backup list")),
        status_card: status_card(context, &list, &findings),
        quarantine,
        rows: rows.collect(),
        summary: format!("{} of {}", list.backups.len(), count(list.total, "backup")),
        facts: if list.schedule.is_empty() { Vec::new() } else { facts(&list) },
        may_create: !list.destination.is_empty() && context.may(rpcs::BACKUP_CREATE),
        run: if list.schedule.is_empty() {
            muster("backup run").flag("--to", destination)
        } else {
            muster("backup create")
        },
        test: command("backup test")
            .flag("--data-key-file", "DATA_KEY")
            .flag("--backup-key-file", backup_key),
    }))
}

pub(in crate::console) async fn create(context: &RequestContext) -> Outcome {
    Form::new(context, "Back up now", muster("backup create"), "/console/backups")
        .effect("Muster writes a backup to its usual destination and verifies it. Retention does not delete this backup.")
        .run("Write the backup", async {
            let created = BackupClient::new(context.channel()).create(CreateBackupRequest {}).await?;
            let name = created.into_inner().backup.unwrap_or_default().name;
            Ok(format!("The backup {name} is written and verified."))
        })
        .await
}

/// The first problem with backups among the `findings` of the group, which `muster status` shows, too.
fn problem(findings: &[HealthFinding]) -> Option<(ProblemKind, &str)> {
    findings.iter().find_map(|finding| {
        let kind = ProblemKind::with_label(&finding.kind)?;
        (kind.wording().concern == Concern::Backups).then_some((kind, finding.text.as_str()))
    })
}

fn status_card(
    context: &RequestContext,
    list: &ListBackupsResponse,
    findings: &[HealthFinding],
) -> StatusCard {
    let (tone, headline, detail) = if list.schedule.is_empty() {
        (
            Tone::Warn,
            "No scheduled backups".to_owned(),
            "This replica has no backup schedule.".to_owned(),
        )
    } else if !list.error.is_empty() {
        (Tone::Bad, "The destination cannot be read".to_owned(), sentence(&list.error))
    } else if let Some((kind, text)) = problem(findings) {
        let headline = match kind {
            ProblemKind::BackupsFailing | ProblemKind::BackupsUnwritable => {
                "Backups cannot be written"
            }
            ProblemKind::BackupsMissing => "No recent backup was found",
            ProblemKind::BackupsDamaged => DAMAGED,
            _ => "Backups need attention",
        };
        (Tone::Warn, headline.to_owned(), format!("Finding: {}.", text.trim_end_matches('.')))
    } else {
        newest_backup(context, list)
    };
    StatusCard { subject: "Backups", url: String::new(), tone, headline, detail, runbook: None }
}

/// The replicas report a problem only after it has lasted. Until then, the card is at least not green.
fn newest_backup(context: &RequestContext, list: &ListBackupsResponse) -> (Tone, String, String) {
    let due = context.relative(list.due);
    let (tone, next) = match list.due {
        Some(time) if context.seconds_until(time) < 0 => {
            (Tone::Idle, format!("The next backup was due {}, and is not written yet.", due.text()))
        }
        Some(_) => (Tone::Good, format!("The next backup is due {}.", due.text())),
        None => (
            Tone::Good,
            "Scheduled backups start with the first heartbeat, change or confirmation after the restore.".to_owned(),
        ),
    };

    match list.backups.first() {
        None => (Tone::Idle, "No backup yet".to_owned(), next),
        Some(last) if last.damaged => {
            (Tone::Warn, DAMAGED.to_owned(), "Check the storage, and write another one.".to_owned())
        }
        Some(last) => {
            (tone, format!("Last backup {}", context.relative(last.written).text()), next)
        }
    }
}

fn facts(list: &ListBackupsResponse) -> Vec<(&'static str, String)> {
    let keep = (list.keep > 0).then(|| count(list.keep, "backup"));
    let age = list.max_age.map(|age| format_seconds(age.seconds.unsigned_abs()));
    let mut facts = vec![
        ("Schedule", list.schedule.clone()),
        ("Destination", list.destination.clone()),
        ("Kept", keep.unwrap_or_else(|| "No limit".to_owned())),
        ("Maximum age", age.unwrap_or_else(|| "No limit".to_owned())),
    ];
    if list.keep_daily > 0 {
        facts.push(("Daily backups", count(list.keep_daily, "day")));
    }
    if list.keep_weekly > 0 {
        facts.push(("Weekly backups", count(list.keep_weekly, "week")));
    }
    if !list.key_id.is_empty() {
        facts.push(("Encryption key", list.key_id.clone()));
    }
    facts
}

async fn quarantine(context: &RequestContext) -> Option<String> {
    if !context.has_quorum || !context.may(rpcs::RESTORE_STATUS) {
        return None;
    }
    let response = RestoreClient::new(context.channel()).status(RestoreStatusRequest {}).await;
    let status = response.ok()?.into_inner();
    let strays = count_of(&status.strays, "unknown cluster");
    let since = context.relative(status.since);
    status.quarantined.then(|| {
        format!("The group was restored {}, and {strays} sent heartbeats since.", since.text())
    })
}
