//! Which incidents the problems of clusters open, and what receivers then get.

use std::fmt::Write as _;

use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Caller, Command, FleetEventKind, IncidentKind, Internal};
use muster_notifications::dispatcher::Dispatcher;
use muster_notifications::message::{Message, Notice};
use muster_state::events::Suppression;
use muster_state::events::kind_name;
use muster_state::monitoring::sentences::event_sentence;
use muster_state::{LogTime, State, level};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::ScriptReplica;
use super::monitoring::{evaluate, monitored, monitored_at};

/// Each incident with the minutes and types of its updates.
pub(super) fn timelines(replica: &ScriptReplica) -> Vec<String> {
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    let timelines = loaded.incidents().iter().map(|incident| {
        let events = incident.updates.iter().map(|update| &update.event);
        let events = events
            .map(|it| format!("{} {}", it.time.as_micros() / 60_000_000, kind_name(it.kind())));
        let events = events.collect::<Vec<_>>().join(", ");
        format!("{} {:?}: {events}", incident.subject, incident.severity())
    });
    timelines.collect()
}

/// Everything that a receiver gets within a minute, if it accepts all messages.
pub(super) fn received(replica: &mut ScriptReplica, name: &str) -> Vec<String> {
    let (mut dispatcher, mut lines) = (Dispatcher::default(), Vec::new());
    let list = |notices: &[Notice]| match notices {
        [one] => format!("{} {}", kind_name(one.event().kind()), one.event().subject),
        all => format!("{} incidents, first {}", all.len(), all[0].event().subject),
    };
    for _ in 0..60 {
        replica.now += 1;
        let (state, now) = (replica.state.clone(), LogTime::from_micros(replica.now * 1_000_000));
        let receiver = state.receivers().get(name).unwrap();
        for delivery in dispatcher.plan(&state, receiver, now).deliveries {
            lines.extend(delivery.messages.iter().map(|message| match message {
                Message::Events(notices) | Message::Digest(notices) => list(notices),
                Message::Page { action, notices, .. } => format!("{action:?} {}", list(notices)),
                Message::Reminder { notices, .. } => format!("reminder {}", list(notices)),
                Message::Alerts(_) | Message::SignOfLife | Message::Test(_) => unreachable!(),
            }));
            let record = dispatcher.finish(&state, receiver, &delivery, &Ok(()), now);
            replica.apply(&Command {
                caller: Some(Caller { who: Some(Who::Internal(Internal::LicenseServer.into())) }),
                kind: Some(Kind::RecordDeliveries(record)),
                ..Command::default()
            });
        }
    }
    lines
}

const PAYROLL: &str = "1 add a x secret=s\n1 attributes a tier=production\n1 heartbeat a/s\n";

#[test]
fn a_receiver_that_joins_at_the_escalation_gets_the_end() {
    let receivers = "1 receiver all urls=u secret=k\n1 receiver pager urls=u secret=k severity=3";
    let mut replica =
        monitored(&format!("{PAYROLL}{receivers}\n200 ack 1\n210 heartbeat a/s"), 211);
    let end = ["ClusterLost a", "IncidentAcknowledged a", "ClusterRecovered a"];
    assert_eq!(received(&mut replica, "pager"), end);
    assert_eq!(received(&mut replica, "all"), [&["ClusterMissing a"][..], &end].concat());
    assert_eq!(received(&mut replica, "all"), [""; 0], "a new leader repeats nothing");
}

#[test]
fn an_outage_that_has_ended_before_its_delivery_pages_nobody() {
    let pages = |reports: &[&str]| {
        let mut script =
            "1 receiver pager kind=pagerduty urls=u severity=3\n1 add a x secret=s".to_owned();
        for (minute, report) in (1..).zip(reports) {
            write!(script, "\n{minute} heartbeat a/s every=60 {report}").unwrap();
        }
        let mut replica = monitored(&script, reports.len().try_into().unwrap());
        assert_eq!(replica.state.incidents().iter().count(), 1);
        received(&mut replica, "pager").iter().any(|it| it.starts_with("Trigger"))
    };
    let outage = ["down=etcd"; 6];
    assert!(pages(&outage));
    assert!(!pages(&[&outage[..], &[""; 2]].concat()), "it is not stable yet");
    assert!(!pages(&[&outage[..], &[""; 6]].concat()));
}

