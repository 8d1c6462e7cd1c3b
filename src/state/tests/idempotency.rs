use expect_test::expect;
use muster_state::limits;

use super::{ScriptReplica, check};

#[test]
fn requests_with_an_id_are_executed_once() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=s request=r1
         add c1 grpc://c1:1650 secret=s request=r1
         add c1 grpc://c1:1650 secret=s
         delete c1
         add c1 grpc://c1:1650 secret=s request=r1
         show",
        &expect![[r#"
            activated until=100
            done
            done
            rejected: CLUSTER_ID_TAKEN c1
            done
            done
            license=ACTIVE enterprise=NONE
        "#]],
    );
}

#[test]
fn request_id_cannot_be_reused_for_another_request() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=s request=r1
         add c2 grpc://c2:1650 secret=s request=r1
         configure id=x request=r1 as=internal",
        &expect![[r#"
            activated until=100
            done
            rejected: REQUEST_ID_TAKEN
            id="x" deployment=""
        "#]],
    );
}

#[test]
fn rejections_are_not_cached() {
    check(
        "add c1 grpc://c1:1650 secret=s request=r1
         activate code=a expires=100
         add c1 grpc://c1:1650 secret=s request=r1",
        &expect![[r#"
            rejected: LICENSE_NOT_ACTIVE NONE
            activated until=100
            done
        "#]],
    );
}

#[test]
fn repeated_registration_renews_the_generated_secret() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=first generated request=r1
         at=1 add c1 grpc://c1:1650 secret=second generated request=r1
         heartbeat c1/first version=1
         heartbeat c1/second version=1
         heartbeat c1/first version=1",
        &expect![[r#"
            activated until=100
            done
            done
            RECORDED license=Some("a")
            RECORDED license=Some("a")
            ID_OR_SECRET_INVALID license=Some("a")
        "#]],
    );
}

#[test]
fn repeated_registration_does_not_change_a_later_one() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=first generated request=r1
         at=1 delete c1
         add c1 grpc://c1:1650 secret=mine
         add c1 grpc://c1:1650 secret=second generated request=r1
         heartbeat c1/second version=1
         heartbeat c1/mine version=1",
        &expect![[r#"
            activated until=100
            done
            done
            done
            done
            ID_OR_SECRET_INVALID license=Some("a")
            RECORDED license=Some("a")
        "#]],
    );
}

#[test]
fn request_id_length_is_limited() {
    let mut replica = ScriptReplica::default();
    let long = "r".repeat(limits::REQUEST_ID_BYTES_MAX + 1);
    assert_eq!(
        replica.run_line(&format!("delete c1 request={long}")),
        "rejected: FIELD_TOO_LONG request_id limit=128"
    );
}

fn cached_responses(replica: &ScriptReplica) -> usize {
    match replica.state.records().next().unwrap().kind {
        Some(muster_log::record::Kind::Summary(summary)) => summary.answers.try_into().unwrap(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn oldest_responses_are_evicted_first() {
    let mut replica = ScriptReplica::default();
    for n in 0..=limits::CACHED_RESPONSES_MAX {
        let line = format!("delete c request=r{n}");
        replica.state.apply(&super::command(&line), 1, super::LogTime::NEVER);
    }
    assert_eq!(cached_responses(&replica), limits::CACHED_RESPONSES_MAX);
    replica.now = limits::CACHED_RESPONSE_AGE_MAX.as_secs() + 1;
    replica.run_line("delete c request=later");
    assert_eq!(cached_responses(&replica), 1);
}
