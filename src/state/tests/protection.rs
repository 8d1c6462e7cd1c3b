//! When a managed cluster gets the incident "unprotected", and when it does not.

use muster_log::EvaluateFleet;
use muster_log::command::Kind;
use muster_state::fleet::health::conditions::name;
use muster_state::level;
use muster_state::management::conditions::ConditionOutcome;
use muster_types::v1::ClusterObservation;

use super::command;
use super::management::World;

const SYNC: &str = "sync c1";
const AGENT_HEARTBEAT: &str = "heartbeat c1/a every=60";
const RUNNING: &[&str] = &[SYNC, AGENT_HEARTBEAT];

impl World {
    fn managed(level: u32) -> World {
        let mut world = World::at_level(level);
        world.observation = Some(ClusterObservation::default());
        world.check("enroll c1 agent=a secret=p as=root => done");
        assert_eq!(world.pass(60, RUNNING), "");
        world
    }

    /// Repeats the lines for some seconds. Returns all incidents of the cluster so far.
    fn pass(&mut self, seconds: u64, lines: &[&str]) -> String {
        for _ in 0..seconds / 5 {
            self.replica.now += 5;
            let mut entry = command("confirm-restore as=internal");
            entry.kind = Some(Kind::EvaluateFleet(EvaluateFleet {
                term: 1,
                clusters: vec!["c1".to_owned()],
                ..Default::default()
            }));
            self.replica.apply(&entry);
            for line in lines {
                self.run_line(line);
            }
        }
        let incidents =
            self.replica.state.incidents().iter().filter(|incident| incident.subject == "c1");
        let incidents = incidents.map(|incident| {
            format!(
                "{} {}",
                incident.problem().record().current,
                if incident.is_open() { "open" } else { "ended" }
            )
        });
        incidents.collect::<Vec<_>>().join(", ")
    }

    fn seen(&mut self) -> &mut ClusterObservation {
        self.observation.as_mut().unwrap()
    }

    fn enforces_locks(&self) -> bool {
        let state = &self.replica.state;
        state.agents().conditions("c1", state.time()).unwrap().are_locks_applied()
    }
}

#[test]
fn restarts_an_outage_and_a_stream_of_locks_raise_none() {
    let mut world = World::managed(level::NEWEST);
    world.pass(125, &[]);
    assert!(!world.enforces_locks());
    world.seen().pachd_problem = "down".to_owned();
    world.pass(120, RUNNING);
    world.replica.now += 3600;
    world.pass(30, &[]);
    world.seen().pachd_problem.clear();
    world.pass(600, &["user-lock user:a as=root", SYNC, AGENT_HEARTBEAT]);
    assert_eq!(world.pass(10, RUNNING), "");
    assert!(world.enforces_locks());
}

#[test]
fn a_cluster_that_is_down_has_one_incident_and_pachd_does_not_vouch_for_the_agent() {
    let mut world = World::managed(level::NEWEST);
    assert_eq!(world.pass(300, &[]), "MISSING open");
    world.run_line("heartbeat c1/p");
    world.pass(30, &[]);
    assert_eq!(world.pass(120, RUNNING), "MISSING ended");

    world.pass(300, &[]);
    world.run_line("heartbeat c1/p");
    assert_eq!(world.pass(65, &[]), "MISSING ended, MISSING open");
    world.replica.now += 600;
    assert!(world.pass(10, &[]).ends_with(" open"));
    assert!(!world.pass(210, RUNNING).contains("open"));
}

#[test]
fn a_worse_condition_is_a_new_incident_but_a_restart_is_not() {
    let mut world = World::managed(level::NEWEST);
    world.seen().issuer = "https://other.example".to_owned();
    assert_eq!(world.pass(240, RUNNING), "login open");
    world.seen().pachd_problem = "down".to_owned();
    assert_eq!(world.pass(120, RUNNING), "login open");
    (world.seen().pachd_problem, world.seen().is_auth_off) = (String::new(), true);
    assert_eq!(world.pass(240, RUNNING), "login ended, auth open");
}

