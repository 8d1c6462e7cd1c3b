//! Formats the status of a group as tables and as JSON.

use std::collections::BTreeMap;

use muster_proto::v1::{Disk, GroupHealth, GroupStatus, MemberStatus, ReplicaStatus, Report, Role};
use muster_text::format_duration;
use muster_views::urgency;
use serde::Serialize;

use super::health::{SurvivesJson, health_of, level_name, survives_json, survives_text};
use super::regions::{self, PreferenceJson, TimeoutsJson};
use crate::format::go_format;
use crate::format::table::{Table, or_dash, properties};

/// `leader` for `ROLE_LEADER`.
fn role_text(role: Role) -> String {
    role.as_str_name().trim_start_matches("ROLE_").to_lowercase()
}

fn role_of(report: &Report) -> String {
    match &report.status {
        Some(status) if report.voter => role_text(status.role()),
        None if report.voter => "voter".to_owned(),
        _ => role_text(Role::Observer),
    }
}

/// The API and JSON call a learner `observer`, too.
fn role_for_people(report: &Report) -> String {
    if report.voter || report.observer_only { role_of(report) } else { "learner".to_owned() }
}

fn state_of(report: &Report) -> &'static str {
    match &report.status {
        None => "SILENT",
        Some(status) if status.draining => "ending",
        Some(status) if status.unready => "not ready",
        Some(_) => "ok",
    }
}

/// Empty if the replica does not report it.
fn disk_text(status: &ReplicaStatus) -> &'static str {
    match status.disk() {
        Disk::Unspecified => "",
        Disk::Sound => "ok",
        Disk::Low => "low",
        Disk::Full => "full",
        Disk::Hangs => "hangs",
    }
}

/// The leader's status, and its progress record of the member.
fn leader_view<'a>(
    group: &'a GroupStatus,
    health: &GroupHealth,
    id: &str,
) -> Option<(&'a ReplicaStatus, &'a MemberStatus)> {
    let leader = health.leader.as_deref()?;
    let leader = group.replicas.iter().find(|report| report.id == leader)?.status.as_ref()?;
    Some((leader, leader.members.iter().find(|member| member.id == id)?))
}

/// The leader's reason why a learner is not promoted yet.
fn promotion_blocker<'a>(
    group: &'a GroupStatus,
    health: &GroupHealth,
    report: &Report,
) -> Option<&'a str> {
    let (_, member) = leader_view(group, health, &report.id)?;
    if member.waits.is_empty() || report.observer_only {
        return None;
    }
    Some(&member.waits)
}

pub(super) fn members_table(group: &GroupStatus) -> String {
    let health = health_of(group);
    let mut reports: Vec<_> = group.replicas.iter().collect();
    reports.sort_by_key(|report| urgency::of_replica(report));

    let seen = |report: &Report| leader_view(group, &health, &report.id);
    let table = Table::of(reports)
        .column("NAME", |it| &it.name)
        .column("ROLE", role_for_people)
        .column("STATE", state_of)
        .column("ID", |it| &it.id)
        .optional("TERM", |it| Some(it.status.as_ref()?.term))
        .optional("APPLIED", |it| Some(it.status.as_ref()?.applied_index))
        .optional("LAG", |it| {
            let (leader, member) = seen(it)?;
            // A new leader has the index 0 for a replica until that responds.
            let matched = member.matched_index.filter(|index| *index > 0)?;
            Some(leader.last_index.saturating_sub(matched))
        })
        .optional("CONTACT", |it| {
            seen(it).and_then(|(_, it)| it.last_contact_ms).map(format_duration)
        })
        .optional("DISK", |it| it.status.as_ref().map(disk_text))
        .optional("VERSION", |it| Some(&it.status.as_ref()?.version))
        .column("ZONE", |it| &it.zone)
        .column("PEER ADDRESS", |it| &it.peer_address)
        .column("REGION", |it| &it.region)
        .optional("RTT", |it| {
            seen(it).and_then(|(_, it)| it.round_trip_us).map(regions::format_round_trip)
        });
    table.text() + &footer(group, &health)
}

