//! The publication, rotation and withdrawal of signing keys.

use expect_test::expect;
use muster_state::identity::keys::{KeyRotationStep, KeyUse};
use muster_state::{LogTime, State, limits};

use super::{check, prepared_replica};
use crate::ScriptReplica;

#[test]
fn signing_keys_are_published_before_and_after_use() {
    check(
        "at=1000 keys
         key-publish a after=
         key-publish b after=
         keys
         at=2592000 key-publish b after=a
         key-publish c after=a
         key-rotate a b
         keys
         at=2678401 key-rotate a c
         key-rotate a b
         keys
         at=5400000 grants-delete-expired
         keys",
        &expect![[r#"
             due=publish
            done
            rejected: SIGNING_KEYS_CHANGED
            a due=none
            done
            rejected: SIGNING_KEYS_CHANGED
            rejected: SIGNING_KEYS_CHANGED
            a b due=none
            rejected: SIGNING_KEYS_CHANGED
            done
            b a due=none
            done
            b due=publish
        "#]],
    );
}

#[test]
fn signing_keys_are_rotated_on_schedule() {
    let mut replica = ScriptReplica::default();
    let due = |replica: &ScriptReplica, seconds| {
        replica
            .state
            .identity()
            .keys(KeyUse::Applications)
            .due_step(KeyUse::Applications, LogTime::from_seconds(seconds))
    };
    assert_eq!(due(&replica, 0), Some(KeyRotationStep::Publish));
    replica.run_line("at=0 key-publish a after= as=internal");
    let next = limits::KEY_ROTATION_INTERVAL.as_secs() - limits::KEY_PREPUBLISH_TIME.as_secs();
    assert_eq!(due(&replica, next - 1), None);
    assert_eq!(due(&replica, next), Some(KeyRotationStep::Publish));
    replica.run_line(&format!("at={next} key-publish b after=a as=internal"));
    assert_eq!(due(&replica, limits::KEY_ROTATION_INTERVAL.as_secs() - 1), None);
    assert_eq!(
        due(&replica, limits::KEY_ROTATION_INTERVAL.as_secs()),
        Some(KeyRotationStep::Rotate)
    );
}

#[test]
fn unusable_signing_keys_are_replaced_at_once() {
    check(
        "at=1000 key-publish a after=
         at=2592000 key-publish b after=a
         key-publish c after=b at-once
         key-publish b after=a at-once
         key-publish c after=a at-once
         keys",
        &expect![[r#"
            done
            done
            rejected: SIGNING_KEYS_CHANGED
            rejected: SIGNING_KEYS_CHANGED
            done
            c a due=none
        "#]],
    );
    let mut replica = ScriptReplica::default();
    for number in 0..20 {
        let after = if number == 0 { String::new() } else { (number - 1).to_string() };
        let line = format!("at=1 key-publish {number} after={after} at-once as=internal");
        assert_eq!(replica.run_line(&line), "done");
    }
    assert_eq!(
        replica.state.identity().keys(KeyUse::Applications).published().count(),
        1 + limits::KEYS_RETIRED_MAX
    );
}

#[test]
fn administrators_can_replace_all_signing_keys() {
    check(
        "at=1000 key-publish a after=
         at=2592000 key-publish b after=a
         key-publish c after=a at-once
         key-publish a after= replace-all as=root
         key-publish d after= replace-all as=root
         keys",
        &expect![[r#"
            done
            done
            done
            rejected: SIGNING_KEYS_CHANGED
            done
            d due=none
        "#]],
    );
}

#[test]
fn a_lock_withdraws_the_keys_once_if_their_id_tokens_are_unknown() {
    let published = |replica: &mut ScriptReplica, user: &str| {
        replica.run_line(&format!("user-lock user:{user} as=root"));
        let loaded = State::from_records(replica.state.records()).unwrap();
        assert_eq!(loaded.digest(), replica.state.digest());
        loaded.identity().keys(KeyUse::Applications).published().count()
    };
    let mut replica = prepared_replica(3);
    replica.run_line("at=10 key-publish k1 as=internal");
    assert_eq!(published(&mut replica, "a"), 1);
    replica.state.raise_level(4);
    assert_eq!(published(&mut replica, "b"), 0);
    replica.run_line("at=20 key-publish k2 as=internal");
    assert_eq!(published(&mut replica, "c"), 1);
    replica.run_line("at=30 restore-state");
    assert_eq!(published(&mut replica, "d"), 0);
}