#[test]
fn a_maintenance_delays_the_incident_but_confirms_nothing() {
    let mut world = World::managed(level::NEWEST);
    world.check("attributes c1 maintenance=600 as=root => done");
    world.seen().is_auth_off = true;
    assert_eq!(world.pass(500, RUNNING), "");
    assert!(!world.enforces_locks());
    assert_eq!(world.pass(60, RUNNING), "", "the grace period follows the maintenance");
    assert_eq!(world.pass(60, RUNNING), "auth open");
}

#[test]
fn a_long_interval_does_not_turn_an_outage_into_an_unprotected_cluster() {
    const HEARTBEAT: &str = "heartbeat c1/a every=600";
    let with_long_interval = || {
        let mut world = World::managed(level::NEWEST);
        world.run_line(HEARTBEAT);
        world
    };

    let mut world = with_long_interval();
    assert_eq!(world.pass(590, &[]), "", "the agent is silent");
    assert_eq!(world.pass(10, &[HEARTBEAT]), "agent open", "it runs, but does not report");

    let mut world = with_long_interval();
    "connection refused".clone_into(&mut world.seen().pachd_problem);
    assert_eq!(world.pass(590, &[SYNC]), "");
    assert_eq!(world.pass(10, &[SYNC, "heartbeat c1/a every=600 problem=down"]), "");
}

#[test]
fn an_earlier_agent_is_believed_only_while_it_revokes() {
    let mut world = World::managed(level::NEWEST);
    world.observation = None;
    world.run_line("user-lock user:a as=root");
    assert_eq!(world.pass(300, RUNNING), "");
    assert!(world.enforces_locks());
    let conditions =
        world.replica.state.agents().conditions("c1", world.replica.state.time()).unwrap().all;
    let unknown = conditions
        .iter()
        .filter(|condition| matches!(condition.outcome, ConditionOutcome::Unknown(_)));
    let unknown: Vec<_> = unknown.map(|condition| name(condition.kind)).collect();
    assert_eq!(
        unknown.join(" "),
        "auth token deployment license login client license-server settings"
    );
    world.replica.now += 24 * 3600;
    assert_eq!(world.pass(240, RUNNING), "login open");
    assert!(!world.enforces_locks());
}

#[test]
fn a_report_expires_after_an_upgrade_and_ends_with_a_new_enrollment() {
    let mut world = World::managed(3);
    world.replica.state.raise_level(4);
    assert!(world.enforces_locks());
    assert_eq!(world.pass(200, &[AGENT_HEARTBEAT]), "agent open");
    assert!(!world.enforces_locks());
    world.pass(10, RUNNING);
    assert!(world.enforces_locks());
    world.check("enroll c1 agent=b as=root => done");
    assert!(!world.enforces_locks());
}

#[test]
fn a_new_deployment_id_is_an_event_unless_pachd_refuses_the_agent() {
    let mut world = World::managed(level::NEWEST);
    world.seen().agent_instance = "first".to_owned();
    for deployment in ["installed", "upgraded", "installed"] {
        world.seen().deployment_id = deployment.to_owned();
        world.pass(5, RUNNING);
        assert!(world.enforces_locks());
        assert!(world.run_line("event").contains(&format!("new deployment ID {deployment}")));
    }
    assert_eq!(world.pass(300, RUNNING), "");

    world.seen().deployment_id = "reinstalled".to_owned();
    world.seen().is_token_refused = true;
    assert_eq!(world.pass(300, RUNNING), "token open");
    assert_eq!(world.replica.state.fleet().get("c1").unwrap().deployment_id(), "installed");
}

#[test]
fn restarts_of_the_agent_raise_none_but_a_running_copy_does() {
    let mut world = World::managed(level::NEWEST);
    for start in 0..20 {
        world.seen().agent_instance = start.to_string();
        assert_eq!(world.pass(15, RUNNING), "");
    }
    for instance in ["original", "copy"].repeat(10) {
        world.seen().agent_instance = instance.to_owned();
        world.pass(15, RUNNING);
    }
    assert!(!world.enforces_locks());
    assert_eq!(world.pass(5, RUNNING), "deployment open");
    assert_eq!(world.pass(200, RUNNING), "deployment ended");
}