fn footer(group: &GroupStatus, health: &GroupHealth) -> String {
    let noun = if health.voters == 1 { "voter" } else { "voters" };
    let mut text = format!(
        "{} of {} {noun} respond, quorum {}, can lose {}: {}\n",
        health.responding,
        health.voters,
        health.quorum,
        health.tolerated_failures(),
        level_name(health),
    );

    for line in health.problems.iter().chain(&health.notices) {
        text.extend(["  ", line, "\n"]);
    }
    for report in &group.replicas {
        if let Some(waits) = promotion_blocker(group, health, report) {
            text.extend(["  ", &report.name, " does not vote yet: ", waits, "\n"]);
        }
    }

    if group.replicas.iter().any(|it| !it.region.is_empty() || !it.zone.is_empty()) {
        text.extend(["survives: ", &survives_text(health), "\n"]);
    }
    if !group.change.is_empty() {
        text.extend(["in progress: ", &group.change, "\n"]);
    }
    text
}

#[derive(Serialize)]
pub(super) struct GroupJson<'a> {
    group: &'a str,
    health: &'static str,
    voters: u32,
    quorum: u32,
    can_lose: u32,
    change: &'a str,
    change_id: u64,
    change_half_done: bool,
    removed: u64,
    target_voters: u32,
    dead_after_seconds: u64,
    survives: SurvivesJson,
    leader_preference: Option<PreferenceJson<'a>>,
    timeouts: TimeoutsJson,
    replicas: Vec<ReplicaJson<'a>>,
    problems: Vec<String>,
    notices: Vec<String>,
    leader: Option<String>,
}

#[derive(Serialize)]
struct ReplicaJson<'a> {
    id: &'a str,
    name: &'a str,
    role: String,
    state: String,
    voter: bool,
    region: &'a str,
    zone: &'a str,
    observer_only: bool,
    peer_address: &'a str,
    matched_index: Option<u64>,
    last_contact_ms: Option<u64>,
    silence: &'a str,
    does_not_vote_yet: Option<&'a str>,
    status: Option<StatusJson<'a>>,
}

pub(super) fn group_json(group: &GroupStatus) -> GroupJson<'_> {
    let health = health_of(group);
    let replicas = group.replicas.iter().map(|report| {
        let seen = leader_view(group, &health, &report.id).map(|(_, member)| member);
        ReplicaJson {
            id: &report.id,
            name: &report.name,
            role: role_of(report),
            state: state_of(report).to_lowercase(),
            voter: report.voter,
            region: &report.region,
            zone: &report.zone,
            observer_only: report.observer_only,
            peer_address: &report.peer_address,
            matched_index: seen.and_then(|member| member.matched_index),
            last_contact_ms: seen.and_then(|member| member.last_contact_ms),
            silence: &report.silence,
            does_not_vote_yet: promotion_blocker(group, &health, report),
            status: report.status.as_ref().map(status_json),
        }
    });
    let replicas = replicas.collect();
    GroupJson {
        group: &group.group,
        health: level_name(&health),
        voters: health.voters,
        quorum: health.quorum,
        can_lose: health.tolerated_failures(),
        change: &group.change,
        change_id: group.change_id,
        change_half_done: group.change_half_done,
        removed: group.removed,
        target_voters: group.target_voters,
        dead_after_seconds: group.dead_after_seconds,
        survives: survives_json(&health),
        leader_preference: group.leader_preference.as_ref().map(regions::preference_json),
        timeouts: regions::timeouts_json(group),
        replicas,
        problems: health.problems,
        notices: health.notices,
        leader: health.leader,
    }
}

#[derive(Serialize)]
struct DigestJson<'a> {
    index: u64,
    sha256: &'a str,
}

#[derive(Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "the fields of the output")]
struct StatusJson<'a> {
    role: String,
    leader: &'a str,
    leader_seen_ms: Option<u64>,
    term: u64,
    last_index: u64,
    commit_index: u64,
    applied_index: u64,
    applied_time: Option<String>,
    log_bytes: u64,
    disk: &'static str,
    license_closed: bool,
    version: &'a str,
    draining: bool,
    quarantined: bool,
    ready: bool,
    problems: &'a [String],
    notices: &'a [String],
    state_digest: Option<DigestJson<'a>>,
    feature_level: u32,
    round_trips_us: BTreeMap<&'a str, u64>,
}

