//! Two followers that cannot reach each other. `link_model` tests the rules, and this test their wiring.

use std::fs;

use crate::support::cli::Cli;
use crate::support::operator::Operator;
use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

const TITLE: &str = "The link between the replicas r1 and r2 is broken";
const STRICT: &str = "/readyz?strict";

fn wait_probe(replicas: &Replicas, at: usize, path: &str, text: &str) {
    wait::until(&format!("{text:?} from {path} of replica {at}"), || {
        http::get(replicas.replica(at).ops, path).filter(|response| response.body.contains(text))
    });
}

fn trust_the_other_ca(replicas: &Replicas, name: &str) {
    let file = |folder: &str| replicas.folder().join(folder).join(name).join("peer-ca.crt");
    let both = [fs::read(file("tls")).unwrap(), fs::read(file("other")).unwrap()].concat();
    fs::write(file("tls"), both).unwrap();
}

/// `r2` has a certificate of a new CA, which `r1` does not trust yet.
fn start_with_broken_link() -> Replicas {
    let setup = Setup { peer_tls: true, ..Setup::with_flags(&["--heartbeat-grace=1s"]) };
    let mut replicas = Replicas::prepare(3, setup);
    replicas.make_certificates("other");
    trust_the_other_ca(&replicas, "r0");
    trust_the_other_ca(&replicas, "r2");
    (0..3).for_each(|at| replicas.launch(at));
    replicas.wait_ready();
    (0..3).for_each(|at| wait_probe(&replicas, at, STRICT, "ok\n"));
    Operator::new(&replicas).ok(&["transfer-leader", "--to", "r0"]);

    replicas.terminate(2);
    for name in ["peer.crt", "peer.key"] {
        let file = |folder: &str| replicas.folder().join(folder).join("r2").join(name);
        fs::copy(file("other"), file("tls")).unwrap();
    }
    replicas.launch(2);
    replicas.wait_ready();
    replicas
}

#[test]
fn a_broken_link_between_followers_has_a_warning_until_it_is_repaired() {
    let mut replicas = start_with_broken_link();
    let cli = Cli::connected(&replicas.pachd_address(0));
    let has_incident = || cli.run(&["incident", "list"]).out.contains(TITLE);

    for at in 0..3 {
        let cli = Cli::connected(&replicas.pachd_address(at));
        let status = wait::until("the link in the status", || {
            Some(cli.run(&["status"]).out).filter(|it| it.contains("cannot exchange messages"))
        });
        assert!(status.contains("3 of 3 voters respond, can lose 0"), "{status}");
    }
    wait::until("the incident", || has_incident().then_some(()));
    assert_eq!(replicas.metric(0, "muster_replica_problem{problem=\"broken_link\"} "), Some(1));
    assert_eq!(replicas.metric(0, "muster_raft_failure_tolerance "), Some(0));

    // Only the end that has restarted is not ready, and only the leader must keep running.
    wait_probe(&replicas, 1, STRICT, "ok\n");
    wait_probe(&replicas, 2, STRICT, "cannot exchange messages");
    wait_probe(&replicas, 0, "/quorumz", "cannot exchange messages");
    (1..3).for_each(|at| wait_probe(&replicas, at, "/quorumz", "ok\n"));

    trust_the_other_ca(&replicas, "r1");
    replicas.terminate(1);
    replicas.launch(1);
    wait::until("the end of the incident", || (!has_incident()).then_some(()));
    cli.ok(&["status", "--wait=1m"]);
    (0..3).for_each(|at| wait_probe(&replicas, at, STRICT, "ok\n"));
}
