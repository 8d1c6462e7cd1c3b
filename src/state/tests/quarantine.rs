use expect_test::expect;
use muster_log::RestoreCause;
use muster_state::restore::{INDEX_MARGIN, RestoreOptions, TIME_MARGIN};
use muster_state::{LogTime, State, limits};

use super::{ScriptLine, ScriptReplica, check, command, format_reply};

impl ScriptReplica {
    /// `restore-state [drop-tokens]`: makes the state the first one of a new group.
    pub(super) fn restore_state(&mut self, line: &ScriptLine<'_>) -> String {
        let index = self.index + INDEX_MARGIN;
        let options = RestoreOptions {
            cause: RestoreCause::Snapshot,
            index,
            now: LogTime::from_micros(self.now * 1_000_000),
            drop_tokens: line.words.contains(&"drop-tokens"),
        };
        self.recorder.restore(&options);
        self.state.restore(options);
        self.index = index;
        format!("restored at={}", self.state.time().as_seconds())
    }
}

fn format_unknown_clusters(replica: &ScriptReplica) -> String {
    let strays = replica.state.unknown_clusters().iter();
    strays.fold(String::new(), |output, (id, it)| {
        format!("{output}{id}×{}@{} ", it.heartbeats, it.last_heartbeat.as_seconds())
    })
}

#[test]
fn unknown_clusters_are_quarantined_until_the_restore_is_confirmed() {
    check(
        "activate code=a expires=1000
         add c1 grpc://c1:1650 secret=one
         heartbeat lost/s c1/one
         at=9 restore-state
         at=80 heartbeat c1/one lost/s c1/other
         activate-enterprise lost/s
         confirm-restore
         heartbeat c1/one lost/s c1/other
         activate-enterprise lost/s
         confirm-restore",
        &expect![[r#"
            activated until=1000
            done
            ID_OR_SECRET_INVALID RECORDED license=Some("a")
            restored at=19
            RECORDED QUARANTINED QUARANTINED license=Some("a")
            rejected: QUARANTINED lost
            done
            RECORDED ID_OR_SECRET_INVALID ID_OR_SECRET_INVALID license=Some("a")
            rejected: ID_OR_SECRET_INVALID lost
            done
        "#]],
    );
}

#[test]
fn quarantine_keeps_the_own_enterprise_state() {
    check(
        "activate code=a expires=1000
         add localhost grpc://localhost:1653 es secret=s
         activate-enterprise localhost/s
         restore-state
         delete localhost
         at=99 heartbeat-self
         show
         confirm-restore
         heartbeat-self",
        &expect![[r#"
            activated until=1000
            done
            done
            restored at=10
            done
            rejected: QUARANTINED localhost
            license=ACTIVE enterprise=ACTIVE
            done
            HEARTBEAT_FAILED
        "#]],
    );
}

#[test]
fn unknown_clusters_are_limited_and_survive_a_snapshot() {
    let mut replica = ScriptReplica::default();
    replica.run_line("activate code=a expires=100000");
    replica.run_line("restore-state");
    for line in ["at=70 heartbeat b/1 a/1 b/2", "at=80 heartbeat b/3"] {
        replica.run_line(line);
    }
    assert_eq!(format_unknown_clusters(&replica), "a×1@70 b×3@80 ");
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    assert_eq!(loaded.quarantine().cause(), Some(RestoreCause::Snapshot));
    for n in 0..=limits::UNKNOWN_CLUSTERS_MAX {
        replica.apply(&command(&format!("heartbeat c{n}/s")));
    }
    assert_eq!(replica.state.unknown_clusters().count(), limits::UNKNOWN_CLUSTERS_MAX);
    assert_eq!(replica.state.unknown_clusters().unlisted_heartbeats(), 3);
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

#[test]
fn restore_moves_time_and_index_forward() {
    let mut replica = ScriptReplica::default();
    replica.run_line("at=5000 activate code=a expires=4000");
    replica.run_line("at=10 restore-state");
    assert_eq!(replica.state.time(), LogTime::from_seconds(5000 + TIME_MARGIN.as_secs()));
    assert!(replica.state.index() > INDEX_MARGIN);
    let reply = replica.apply(&command("add c1 grpc://c1:1650 secret=s"));
    assert_eq!(format_reply(&reply), "rejected: LICENSE_NOT_ACTIVE EXPIRED");
}

#[test]
fn confirming_a_restore_requires_permission() {
    check(
        "activate code=a expires=1000
         add localhost grpc://localhost:1653 es secret=s
         activate-enterprise localhost/s
         auth-on root
         robot x as=root token=robot-x
         restore-state
         confirm-restore
         confirm-restore as=robot-x
         confirm-restore as=root",
        &expect![[r#"
            activated until=1000
            done
            done
            done
            token of robot:x until=0
            restored at=10
            rejected: TOKEN_ABSENT
            rejected: NOT_AUTHORIZED robot:x needs CLUSTER_ENTERPRISE_PAUSE on CLUSTER ""
            done
        "#]],
    );
}

#[test]
fn only_the_deleted_registration_is_ended() {
    let mut replica = ScriptReplica::default();
    let is_ended = |replica: &ScriptReplica, id: &str, secret: &str| {
        let state = State::from_records(replica.state.records()).unwrap();
        let Some(muster_log::command::Kind::RecordHeartbeats(sent)) =
            command(&format!("heartbeat {id}/{secret}")).kind
        else {
            panic!("not a heartbeat");
        };
        state.is_registration_ended(id, sent.beats[0].secret_digest.as_ref().try_into().unwrap())
    };
    replica.run_line("at=1 activate code=a expires=100000");
    replica.run_line("add c1 grpc://c1:1650 secret=one");
    assert!(!is_ended(&replica, "c1", "wrong") && !is_ended(&replica, "unknown", "one"));

    replica.run_line("delete c1");
    assert!(is_ended(&replica, "c1", "one") && !is_ended(&replica, "c1", "newer"));

    replica.run_line("restore-state");
    assert!(!is_ended(&replica, "c1", "one"), "a later registration may be lost");
    replica.run_line("confirm-restore");
    replica.run_line("add c1 grpc://c1:1650 secret=two");
    assert!(!is_ended(&replica, "c1", "one"), "the ID is in use");
}
