//! Volumes that have gone back in time count as a restore, and a mere downtime does not.

use muster_state::{LogTime, State, level, limits};
use muster_types::v1::{SyncRequest, SyncRevisions};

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
    assert_eq!(world.replica.state.agents().group_for_agents("g"), "g");
}

#[test]
fn an_agent_keeps_what_the_volumes_have_lost_even_after_newer_changes() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 20);
    world.locked_users = vec!["user:b".to_owned()];
    world.check(&format!(
        "at=21 user-lock user:c as=root => {LOCKED}
         sync c2 => lock user:c [] until 86421
         sync c1 => lock user:c [] until 86421, newer
         lost-locks => {{\"user:b\"}}
         submit lost agent=a => rejected: QUARANTINED"
    ));
    assert_eq!(world.witness(), "the agent of c1");
    assert_ne!(world.replica.state.agents().group_for_agents("g"), "g");

    world.check(
        "policies-confirm as=root => done
         sync c1 => policies [old]
         confirm-restore as=root => done",
    );
    world.news("c1");
    assert!(!world.replica.state.quarantine().is_active());
}

#[test]
fn an_agent_that_is_ahead_of_the_groups_time_keeps_its_policies() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 2);
    world.check(
        "sync c1 => newer
         at=3 confirm-restore as=root => done
         sync c1 => newer
         at=30 sync c1 => newer",
    );
    assert!(!world.replica.state.quarantine().is_active(), "one claim opens one incident");
    world.check("policies-confirm as=root => done\nsync c1 => policies [old]");
}

#[test]
fn a_false_witness_keeps_nothing_from_other_agents() {
    let (mut world, _) = with_later_changes();
    let claim = SyncRevisions { policies: 1, policies_time: u64::MAX, ..SyncRevisions::default() };
    world.received.insert("c1".to_owned(), claim);
    world.news("c1");
    assert_eq!(world.witness(), "the agent of c1");

    world.check(
        "at=20 sync c2 => policies [], lock user:b [] until 86410
         at=30 policy new for=group:b roles=repoReader keep=yes as=root => done
         sync c2 => policies [new]",
    );
}

#[test]
fn a_backup_or_the_last_response_is_a_witness_without_any_lost_policy() {
    let (mut world, volumes) = with_later_changes();
    world.restart_from(&volumes, 20);
    let state = &world.replica.state;
    for (seconds, is_lost) in [(1, false), (10, true), (20, false), (21, true)] {
        let time = LogTime::from_seconds(seconds);
        let request =
            SyncRequest { id: "c2".into(), state_time: time.as_micros(), ..SyncRequest::default() };
        assert_eq!(state.agents().rollback_seen_by_agent(&request).is_some(), is_lost, "{seconds}");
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
