//! What maintenance and outages excuse. Times are minutes, and a heartbeat is due at 1, 61, 121 and so on.

use muster_log::FleetEventKind::{MaintenanceEnded, MaintenanceStarted};
use muster_state::fleet::health::timeline::Liveness;

use super::ScriptReplica;
use super::monitoring::{evaluate, monitored};

const MINUTE: u64 = 60_000_000;
/// Both kinds of maintenance, until minute 210.
const MAINTENANCE: [&str; 2] = ["attributes a maintenance=12600", "maintenance m end=12600"];

fn run(script: &str, end: u64) -> ScriptReplica {
    monitored(&format!("1 add a x secret=s\n1 heartbeat a/s\n{script}"), end)
}

fn openings(script: &str) -> Vec<u64> {
    run(script, 320).state.incidents().iter().map(|it| it.opened().as_micros() / MINUTE).collect()
}

fn downtimes(replica: &ScriptReplica) -> Vec<(u64, bool)> {
    let all = replica.state.fleet().get("a").unwrap().health.timeline().periods.iter();
    let all = all.filter(|period| Liveness::of(period) != Liveness::Excused);
    all.map(|it| (it.start_us / MINUTE, it.is_planned)).collect()
}

#[test]
fn a_cluster_has_until_its_next_heartbeat_after_a_maintenance() {
    for maintenance in MAINTENANCE {
        assert!(openings(&format!("2 {maintenance}\n241 heartbeat a/s")).is_empty());
        assert_eq!(openings(&format!("2 {maintenance}")), [256]);
        assert_eq!(openings(&format!("100 {maintenance}")), [256], "it was LATE before");
        assert_eq!(openings(&format!("2 {maintenance}\n220 maintenance next end=16200")), [316]);
    }
    assert_eq!(openings("2 attributes a maintenance=99000\n210 attributes a maintenance=0"), [256]);
}

#[test]
fn an_outage_that_began_before_a_maintenance_stays_downtime() {
    for maintenance in MAINTENANCE {
        // The absence is noticed at minute 76.
        for start in [70, 100] {
            assert_eq!(downtimes(&run(&format!("{start} {maintenance}"), 200)), [(61, false)]);
        }
        let repaired = format!("100 {maintenance}\n110 heartbeat a/s");
        assert_eq!(downtimes(&run(&repaired, 200)), [(61, false), (170, true)]);
    }
}

#[test]
fn an_outage_excuses_only_the_heartbeats_that_were_due_in_it() {
    let mut replica = run("", 100);
    for now in (340 * 60..500 * 60).step_by(15) {
        replica.now = now;
        evaluate(&mut replica, 2);
    }
    assert_eq!(downtimes(&replica), [(61, false)]);

    let declared =
        |outage: &str| downtimes(&run(&format!("301 heartbeat a/s\n302 outage {outage}"), 303));
    assert_eq!(declared("start=3000 end=8000"), [(181, false)]);
    assert_eq!(declared("start=3000 end=17000"), []);
    assert_eq!(declared("start=3000 end=17000 region=other"), [(61, false)]);
}

#[test]
fn an_extension_keeps_the_planned_time() {
    for maintenance in MAINTENANCE {
        let script = format!("2 {maintenance}\n100 {}", maintenance.replace("12600", "99000"));
        assert_eq!(downtimes(&run(&script, 200)), [(61, true)]);
    }
}

#[test]
fn each_maintenance_has_one_start_and_one_end_in_the_events() {
    let events = |script: &str| -> Vec<_> {
        let state = run(script, 300).state;
        let all = state.events().after(0);
        all.map(|it| (it.kind(), it.time.as_micros() / MINUTE))
            .filter(|(kind, _)| [MaintenanceStarted, MaintenanceEnded].contains(kind))
            .collect()
    };
    for maintenance in MAINTENANCE {
        for heartbeat in ["", "\n200 heartbeat a/s"] {
            let found = events(&format!("2 {maintenance}{heartbeat}"));
            assert_eq!(found, [(MaintenanceStarted, 2), (MaintenanceEnded, 210)]);
        }
    }
    let early = events("2 attributes a maintenance=12600\n9 attributes a maintenance=0");
    assert_eq!(early, [(MaintenanceStarted, 2), (MaintenanceEnded, 9)]);
}

#[test]
fn an_outage_of_the_public_address_counts_if_the_clusters_confirm_it() {
    let own_downtimes = |label: &str, heartbeat: Option<&str>| {
        let mut lines = Vec::new();
        for minute in 2..20 {
            let report = if (5..15).contains(&minute) { heartbeat } else { Some("") };
            // Without a report of the leader, the pause in the script would look like an outage.
            lines.push(format!("{minute} evaluate term=1 as=internal"));
            lines.extend(report.map(|report| format!("{minute} heartbeat a/s every=60 {report}")));
            if minute == 8 {
                lines.push(format!("8 problems lasting=address label={label} as=internal"));
            }
        }
        let replica = run(&lines.join("\n"), 19);
        let periods = &replica.state.monitoring().own_timeline().unwrap().periods;
        periods.iter().map(|it| (it.start_us / MINUTE, it.end_us / MINUTE)).collect::<Vec<_>>()
    };

    assert_eq!(own_downtimes("public_address_failing", None), [(5, 15)]);
    assert_eq!(own_downtimes("public_address_failing", Some("down=issuer")), [(5, 15)]);
    assert_eq!(own_downtimes("public_address_failing", Some("")), []);
    assert_eq!(own_downtimes("public_address_failing", Some("down=database")), []);
    assert_eq!(own_downtimes("disk_low", None), []);
}
