//! Volumes that have gone back in time count as a restore, and a mere downtime does not.

use muster_state::{LogTime, State, level, limits};
use muster_types::v1::SyncRevisions;

use super::World;

const LOCKED: &str = "locked again=false tokens=0 refreshes=0 sessions=0 known=false";

impl World {
    /// Starts the group from this state. The new leader's first entry is no command.
    fn restart_from(&mut self, state: &State, seconds: u64) {
        self.replica.state = state.clone();
        self.replica.index += 1;
        self.replica.now = seconds;
        assert!(!self.run_line("configure id=x as=internal").starts_with("rejected"));
    }

    fn group_for(&self, id: &str) -> String {
        self.replica.state.agents().group_for_agent("g", &self.received[id])
    }

    fn witness(&self) -> &str {
        self.replica.state.quarantine().witness()
    }
}

/// Two agents have the policy `old`. After the returned state, `c1` gets its removal and a lock.
fn with_later_changes() -> (World, State) {
    let mut world = World::at_level(level::NEWEST);
    world.check(
        "enroll c1 agent=a as=root => done
         enroll c2 agent=a as=root => done
         policy old for=group:a roles=clusterAdmin as=root => done
         sync c1 => policies [old]
         sync c2 => policies [old]",
    );
    let volumes = world.replica.state.clone();
    world.check(&format!(
        "at=10 policy-remove old as=root => done
         user-lock user:b as=root => {LOCKED}
         sync c1 => policies [], lock user:b [] until 86410"
    ));
    (world, volumes)
}

#[test]
fn a_downtime_is_no_restore() {
    let (mut world, _) = with_later_changes();
    world.restart_from(&world.replica.state.clone(), 1000);
    world.check(
        "sync c1 => nothing
         sync c2 => policies [], lock user:b [] until 86410
         rollback b seen=10 as=internal => done",
    );
    assert!(!world.replica.state.quarantine().is_active());
    assert_eq!(world.group_for("c1"), "g");
}

#[test]
fn an_agent_keeps_what_the_volumes_have_lost_even_after_newer_changes() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 20);
    assert_ne!(world.group_for("c1"), "g");
    assert_eq!(world.group_for("c2"), "g");

    world.check(&format!(
        "at=21 user-lock user:c as=root => {LOCKED}
         sync c2 => lock user:c [] until 86421"
    ));
    world.locked_users = vec!["user:b".to_owned()];
    world.check(
        "sync c1 => lock user:c [] until 86421, newer
         lost-locks => {\"user:b\"}
         policy new for=group:b roles=repoReader as=root => done
         sync c1 => newer",
    );
    assert!(!world.replica.state.quarantine().is_active());
    assert!(world.replica.state.agents().is_any_ahead());

    world.check(
        "policies-confirm as=root => done
         sync c1 => policies [new old]
         user-unlock user:b as=root => done
         sync c1 => unlock user:b [] until 21",
    );
    world.locked_users.clear();
    world.news("c1");
    assert!(!world.replica.state.agents().is_any_ahead());
}

#[test]
fn repeating_the_lost_change_adopts_the_policies_of_an_agent() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 20);
    world.check("sync c1 => newer\npolicy-remove old as=root => done");
    world.news("c1");
    assert!(!world.replica.state.agents().is_any_ahead());
    world.check(
        "policy new for=group:b roles=repoReader as=root => done\nsync c1 => policies [new]",
    );
}

#[test]
fn an_agent_that_is_ahead_of_the_groups_time_keeps_its_policies() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 2);
    world.check(
        "sync c1 => newer
         at=30 invite t as=root => done
         sync c1 => newer
         policies-confirm as=root => done
         sync c1 => policies [old]",
    );
}

#[test]
fn a_false_claim_keeps_nothing_from_other_agents() {
    let (mut world, _) = with_later_changes();
    let claim = SyncRevisions { policies: 1, policies_time: u64::MAX, ..SyncRevisions::default() };
    world.received.insert("c1".to_owned(), claim);
    world.news("c1");
    world.check(
        "at=20 sync c2 => policies [], lock user:b [] until 86410
         at=30 policy new for=group:b roles=repoReader as=root => done
         sync c2 => policies [new]",
    );
}

#[test]
fn a_backup_is_a_witness_without_any_lost_policy() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 20);
    let state = &world.replica.state;
    for (seconds, is_lost) in [(1, false), (10, true), (20, false), (21, true)] {
        let time = LogTime::from_seconds(seconds);
        assert_eq!(
            state.agents().rollback_seen_in_backup("b", time).is_some(),
            is_lost,
            "{seconds}"
        );
    }

    world.check("rollback b seen=10 as=internal => done\nsync c1 => newer\nsync c2 => nothing");
    assert_eq!(world.witness(), "the backup b");
    world.check("confirm-restore as=root => done\nrollback b seen=10 as=internal => done");
    assert_eq!(world.witness(), "", "the same backup has opened a second incident");
}

#[test]
fn only_the_last_gaps_are_kept() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 20);
    let is_noticed = |world: &World| {
        world.replica.state.agents().rollback_seen_in_backup("b", LogTime::from_micros(10_000_000))
    };
    for seconds in (21..).take(limits::LOG_GAPS_MAX) {
        assert!(is_noticed(&world).is_some());
        world.restart_from(&world.replica.state.clone(), seconds);
    }
    assert!(is_noticed(&world).is_none());
}

#[test]
fn rollbacks_need_level_6() {
    World::at_level(5)
        .check("rollback b seen=10 as=internal => rejected: COMMAND_INCOMPLETE feature level 6");
}