fn status_json(status: &ReplicaStatus) -> StatusJson<'_> {
    let round_trips = status.members.iter();
    let round_trips = round_trips.filter_map(|it| Some((it.name.as_str(), it.round_trip_us?)));
    StatusJson {
        role: role_text(status.role()),
        leader: &status.leader,
        leader_seen_ms: status.leader_seen_ms,
        term: status.term,
        last_index: status.last_index,
        commit_index: status.commit_index,
        applied_index: status.applied_index,
        applied_time: status
            .applied_time
            .as_ref()
            .map(|time| go_format::rfc3339_or_nil(Some(time))),
        log_bytes: status.log_bytes,
        // Scripts know the released value.
        disk: if status.disk() == Disk::Sound { "sound" } else { disk_text(status) },
        license_closed: status.license_closed,
        version: &status.version,
        draining: status.draining,
        quarantined: status.quarantined,
        ready: !status.unready,
        problems: &status.problems,
        notices: &status.notices,
        state_digest: status
            .state_digest
            .as_ref()
            .map(|digest| DigestJson { index: digest.index, sha256: &digest.sha256 }),
        feature_level: status.feature_level,
        round_trips_us: round_trips.collect(),
    }
}

pub(super) fn group_properties(group: &GroupStatus) -> String {
    let health = health_of(group);
    let leader = health.leader.as_deref().unwrap_or_default();
    let dead_voters = match group.dead_after_seconds {
        0 => "are not replaced automatically".to_owned(),
        seconds => format!("are replaced after {}", format_duration(seconds.saturating_mul(1000))),
    };
    let preference = group.leader_preference.clone().unwrap_or_default();
    let mut text = properties(&[
        ("group", group.group.clone()),
        ("leader", or_dash(&name_of(group, leader))),
        ("leader regions", regions::preference_text(&preference)),
        ("timeouts", regions::timeouts_text(group)),
        ("removed replicas", group.removed.to_string()),
        ("dead voters", dead_voters),
    ]);

    for report in &group.replicas {
        text.push('\n');
        text.push_str(&replica_properties(group, &health, report));
    }
    text.push('\n');
    text.push_str(&footer(group, &health));
    text
}

fn replica_properties(group: &GroupStatus, health: &GroupHealth, report: &Report) -> String {
    let mut lines = vec![
        ("name", report.name.clone()),
        ("id", report.id.clone()),
        ("role", role_for_people(report)),
        ("state", state_of(report).to_owned()),
        ("peer address", report.peer_address.clone()),
    ];
    for (key, name) in [("region", &report.region), ("zone", &report.zone)] {
        if !name.is_empty() {
            lines.push((key, name.clone()));
        }
    }
    if let Some(waits) = promotion_blocker(group, health, report) {
        lines.push(("not promoted", waits.to_owned()));
    }

    match &report.status {
        None => lines.push(("silence", report.silence.clone())),
        Some(status) => {
            lines.extend(status_lines(group, report, status));
        }
    }
    properties(&lines)
}

