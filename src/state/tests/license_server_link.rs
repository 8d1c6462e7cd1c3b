use expect_test::expect;
use muster_state::State;

use super::{ScriptReplica, check};

#[test]
fn enterprise_state_follows_the_other_license_server() {
    check(
        "join es/s sealed=x code=theirs expires=100
         show
         activate code=ours expires=9
         at=10 show
         at=101 show
         license-response es/s code=theirs-2 expires=300
         show
         deactivate-enterprise
         show",
        &expect![[r#"
            done
            license=NONE enterprise=ACTIVE
            activated until=9
            license=EXPIRED enterprise=ACTIVE
            license=EXPIRED enterprise=EXPIRED
            ACTIVE
            license=EXPIRED enterprise=ACTIVE
            done
            license=EXPIRED enterprise=NONE
        "#]],
    );
}

#[test]
fn rejected_heartbeat_deactivates_until_the_next_success() {
    check(
        "join es/s sealed=x code=a expires=100
         license-response es/s
         show
         activate code=ours expires=900
         show
         license-response es/s code=b expires=300
         show",
        &expect![[r#"
            done
            HEARTBEAT_FAILED
            license=NONE enterprise=HEARTBEAT_FAILED
            activated until=900
            license=ACTIVE enterprise=HEARTBEAT_FAILED
            ACTIVE
            license=ACTIVE enterprise=ACTIVE
        "#]],
    );
}

#[test]
fn responses_for_another_registration_are_ignored() {
    check(
        "license-response es/s
         join es/s sealed=x code=a expires=100
         license-response es/old
         license-response other/s code=b expires=5
         show
         activate code=ours expires=100
         add localhost grpc://localhost:1653 es secret=s
         activate-enterprise localhost/s
         license-response localhost/s
         show",
        &expect![[r#"
            NONE
            done
            ACTIVE
            ACTIVE
            license=NONE enterprise=ACTIVE
            activated until=100
            done
            done
            ACTIVE
            license=ACTIVE enterprise=ACTIVE
              localhost at grpc://localhost:1653 for "" deployment="" version= auth=false client="" created=0 heartbeat=0 es
        "#]],
    );
}

#[test]
fn heartbeat_to_itself_is_ignored_with_another_license_server() {
    check(
        "join es/s sealed=x code=a expires=100
         heartbeat-self
         show",
        &expect![[r#"
            done
            ACTIVE
            license=NONE enterprise=ACTIVE
        "#]],
    );
}

#[test]
fn remote_registration_id_does_not_affect_the_cluster_limit() {
    check(
        "join es/s sealed=x code=a expires=100
         activate code=ours expires=100 max=1
         add es grpc://es:1650 secret=t
         add c1 grpc://c1:1650 secret=t",
        &expect![[r#"
            done
            activated until=100
            done
            rejected: LICENSED_CLUSTERS_EXHAUSTED limit=1
        "#]],
    );
}

#[test]
fn incomplete_registrations_are_rejected() {
    check(
        "join es/s code=a expires=100
         join /s sealed=x code=a expires=100
         join es/s sealed=x code=a
         license-response /s
         show",
        &expect![[r#"
            rejected: COMMAND_INCOMPLETE secret_sealed
            rejected: CLUSTER_ID_EMPTY
            rejected: COMMAND_INCOMPLETE expires
            rejected: CLUSTER_ID_EMPTY
            license=NONE enterprise=NONE
        "#]],
    );
}

#[test]
fn remote_registration_survives_a_snapshot() {
    let mut replica = ScriptReplica::default();
    replica.run_line("join es/s sealed=x code=a expires=100");
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.enterprise().registration(), replica.state.enterprise().registration());
    assert!(loaded.enterprise().registration().unwrap().is_remote());
    assert_eq!(loaded.digest(), replica.state.digest());
}