#[test]
fn a_less_basic_failure_gets_an_incident_of_its_own() {
    let mut world = World::managed(level::NEWEST);
    world.seen().license_state = "NONE".to_owned();
    assert_eq!(world.pass(300, RUNNING), "license open");
    world.seen().issuer = "https://other.example".to_owned();
    assert_eq!(world.pass(600, RUNNING), "license ended, login open");
    world.seen().issuer.clear();
    assert_eq!(world.pass(60, RUNNING), "license ended, login ended, license open");
}

#[test]
fn a_reusable_token_enrolls_only_the_same_cluster_again() {
    let mut world = World::at_level(level::NEWEST);
    let mut expect = |line: &str, part: &str| {
        let reply = world.run_line(line);
        assert!(reply.contains(part), "{line}: {reply}");
    };
    expect("invite t uses=any as=root", "for one cluster");
    expect("invite t for=c1 uses=any ttl=30000000 as=root", "done");
    expect("enroll c2 agent=a token=t", "ENROLLMENT_ID_DENIED");
    expect("enroll c1 agent=interrupted token=t deployment=d0 client=c1/r", "done");
    expect("enroll c1 agent=a token=t deployment=d1 client=c1/s", "done");
    expect(SYNC, "policies");

    expect("enroll c1 agent=b token=t deployment=d1", "lacks the enrolled login");
    expect("enroll c1 agent=b token=t deployment=d2 login=same", "still reports");
    expect("invite v for=c1 uses=any as=root", "done");
    expect("enroll c1 agent=b token=v deployment=d2", "still reports");
    expect("enroll c1 agent=b token=t deployment=d1 login=same", "done");
    expect("enroll c1 agent=unfinished token=t deployment=d1", "done");
    let waiting_copy = "enroll c1 agent=c token=t deployment=d2 login=same waiting=20000000";
    expect(&format!("{waiting_copy} at=19000000"), "at the same time");
    expect("enroll c1 agent=c token=t deployment=d2 login=same at=20000000", "done");

    expect("invite u for=c1 uses=any as=root", "done");
    expect("enroll c1 agent=d token=u deployment=d3", "done");
    expect("enroll c1 agent=e token=t deployment=d3 login=same", "ENROLLMENT_TOKEN_INVALID");
    expect("delete c1 as=root", "done");
    expect("enroll c1 agent=d token=u deployment=d3", "ENROLLMENT_TOKEN_INVALID");
}

#[test]
fn a_pachd_that_cannot_reach_its_issuer_fails_a_condition() {
    let mut world = World::managed(level::NEWEST);
    world.seen().login_problem = "x509: certificate signed by unknown authority".to_owned();
    assert_eq!(world.pass(600, RUNNING), "client open");
}

#[test]
fn an_agent_changes_its_own_cluster_unless_a_copy_runs() {
    let mut earlier = World::managed(5);
    assert!(earlier.run_line("enroll c1 agent=a secret=q by-agent=1") != "done");

    let mut world = World::managed(level::NEWEST);
    world.check("enroll c1 agent=a secret=q by-agent=1 => done");
    for refused in ["c1 agent=other", "c2 agent=a"] {
        world.check(&format!(
            "enroll {refused} secret=r by-agent=1 => rejected: ENROLLMENT_TOKEN_INVALID"
        ));
    }

    for instance in ["original", "copy", "original"] {
        world.seen().agent_instance = instance.to_owned();
        world.pass(5, RUNNING);
    }
    let refusal = world.run_line("enroll c1 agent=a secret=r by-agent=1");
    assert!(refusal.contains("ENROLLMENT_OF_OTHER_CLUSTER"), "{refusal}");
    world.pass(130, RUNNING);
    world.check("enroll c1 agent=a secret=r by-agent=1 => done");

    world.seen().settings_problem = "cannot register".to_owned();
    assert!(world.pass(300, RUNNING).contains("settings open"));
}

#[test]
fn a_read_only_database_is_one_incident_unless_locks_still_fail_afterwards() {
    let mut world = World::managed(level::NEWEST);
    world.seen().locks_problem = "read-only".to_owned();
    assert_eq!(
        world.pass(300, &[SYNC, "heartbeat c1/a every=60 problem=database"]),
        "MISSING open"
    );
    assert_eq!(world.pass(120, RUNNING), "MISSING open, locks open");
    assert_eq!(world.pass(300, RUNNING), "MISSING ended, locks open");
}