#[test]
fn muting_resolves_an_incident_and_its_end_opens_a_new_one() {
    let replica = monitored(&format!("{PAYROLL}140 attributes a muted=yes until=15000"), 317);
    let expected =
        ["a Warning: 136 ClusterMissing, 140 IncidentResolved", "a Critical: 316 ClusterLost"];
    assert_eq!(timelines(&replica), expected);
    let mut events = replica.state.events().of_cluster("a");
    assert!(
        events.any(|it| it.kind() == FleetEventKind::ClusterLost
            && it.suppressed == Some(Suppression::Muted))
    );
}

#[test]
fn a_corrected_tier_escalates_and_needs_a_new_acknowledgement() {
    let script = "1 add a x secret=s\n1 attributes a tier=test\n1 heartbeat a/s\n200 ack 1\n201 attributes a tier=production";
    let replica = monitored(script, 202);
    let expected = "a Critical: 136 ClusterMissing, 200 IncidentAcknowledged, 201 ClusterLost";
    assert_eq!(timelines(&replica), [expected]);
    assert_eq!(replica.state.incidents().get(1).unwrap().acknowledgement(), None);
}

#[test]
fn an_outage_that_stays_a_warning_notifies_once() {
    let script = "1 add a x secret=s\n1 attributes a tier=test\n1 heartbeat a/s";
    for (level, updates) in [(11, 2), (level::NEWEST, 1)] {
        let replica = monitored_at(level, script, 197);
        let incident = replica.state.incidents().get(1).unwrap();
        assert_eq!((incident.updates.len(), incident.has_single_alert), (updates, updates == 1));
    }
}

#[test]
fn users_see_one_event_for_the_start_of_an_outage_and_one_for_its_end() {
    let replica = monitored(&format!("{PAYROLL}210 heartbeat a/s"), 420);
    let events = replica.state.events();
    let shown = events.of_cluster("a").filter(|it| !events.repeats_outage(it));
    let types = shown.map(|it| it.type_name()).skip_while(|it| it != "ClusterUnknown");
    assert_eq!(types.collect::<Vec<_>>(), ["ClusterUnknown", "ClusterRecovered", "ClusterUnknown"]);
}

#[test]
fn the_start_of_an_outage_shows_what_it_has_notified() {
    let replica = monitored(&format!("{PAYROLL}210 heartbeat a/s"), 215);
    let events = replica.state.events();
    let mut stages = events.of_cluster("a").filter(|it| it.details.outage().is_some());
    let start = stages.next().unwrap();
    let page = stages.next_back().unwrap();
    assert_eq!((start.incident, page.severity), (None, muster_log::Severity::Critical));

    let shown = events.with_later_stages(start);
    assert_eq!((shown.severity, shown.incident), (page.severity, page.incident));
    assert!(events.notifies_for_earlier_start(page, start.sequence));
    assert!(!events.notifies_for_earlier_start(page, start.sequence - 1));
}

#[test]
fn each_incident_after_a_silence_has_an_event_at_its_own_time() {
    let silences = "210 attributes a muted=yes\n220 attributes a muted=no";
    let replica = monitored(&format!("{PAYROLL}{silences}"), 300);
    let events = replica.state.events();
    let outages = events.of_cluster("a").filter(|it| it.details.outage().is_some());
    let shown: Vec<_> = outages.filter(|it| !events.repeats_outage(it)).collect();
    let incidents: Vec<_> = shown.iter().map(|it| events.with_later_stages(it).incident).collect();
    assert_eq!(incidents, [Some(1), Some(2)]);
    assert_eq!(shown[1].time, replica.state.incidents().get(2).unwrap().opened());
}

#[test]
fn every_incident_of_an_outage_is_named_by_an_event_that_users_see() {
    let mut incidents = 0;
    for seed in 0..12 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut script = "1 add a x secret=s\n1 heartbeat a/s".to_owned();
        let mut minute = 1;
        for _ in 0..8 {
            minute += random.random_range(1..150);
            let steps = [
                "heartbeat a/s",
                "attributes a muted=yes",
                "attributes a muted=no",
                "attributes a tier=test",
                "attributes a tier=production",
            ];
            write!(script, "\n{minute} {}", steps.choose(&mut random).unwrap()).unwrap();
        }

        let state = monitored(&script, minute + 10).state;
        let events = state.events();
        let stages = events.of_cluster("a").filter(|it| it.details.outage().is_some());
        let shown = stages.filter(|it| !events.repeats_outage(it));
        let named = Vec::from_iter(shown.filter_map(|it| events.with_later_stages(it).incident));
        let outages = state.incidents().iter().filter(|it| it.kind == IncidentKind::ClusterUnheard);
        let opened = Vec::from_iter(outages.map(|it| it.id));
        assert_eq!(named, opened, "{script}");
        incidents += opened.len();
    }
    assert!(incidents >= 10, "{incidents}");
}

