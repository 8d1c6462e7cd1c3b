//! The health of clusters, its events, and the script commands of the monitoring.

mod group_events;
mod lockouts;
mod routine;

use std::fmt::Write as _;

use expect_test::{Expect, expect};
use muster_log::command::Kind;
use muster_log::{
    AcknowledgeIncidents, AgentReport, CompareStates, ConfigureMonitoring, DeclareOutage,
    EndMaintenance, EvaluateFleet, FleetEventKind, GrantRestartLease, GroupMemberState, Label,
    LastingProblem, NextOccurrence, Outage, RecordProblems, RecordServerEvent, RestartLease,
    SetClusterAttributes, SilenceRecord, StartMaintenance,
};
use muster_monitoring::recurrence::next_occurrences;
use muster_state::events::{kind_name, severity_name};
use muster_state::fleet::health::status::Status;
use muster_state::monitoring::sentences::event_sentence;
use muster_state::{State, level};
use muster_types::component::Component;

use crate::{ScriptLine, ScriptReplica};

impl ScriptLine<'_> {
    pub(super) fn monitoring_command(&self, verb: &str) -> Option<Kind> {
        let seconds = |key: &str| self.number(key).map(|seconds| seconds * 1_000_000);
        let text = |key: &str| self.values.get(key).map(|text| (*text).to_owned());
        Some(match verb {
            "evaluate" => Kind::EvaluateFleet(EvaluateFleet {
                term: self.number("term").unwrap_or(1),
                clusters: self.words[1..].iter().map(|id| (*id).to_owned()).collect(),
                members: members(&self.text("members")),
                gap_max_ms: 0,
                occurrences: Vec::from_iter(text("next").map(|name| NextOccurrence {
                    name,
                    previous_start_us: seconds("previous").unwrap_or(0),
                    start_us: seconds("start").unwrap_or(0),
                })),
            }),
            "configure-monitoring" => Kind::ConfigureMonitoring(ConfigureMonitoring {
                grace_ms: self.number("grace").unwrap_or(0) * 1000,
            }),
            "attributes" => Kind::SetClusterAttributes(SetClusterAttributes {
                filter: self.text("filter"),
                clusters: self.words[1..].iter().map(|id| (*id).to_owned()).collect(),
                region: text("region"),
                tier: text("tier"),
                set_labels: text("label").iter().map(|text| label(text)).collect(),
                remove_labels: text("unlabel").into_iter().collect(),
                interval_ms: self.number("interval").map(|seconds| seconds * 1000),
                maintenance_until_us: seconds("maintenance"),
                maintenance_name: self.text("name"),
                maintenance_reason: self.text("why"),
                muted: text("muted").map(|text| text == "yes"),
                muted_until_us: seconds("until").unwrap_or(0),
                mute_reason: self.text("reason"),
            }),
            "outage" => Kind::DeclareOutage(DeclareOutage {
                outage: Some(Outage {
                    start_us: seconds("start").unwrap_or(0),
                    end_us: seconds("end").unwrap_or(0),
                    region: self.text("region"),
                }),
            }),
            "maintenance" => Kind::StartMaintenance(StartMaintenance {
                if_version: self.text("version"),
                window: Some(SilenceRecord {
                    name: self.word(1),
                    selector: self.text("selector").replace(':', "="),
                    start_us: seconds("start").unwrap_or(0),
                    end_us: seconds("end").unwrap_or(0),
                    reason: self.text("reason"),
                    is_waiting: seconds("start").is_some(),
                    schedule: self.text("schedule").replace('_', " "),
                    time_zone: self.text("zone"),
                    duration_us: seconds("for").unwrap_or(0),
                    clusters: self.words[2..].iter().map(|id| (*id).to_owned()).collect(),
                    is_without_maintenance: text("muting").is_some(),
                    is_declared: text("declared").is_some(),
                    ..SilenceRecord::default()
                }),
            }),
            "silence" => Kind::ChangeSilences(muster_log::ChangeSilences {
                changes: vec![self.silence_change()],
            }),
            "server-event" => Kind::RecordServerEvent(RecordServerEvent {
                expires_at: self.text("date"),
                kind: FleetEventKind::from_str_name(&format!("FLEET_EVENT_KIND_{}", self.word(1)))
                    .unwrap()
                    .into(),
                replica: self.word(2),
                name: self.text("name"),
                severity: self.number("severity").unwrap_or(0).try_into().unwrap(),
            }),
            "restart-lease" => Kind::GrantRestartLease(GrantRestartLease {
                lease: Some(RestartLease {
                    holder: self.word(1),
                    number: self.number("number").unwrap(),
                    ..RestartLease::default()
                }),
            }),
            "compare-states" => Kind::CompareStates(CompareStates {}),
            "problems" => Kind::RecordProblems(RecordProblems {
                lasting: Vec::from_iter(text("lasting").map(|subject| LastingProblem {
                    subject,
                    replica: self.text("replica"),
                    label: text("label").unwrap_or_else(|| "label".to_owned()),
                    text: "repair it".to_owned(),
                    severity: self.number("severity").unwrap_or(2).try_into().unwrap(),
                    connector: self.text("connector"),
                })),
                ended: Vec::from_iter(text("ended")),
                removed: Vec::from_iter(text("removed")),
            }),
            "ack" => Kind::AcknowledgeIncidents(AcknowledgeIncidents {
                ids: self.words[1..].iter().map(|id| id.parse().unwrap()).collect(),
                note: self.text("note"),
            }),
            "maintenance-end" => Kind::EndMaintenance(EndMaintenance {
                name: self.word(1),
                deletes_schedule: text("delete").is_some(),
            }),
            _ => return None,
        })
    }

    /// `NAME ID… was=SECONDS end=SECONDS`: the ends of the old and of the new immediate silence.
    fn silence_change(&self) -> muster_log::SilenceChange {
        let until = |seconds: u64| SilenceRecord {
            name: self.word(1),
            clusters: self.words[2..].iter().map(|id| (*id).to_owned()).collect(),
            end_us: seconds * 1_000_000,
            is_without_maintenance: self.values.contains_key("muting"),
            is_immediate: true,
            author: self.text("author"),
            ..SilenceRecord::default()
        };
        muster_log::SilenceChange {
            old: self.number("was").map(until),
            new: self.number("end").map(until),
        }
    }

    /// `region=R every=SECONDS problem=P warning=W`, as from an agent. `down=COMPONENT` is a problem of
    /// that component, and `unchecked=REASON` a probe that has not run; both have `_` for spaces.
    pub(super) fn agent_report(&self) -> Option<AgentReport> {
        let interval = self.number("every")?;
        let mut probes = Vec::new();
        if !self.text("warning").is_empty() {
            probes.push(muster_log::ProbeResult {
                name: "url".to_owned(),
                outcome: muster_types::v1::ProbeOutcome::Warning.into(),
                detail: self.text("warning"),
            });
        }
        if !self.text("unchecked").is_empty() {
            probes.push(muster_log::ProbeResult {
                name: "url".to_owned(),
                outcome: muster_types::v1::ProbeOutcome::NotChecked.into(),
                detail: self.text("unchecked").replace('_', " "),
            });
        }
        let problem = match Component::named(&self.text("down").replace('_', " ")) {
            Some(component) => component.problem("work", &self.text("problem")),
            None => self.text("problem"),
        };
        Some(AgentReport {
            probes,
            region: self.text("region"),
            interval_ms: interval * 1000,
            problem,
            ..AgentReport::default()
        })
    }
}