fn status_lines(
    group: &GroupStatus,
    report: &Report,
    status: &ReplicaStatus,
) -> [(&'static str, String); 13] {
    let seen = status.leader_seen_ms.map(|ms| format!("{} ago", format_duration(ms)));
    let time = status.applied_time.as_ref().map(|time| go_format::rfc3339_or_nil(Some(time)));
    [
        ("leader", or_dash(&name_of(group, &status.leader))),
        ("leader seen", or_dash(&seen.unwrap_or_default())),
        ("round trips", regions::round_trips_text(report)),
        ("term", status.term.to_string()),
        ("last index", status.last_index.to_string()),
        ("commit index", status.commit_index.to_string()),
        ("applied index", status.applied_index.to_string()),
        ("applied time", or_dash(&time.unwrap_or_default())),
        ("log bytes", status.log_bytes.to_string()),
        ("disk", or_dash(disk_text(status))),
        ("version", status.version.clone()),
        ("quarantined", if status.quarantined { "yes" } else { "no" }.to_owned()),
        ("draining", if status.draining { "yes" } else { "no" }.to_owned()),
    ]
}

pub(super) fn name_of(group: &GroupStatus, id: &str) -> String {
    let report = group.replicas.iter().find(|report| report.id == id);
    report.map_or(id, |report| report.name.as_str()).to_owned()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::Value;

    use super::super::health::tests::{group, report};
    use super::*;
    use crate::output;

    fn three() -> GroupStatus {
        let mut leader = report("a", Some("a"));
        let member = |id: &str| MemberStatus {
            id: id.to_owned(),
            matched_index: Some(19_990),
            last_contact_ms: Some(32),
            ..MemberStatus::default()
        };
        let waits = "its disk is low on free space: free some space".to_owned();
        leader.status.as_mut().unwrap().members =
            vec![member("b"), MemberStatus { waits, ..member("d") }];
        let mut observer = report("d", Some("a"));
        observer.voter = false;
        observer.status.as_mut().unwrap().set_disk(Disk::Low);
        group(vec![leader, report("b", Some("a")), report("c", None), observer])
    }

    #[test]
    fn unreachable_replicas_are_listed() {
        expect![[r#"
            NAME  ROLE      STATE   ID  TERM  APPLIED  LAG  CONTACT  DISK  VERSION  ZONE  PEER ADDRESS  REGION  RTT
            c     voter     SILENT  c   -     -        -    -        -     -        -     c:31659       -       -
            a     leader    ok      a   3     20000    -    -        ok    0.1.0    -     a:31659       -       -
            b     follower  ok      b   3     20000    11   32ms     ok    0.1.0    -     b:31659       -       -
            d     learner   ok      d   3     20000    11   32ms     low   0.1.0    -     d:31659       -       -
            2 of 3 voters respond, quorum 2, can lose 0: degraded
              c does not respond: no connection
              d does not vote yet: its disk is low on free space: free some space
        "#]]
        .assert_eq(&members_table(&three()));
    }

    #[test]
    fn the_status_has_all_replicas() {
        expect![[r#"
            group:            abababababababababababababababab
            leader:           a
            leader regions:   none
            timeouts:         unknown
            removed replicas: 0
            dead voters:      are not replaced automatically

            name:          a
            id:            a
            role:          leader
            state:         ok
            peer address:  a:31659
            leader:        a
            leader seen:   4s ago
            round trips:   -
            term:          3
            last index:    20001
            commit index:  20000
            applied index: 20000
            applied time:  -
            log bytes:     0
            disk:          ok
            version:       0.1.0
            quarantined:   no
            draining:      no

            name:          b
            id:            b
            role:          follower
            state:         ok
            peer address:  b:31659
            leader:        a
            leader seen:   4s ago
            round trips:   -
            term:          3
            last index:    20001
            commit index:  20000
            applied index: 20000
            applied time:  -
            log bytes:     0
            disk:          ok
            version:       0.1.0
            quarantined:   no
            draining:      no

            name:         c
            id:           c
            role:         voter
            state:        SILENT
            peer address: c:31659
            silence:      no connection

            name:          d
            id:            d
            role:          learner
            state:         ok
            peer address:  d:31659
            not promoted:  its disk is low on free space: free some space
            leader:        a
            leader seen:   4s ago
            round trips:   -
            term:          3
            last index:    20001
            commit index:  20000
            applied index: 20000
            applied time:  -
            log bytes:     0
            disk:          low
            version:       0.1.0
            quarantined:   no
            draining:      no

            2 of 3 voters respond, quorum 2, can lose 0: degraded
              c does not respond: no connection
              d does not vote yet: its disk is low on free space: free some space
        "#]]
        .assert_eq(&group_properties(&three()));
        let value = output::to_json(group_json(&three()));
        assert_eq!(value["health"], "degraded");
        assert_eq!(value["replicas"][0]["status"]["disk"], "sound");
        assert_eq!(value["replicas"][2]["state"], "silent");
        assert_eq!(value["replicas"][1]["matched_index"], 19_990);
        assert_eq!(value["replicas"][1]["does_not_vote_yet"], Value::Null);
        assert_eq!(
            value["replicas"][3]["does_not_vote_yet"],
            "its disk is low on free space: free some space"
        );
    }
}
