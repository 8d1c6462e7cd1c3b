//! A policy ends by itself, and nothing revives it.

use muster_state::level;

use super::World;

const GUEST: &str = "policy guest for=user:guest@x roles=repoReader as=root";

fn names(world: &World) -> Vec<&str> {
    let policies = world.replica.state.management().policies().iter();
    policies.map(|policy| policy.definition.name.as_str()).collect()
}

#[test]
fn a_policy_can_be_extended_and_ends_on_time_with_a_record() {
    let mut world = World::at_level(level::NEWEST);
    world.replica.run_line("policy staff for=group:it roles=repoReader as=root");
    assert_eq!(world.replica.run_line(&format!("at=100 {GUEST} until=200")), "done");
    assert_eq!(world.replica.run_line(&format!("at=150 {GUEST} until=300")), "done");

    world.replica.run_line("at=299 policies-end as=internal");
    assert_eq!(names(&world), ["guest", "staff"]);
    world.replica.run_line("at=300 policies-end as=internal");
    assert_eq!(names(&world), ["staff"]);

    let records: Vec<_> = world.replica.state.audit().iter().rev().collect();
    assert_eq!([&records[0].rpc, &records[0].resource], ["EndPolicy", "policy:guest"]);
    assert!(records[1].resource.contains("until 1970-01-01T00:05:00Z"), "{records:?}");
}

#[test]
fn an_end_in_the_past_grants_nothing_and_ends_a_stored_policy() {
    let mut world = World::at_level(level::NEWEST);
    assert_eq!(world.replica.run_line(&format!("at=100 {GUEST} until=100")), "done");
    assert_eq!(names(&world), [""; 0]);

    world.replica.run_line(GUEST);
    assert_eq!(world.replica.run_line(&format!("{GUEST} until=50")), "done");
    assert_eq!(names(&world), [""; 0]);
}

#[test]
fn the_end_of_a_policy_confirms_no_restore() {
    let mut world = World::at_level(level::NEWEST);
    world.replica.run_line(&format!("at=100 {GUEST} until=200"));
    world.replica.run_line("at=900 restore-state");
    world.replica.run_line("policies-end as=internal");

    assert_eq!(names(&world), [""; 0]);
    assert!(world.replica.state.management().unconfirmed_restore().is_some());
}

#[test]
fn a_group_with_older_replicas_takes_no_end() {
    let mut world = World::at_level(5);
    assert_ne!(world.replica.run_line(&format!("{GUEST} until=200")), "done");
}
