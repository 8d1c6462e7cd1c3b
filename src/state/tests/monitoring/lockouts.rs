//! Clusters whose heartbeats are rejected because their secret was replaced.

use std::fmt::Write as _;

use expect_test::expect;
use muster_state::fleet::health::status::Status;
use muster_state::level;

use super::{check_events, monitored};
use crate::ScriptReplica;

/// A released agent replaces the secret of pachd, and sends a heartbeat every minute until `end`.
/// `others` are further lines with their minutes.
fn replaced_secret(others: &[(u64, &str)], end: u64) -> ScriptReplica {
    let mut script =
        "1 add a x secret=pachd\n1 heartbeat a/pachd\n2 update a secret=agent".to_owned();
    for minute in 2..=end {
        let _ = write!(script, "\n{minute} heartbeat a/agent every=60");
        for (_, line) in others.iter().filter(|(at, _)| *at == minute) {
            let _ = write!(script, "\n{minute} {line}");
        }
    }
    monitored(&script, end)
}

#[test]
fn a_cluster_whose_own_secret_is_rejected_has_a_problem_until_it_is_repaired() {
    let lines = [
        (5, "heartbeat a/pachd"),
        (20, "update a agent secret=agent"),
        (20, "update a secret=new"),
        (21, "heartbeat a/new"),
        (30, "heartbeat a/pachd"),
    ];
    check_events(
        &replaced_secret(&lines, 45),
        &expect![[r#"
            0    LicenseChanged: license changed
            1    ClusterRegistered: cluster a registered
            1    ClusterFirstHeartbeat: cluster a sent the first heartbeat
            2    ClusterUpdated: cluster a updated: sets secret
            5    ClusterSecretRejected: a heartbeat for cluster a had a wrong secret
            5    ClusterMissing: cluster a is down: registration; its secret was replaced and is rejected: register it again [warning]
            8    ClusterMissing: cluster a is down: registration; its secret was replaced and is rejected: register it again [critical]
            15   ClusterLost: cluster a is down: registration; its secret was replaced and is rejected: register it again
            20   ClusterUpdated: cluster a updated: sets secret
            20   ClusterUpdated: cluster a updated: sets secret
            21   ClusterRecovered: cluster a is back after 16m: it is up again
            24   ClusterRecovered: cluster a is back after 16m: it is up again [info]
            30   ClusterSecretRejected: a heartbeat for cluster a had a wrong secret [warning]
        "#]],
    );
}

#[test]
fn a_lockout_ends_if_pachd_sends_no_more_heartbeats() {
    let status = |end| {
        let replica = replaced_secret(&[(5, "heartbeat a/pachd"), (65, "heartbeat a/pachd")], end);
        replica.state.fleet().get("a").unwrap().health.status
    };
    assert_eq!([5, 139, 145].map(status), [Status::Missing, Status::Lost, Status::Healthy]);
}

#[test]
fn wrong_secrets_of_others_do_not_change_the_state() {
    let lines = [(5, "heartbeat a/guess"), (6, "heartbeat a/"), (7, "heartbeat a/pachd every=60")];
    let replica = replaced_secret(&lines, 30);
    let cluster = replica.state.fleet().get("a").unwrap();
    assert_eq!((cluster.health.status, cluster.problem()), (Status::Healthy, ""));
    assert!(
        replica.state.evaluator().is_secret_rejected(cluster, replica.state.time()),
        "the remark outlasts the agent's interval"
    );
}

#[test]
fn secrets_that_were_replaced_twice_or_by_an_agent_lock_out() {
    for (level, expected) in [(level::NEWEST, Status::Missing), (2, Status::Healthy)] {
        for change in ["update a secret=three", "heartbeat a/two every=60"] {
            let mut replica = ScriptReplica::at_level(level);
            let start =
                ["at=1 activate code=a expires=10000000", "add a x secret=one", "heartbeat a/one"];
            for line in start.into_iter().chain(["update a secret=two", change, "heartbeat a/one"])
            {
                replica.run_line(line);
            }
            assert_eq!(replica.state.fleet().get("a").unwrap().health.status, expected, "{change}");
        }
    }
}
