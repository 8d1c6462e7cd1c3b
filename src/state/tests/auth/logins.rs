//! Logins to this server through OpenID Connect.

use expect_test::expect;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Caller, Command, Internal, Record, StartLogin, record};
use muster_state::{LogTime, State, secret};

use super::check;
use crate::ScriptReplica;

#[test]
fn nonces_are_stored_as_digests() {
    let mut replica = ScriptReplica::default();
    let start = StartLogin {
        login_digest: crate::token_digest("state-1"),
        nonce: "planted-nonce".to_owned(),
        ttl_seconds: 180,
        ..StartLogin::default()
    };
    let caller = Caller { who: Some(Who::Internal(Internal::AuthServer.into())) };
    let command =
        Command { caller: Some(caller), kind: Some(Kind::StartLogin(start)), ..Command::default() };
    replica.state.apply(&command, 100, LogTime::from_micros(1_000_000));
    let records: Vec<Record> = replica.state.records().collect();
    let bytes: Vec<u8> = records.iter().flat_map(prost::Message::encode_to_vec).collect();
    assert!(!bytes.windows(13).any(|part| part == b"planted-nonce"));
    let digest = secret::token_digest("state-1");
    let loaded = State::from_records(records.clone()).unwrap();
    for state in [&replica.state, &loaded] {
        let login = state.auth().logins().find(&digest, LogTime::from_micros(1_000_000)).unwrap();
        assert_eq!(login.nonce, secret::nonce_digest("planted-nonce"));
    }

    // A snapshot of an older release.
    let older = records.into_iter().map(|mut record| {
        if let Some(record::Kind::Logins(logins)) = &mut record.kind {
            let login = &mut logins.logins[0];
            login.nonce_digest.clear();
            login.nonce = "planted-nonce".to_owned();
        }
        record
    });
    let loaded = State::from_records(older).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

#[test]
fn d29_d34_each_login_gives_one_token() {
    check(
        "login-start state-1 as=internal
         login-start state-1 as=internal
         login state
         login state-1
         user user:a token=t1 login=state-1 as=internal
         login-finish state-1 user:a claim=group:g as=internal
         login-finish state-1 user:mallory as=internal
         login state-1
         user user:b token=t1 login=state-1 as=internal
         user user:a token=t1 login=state-1 as=internal
         groups-of user:a
         user user:a token=t2 login=state-1 as=internal
         login-start state-2 as=internal
         login-finish state-2 as=internal
         login state-2
         user user:a token=t2 login=state-2 as=internal
         at=180 login-start state-3 as=internal
         at=360 login state-3
         at=361 login state-3
         login-finish state-3 user:a as=internal
         login-start state-4",
        &expect![[r#"
            done
            rejected: TOKEN_TAKEN
            rejected: LOGIN_UNKNOWN
            Started
            rejected: LOGIN_UNFINISHED
            done
            done
            signed in user:a
            rejected: LOGIN_FAILED
            token of user:a until=1000
            ["group:g"]
            rejected: LOGIN_UNKNOWN
            done
            done
            Failed
            rejected: LOGIN_FAILED
            done
            Started
            rejected: LOGIN_UNKNOWN
            rejected: LOGIN_UNKNOWN
            rejected: INTERNAL_ONLY
        "#]],
    );
}

#[test]
fn login_can_be_completed_after_becoming_administrator() {
    check(
        "at=900 login-start state-1 as=internal
         login-finish state-1 user:a as=internal
         at=1001 user user:a token=t1 login=state-1 as=internal
         login state-1
         bind user:a clusterAdmin as=root
         user user:a token=t1 login=state-1 as=internal
         whoami as=t1",
        &expect![[r#"
            done
            done
            rejected: GATE_CLOSED user:a
            signed in user:a
            done
            token of user:a until=2001
            user:a until=2001
        "#]],
    );
}

#[test]
fn only_expired_logins_are_deleted() {
    check(
        "login-start early as=internal
         at=100 login-start late as=internal
         at=180 logins-delete-expired as=internal
         logins
         at=181 logins-delete-expired as=internal
         logins
         login late
         login early
         logins-delete-expired",
        &expect![[r#"
            done
            done
            done
            2 logins
            done
            1 logins
            Started
            rejected: LOGIN_UNKNOWN
            rejected: INTERNAL_ONLY
        "#]],
    );
}