#[test]
fn a_cluster_that_is_never_heard_is_an_incident() {
    let replica = monitored("1 add a x secret=s\n300 heartbeat a/s", 301);
    assert_eq!(timelines(&replica), ["a Critical: 196 ClusterSilent, 300 ClusterFirstHeartbeat"]);
}

#[test]
fn a_crash_loop_is_an_incident_and_teaches_no_interval() {
    let mut script = "1 add a x secret=s".to_owned();
    (1..=12).for_each(|minute| write!(script, "\n{minute} heartbeat a/s").unwrap());
    let expected = "a Warning: 9 ClusterRestarting, 22 IncidentResolved";
    assert_eq!(timelines(&monitored(&script, 72)), [expected]);
    let configured = script.replacen('\n', "\n1 attributes a interval=60\n", 1);
    assert_eq!(timelines(&monitored(&configured, 13)), [""; 0]);
}

#[test]
fn a_heartbeat_from_a_disconnected_region_ends_its_excuse() {
    let members = "2 evaluate members=eu/x+!,us/y+,ap/z+ as=internal";
    let start = format!("{PAYROLL}1 attributes a region=eu\n1 add b x secret=s\n{members}");
    let of_a = |script: &str| {
        let mut all = timelines(&monitored(script, 260));
        all.retain(|it| it.starts_with("a "));
        all
    };
    assert_eq!(of_a(&start), ["a Critical: 256 ClusterUnobserved"]);
    let heard = format!("{start}\n3 heartbeat b/s every=86400 region=eu");
    assert_eq!(of_a(&heard), ["a Critical: 136 ClusterMissing, 196 ClusterLost"]);
}

#[test]
fn a_mass_loss_is_grouped_with_the_critical_cluster_first() {
    let mut script =
        "1 receiver chat kind=slack urls=u\n1 receiver pager kind=pagerduty urls=u".to_owned();
    for number in 0..30 {
        write!(script, "\n1 add c{number} x secret=s\n1 heartbeat c{number}/s").unwrap();
        write!(script, "\n1 attributes c{number} tier=test").unwrap();
    }
    script.push_str("\n1 attributes c29 tier=production");
    let mut replica = monitored(&script, 140);
    let pages = received(&mut replica, "pager");
    assert_eq!(pages.len(), 2, "the fleet, and the warnings of its clusters: {pages:#?}");

    let mut replica = monitored(&script, 197);
    assert_eq!(received(&mut replica, "chat"), ["31 incidents, first "], "the fleet");
    received(&mut replica, "pager");
    for number in 0..30 {
        replica.run_line(&format!("heartbeat c{number}/s"));
    }
    assert_eq!(received(&mut replica, "chat"), ["30 incidents, first c29"]);
    let ends = received(&mut replica, "pager");
    let resolved = ends.iter().filter(|it| it.starts_with("Resolve"));
    assert_eq!(
        resolved.count(),
        1,
        "the warnings; the fleet's page lasts until it is calm: {ends:#?}"
    );
}

#[test]
fn reminders_end_with_the_acknowledgement() {
    let script = format!("{PAYROLL}1 receiver chat kind=slack urls=u repeat=600");
    let mut replica = monitored(&script, 197);
    assert_eq!(received(&mut replica, "chat"), ["ClusterLost a"]);
    replica.now += 600;
    assert_eq!(received(&mut replica, "chat"), ["reminder ClusterLost a"]);
    replica.run_line("ack 1 note=repairing");
    replica.now += 600;
    assert_eq!(received(&mut replica, "chat"), ["IncidentAcknowledged a"]);
}

