//! Directories and their removals, as text and as JSON.

use muster_proto::v1::{
    Directory, DirectoryGap, HeldReason, ListDirectoriesResponse, Removal, Removals,
};
use muster_system::saturating_cast;
use muster_text::escape::escape_line;
use muster_views::directory::{DirectoryState, fields, last_contact, protocol, total};
use muster_views::shell::quote;
use prost_types::Timestamp;
use serde::Serialize;

use crate::format::go_format::time_json;
use crate::format::relative_time::ago;
use crate::format::table::{Table, or_dash, properties};

/// Past removals in the text of a description. Its JSON has more.
const RECENT_MAX: usize = 20;

pub(super) fn list(found: &ListDirectoriesResponse) -> String {
    Table::of(&found.directories)
        .column("CONNECTOR", |it| &it.connector)
        .column("PROTOCOL", protocol)
        .column("STATE", |it| DirectoryState::of(it).name())
        .column("ACCOUNTS", |it| it.accounts)
        .column("HELD", |it| total(it.held.as_ref()))
        .column("LAST CONTACT", |it| ago(last_contact(it).as_ref(), found.time.as_ref()))
        .text_or("no connector follows an LDAP directory or has a scimToken")
}

pub(super) fn description(directory: &Directory, now: Option<&Timestamp>) -> String {
    let facts = fields(directory, &|time| ago(Some(&time), now));
    let facts: Vec<_> = facts.into_iter().map(|(name, value)| (name, or_dash(&value))).collect();
    let mut parts = vec![properties(&facts)];

    let mut removed = directory.removed.clone().unwrap_or_default();
    removed.listed.truncate(RECENT_MAX);
    if removed.total > 0 {
        parts.push(format!("Removed:\n{}", removals_table(Some(&removed), now)));
    }
    parts.extend(directory.gaps.iter().map(gap_text));
    if total(directory.held.as_ref()) > 0 {
        parts.push(format!(
            "Waiting for approval:\n{}",
            removals_table(directory.held.as_ref(), now)
        ));
        parts.push(decision_text(directory));
    }
    parts.join("\n")
}

fn gap_text(gap: &DirectoryGap) -> String {
    let mut text = format!("Not covered: {} {}\n", gap.text, gap.remedy);
    for subject in &gap.subjects {
        text.extend(["  ", &escape_line(subject), "\n"]);
    }
    let listed_count = saturating_cast::<u64>(gap.subjects.len());
    if gap.total > listed_count {
        text.extend(["  and ", &(gap.total - listed_count).to_string(), " more\n"]);
    }
    text
}

/// The summary of what the brake holds, and the commands that decide about it.
fn decision_text(directory: &Directory) -> String {
    let reasons = Table::of(&directory.held_reasons)
        .column("REASON", |it| &it.name)
        .column("USERS", |it| it.users)
        .column("MEANING", |it| &it.text);
    let mut text =
        if directory.held_reasons.is_empty() { String::new() } else { reasons.text() + "\n" };

    let approve = format!("muster directory approve {}", quote(&directory.connector));
    text.push_str("If this is a mistake, repair the directory or the connector. Otherwise run:\n");
    text.extend(["  ", &approve, " --held ", &directory.held_version, "\n"]);
    if directory.held_reasons.len() > 1 {
        text.extend([
            "To approve only the removals with a given reason:\n  ",
            &approve,
            " --reason REASON\n",
        ]);
    }
    text
}

fn listed(removals: Option<&Removals>) -> &[Removal] {
    removals.map_or(&[], |removals| &removals.listed)
}

pub(crate) fn removals_table(removals: Option<&Removals>, now: Option<&Timestamp>) -> String {
    let table = Table::of(listed(removals))
        .column("ADDRESS", |it| &it.address)
        .column("TIME", |it| ago(it.time.as_ref(), now))
        .column("REASON", |it| &it.reason);
    table.text() + &unlisted_line(removals)
}

/// Removals that have not happened, and so have no time.
pub(crate) fn planned_removals_table(removals: &Removals) -> String {
    let table = Table::of(&removals.listed)
        .column("ADDRESS", |it| &it.address)
        .column("REASON", |it| &it.reason);
    table.text() + &unlisted_line(Some(removals))
}

