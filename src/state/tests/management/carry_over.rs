//! A restore takes locks and revocations from a newer backup.

use muster_log::CarriedOver;
use muster_state::{State, invariants, level};

use super::World;
use crate::token_digest;

const LOCKED: &str = "locked again=false tokens=0 refreshes=0 sessions=0 known=false";

impl World {
    fn run_all(&mut self, lines: &str) {
        for line in lines.lines() {
            let result = self.run_line(line.trim());
            assert!(!result.starts_with("rejected"), "{line}: {result}");
        }
    }

    /// Goes back to `chosen`, with the present state as the newer backup.
    fn go_back_to(&mut self, chosen: State) {
        let newer = std::mem::replace(&mut self.replica.state, chosen);
        self.run_all("at=20 restore-state");
        self.replica.state.carry_over(Some(&newer), CarriedOver::default());

        assert_eq!(invariants::first_broken(&self.replica.state), None);
        let loaded = State::from_records(self.replica.state.records()).unwrap();
        assert_eq!(loaded.digest(), self.replica.state.digest());
    }

    fn accepts(&self, token: &str) -> bool {
        let digest = token_digest(token).as_ref().try_into().unwrap();
        self.replica.state.auth().tokens().get(&digest).is_some()
    }
}

#[test]
fn a_restore_gives_no_access_back_at_any_level() {
    for level in 3..=level::NEWEST {
        let mut world = World::at_level(level);
        world.run_all(
            "robot gone token=gone as=root
             invite leaked as=root
             invite kept as=root
             user-lock user:returned as=root",
        );
        let chosen = world.replica.state.clone();
        world.run_all(
            "at=10 user-lock user:leaver as=root
             user-unlock user:returned as=root
             revoke gone as=root
             uninvite leaked as=root
             rotate next as=root",
        );
        world.go_back_to(chosen);

        let state = &world.replica.state;
        let locks = state.management().locks();
        assert!(locks.is_locked("user:leaver") && locks.is_locked("user:returned"), "{level}");
        assert_eq!(state.management().enrollment_tokens().iter().count(), 1, "{level}");
        for (token, works) in [("gone", false), ("member", true), ("root", false), ("next", true)] {
            assert_eq!(world.accepts(token), works, "{token} at level {level}");
        }
        let carried = state.quarantine().carried_over().unwrap();
        assert_eq!(
            (&carried.locked_users[..], &carried.robots[..]),
            (&["user:leaver".to_owned()][..], &["robot:gone".to_owned()][..])
        );
        assert!(carried.has_new_root_token && carried.enrollment_tokens.len() == 1);
    }
}

#[test]
fn a_newer_backup_without_auth_takes_no_token_away() {
    let mut world = World::at_level(level::NEWEST);
    let chosen = world.replica.state.clone();
    world.run_all("at=10 auth-off as=root");
    world.go_back_to(chosen);
    assert!(world.accepts("root") && world.accepts("member"));
    world.check(&format!("user-lock user:a as=root => {LOCKED}"));
}