#[test]
fn problems_of_level_2_are_delivered_and_become_incidents() {
    let mut replica = monitored_at(2, &format!("{PAYROLL}1 receiver ops urls=u secret=k"), 197);
    assert_eq!(received(&mut replica, "ops"), ["ClusterMissing a", "ClusterLost a"]);
    replica.state.raise_level(level::NEWEST);
    replica.now -= 59;
    evaluate(&mut replica, 1);
    replica.run_line("heartbeat a/s");
    assert_eq!(received(&mut replica, "ops"), ["ClusterLost a", "ClusterRecovered a"]);
}

#[test]
fn a_muted_cluster_that_was_lost_at_level_2_has_a_downtime() {
    let mut replica = monitored_at(2, &format!("{PAYROLL}1 attributes a muted=yes"), 197);
    replica.state.raise_level(level::NEWEST);
    evaluate(&mut replica, 1);
    let downtimes = replica.state.fleet().get("a").unwrap().health.timeline();
    assert_eq!(downtimes.periods[0].start_us / 60_000_000, 61);
}

#[test]
fn a_disruption_concerns_a_region_or_the_fleet() {
    for (region, regions, is_fleet) in [("us", &["eu"][..], false), ("eu", &[], true)] {
        let mut script = format!("1 add a x secret=s\n1 heartbeat a/s every=86400 region={region}");
        for number in 0..10 {
            write!(script, "\n1 add c{number} x secret=s").unwrap();
            write!(script, "\n1 heartbeat c{number}/s every=60 region=eu").unwrap();
        }
        let state = monitored_at(level::NEWEST, &script, 5).state;
        let open = |kind| state.incidents().open().filter(move |it| it.kind == kind);
        assert_eq!(open(IncidentKind::FleetDisrupted).count() == 1, is_fleet, "{region}");
        let disrupted = open(IncidentKind::RegionDisrupted).map(|it| it.subject.as_str());
        assert!(is_fleet || disrupted.eq(regions.iter().copied()), "{region}");
    }
}

/// The events about maintenance with their minutes.
fn maintenance_events(replica: &ScriptReplica) -> Vec<String> {
    let events = replica.state.events().after(0);
    let events = events.filter(|it| kind_name(it.kind()).starts_with("Maintenance"));
    events
        .map(|it| format!("{} {}", it.time.as_micros() / 60_000_000, event_sentence(it)))
        .collect()
}

/// Whether a maintenance runs. A silent cluster has further time to report back after that.
fn is_in_maintenance(replica: &ScriptReplica, id: &str) -> bool {
    let now = LogTime::from_micros(replica.now * 1_000_000);
    let cluster = replica.state.fleet().get(id).unwrap();
    let mut silences = replica.state.monitoring().planned_silences().iter();
    let is_covered = silences.any(|it| it.silence.is_running(now) && it.selects(id, cluster));
    is_covered && replica.state.evaluator().maintenance_end(cluster, now).is_some()
}

/// From minute 120 to 180, then every two hours.
const RECURRING: &str = "schedule=0_*/2_*_*_* for=3600 start=7200 end=10800";

#[test]
fn a_later_maintenance_has_no_effect_before_its_start_and_pages_with_the_next_missing_heartbeat() {
    for ids in ["", "a"] {
        let script = format!("{PAYROLL}2 maintenance m {ids} start=9000 end=15000");
        assert!(!is_in_maintenance(&monitored(&script, 149), "a"));
        let replica = monitored(&script, 317);
        let incidents =
            ["a Warning: 136 ClusterMissing, 150 IncidentResolved", "a Critical: 316 ClusterLost"];
        assert_eq!(timelines(&replica), incidents);
        let of = if ids.is_empty() { "all clusters" } else { ids };
        let events = [
            format!("150 silence m of {of} started for 1h40m"),
            "250 cluster a had a problem at the end of a silence".to_owned(),
            format!("250 silence m of {of} ended"),
        ];
        assert_eq!(maintenance_events(&replica), events);
        assert!(replica.state.monitoring().planned_silences().get("m").is_none());
    }
}

#[test]
fn an_earlier_outage_stays_downtime_during_an_occurrence() {
    for ids in ["", "a"] {
        let periods = |level| {
            let replica =
                monitored_at(level, &format!("{PAYROLL}2 maintenance m {ids} {RECURRING}"), 197);
            let timeline = replica.state.fleet().get("a").unwrap().health.timeline();
            timeline
                .periods
                .iter()
                .map(|it| (it.start_us / 60_000_000, it.is_planned))
                .collect::<Vec<_>>()
        };
        assert_eq!(periods(level::NEWEST), [(61, false)]);
        assert_eq!(periods(11), [(61, false), (120, true), (180, false)]);
    }
}