fn unlisted_line(removals: Option<&Removals>) -> String {
    let listed_count = saturating_cast::<u64>(listed(removals).len());
    match total(removals).saturating_sub(listed_count) {
        0 => String::new(),
        further => format!("and {further} more\n"),
    }
}

#[derive(Serialize)]
pub(crate) struct RemovalJson<'a> {
    address: &'a str,
    user_id: &'a str,
    reason: &'a str,
    locks: bool,
    time: Option<String>,
}

pub(crate) fn removal_json(removal: &Removal) -> RemovalJson<'_> {
    RemovalJson {
        address: &removal.address,
        user_id: &removal.user_id,
        reason: &removal.reason,
        locks: removal.locks,
        time: time_json(removal.time.as_ref()),
    }
}

#[derive(Serialize)]
pub(crate) struct RemovalsJson<'a> {
    total: u64,
    listed: Vec<RemovalJson<'a>>,
}

pub(crate) fn removals_json(removals: Option<&Removals>) -> RemovalsJson<'_> {
    let items = listed(removals).iter().map(removal_json).collect();
    RemovalsJson { total: total(removals), listed: items }
}

#[derive(Serialize)]
struct GapJson<'a> {
    kind: &'a str,
    incident: bool,
    text: &'a str,
    remedy: &'a str,
    total: u64,
    listed: &'a [String],
}

fn gap_json(gap: &DirectoryGap) -> GapJson<'_> {
    GapJson {
        kind: &gap.kind,
        incident: gap.is_incident,
        text: &gap.text,
        remedy: &gap.remedy,
        total: gap.total,
        listed: &gap.subjects,
    }
}

#[derive(Serialize)]
struct ReasonJson<'a> {
    name: &'a str,
    text: &'a str,
    users: u64,
    version: &'a str,
}

fn reason_json(reason: &HeldReason) -> ReasonJson<'_> {
    ReasonJson {
        name: &reason.name,
        text: &reason.text,
        users: reason.users,
        version: &reason.version,
    }
}

#[derive(Serialize)]
pub(super) struct DirectoryJson<'a> {
    connector: &'a str,
    protocol: &'static str,
    state: &'static str,
    accounts: u64,
    max_removal_percent: u32,
    users_checked_at: Option<String>,
    groups_checked_at: Option<String>,
    error: &'a str,
    scim_url: &'a str,
    last_request_at: Option<String>,
    scim_users: u64,
    scim_groups: u64,
    unmatched: UnmatchedJson<'a>,
    held: RemovalsJson<'a>,
    held_version: &'a str,
    held_reasons: Vec<ReasonJson<'a>>,
    gaps: Vec<GapJson<'a>>,
    server: &'a str,
    removed: RemovalsJson<'a>,
}

#[derive(Serialize)]
struct UnmatchedJson<'a> {
    total: u64,
    listed: &'a [String],
}

pub(super) fn directory_json(directory: &Directory) -> DirectoryJson<'_> {
    DirectoryJson {
        connector: &directory.connector,
        protocol: protocol(directory),
        state: DirectoryState::of(directory).name(),
        accounts: directory.accounts,
        max_removal_percent: directory.max_removal_percent,
        users_checked_at: time_json(directory.users_checked_at.as_ref()),
        groups_checked_at: time_json(directory.groups_checked_at.as_ref()),
        error: &directory.error,
        scim_url: &directory.scim_url,
        last_request_at: time_json(directory.last_request_at.as_ref()),
        scim_users: directory.scim_users,
        scim_groups: directory.scim_groups,
        unmatched: UnmatchedJson { total: directory.unmatched_total, listed: &directory.unmatched },
        held: removals_json(directory.held.as_ref()),
        held_version: &directory.held_version,
        held_reasons: directory.held_reasons.iter().map(reason_json).collect(),
        gaps: directory.gaps.iter().map(gap_json).collect(),
        server: &directory.server,
        removed: removals_json(directory.removed.as_ref()),
    }
}
