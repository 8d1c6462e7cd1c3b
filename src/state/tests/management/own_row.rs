//! What a cluster says changes only its own row.

use muster_log::command::Kind;
use muster_log::{RecordSyncs, record};
use muster_state::management::reports::ClientSecret;
use muster_state::{LogTime, State, level};
use muster_types::v1::{ClusterObservation, SyncReport, SyncRequest, SyncRevisions};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::World;

/// Times before, in and after the gap of the log, and beyond its end.
const TIMES: [u64; 5] = [0, 1_000_000, 10_000_000, 25_000_000, u64::MAX];
const USERS: [&str; 3] = ["user:ann", "user:locked", "user:signed-out"];

fn fleet(level: u32) -> World {
    let mut world = World::at_level(level);
    world.observation = Some(ClusterObservation::default());
    for line in [
        "enroll lab agent=a secret=of-lab client=lab/s as=root",
        "enroll payroll agent=a secret=of-payroll client=payroll/s as=root",
        "invite of-lab for=lab uses=any ttl=100000 as=root",
        "policy readers for=group:a roles=repoReader as=root",
        "user-lock user:locked as=root",
        "rotation lab as=root",
        "sync lab",
        "sync payroll",
    ] {
        assert!(!world.run_line(line).starts_with("rejected"), "{line}");
    }
    // An election leaves a gap.
    world.replica.index += 1;
    world.run_line("at=20 configure id=x as=internal");
    world
}

/// A request with one of the credentials of `lab`: the secret of its agent or of its pachd, or its
/// enrollment token.
fn act_as_lab(world: &mut World, rng: &mut StdRng) {
    let client = ["lab", "payroll"].choose(rng).unwrap();
    let line = match rng.random_range(0..6) {
        0 => format!("heartbeat lab/of-lab client={client}"),
        1 => format!("submit lab agent=a requested=1 secret=next client={client}/next"),
        2 => format!("access lab agent=a digest={}", rng.random_range(1..9)),
        3 => {
            let id = ["lab", "payroll"].choose(rng).unwrap();
            format!("enroll {id} agent=a token=of-lab client={client}/other")
        }
        _ => return report_as_lab(world, rng),
    };
    world.run_line(&line);
}

fn report_as_lab(world: &mut World, rng: &mut StdRng) {
    let mut time = || *TIMES.choose(rng).unwrap();
    let received = SyncRevisions {
        policies: time(),
        policies_time: time(),
        locks: time(),
        groups: time(),
        license: time(),
        rotation: time(),
    };
    let (locks, rotation) = (time(), time());
    let observation = ClusterObservation {
        agent_instance: ["first", "second"].choose(rng).unwrap().to_string(),
        ..ClusterObservation::default()
    };
    let report = SyncReport {
        locks,
        rotation,
        locked_users: USERS.map(str::to_owned).into(),
        observation: Some(observation),
        ..SyncReport::default()
    };
    let request = SyncRequest {
        id: "lab".to_owned(),
        secret: "a".to_owned(),
        received: Some(received),
        report: Some(report),
        ..SyncRequest::default()
    };
    let state = &world.replica.state;
    if let Some(record) = state.agents().sync_record(&request, ClientSecret::Unknown, state.time())
    {
        world.apply_internal(Kind::RecordSyncs(RecordSyncs { records: vec![record] }));
    }
}

/// The state without the records, events and incidents of `lab`, and without the logs.
fn rest_of(state: &State) -> Vec<String> {
    let mut state = state.clone();
    let root = crate::command("delete lab as=root");
    state.rehearse(root.caller.as_ref().unwrap(), root.kind.unwrap()).unwrap();

    let mut rest = Vec::new();
    for kind in state.records().filter_map(|record| record.kind) {
        let text = format!("{kind:?}");
        let name = text.split('(').next().unwrap();
        let is_history =
            ["Summary", "Audit", "Answers", "Deleted", "Event", "Incident", "Monitoring"]
                .iter()
                .any(|word| name.contains(word));
        match kind {
            record::Kind::Clients(mut clients) => {
                clients.clients.retain(|client| client.id != "lab");
                rest.push(format!("{clients:?}"));
            }
            record::Kind::Management(mut management) => {
                management.enrollment_tokens.retain(|token| token.cluster != "lab");
                rest.extend(
                    (management != muster_log::ManagementRecords::default())
                        .then(|| format!("{management:?}")),
                );
            }
            _ if is_history => (),
            _ => rest.push(text),
        }
    }
    rest
}

#[test]
fn no_request_of_a_cluster_changes_the_rest_of_the_state() {
    for seed in 0..40 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = fleet(level::NEWEST);
        let before = rest_of(&world.replica.state);
        for step in 0..12 {
            act_as_lab(&mut world, &mut rng);
            assert_eq!(rest_of(&world.replica.state), before, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn no_report_starts_a_quarantine_or_holds_back_another_cluster_before_the_finalization() {
    for seed in 0..10 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = fleet(12);
        for _ in 0..12 {
            report_as_lab(&mut world, &mut rng);
        }
        assert!(!world.replica.state.quarantine().is_active());
        assert!(!world.replica.state.management().locks().is_locked("user:ann"));
        world.check("policy-remove readers as=root => done\nsync payroll => policies []");
    }
}

#[test]
fn two_agents_are_named_and_finish_no_rotation() {
    let mut world = fleet(level::NEWEST);
    for name in ["original", "copy", "original"] {
        world.observation.as_mut().unwrap().agent_instance = name.to_owned();
        world.news("payroll");
    }
    world.run_line("rotation payroll as=root");
    world.news("payroll");
    assert_eq!(world.news("payroll"), "rotate payroll");

    let state = &world.replica.state;
    let both = state.agents().second_agent("payroll", state.time()).unwrap().to_string();
    assert!(both.ends_with("copy, and original"), "{both}");
    assert!(state.agents().second_agent("payroll", LogTime::from_seconds(1000)).is_none());
}
