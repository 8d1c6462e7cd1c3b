//! Events about the replicas, the license and a restore.

use expect_test::expect;
use muster_state::State;

use super::{evaluate, events_after, run_unchecked};
use crate::ScriptReplica;

#[test]
fn changes_of_replicas_and_the_end_of_the_license_are_events() {
    let mut replica = ScriptReplica::default();
    for line in [
        "at=1 activate code=a expires=2592001",
        "evaluate members=a+,b+ as=internal",
        "at=5 evaluate members=a+,b+,c as=internal",
        "at=10 evaluate members=a+,b+!,c+ as=internal",
        "at=15 evaluate members=a+,b+ as=internal",
        "at=2592000 evaluate as=internal",
        "at=2592005 evaluate as=internal",
        "at=2592010 evaluate as=internal",
    ] {
        assert!(!replica.run_line(line).starts_with("rejected"), "{line}");
    }
    expect![[r#"
        replica c joined the group
        the license ends in less than 30 days, at 1970-01-31T00:00:01Z: renew it
        replica c votes
        replica b does not respond to the leader
        replica c was removed from the group
        replica b responds to the leader again
        the license ends in less than 3 days, at 1970-01-31T00:00:01Z: renew it
        the license has ended, at 1970-01-31T00:00:01Z: renew it"#]]
    .assert_eq(&events_after(&replica, 0).join("\n"));
}

#[test]
fn a_restore_and_reconnecting_clusters_cause_one_event() {
    let mut replica = ScriptReplica::default();
    replica.run_line("at=1 activate code=a expires=10000000");
    for number in 0..10_000 {
        run_unchecked(&mut replica, &format!("add c{number} x secret=s"));
        replica.now = 10 + number * 7 / 20;
        run_unchecked(&mut replica, &format!("heartbeat c{number}/s"));
    }
    evaluate(&mut replica, 1);
    let before = replica.state.events().last();
    // A day later, in a new group.
    replica.run_line("at=90000 restore-state");
    let records: Vec<_> = replica.state.records().collect();
    replica.state = State::from_records(records).unwrap();
    for second in (90_000..96_000).step_by(15) {
        replica.now = second;
        // They reconnect within a minute.
        if let Some(quarter) = second.checked_sub(93_000).map(|it| it / 15).filter(|it| *it < 4) {
            for number in quarter * 2500..(quarter + 1) * 2500 {
                run_unchecked(&mut replica, &format!("heartbeat c{number}/s"));
            }
        }
        if second % 300 == 0 {
            evaluate(&mut replica, 2);
        } else {
            run_unchecked(&mut replica, "evaluate term=2 as=internal");
        }
    }
    expect![[r#"
        Muster was unavailable for 24h01m: heartbeats in this time are excused
        the group was restored: muster restore status lists what is left to do"#]]
    .assert_eq(&events_after(&replica, before).join("\n"));
}

#[test]
fn unknown_clusters_after_a_restore_and_a_nearly_exhausted_license_are_events() {
    let mut replica = ScriptReplica::default();
    replica.run_line("at=1 activate code=a expires=10000000 max=5");
    let before = replica.state.events().last();
    for number in 0..5 {
        replica.run_line(&format!("add c{number} x secret=s"));
        evaluate(&mut replica, 1);
    }
    // Without a quarantine, anybody could cause events.
    replica.run_line("heartbeat stranger/s");
    replica.run_line("restore-state");
    for id in ["new", "new", "\u{1b}]0;title"] {
        replica.run_line(&format!("heartbeat {id}/s"));
    }
    expect![[r#"
        cluster c0 registered
        cluster c1 registered
        cluster c2 registered
        cluster c3 registered
        the number of clusters is 4, and the limit is 5
        cluster c4 registered
        cluster new sent a heartbeat with an ID or secret that the restored group lacks"#]]
    .assert_eq(&events_after(&replica, before).join("\n"));
}

#[test]
fn the_event_of_an_exceeded_license_has_the_number_of_clusters_from_level_12() {
    for (level, sentence) in [
        (11, "the number of clusters has reached at least 80 % of the limit of 3"),
        (12, "the number of clusters is 12, and the limit is 3"),
    ] {
        let mut replica = ScriptReplica::at_level(level);
        replica.run_line("at=1 activate code=a expires=10000000");
        for number in 0..12 {
            replica.run_line(&format!("add c{number} x secret=s"));
        }
        let before = replica.state.events().last();
        replica.run_line("activate code=b expires=10000000 max=3");
        evaluate(&mut replica, 1);

        replica.state = State::from_records(replica.state.records()).unwrap();
        let events = events_after(&replica, before);
        assert!(events.iter().any(|it| it == sentence), "{events:?}");
    }
}
