use expect_test::expect;
use muster_log::command::Kind;
use muster_state::secret::cluster_secret_digest;
use muster_state::{State, level, limits};

use super::{ScriptReplica, check, command, format_reply};

#[test]
fn clusters_are_added_updated_deleted_and_listed() {
    check(
        "activate code=a expires=100
         at=7 add b grpc://b:1650 user=b.example deployment=d-b secret=s
         at=8 add a grpc://a:1650 secret=s es
         show
         update a address=just.text user=a.example deployment=d-a
         show
         delete a
         delete a
         show",
        &expect![[r#"
            activated until=100
            done
            done
            license=ACTIVE enterprise=NONE
              a at grpc://a:1650 for "" deployment="" version=unknown auth=false client="" created=8 heartbeat=0 es
              b at grpc://b:1650 for "b.example" deployment="d-b" version=unknown auth=false client="" created=7 heartbeat=0
            done
            license=ACTIVE enterprise=NONE
              a at just.text for "a.example" deployment="d-a" version=unknown auth=false client="" created=8 heartbeat=0 es
              b at grpc://b:1650 for "b.example" deployment="d-b" version=unknown auth=false client="" created=7 heartbeat=0
            done
            done
            license=ACTIVE enterprise=NONE
              b at grpc://b:1650 for "b.example" deployment="d-b" version=unknown auth=false client="" created=7 heartbeat=0
        "#]],
    );
}

#[test]
fn registration_requires_an_active_license() {
    check(
        "add c1 grpc://c1:1650 secret=s
         add
         activate code=a expires=100
         at=100 add c1 grpc://c1:1650 secret=s
         at=101 add c2 grpc://c2:1650 secret=s",
        &expect![[r#"
            rejected: LICENSE_NOT_ACTIVE NONE
            rejected: LICENSE_NOT_ACTIVE NONE
            activated until=100
            done
            rejected: LICENSE_NOT_ACTIVE EXPIRED
        "#]],
    );
}

#[test]
fn registration_requires_id_and_address() {
    check(
        "activate code=a expires=100
         add
         add c1 secret=s
         add c1 grpc://c1:1650
         add c1 grpc://c1:1650 secret=s
         add c1 grpc://elsewhere:1650 secret=t
         show",
        &expect![[r#"
            activated until=100
            rejected: CLUSTER_ID_EMPTY
            rejected: CLUSTER_ADDRESS_EMPTY
            rejected: COMMAND_INCOMPLETE secret_digest
            done
            rejected: CLUSTER_ID_TAKEN c1
            license=ACTIVE enterprise=NONE
              c1 at grpc://c1:1650 for "" deployment="" version=unknown auth=false client="" created=0 heartbeat=0
        "#]],
    );
}

#[test]
fn update_requires_a_field_and_a_known_id() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=s
         update c1
         update c2 address=x
         show",
        &expect![[r#"
            activated until=100
            done
            rejected: CLUSTER_FIELDS_EMPTY
            rejected: CLUSTER_UNKNOWN c2
            license=ACTIVE enterprise=NONE
              c1 at grpc://c1:1650 for "" deployment="" version=unknown auth=false client="" created=0 heartbeat=0
        "#]],
    );
}

#[test]
fn d01_texts_are_limited_and_not_interpreted() {
    let mut replica = ScriptReplica::default();
    replica.run_line("activate code=a expires=100");
    let mut add = |change: &dyn Fn(&mut super::AddCluster)| {
        let mut command = command("add c1 grpc://c1:1650 secret=s");
        if let Some(Kind::AddCluster(add)) = &mut command.kind {
            change(add);
        }
        format_reply(&replica.apply(&command))
    };
    assert_eq!(
        add(&|it| it.id = "x".repeat(limits::TEXT_BYTES_MAX + 1)),
        "rejected: FIELD_TOO_LONG id limit=4096"
    );
    assert_eq!(add(&|it| it.id = "a\nb".to_owned()), "rejected: FIELD_HAS_CONTROL_CHARACTERS id");
    assert_eq!(
        add(&|it| it.user_address = "\u{0}".to_owned()),
        "rejected: FIELD_HAS_CONTROL_CHARACTERS user_address"
    );
    assert_eq!(
        add(&|it| it.secret_digest = vec![1; 31].into()),
        "rejected: COMMAND_INCOMPLETE secret_digest"
    );
    assert_eq!(add(&|it| it.id = "x".repeat(limits::TEXT_BYTES_MAX)), "done");
    assert_eq!(add(&|it| it.id = "'; DROP TABLE clusters; --".to_owned()), "done");
}

#[test]
fn license_limits_the_number_of_clusters() {
    check(
        "activate code=a expires=100 max=2
         add localhost grpc://localhost:1653 es secret=s
         activate-enterprise localhost/s
         add c1 grpc://c1:1650 secret=s
         add c2 grpc://c2:1650 secret=s
         add c3 grpc://c3:1650 secret=s
         add c2 grpc://c2:1650 secret=s
         delete c1
         add c3 grpc://c3:1650 secret=s
         activate code=b expires=100 max=1
         heartbeat c2/s c3/s version=2.11.6
         activate code=c expires=100
         add c4 grpc://c4:1650 secret=s",
        &expect![[r#"
            activated until=100
            done
            done
            done
            done
            rejected: LICENSED_CLUSTERS_EXHAUSTED limit=2
            rejected: CLUSTER_ID_TAKEN c2
            done
            done
            activated until=100
            RECORDED RECORDED license=Some("b")
            activated until=100
            done
        "#]],
    );
}

#[test]
fn d97_heartbeats_are_stored_and_return_the_license() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=s
         at=20 heartbeat c1/s version=2.11.6 auth=1 client=c1
         show
         at=30 heartbeat c1/s version=2.10.0
         activate code=b expires=25
         at=40 heartbeat c1/s version=2.10.0
         show",
        &expect![[r#"
            activated until=100
            done
            RECORDED license=Some("a")
            license=ACTIVE enterprise=NONE
              c1 at grpc://c1:1650 for "" deployment="" version=2.11.6 auth=true client="c1" created=0 heartbeat=20
            RECORDED license=Some("a")
            activated until=25
            RECORDED license=Some("b")
            license=EXPIRED enterprise=NONE
              c1 at grpc://c1:1650 for "" deployment="" version=2.10.0 auth=false client="" created=0 heartbeat=40
        "#]],
    );
}

#[test]
fn heartbeats_of_one_command_are_checked_separately() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=s
         add c2 grpc://c2:1650 secret=s
         at=5 heartbeat c1/s c2/wrong c3/s c2/s version=2.11.6
         show",
        &expect![[r#"
            activated until=100
            done
            done
            RECORDED ID_OR_SECRET_INVALID ID_OR_SECRET_INVALID RECORDED license=Some("a")
            license=ACTIVE enterprise=NONE
              c1 at grpc://c1:1650 for "" deployment="" version=2.11.6 auth=false client="" created=0 heartbeat=5
              c2 at grpc://c2:1650 for "" deployment="" version=2.11.6 auth=false client="" created=0 heartbeat=5
        "#]],
    );
}

#[test]
fn heartbeats_with_invalid_credentials_change_nothing() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=s
         heartbeat c2/s
         heartbeat c1/wrong
         remove-all
         heartbeat c1/s
         show",
        &expect![[r#"
            activated until=100
            done
            ID_OR_SECRET_INVALID license=Some("a")
            ID_OR_SECRET_INVALID license=Some("a")
            done
            ID_OR_SECRET_INVALID license=None
            license=NONE enterprise=NONE
        "#]],
    );
}

#[test]
fn d09_previous_secret_is_valid_until_the_new_one_is_used() {
    check(
        "activate code=a expires=9000000
         add c1 grpc://c1:1650 secret=one
         at=10 update c1 secret=two
         at=11 heartbeat c1/one version=1
         at=12 heartbeat c1/two version=1
         at=13 heartbeat c1/one version=1",
        &expect![[r#"
            activated until=9000000
            done
            done
            RECORDED license=Some("a")
            RECORDED license=Some("a")
            ID_OR_SECRET_INVALID license=Some("a")
        "#]],
    );
}

#[test]
fn previous_secret_expires_after_a_week() {
    let week = limits::PREVIOUS_SECRET_LIFETIME_MAX.as_secs();
    check(
        &format!(
            "activate code=a expires=9000000
             add c1 grpc://c1:1650 secret=one
             at=0 update c1 secret=two
             at={week} heartbeat c1/one version=1
             at={} heartbeat c1/one version=1",
            week + 1
        ),
        &expect![[r#"
            activated until=9000000
            done
            done
            RECORDED license=Some("a")
            ID_OR_SECRET_INVALID license=Some("a")
        "#]],
    );
}

#[test]
fn second_secret_change_invalidates_the_first_secret() {
    check(
        "activate code=a expires=100
         add c1 grpc://c1:1650 secret=one
         update c1 secret=two
         update c1 secret=three
         heartbeat c1/one version=1
         heartbeat c1/two version=1",
        &expect![[r#"
            activated until=100
            done
            done
            done
            ID_OR_SECRET_INVALID license=Some("a")
            RECORDED license=Some("a")
        "#]],
    );
}

#[test]
fn heartbeats_per_command_are_limited() {
    let mut replica = ScriptReplica::default();
    let mut command = command("heartbeat c1/s");
    if let Some(Kind::RecordHeartbeats(it)) = &mut command.kind {
        it.beats = vec![it.beats[0].clone(); limits::HEARTBEATS_PER_COMMAND_MAX + 1];
    }
    assert_eq!(format_reply(&replica.apply(&command)), "rejected: COMMAND_TOO_LARGE limit=4096");
}

/// Edits a snapshot: removing the license also deletes the clusters, so no command can
/// cause this.
#[test]
fn d08_heartbeats_without_a_license_change_nothing() {
    let mut replica = ScriptReplica::default();
    replica.run_line("activate code=a expires=100");
    replica.run_line("add c1 grpc://c1:1650 secret=s");
    let mut records: Vec<_> = replica.state.records().collect();
    records.retain(|it| !matches!(it.kind, Some(muster_log::record::Kind::License(_))));
    replica.state = State::from_records(records).unwrap();
    let before = replica.state.fleet().get("c1").cloned();
    assert_eq!(replica.run_line("heartbeat c1/s version=9.9.9"), "LICENSE_ABSENT license=None");
    assert_eq!(replica.state.fleet().get("c1").cloned(), before);
}

/// Which of the secrets are valid for the cluster `a` after a script, and after loading the state.
fn valid_secrets(level: u32, script: &str) -> Vec<&'static str> {
    let mut replica = ScriptReplica::at_level(level);
    replica.run_line("at=1 activate code=a expires=9000000");
    for line in script.split(';') {
        let reply = replica.run_line(line);
        assert!(reply == "done" || reply.starts_with("RECORDED"), "{line}: {reply}");
    }
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    let is_valid = |secret: &&str| {
        loaded.fleet().accepts_secret("a", &cluster_secret_digest("a", secret), loaded.time())
    };
    ["", "p1", "p2", "a1", "a2"].into_iter().filter(is_valid).collect()
}

#[test]
fn pachd_and_agent_replace_only_their_own_secrets() {
    let beside = "add a x secret=p1; update a agent secret=a1; heartbeat a/a1 every=60";
    let first = "add a x agent secret=a1; heartbeat a/a1 every=60";
    let table: [(&str, &str, &[&str]); 7] = [
        (beside, "at=999999 heartbeat a/p1", &["p1", "a1"]),
        (beside, "update a agent secret=a2", &["p1", "a2"]),
        (beside, "update a secret=p2; heartbeat a/a1 every=60", &["p1", "p2", "a1"]),
        (beside, "update a secret=p2; heartbeat a/p2", &["p2", "a1"]),
        (beside, "delete a; add a x secret=p2", &["p2"]),
        (first, "update a secret=p1; heartbeat a/p1", &["p1", "a1"]),
        (first, "update a agent secret=a2", &["a2"]),
    ];
    for (start, then, valid) in table {
        assert_eq!(valid_secrets(level::NEWEST, &format!("{start}; {then}")), valid, "{then}");
    }
    assert_eq!(valid_secrets(2, beside), ["a1"]);
    let shared = "add a x secret=p1; update a agent secret=p1; update a secret=p2; heartbeat a/p2";
    assert_eq!(valid_secrets(level::NEWEST, shared), ["p2"]);
}

#[test]
fn a_shared_secret_is_valid_until_pachd_uses_the_new_one() {
    let script = "add a x secret=p1; update a secret=p2; update a agent secret=p2;
                  heartbeat a/p2 every=60";
    assert_eq!(valid_secrets(level::NEWEST, script), ["p1", "p2"]);
    assert_eq!(valid_secrets(level::NEWEST, &format!("{script}; heartbeat a/p2")), ["p2"]);
}
