//! A report on access replaces the previous one as a whole, and within the cluster's share.

use muster_state::management::access_reports::AccessReport;
use muster_state::{State, level};

use super::World;

fn world() -> World {
    let mut world = World::at_level(level::NEWEST);
    for id in ["c1", "c2"] {
        assert_eq!(world.replica.run_line(&format!("enroll {id} agent=a as=root")), "done");
    }
    world
}

/// As a replica would have it that has loaded a snapshot.
fn stored_digest(world: &mut World) -> Option<u64> {
    let loaded = State::from_records(world.replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), world.replica.state.digest());
    world.replica.state = loaded;
    world.replica.state.management().access_reports().get("c1").map(AccessReport::digest)
}

#[test]
fn a_report_counts_only_once_all_its_parts_have_arrived() {
    let mut world = world();
    for (line, is_accepted, digest) in [
        ("access c1 agent=wrong digest=5", false, None),
        ("access c1 agent=a digest=5", true, Some(5)),
        ("access c1 agent=a digest=6 more=1", true, Some(5)),
        ("access c1 agent=a digest=7 part=1", false, Some(5)),
        ("access c1 agent=a digest=6 part=2", false, Some(5)),
        ("access c1 agent=a digest=6 part=1", true, Some(6)),
        ("access-refresh c1 as=member", false, Some(6)),
        ("bind robot:member accessViewer as=root", true, Some(6)),
        ("access-refresh c1 as=member", true, Some(6)),
        ("delete c1 as=root", true, None),
    ] {
        let reply = world.replica.run_line(line);
        assert_eq!(reply == "done", is_accepted, "{line}: {reply}");
        assert_eq!(stored_digest(&mut world), digest, "{line}");
    }
}

#[test]
fn a_cluster_cannot_exceed_its_share() {
    let mut world = world();
    let mut send = |id: &str, part: u32| {
        world.replica.run_line(&format!("access {id} agent=a part={part} bytes=49152 more=1"))
    };
    let accepted = (0..30).take_while(|part| send("c1", *part) == "done").count();
    assert_eq!(accepted, 21);
    assert_eq!(send("c2", 0), "done");
}