#[test]
fn a_cluster_without_a_tier_is_in_production() {
    for (level, severity) in [(11, "a Warning"), (level::NEWEST, "a Critical")] {
        let found = timelines(&monitored_at(level, "1 add a x secret=s\n1 heartbeat a/s", 197));
        assert!(found[0].starts_with(severity), "{found:?}");
    }
}

#[test]
fn an_occurrence_can_be_ended_and_a_schedule_deleted() {
    let script = format!("2 maintenance m {RECURRING}\n250 maintenance-end m");
    let mut replica = monitored(&script, 300);
    assert!(replica.run_line("maintenance-end m").contains("not running"));
    let replica = monitored(&format!("{script}\n370 maintenance-end m delete=yes"), 500);
    let expected = [120, 180, 240, 250, 360, 370].map(|minute| {
        let what = if minute % 120 == 0 { "started for 1h" } else { "ended" };
        format!("{minute} silence m of all clusters {what}")
    });
    assert_eq!(maintenance_events(&replica), expected);
}

#[test]
fn occurrences_start_and_end_while_the_group_is_down() {
    let script = format!("{PAYROLL}2 maintenance m {RECURRING}");
    let after_outage = |from, until: u64| {
        let mut replica = monitored(&script, from);
        replica.now = until * 60;
        evaluate(&mut replica, 2);
        (is_in_maintenance(&replica, "a"), maintenance_events(&replica))
    };
    assert_eq!(after_outage(100, 200), (false, vec![]));
    let late = "630 silence m of all clusters started for 30m".to_owned();
    assert_eq!(after_outage(100, 630), (true, vec![late.clone()]));
    let (is_silenced, events) = after_outage(125, 630);
    assert!(is_silenced && events[1].ends_with("ended") && events[2] == late, "{events:#?}");
    let (is_silenced, events) = after_outage(125, 200);
    assert!(!is_silenced && events[1].ends_with("ended"), "{events:#?}");
}

#[test]
fn a_replaced_maintenance_ends_and_ignores_the_occurrences_of_its_predecessor() {
    let script = format!(
        "{PAYROLL}1 add b x secret=s\n2 maintenance m a b {RECURRING}\n\
         125 maintenance m b start=1 end=9000"
    );
    let mut replica = monitored(&script, 126);
    assert!(!is_in_maintenance(&replica, "a") && is_in_maintenance(&replica, "b"));
    replica.run_line("maintenance m b schedule=@daily for=60 start=86400 end=86460");
    assert_eq!(maintenance_events(&replica).last().unwrap(), "126 silence m of b ended");
    replica.run_line("at=86500 evaluate next=m previous=7200 start=86490 as=internal");
    assert!(!is_in_maintenance(&replica, "b"));
    replica.run_line("evaluate next=m previous=86400 start=86490 as=internal");
    assert!(is_in_maintenance(&replica, "b"));
}

#[test]
fn a_cluster_is_in_maintenance_while_any_window_has_its_id() {
    let window = "2 maintenance m a start=1 end=15000";
    for lines in [
        format!("{window}\n3 attributes a maintenance=300 name=quick"),
        format!("{window}\n3 maintenance n a start=1 end=20000\n4 maintenance-end n"),
        format!("1 attributes a maintenance=20000\n{window}\n3 attributes a maintenance=0"),
        "1 attributes a maintenance=15000\n2 maintenance n a end=20000\n3 maintenance-end n".into(),
    ] {
        let replica = monitored(&format!("{PAYROLL}{lines}"), 320);
        assert_eq!(timelines(&replica), ["a Critical: 316 ClusterLost"], "{lines}");
    }
}

#[test]
fn a_cluster_that_is_registered_again_is_in_the_windows_that_still_have_its_id() {
    let script = "1 add a x secret=s\n1 add b x secret=s\n1 add c x secret=s\n\
                  2 maintenance m a b c end=9000\n3 delete a\n3 delete b\n4 add b x secret=s\n\
                  5 maintenance m b c end=9000\n6 delete c\n7 add a x secret=s\n7 add c x secret=s";
    let replica = monitored(script, 8);
    assert_eq!(["a", "b", "c"].map(|id| is_in_maintenance(&replica, id)), [false, true, true]);
}