/// `NAME` of an observer, `NAME+` of a voter, `NAME+!` of one that does not respond, `NAME+~` of one
/// whose link is unsteady. `NAME` may start with `REGION/`.
fn members(text: &str) -> Vec<GroupMemberState> {
    let member = |text: &str| {
        let (region, text) = text.split_once('/').unwrap_or(("", text));
        let name = text.trim_end_matches(['+', '!', '~']).to_owned();
        GroupMemberState {
            id: name.clone(),
            name,
            votes: text.contains('+'),
            unreachable: text.contains('!'),
            unsteady: text.contains('~'),
            restarting: false,
            region: region.to_owned(),
        }
    };
    text.split(',').filter(|text| !text.is_empty()).map(member).collect()
}

fn label(text: &str) -> Label {
    let (key, value) = text.split_once(':').unwrap_or((text, ""));
    Label { key: key.to_owned(), value: value.to_owned() }
}

/// Runs a script, and an evaluation of all clusters every 15 seconds, until `end` in minutes.
pub(super) fn monitored(script: &str, end: u64) -> ScriptReplica {
    monitored_at(level::NEWEST, script, end)
}

pub(super) fn monitored_at(level: u32, script: &str, end: u64) -> ScriptReplica {
    let mut replica = ScriptReplica::at_level(level);
    replica.run_line("at=1 activate code=a expires=10000000");
    let mut lines = script.lines().map(str::trim).filter(|line| !line.is_empty()).peekable();
    for now in (60..=end * 60).step_by(15) {
        while let Some(line) = lines.peek() {
            let (at, line) = line.split_once(' ').unwrap();
            if at.parse::<u64>().unwrap() * 60 > now {
                break;
            }
            replica.now = now;
            let reply = replica.run_line(line);
            assert!(!reply.starts_with("rejected"), "{line}: {reply}");
            lines.next();
        }
        replica.now = now;
        evaluate(&mut replica, 1);
    }
    assert_eq!(lines.next(), None);
    replica
}

