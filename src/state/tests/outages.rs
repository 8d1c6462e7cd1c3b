//! Rules for outages that the simulation `muster-chaos outages` does not reach.

use std::fmt::Write as _;

use muster_state::fleet::health::status::Status;
use muster_state::{LogTime, level};

use super::ScriptReplica;
use super::incidents::{received, timelines};
use super::monitoring::{evaluate, monitored, monitored_at};

const PRODUCTION: &str = "1 add a x secret=s\n1 attributes a tier=production";

/// The agent of `a` sends each report once a minute, for the given number of minutes.
fn reports(first_minute: u64, parts: &[(u64, &str)]) -> String {
    let mut script = String::new();
    let all = parts.iter().flat_map(|(minutes, report)| (0..*minutes).map(move |_| report));
    for (minute, report) in (first_minute..).zip(all) {
        write!(script, "\n{minute} heartbeat a/s every=60 {report}").unwrap();
    }
    script
}

/// Continues for some minutes, with one heartbeat in each.
fn send(replica: &mut ScriptReplica, minutes: u64, report: &str) {
    for _ in 0..minutes {
        for _ in 0..4 {
            replica.now += 15;
            evaluate(replica, 1);
        }
        replica.run_line(&format!("heartbeat a/s every=60 {report}"));
    }
}

#[test]
fn only_a_new_component_notifies_after_an_acknowledgement() {
    let failing = reports(1, &[(1, ""), (4, "down=database problem=first")]);
    let script = format!("1 receiver chat kind=slack urls=u\n{PRODUCTION}{failing}\n5 ack 1");
    let mut replica = monitored(&script, 5);
    received(&mut replica, "chat");

    send(&mut replica, 8, "down=database problem=second");
    send(&mut replica, 4, "down=object_store_or_database");
    send(&mut replica, 2, "down=pachd problem=restarting");
    let incident = replica.state.incidents().get(1).unwrap();
    assert!(incident.current_problem().details.reported_problem().unwrap().ends_with("restarting"));
    assert!(incident.acknowledgement().is_some());
    assert!(incident.pending().is_empty());

    send(&mut replica, 4, "down=etcd");
    let incident = replica.state.incidents().get(1).unwrap();
    assert!(incident.acknowledgement().is_none());
    assert!(incident.problem().details.reported_problem().unwrap().contains("(etcd)"));
    assert_eq!(received(&mut replica, "chat"), ["ClusterLost a"]);
}

#[test]
fn the_expiry_of_musters_license_is_downtime_without_a_second_incident() {
    let expired = reports(2, &[(20, "down=license")]);
    let script =
        format!("{PRODUCTION}\n1 activate code=b expires=90\n1 heartbeat a/s every=60{expired}");
    let mut replica = monitored(&script, 21);
    let has_incident =
        |replica: &ScriptReplica| timelines(replica).iter().any(|it| it.starts_with("a "));
    assert!(!has_incident(&replica));
    let timeline = replica.state.fleet().get("a").unwrap().health.timeline();
    assert_eq!(
        timeline.totals(&(LogTime::NEVER..LogTime::from_micros(21 * 60_000_000))).down.as_secs(),
        19 * 60
    );

    replica.run_line("activate code=c expires=10000000");
    send(&mut replica, 2, "down=license");
    assert!(!has_incident(&replica), "pachd has time to fetch the new license");
    send(&mut replica, 2, "down=license");
    assert!(has_incident(&replica));
}

#[test]
fn only_a_passing_or_disabled_probe_resolves_its_warning() {
    for end in ["", "unchecked=it_is_turned_off"] {
        let parts = [(1, "warning=proxy"), (3, "unchecked=restarted"), (1, end)];
        let replica = monitored(&format!("{PRODUCTION}{}", reports(1, &parts)), 5);
        assert_eq!(timelines(&replica), ["a Warning: 1 ClusterProbeWarning, 5 IncidentResolved"]);
    }
}

#[test]
fn an_operator_who_removes_an_agent_sets_the_interval_of_pachd() {
    let dead = format!("{PRODUCTION}\n1 heartbeat a/s every=60\n30 heartbeat a/s");
    let open = "a Critical: 4 ClusterMissing, 11 ClusterLost";
    assert_eq!(timelines(&monitored(&format!("{dead}\n90 heartbeat a/s"), 91)), [open]);

    let removed = format!("{dead}\n31 attributes a interval=3600\n90 heartbeat a/s");
    assert_eq!(timelines(&monitored(&removed, 91)), [format!("{open}, 31 IncidentResolved")]);
}

#[test]
fn frequent_elections_do_not_hide_a_failing_issuer() {
    let mut replica = monitored(&format!("{PRODUCTION}\n1 heartbeat a/s every=60"), 1);
    for term in 2..17 {
        for _ in 0..4 {
            replica.now += 15;
            evaluate(&mut replica, term);
        }
        replica.run_line("heartbeat a/s every=60 down=issuer");
    }
    assert_eq!(timelines(&replica).len(), 1);
    assert!(timelines(&replica)[0].starts_with("a Critical"));
}

#[test]
fn the_upgrade_keeps_an_open_incident_and_notifies_nobody_again() {
    let failing = reports(1, &[(1, ""), (12, "down=database")]);
    let mut replica = monitored_at(7, &format!("{PRODUCTION}{failing}\n13 ack 1"), 13);
    let before = timelines(&replica);

    replica.state.raise_level(level::NEWEST);
    send(&mut replica, 5, "down=database");
    assert_eq!(timelines(&replica), before);

    send(&mut replica, 7, "");
    assert_eq!(timelines(&replica), [format!("{}, 22 ClusterRecovered", before[0])]);
}