#[test]
fn after_a_clock_reset_a_schedule_starts_again_and_a_date_stays() {
    let script = "2 maintenance date start=90000 end=93600\n\
                  2 maintenance m schedule=0_*/2_*_*_* for=3600 start=864000 end=867600";
    let mut replica = monitored(script, 200);
    replica.state =
        replica.state.clone().with_clock_at(LogTime::from_micros(7_300_000_000)).unwrap();
    replica.now = 7300;
    evaluate(&mut replica, 2);
    let windows = replica.state.monitoring().planned_silences().iter().map(|it| &it.silence);
    let windows = windows
        .map(muster_state::fleet::silence::Silence::record)
        .map(|it| (it.start_us / 1_000_000, it.end_us / 1_000_000, it.is_waiting));
    assert_eq!(windows.collect::<Vec<_>>(), [(90_000, 93_600, true), (7200, 10_800, false)]);
}

#[test]
fn invalid_planned_maintenance_is_rejected() {
    let mut replica = monitored(PAYROLL, 2);
    for (line, problem) in [
        ("maintenance m start=900 end=900", "after the start"),
        ("maintenance m schedule=@daily start=900 end=990", "duration"),
        ("maintenance m a selector=x end=900", "combined"),
        ("maintenance m a b start=900 end=990", "CLUSTER_UNKNOWN"),
    ] {
        let reply = replica.run_line(line);
        assert!(reply.contains(problem), "{line}: {reply}");
    }
    let mut replica = monitored_at(2, PAYROLL, 2);
    for fields in [RECURRING, "start=900 end=990", "a end=990"] {
        assert!(replica.run_line(&format!("maintenance m {fields}")).starts_with("rejected"));
    }
    assert!(!replica.run_line("maintenance m end=990").starts_with("rejected"));
}

#[test]
fn a_restored_schedule_continues_at_the_time_of_the_restore() {
    for ids in ["", "a"] {
        for (backup, restore, is_running) in [(100, 630, true), (125, 630, true), (125, 690, false)]
        {
            let script = format!("{PAYROLL}2 maintenance m {ids} {RECURRING}");
            let mut replica = monitored(&script, backup);
            replica.state = State::from_records(replica.state.records()).unwrap();
            assert_eq!(is_in_maintenance(&replica, "a"), backup == 125);
            replica.run_line(&format!("at={} restore-state", restore * 60));
            evaluate(&mut replica, 1);
            assert_eq!(is_in_maintenance(&replica, "a"), is_running, "{ids} {backup} {restore}");
            replica.now = 720 * 60;
            evaluate(&mut replica, 1);
            let events = maintenance_events(&replica);
            assert!(events.last().unwrap().ends_with("started for 1h"), "{events:#?}");
        }
    }
}

#[test]
fn an_occurrence_that_two_leaders_send_starts_once() {
    let mut replica = monitored(&format!("2 maintenance m {RECURRING}"), 179);
    for (at, term) in [(14_400, 1), (14_401, 2), (18_000, 3), (18_001, 4)] {
        let next = "next=m previous=7200 start=14400";
        replica.run_line(&format!("at={at} evaluate term={term} {next} as=internal"));
    }
    let expected = [
        "120 silence m of all clusters started for 1h",
        "240 silence m of all clusters ended",
        "240 silence m of all clusters started for 1h",
        "300 silence m of all clusters ended",
    ];
    assert_eq!(maintenance_events(&replica), expected);
}

#[test]
fn the_expiry_of_a_certificate_or_the_license_needs_a_new_acknowledgement_and_a_new_page() {
    let certificate = [
        "at=100 outage start=10 end=20",
        "server-event CERTIFICATE_EXPIRING a name=api severity=3 date=first",
        "ack 1",
        // Another date alone is no news.
        "server-event CERTIFICATE_EXPIRING a name=api severity=3 date=second",
        "server-event CERTIFICATE_EXPIRED a name=api severity=3 date=second",
    ];
    let license = [
        "activate code=a expires=1000",
        "at=100 evaluate",
        "ack 1",
        "at=999 evaluate",
        "at=1001 evaluate",
    ];

    for lines in [certificate, license] {
        let mut replica = ScriptReplica::default();
        let mut acknowledged = Vec::new();
        for line in lines {
            replica.run_line(&format!("{line} as=internal"));
            acknowledged.push(
                replica.state.incidents().get(1).is_some_and(|it| it.acknowledgement().is_some()),
            );
        }
        assert_eq!(acknowledged, [false, false, true, true, false], "{lines:?}");

        let updates = &replica.state.incidents().get(1).unwrap().updates;
        assert_eq!(updates.len(), 3);
        assert_ne!(updates[0].page, updates[2].page);
    }
}