/// Evaluates the clusters whose health must change, as the monitor does.
pub(super) fn evaluate(replica: &mut ScriptReplica, term: u64) {
    let now = super::LogTime::from_micros(replica.now * 1_000_000);
    let fleet = replica.state.fleet();
    let due = fleet.iter().filter(|(_, cluster)| {
        replica.state.evaluator().evaluate(cluster, now).0 != cluster.health.evaluation()
    });
    let due: Vec<String> = due.map(|(id, _)| id.to_owned()).collect();
    let next = next_occurrences(&replica.state, now).pop().map(|it| {
        let (previous, start) = (it.previous_start_us / 1_000_000, it.start_us / 1_000_000);
        format!("next={} previous={previous} start={start}", it.name)
    });
    let (due, next) = (due.join(" "), next.unwrap_or_default());
    replica.run_line(&format!("evaluate {due} term={term} {next} as=internal"));
}

fn check_events(replica: &ScriptReplica, expected: &Expect) {
    let events = replica.state.events().after(0);
    let lines = events.map(|event| {
        let severity = severity_name(event.severity);
        let notes: Vec<_> = [severity, event.suppressed.map_or("", |it| it.name())]
            .into_iter()
            .filter(|it| !it.is_empty())
            .collect();
        format!(
            "{:<4} {}: {}{}\n",
            event.time.as_micros() / 60_000_000,
            kind_name(event.kind()),
            event_sentence(event),
            if notes.is_empty() { String::new() } else { format!(" [{}]", notes.join(" ")) },
        )
    });
    expected.assert_eq(&lines.collect::<String>());
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

#[test]
fn a_silent_cluster_is_lost_and_recovers() {
    let replica = monitored(
        "1 add a x secret=s
         1 attributes a tier=production
         2 heartbeat a/s version=2.11.5
         300 heartbeat a/s version=2.11.6",
        400,
    );
    check_events(
        &replica,
        &expect![[r#"
            0    LicenseChanged: license changed
            1    ClusterRegistered: cluster a registered
            1    ClusterUpdated: cluster a updated: tier production
            2    ClusterFirstHeartbeat: cluster a sent the first heartbeat
            77   ClusterLate: cluster a is unknown: one heartbeat is missing
            137  ClusterMissing: cluster a is unknown: two heartbeats are missing [warning]
            197  ClusterLost: cluster a is unknown: three heartbeats are missing [critical]
            300  ClusterRecovered: cluster a is back after 3h58m: it is up again [info]
            300  ClusterVersionChanged: cluster a changed from version 2.11.5 to 2.11.6
            375  ClusterLate: cluster a is unknown: one heartbeat is missing
        "#]],
    );
    assert_eq!(replica.state.fleet().get("a").unwrap().health.status, Status::Late);
}

#[test]
fn problems_in_maintenance_are_notified_after_its_end() {
    let replica = monitored(
        "1 add a x secret=s
         1 add b x secret=s
         2 heartbeat a/s
         2 heartbeat b/s
         3 attributes b region=eu
         9 attributes a maintenance=18000
         10 maintenance upgrade selector=region:eu end=15000
         10 maintenance unused selector=region:us end=15000
         20 maintenance-end unused",
        320,
    );
    check_events(
        &replica,
        &expect![[r#"
            0    LicenseChanged: license changed
            1    ClusterRegistered: cluster a registered
            1    ClusterRegistered: cluster b registered
            2    ClusterFirstHeartbeat: cluster a sent the first heartbeat
            2    ClusterFirstHeartbeat: cluster b sent the first heartbeat
            3    ClusterUpdated: cluster b updated: region eu
            9    MaintenanceStarted: silence of a started for 4h51m
            9    ClusterUpdated: cluster a updated: silence for 4h51m
            10   MaintenanceStarted: silence upgrade of region=eu started for 4h
            10   MaintenanceStarted: silence unused of region=us started for 4h
            20   MaintenanceEnded: silence unused of region=us ended
            77   ClusterLate: cluster a is unknown: one heartbeat is missing
            77   ClusterLate: cluster b is unknown: one heartbeat is missing
            137  ClusterMissing: cluster a is unknown: two heartbeats are missing [maintenance]
            137  ClusterMissing: cluster b is unknown: two heartbeats are missing [maintenance]
            197  ClusterLost: cluster a is unknown: three heartbeats are missing [maintenance]
            197  ClusterLost: cluster b is unknown: three heartbeats are missing [maintenance]
            250  MaintenanceEnded: silence upgrade of region=eu ended
            300  MaintenanceEnded: silence of a ended
            317  MaintenanceOverrun: cluster a had a problem at the end of a silence
            317  ClusterLost: cluster a is unknown: 5 heartbeats are missing [critical]
            317  MaintenanceOverrun: cluster b had a problem at the end of a silence
            317  ClusterLost: cluster b is unknown: 5 heartbeats are missing [critical]
        "#]],
    );
}

#[test]
fn at_level_2_one_event_replaces_those_of_a_disrupted_region() {
    let mut script = String::new();
    for number in 0..100 {
        let region = if number < 60 { "eu" } else { "us" };
        let _ =
            write!(script, "1 add c{number} x secret=s\n1 attributes c{number} region={region}\n");
        let _ = writeln!(script, "{} heartbeat c{number}/s", 2 + number % 60);
    }
    let mut lines: Vec<&str> = script.lines().collect();
    lines.sort_by_key(|line| line.split(' ').next().unwrap().parse::<u64>().unwrap());
    let mut script = lines.join("\n");
    for hour in 1..=10 {
        for number in 60..100 {
            let _ = write!(script, "\n{} heartbeat c{number}/s", hour * 60 + 2 + number % 60);
        }
    }
    for number in 0..60 {
        let _ = write!(script, "\n540 heartbeat c{number}/s");
    }
    for number in 0..60 {
        let _ = write!(script, "\n600 heartbeat c{number}/s");
    }
    let replica = monitored_at(2, &script, 650);
    let events = replica.state.events();
    let late = events.after(0).filter(|event| event.kind() == FleetEventKind::ClusterLate);
    assert!(late.count() <= 31, "until half of the region is LATE");
    let regions = events.after(0).filter(|event| event.kind() >= FleetEventKind::RegionDisrupted);
    let regions: Vec<String> = regions.map(|event| event_sentence(event)).collect();
    expect![[r#"
        license changed
        most clusters in region eu have problems: 31
        the disruption of the clusters in region eu is over; still with problems: 0"#]]
    .assert_eq(&regions.join("\n"));
}

#[test]
fn clusters_of_a_disconnected_region_are_excused_until_it_returns() {
    let replica = monitored(
        "1 evaluate members=eu/a+,eu/b+,us/c+,us/d+,ap/e+ as=internal
         1 add near x secret=s
         1 add far x secret=s
         2 heartbeat near/s every=3600 region=eu
         2 heartbeat far/s every=3600 region=us
         30 evaluate members=eu/a+,eu/b+,us/c+!,us/d+!,ap/e+ as=internal
         400 evaluate members=eu/a+,eu/b+,us/c+,us/d+!,ap/e+ as=internal",
        480,
    );
    check_events(
        &replica,
        &expect![[r#"
            0    LicenseChanged: license changed
            1    ClusterRegistered: cluster near registered
            1    ClusterRegistered: cluster far registered
            2    ClusterFirstHeartbeat: cluster near sent the first heartbeat
            2    ClusterFirstHeartbeat: cluster far sent the first heartbeat
            30   RegionDisconnected: no replica in region us responds to the leader; this pages if its clusters stay unheard [warning]
            77   ClusterLate: cluster near is unknown: one heartbeat is missing; its agent is silent, so the cluster may be down; it may use only the address of an unreachable replica (c, d)
            77   RegionDisconnected: no replica in region us responds to the leader: heartbeats of its clusters are excused until one arrives [critical]
            137  ClusterMissing: cluster near is unknown: two heartbeats are missing; its agent is silent, so the cluster may be down; it may use only the address of an unreachable replica (c, d) [warning]
            197  ClusterLost: cluster near is unknown: three heartbeats are missing; its agent is silent, so the cluster may be down; it may use only the address of an unreachable replica (c, d) [critical]
            257  ClusterUnobserved: cluster far is unknown: no heartbeat for 4h15m, in which it may not have reached Muster [critical]
            400  RegionReconnected: region us is connected again after 6h10m [info]
            400  MemberUnreachable: replica d does not respond to the leader [warning]
            475  ClusterLate: cluster far is unknown: one heartbeat is missing; its agent is silent, so the cluster may be down; it may use only the address of an unreachable replica (d)
        "#]],
    );
}

#[test]
fn an_open_incident_shows_whether_its_replica_or_region_responds_again() {
    for (replica_c, subject) in [("us/c", "c"), ("ap/c", "ap")] {
        let responds_again = |marks: &str| {
            let script = format!(
                "1 evaluate members=eu/a+,us/b+,{replica_c}+ as=internal
                 2 evaluate members=eu/a+,us/b+,{replica_c}+! as=internal
                 3 evaluate members=eu/a+,us/b+,{replica_c}{marks} as=internal"
            );
            let state = monitored(&script, 4).state;
            let incident = state.incidents().open().find(|it| it.subject == subject).unwrap();
            state.monitoring().responds_again(incident)
        };
        assert!(responds_again("+~"), "{subject}");
        assert!(!responds_again("+!"), "{subject}");
    }
}

#[test]
fn a_region_that_fails_in_stages_pages_unless_its_clusters_were_long_gone() {
    let pages = |disconnected_at: u64| {
        let script = format!(
            "1 evaluate members=eu/a+,us/b+,ap/c+ as=internal
             1 add far x secret=s
             2 heartbeat far/s every=60 region=us
             {disconnected_at} evaluate members=eu/a+,us/b+!,ap/c+ as=internal"
        );
        let replica = monitored(&script, disconnected_at + 5);
        let open =
            replica.state.incidents().find_open(muster_log::IncidentKind::RegionDisconnected, "us");
        open.unwrap().severity() == muster_log::Severity::Critical
    };
    assert!(pages(4) && pages(7));
    assert!(!pages(30));
}

#[test]
fn a_disconnected_region_pages_only_for_production() {
    for (level, tier, pages) in
        [(level::NEWEST, "production", true), (level::NEWEST, "test", false), (11, "test", true)]
    {
        let script = format!(
            "1 evaluate members=eu/a+,us/b+,ap/c+ as=internal
             1 add far x secret=s
             1 attributes far tier={tier}
             2 heartbeat far/s every=60 region=us
             4 evaluate members=eu/a+,us/b+!,ap/c+ as=internal"
        );
        let state = monitored_at(level, &script, 9).state;
        let open = state.incidents().find_open(muster_log::IncidentKind::RegionDisconnected, "us");
        assert_eq!(
            open.unwrap().severity() == muster_log::Severity::Critical,
            pages,
            "{level} {tier}"
        );
    }
}

#[test]
fn the_agent_reports_problems_of_its_cluster() {
    let replica = monitored(
        "1 add a x secret=s
         2 heartbeat a/s every=60 region=eu
         3 heartbeat a/s every=60 region=eu
         4 heartbeat a/s every=60 region=eu problem=down
         5 heartbeat a/s every=60 region=eu problem=down
         6 heartbeat a/s every=60 region=eu problem=down
         7 heartbeat a/s every=60 region=eu problem=down
         8 heartbeat a/s every=60 region=eu
         9 heartbeat a/s every=60 region=eu",
        9,
    );
    check_events(
        &replica,
        &expect![[r#"
            0    LicenseChanged: license changed
            1    ClusterRegistered: cluster a registered
            2    ClusterFirstHeartbeat: cluster a sent the first heartbeat
            4    ClusterLate: cluster a is down: pachd; the agent runs, but reports: down
            6    ClusterMissing: cluster a is down: pachd; the agent runs, but reports: down
            7    ClusterMissing: cluster a is down: pachd; the agent runs, but reports: down [critical]
            8    ClusterRecovered: cluster a is back after 4m: it is up again
        "#]],
    );
}

#[test]
fn attributes_survive_a_new_registration() {
    let mut replica = ScriptReplica::default();
    for line in [
        "activate code=a expires=10000000",
        "add a x secret=s",
        "attributes a region=eu tier=test label=team:data interval=60 muted=yes",
        "delete a",
        "add a y secret=t",
    ] {
        assert!(!replica.run_line(line).starts_with("rejected"), "{line}");
    }
    let cluster = replica.state.fleet().get("a").unwrap();
    let attributes = cluster.attributes.as_ref().unwrap();
    assert_eq!(
        (cluster.region(), cluster.tier(), cluster.label("team")),
        ("eu", "test", Some("data"))
    );
    assert!(attributes.muted && attributes.interval_ms == 60_000);
}

#[test]
fn invalid_attributes_are_rejected() {
    let mut replica = ScriptReplica::default();
    replica.run_line("activate code=a expires=10000000");
    replica.run_line("add a x secret=s");
    let mut output = String::new();
    for line in [
        "attributes a b region=eu",
        "attributes a region=-",
        "attributes a label=region:eu",
        "attributes a label=:eu",
        "attributes a interval=99999999",
        "maintenance m selector=a:b:c end=100",
        "maintenance m end=0",
        "maintenance-end m",
        "outage start=5 end=5",
        "evaluate a",
    ] {
        let _ = writeln!(output, "{}", replica.run_line(line));
    }
    expect![[r#"
        rejected: CLUSTER_UNKNOWN b
        rejected: FIELD_INVALID region: it must have at most 63 letters, digits, '-', '_' and '.', and start and end with a letter or digit
        rejected: FIELD_INVALID label: the key must be like team or example.com/team, but not region or tier
        rejected: FIELD_INVALID label: the key must be like team or example.com/team, but not region or tier
        rejected: FIELD_INVALID interval: it must be at least 100 ms and at most 30 days
        rejected: FIELD_INVALID selector: it must be like team=data,env in (prod, test),!legacy
        rejected: FIELD_INVALID end: it is in the past
        rejected: MAINTENANCE_UNKNOWN m
        rejected: FIELD_INVALID outage: it must end after its start and before now
        rejected: INTERNAL_ONLY
    "#]].assert_eq(&output);
    assert!(replica.state.fleet().get("a").unwrap().attributes.is_none());
}

#[test]
fn after_an_upgrade_all_clusters_have_a_full_grace_period() {
    let mut replica = ScriptReplica::at_level(level::OLDEST);
    for line in [
        "at=1 activate code=a expires=10000000",
        "add old x secret=s",
        "add new x secret=s",
        "at=60 heartbeat old/s",
    ] {
        replica.run_line(line);
    }
    let before = replica.state.digest();
    assert!(replica.run_line("evaluate as=internal").starts_with("rejected"));
    assert_eq!(
        replica.state.fleet().get("old").unwrap().health.evaluation().status,
        Status::Healthy
    );
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.fleet().get("new").unwrap().health.status, Status::Pending);
    assert_ne!(before, [0; 32]);
    replica.state.raise_level(level::NEWEST);
    replica.now = 1_000_000;
    let mut late = None;
    for second in (0..4 * 3600).step_by(15) {
        replica.now = 1_000_000 + second;
        evaluate(&mut replica, 1);
        let status = replica.state.fleet().get("old").unwrap().health.status;
        late = late.or((status == Status::Late).then_some(second / 60));
    }
    assert!(late.is_some_and(|minute| (75..=135).contains(&minute)), "{late:?}");
}

fn events_after(replica: &ScriptReplica, sequence: u64) -> Vec<String> {
    let events = replica.state.events();
    events.after(sequence).map(|event| event_sentence(event)).collect()
}

/// Without the check of the invariants, which reads all clusters.
fn run_unchecked(replica: &mut ScriptReplica, line: &str) {
    replica.index += 1;
    let time = super::LogTime::from_micros(replica.now * 1_000_000);
    replica.state.apply(&ScriptLine::parse(line).command(), replica.index, time);
}

#[test]
fn silent_clusters_in_maintenance_do_not_hide_a_disruption() {
    let mut script = String::new();
    for number in 0..30 {
        writeln!(script, "1 add c{number} x secret=s\n1 heartbeat c{number}/s").unwrap();
        if number >= 10 {
            writeln!(script, "1 attributes c{number} maintenance=18000").unwrap();
        }
    }
    let events = events_after(&monitored(&script, 80), 0);
    let disruption =
        "most clusters of the fleet have problems: 10 of 10 at first; check the network to Muster";
    assert!(events.iter().any(|event| event == disruption), "{events:#?}");
}

#[test]
fn a_maintenance_of_some_clusters_does_not_end_a_disruption() {
    let mut script = String::new();
    for number in 0..12 {
        writeln!(script, "1 add c{number} x secret=s\n1 heartbeat c{number}/s").unwrap();
    }
    script.push_str("80 attributes c0 c1 c2 maintenance=18000");
    let events = events_after(&monitored(&script, 100), 0);
    let count = |start: &str| events.iter().filter(|event| event.starts_with(start)).count();
    assert_eq!((count("most clusters"), count("the disruption")), (1, 0), "{events:#?}");
}

#[test]
fn pachd_and_agent_keep_each_others_fields() {
    let fields = |level, more: &[&str]| {
        let mut replica = ScriptReplica::at_level(level);
        let start = [
            "at=1 activate code=a expires=10000000",
            "add a x secret=s",
            "heartbeat a/s version=1 auth=1 client=c",
            "at=60 heartbeat a/s version=1 auth=1 every=60 region=eu",
        ];
        for line in start.iter().chain(more) {
            replica.run_line(line);
        }
        let loaded = State::from_records(replica.state.records()).unwrap();
        assert_eq!(loaded.digest(), replica.state.digest());
        let it = loaded.fleet().get("a").unwrap();
        let seconds = replica.state.evaluator().interval_ms(it).0 / 1000;
        let (version, auth) = (it.version(), it.auth_enabled);
        format!(
            "{version} {auth} {:?} {:?} {seconds} {:?}",
            it.client_id(),
            it.region(),
            it.problem()
        )
    };
    let pachd = |at: u64| format!("at={at} heartbeat a/s version=1 auth=1 client=c");
    let problem = "heartbeat a/s version=default every=60 region=eu problem=tls";
    let new = level::NEWEST;
    assert_eq!(fields(new, &[]), r#"1 true "c" "eu" 60 """#);
    assert_eq!(fields(new, &[&pachd(70), &pachd(80)]), r#"1 true "c" "eu" 60 """#);
    assert_eq!(fields(new, &[problem]), r#"1 true "c" "eu" 60 "tls""#);
    assert_eq!(fields(new, &[problem, &pachd(70)]), r#"1 true "c" "eu" 60 "tls""#);
    // The agent has stopped. From level 8 on, it is expected back for a day.
    assert_eq!(fields(7, &[problem, &pachd(120), &pachd(180)]), r#"1 true "c" "eu" 3600 """#);
    assert_eq!(fields(new, &[problem, &pachd(120), &pachd(180)]), r#"1 true "c" "eu" 60 "tls""#);
    assert_eq!(fields(new, &[&pachd(3600), &pachd(90_000)]), r#"1 true "c" "" 3600 """#);
    assert_eq!(fields(2, &[]), r#"1 true "" "eu" 60 """#);
    assert_eq!(fields(2, &[&pachd(70)]), r#"1 true "c" "" 3600 """#);
}