#[test]
fn a_restart_after_an_outage_is_no_new_outage() {
    let parts = [(1, ""), (9, "down=database"), (4, ""), (2, "down=pachd"), (2, "")];
    let replica = monitored(&format!("{PRODUCTION}{}", reports(1, &parts)), 18);
    assert_eq!(timelines(&replica), ["a Critical: 5 ClusterMissing, 14 ClusterRecovered"]);
}

#[test]
fn a_pause_pages_only_with_a_heartbeat_that_reports_it() {
    // The cluster is LOST ten minutes after its last good heartbeat, which is between two reports.
    let after_pause = |last_report| {
        let script = format!("{PRODUCTION}\n1 heartbeat a/s every=60");
        let mut replica = monitored(&script, 1);
        replica.now += 30;
        replica.run_line("heartbeat a/s every=60 down=paused");
        send(&mut replica, 9, "down=paused");
        send(&mut replica, 1, last_report);
        timelines(&replica)
    };
    assert_eq!(after_pause(""), ["a Warning: 4 ClusterMissing, 11 ClusterRecovered"]);
    for still_down in ["down=paused", "down=pachd"] {
        assert_eq!(after_pause(still_down), ["a Critical: 4 ClusterMissing, 11 ClusterLost"]);
    }
}

#[test]
fn a_pause_pages_as_soon_as_it_is_lost_if_its_agent_falls_silent() {
    let paused = reports(1, &[(1, ""), (9, "down=paused")]);
    let replica = monitored(&format!("{PRODUCTION}{paused}"), 14);
    assert_eq!(timelines(&replica), ["a Critical: 4 ClusterMissing, 11 ClusterLost"]);
}

#[test]
fn a_cluster_that_is_down_is_expected_to_be_lost_with_its_next_heartbeat() {
    let failing = reports(1, &[(1, ""), (9, "down=database")]);
    let mut replica = monitored(&format!("{PRODUCTION}{failing}"), 10);
    for second in (615..=675).step_by(15) {
        replica.now = second;
        evaluate(&mut replica, 1);
        if second == 630 {
            replica.run_line("heartbeat a/s every=60 down=database");
        }
    }

    let cluster = replica.state.fleet().get("a").unwrap();
    assert_eq!(cluster.health.status, Status::Missing);
    let next = replica.state.evaluator().next_status(cluster, LogTime::from_seconds(675));
    assert_eq!(next, Some((Status::Lost, LogTime::from_seconds(690))));
}

#[test]
fn an_outage_of_muster_does_not_count_towards_the_stability_of_a_cluster_that_was_down() {
    let failing = reports(1, &[(1, ""), (5, "down=database")]);
    let mut replica = monitored(&format!("{PRODUCTION}{failing}"), 6);
    replica.now += 300;
    evaluate(&mut replica, 2);
    replica.run_line("heartbeat a/s every=60");
    let recovered = LogTime::from_seconds(replica.now);
    let timeline = replica.state.fleet().get("a").unwrap().health.timeline();
    assert_eq!(timeline.recovered(), Some(recovered));

    let mut is_open = Vec::new();
    for _ in 0..4 {
        replica.now += 55;
        evaluate(&mut replica, 2);
        replica.run_line("heartbeat a/s every=60");
        is_open.push(replica.state.incidents().get(1).unwrap().is_open());
    }
    assert_eq!(is_open, [true, true, true, false]);
}

#[test]
fn missed_heartbeats_at_a_long_interval_do_not_add_up() {
    let mut script = PRODUCTION.to_owned();
    for minute in [1, 16, 31, 46] {
        write!(script, "\n{minute} heartbeat a/s every=300").unwrap();
    }
    let found = timelines(&monitored(&script, 47));
    assert!(!found.is_empty() && found.iter().all(|it| it.starts_with("a Warning")), "{found:?}");
}

#[test]
fn a_disruption_is_a_warning_only_if_no_cluster_may_be_in_production() {
    for (tier, severity) in
        [("tier=lab", "Warning"), ("tier=production", "Critical"), ("", "Critical")]
    {
        let mut script = String::new();
        for number in 0..10 {
            let tier = if number == 0 { tier } else { "tier=development" };
            writeln!(script, "1 add c{number} x secret=s\n1 attributes c{number} {tier}").unwrap();
            writeln!(script, "1 heartbeat c{number}/s every=60").unwrap();
        }
        let found = timelines(&monitored(script.trim_end(), 6));
        let disruption = found.iter().find(|it| it.contains("FleetDisrupted")).unwrap();
        assert!(disruption.contains(severity), "{tier}: {disruption}");
    }
}

#[test]
fn an_outage_keeps_its_start_when_its_first_periods_are_merged() {
    let start = |replica: &ScriptReplica| {
        let loaded = muster_state::State::from_records(replica.state.records()).unwrap();
        loaded.evaluator().outage_start(loaded.fleet().get("a").unwrap())
    };
    let mut replica =
        monitored(&format!("{PRODUCTION}{}", reports(1, &[(1, ""), (1, "down=etcd")])), 2);
    let first = start(&replica);
    for _ in 0..60 {
        send(&mut replica, 1, "down=database");
        send(&mut replica, 1, "down=etcd");
    }
    assert!(first.is_some());
    assert_eq!(start(&replica), first);

    send(&mut replica, 1, "");
    send(&mut replica, 1, "down=etcd");
    assert_eq!(start(&replica), Some(LogTime::from_seconds(replica.now)));
}
