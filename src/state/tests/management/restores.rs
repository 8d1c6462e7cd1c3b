//! Agents keep the policies and locks that a restore has discarded.

use muster_state::level;

use super::World;

#[test]
fn agents_keep_policies_that_a_restore_has_lost_until_an_operator_decides() {
    let mut world = World::at_level(level::NEWEST);
    world.check(
        "enroll c1 agent=a tier=x as=root => done
         enroll c2 agent=a as=root => done
         policy old for=group:a roles=repoReader as=root => done
         sync c2 => policies [old]",
    );
    let backup = world.replica.state.clone();
    world.check(
        "at=10 policy new where=tier for=group:b roles=repoReader as=root => done
         sync c1 => policies [new old]",
    );
    world.replica.state = backup.clone();
    world.check("at=20 restore-state => restored at=30");
    assert_eq!(world.replica.state.content_digest(), backup.content_digest());
    world.check(
        "sync c1 => newer
         sync c2 => nothing
         submit lost agent=a => rejected: QUARANTINED
         user-lock user:a as=root => locked again=false tokens=0 refreshes=0 sessions=0 known=false
         sync c1 => lock user:a [] until 86430, newer
         sync c2 => lock user:a [] until 86430
         sync c2 => nothing
         at=40 confirm-restore as=root => done
         sync c1 => lock user:a [] until 86440, newer
         policies-confirm as=root => done
         sync c1 => policies [old]",
    );
}

#[test]
fn an_agent_without_a_record_does_not_get_a_policy_that_was_removed_after_the_backup() {
    let mut world = World::at_level(level::NEWEST);
    world.check(
        "enroll c1 agent=a as=root => done
         policy old for=group:a roles=clusterAdmin as=root => done",
    );
    let backup = world.replica.state.clone();
    world.check("at=10 policy-remove old as=root => done\nsync c1 => policies []");
    world.replica.state = backup;
    world.check("at=20 restore-state => restored at=30\nsync c1 => newer");
    world.received.clear();
    world.check(
        "sync c1 => newer
         sync c1 => newer
         policies-confirm as=root => done
         sync c1 => policies [old]",
    );
}

#[test]
fn locks_that_a_restore_has_lost_are_listed_until_an_operator_decides() {
    let mut world = World::at_level(level::NEWEST);
    let locked = "locked again=false tokens=0 refreshes=0 sessions=0 known=false";
    world.locked_users = ["user:c", "user:b", "user:a", "pach:root"].map(str::to_owned).into();
    world.check(&format!(
        "enroll c1 agent=a as=root => done
         user-lock user:a as=root => {locked}"
    ));
    let backup = world.replica.state.clone();
    world.check(&format!(
        "at=10 user-lock user:b as=root => {locked}
         user-lock user:c as=root => {locked}
         sync c1 => policies [], lock user:a [] until 86401, lock user:b [] until 86410, lock user:c [] until 86410
         lost-locks => {{}}"
    ));
    world.replica.state = backup;
    world.check(&format!(
        "at=20 restore-state => restored at=30
         sync c1 => newer
         lost-locks => {{\"user:b\", \"user:c\"}}
         user-lock user:b as=root => {locked}
         lost-locks => {{\"user:c\"}}
         sync c1 => lock user:b [] until 86430, newer"
    ));
    let undecided = world.replica.state.clone();
    world.check("user-unlock user:C as=root => done\nsync c1 => unlock user:c [] until 30, newer");
    for deletion in ["delete c1", "remove-all"] {
        world.replica.state = undecided.clone();
        world.check(&format!("{deletion} as=root => done\nlost-locks => {{}}"));
    }
    world.replica.state = undecided;
    world.locked_users.clear();
    world.check(
        "policies-confirm as=root => done
         sync c1 => nothing
         lost-locks => {\"user:c\"}
         user-unlock user:c as=root => done
         lost-locks => {}",
    );
}

#[test]
fn from_level_4_agents_can_keep_newer_policies_during_changes() {
    for level in [3, 4] {
        for change in ["policy-remove p", "policy r for=group:c roles=repoReader"] {
            let mut world = World::at_level(level);
            world.check(
                "enroll c1 agent=a as=root => done
                 policy p for=group:a roles=repoReader as=root => done",
            );
            let backup = world.replica.state.clone();
            world.check("at=10 policy q for=group:b roles=repoReader as=root => done");
            world.news("c1");
            world.replica.state = backup;
            world.check(&format!(
                "at=20 restore-state => restored at=30
                 {change} keep=yes as=root => done"
            ));
            assert_eq!(world.news("c1").starts_with("policies"), level == 3, "{change}");
            world.check("policies-confirm as=root => done");
            assert_eq!(world.news("c1").starts_with("policies"), level == 4, "{change}");
        }
    }
}