#[test]
fn reports_of_replicas_open_and_resolve_incidents() {
    let mut replica = ScriptReplica::default();
    for (line, open) in [
        ("at=100 outage start=10 end=20", 0),
        ("server-event BACKUP_FAILED a severity=2", 1),
        ("server-event BACKUP_FAILED b severity=2", 1),
        ("server-event CERTIFICATE_EXPIRING a name=api severity=2", 2),
        ("server-event CERTIFICATE_EXPIRING a name=api severity=3", 2),
        ("server-event AUDIT_SINK_FAILED a severity=3", 3),
        ("ack 1 note=known", 3),
        ("server-event BACKUP_SUCCEEDED b name=first", 3),
        ("server-event BACKUP_FAILED b", 2),
        ("server-event AUDIT_SINK_FAILED b", 2),
        ("server-event AUDIT_SINK_FAILED a", 1),
    ] {
        assert_eq!(replica.run_line(&format!("{line} as=internal")), "done", "{line}");
        assert_eq!(replica.state.incidents().open().count(), open, "{line}");
    }
}

/// A cluster whose agent sends one heartbeat a minute, with these words.
fn with_agent(reports: &[&str], minutes: u64) -> ScriptReplica {
    let mut script = "1 add a x secret=s".to_owned();
    for (minute, report) in (1..).zip(reports) {
        write!(script, "\n{minute} heartbeat a/s every=60 {report}").unwrap();
    }
    monitored(&script, minutes)
}

#[test]
fn one_failed_probe_opens_no_incident() {
    assert_eq!(timelines(&with_agent(&["", "problem=etcd", "", ""], 4)), [""; 0]);
}

#[test]
fn the_warning_of_a_probe_stays_open_during_an_outage() {
    let replica =
        with_agent(&["", "warning=expiry", "problem=expired", "warning=expiry", "", ""], 6);
    assert_eq!(timelines(&replica), ["a Warning: 2 ClusterProbeWarning, 5 IncidentResolved"]);
}

#[test]
fn the_last_problem_of_a_silent_agent_is_not_reported_as_current() {
    let replica =
        with_agent(&["", "problem=etcd", "problem=etcd", "problem=etcd", "problem=etcd"], 20);
    let updates = &replica.state.incidents().get(1).unwrap().updates;
    let sentences: Vec<String> = updates.iter().map(|it| event_sentence(&it.event)).collect();
    assert!(sentences[0].ends_with("the agent runs, but reports: etcd"), "{sentences:?}");
    let silent = "so the cluster may be down; its last reported problem was: etcd";
    assert!(sentences[1].ends_with(silent), "{sentences:?}");
}

#[test]
fn flapping_does_not_hide_a_reported_outage() {
    let outage = ["", "problem=etcd", "problem=etcd", "problem=etcd", ""];
    assert_eq!(timelines(&with_agent(&outage.repeat(4), 20)), ["a Critical: 12 ClusterDown"]);
}

#[test]
fn a_heartbeat_before_the_first_report_of_a_new_leader_is_no_downtime() {
    for (level, is_absent) in [(9, true), (level::NEWEST, false)] {
        let mut replica = monitored_at(level, "1 add a x secret=s", 1);
        for line in [
            "configure-monitoring grace=4 as=internal",
            "at=64 heartbeat a/s every=4",
            "at=65 evaluate as=internal",
            "at=76 heartbeat a/s every=4",
            "at=77 evaluate term=2 as=internal",
        ] {
            replica.run_line(line);
        }
        let timeline = replica.state.fleet().get("a").unwrap().health.timeline();
        let totals = timeline.totals(&(LogTime::from_seconds(64)..LogTime::from_seconds(77)));
        assert_eq!(!totals.absent.is_zero(), is_absent, "{timeline:?}");
    }
}
