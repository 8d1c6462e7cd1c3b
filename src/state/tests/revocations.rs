//! Revocation of tokens: single ones, and all tokens of a principal with one entry.

use expect_test::{Expect, expect};
use muster_log::{RevocationRecords, record};
use muster_state::{LogTime, State, invariants, limits};

use super::auth_commands::AUTH_ON;
use super::{ScriptReplica, command};

fn replica_with_auth_on() -> ScriptReplica {
    let mut replica = ScriptReplica::default();
    for line in AUTH_ON.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    replica
}

/// Runs a script with auth on, on one replica that runs continuously and on one that loads a
/// snapshot before each line.
fn check(script: &str, expected: &Expect) {
    let (mut replica, mut restarted) = (replica_with_auth_on(), replica_with_auth_on());
    let mut output = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let response = replica.run_line(line);
        restarted.state = State::from_records(restarted.state.records()).unwrap();
        assert_eq!(restarted.run_line(line), response, "{line}");
        output.push_str(&response);
        output.push('\n');
    }
    expected.assert_eq(&output);
    assert_eq!(restarted.state.digest(), replica.state.digest());
}

#[test]
fn tokens_of_a_subject_are_revoked_at_once_and_deleted_later() {
    check(
        "robot a token=t1 as=root
         robot a token=t2 ttl=50 as=root
         robot a token=t3 as=root
         robot b token=t4 as=root
         bind robot:a clusterAdmin as=root
         revoke-of robot:a once=1 as=t1
         token-count
         whoami as=t1
         whoami as=t2
         whoami as=t3
         whoami as=t4
         add c grpc://c:1650 secret=s as=t2
         robot b token=t5 as=t3
         robot a token=t6 as=root
         whoami as=t6
         robots
         revoke t2 as=root
         delete-revoked max=1 as=internal
         token-count
         delete-revoked max=1 as=internal
         token-count
         whoami as=t2
         whoami as=t6
         delete-revoked as=internal
         delete-revoked as=root",
        &expect![[r#"
            token of robot:a until=0
            token of robot:a until=50
            token of robot:a until=0
            token of robot:b until=0
            done
            removed 3
            4 tokens, 2 revoked
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
            robot:b until=0
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
            token of robot:a until=0
            robot:a until=0
            robot:a 0, robot:b 0
            removed 0
            removed 1 and more
            4 tokens, 1 revoked
            removed 1
            3 tokens, 0 revoked
            rejected: TOKEN_UNKNOWN
            robot:a until=0
            removed 0
            rejected: INTERNAL_ONLY
        "#]],
    );
}

#[test]
fn second_revocation_revokes_newer_tokens() {
    check(
        "robot a token=t1 as=root
         robot a token=t2 as=root
         robot a token=t3 as=root
         revoke-of robot:a once=1 as=root
         revoke-of robot:a once=1 as=root
         robot a token=t4 as=root
         robot a token=t5 as=root
         revoke-of robot:a once=1 as=root
         token-count
         whoami as=t4
         whoami as=t5
         delete-revoked max=2 as=internal
         robot a token=t6 as=root
         delete-revoked max=2 as=internal
         token-count
         whoami as=t6
         revoke-of robot:a as=root
         token-count",
        &expect![[r#"
            token of robot:a until=0
            token of robot:a until=0
            token of robot:a until=0
            removed 3
            removed 0
            token of robot:a until=0
            token of robot:a until=0
            removed 2
            4 tokens, 3 revoked
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
            removed 2 and more
            token of robot:a until=0
            removed 1
            2 tokens, 0 revoked
            robot:a until=0
            removed 1
            1 tokens, 0 revoked
        "#]],
    );
}

/// Revoked tokens cannot be restored, whether deleted yet or not. Other tokens of the same
/// principal can.
#[test]
fn revoked_tokens_cannot_be_restored() {
    check(
        "robot a token=t1 as=root
         robot a token=t2 as=root
         robot a token=t3 as=root
         robot b token=t4 as=root
         revoke-of robot:a once=1 as=root
         restore robot:a token=t3 as=root
         restore robot:b token=t3 as=root
         robot c token=t3 as=root
         rotate t3 as=root
         restore robot:a token=t9 expires=70 as=root
         whoami as=t9
         whoami as=t3
         delete-revoked as=internal
         revoke t4 as=t4
         revocation-list
         restore robot:a token=t1 as=root
         restore robot:a token=t3 expires=70 as=root
         restore robot:b token=t4 as=root
         whoami as=t3
         whoami as=t4
         whoami as=t9
         token-count",
        &expect![[r#"
            token of robot:a until=0
            token of robot:a until=0
            token of robot:a until=0
            token of robot:b until=0
            removed 3
            rejected: TOKEN_REVOKED
            rejected: TOKEN_REVOKED
            rejected: TOKEN_TAKEN
            rejected: TOKEN_TAKEN
            done
            robot:a until=70
            rejected: TOKEN_UNKNOWN
            removed 2
            removed 1
            4 revoked
            rejected: TOKEN_REVOKED
            rejected: TOKEN_REVOKED
            rejected: TOKEN_REVOKED
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
            robot:a until=70
            2 tokens, 0 revoked
        "#]],
    );
}

#[test]
fn revocation_list_keeps_tokens_until_their_expiry() {
    check(
        "robot a token=t1 ttl=9 as=root
         robot a token=t2 ttl=5 as=root
         robot b token=t3 ttl=9 as=root
         robot b token=t4 as=root
         revoke t1 as=root
         revoke t2 as=root
         revoke-of robot:b as=root
         at=9 delete-expired as=root
         revocation-list
         restore robot:a token=t1 expires=10 as=root
         at=10 delete-expired max=1 as=root
         revocation-list
         delete-expired max=1 as=root
         revocation-list
         restore robot:a token=t1 expires=20 as=root
         restore robot:b token=t4 expires=20 as=root",
        &expect![[r#"
            token of robot:a until=9
            token of robot:a until=5
            token of robot:b until=9
            token of robot:b until=0
            removed 1
            removed 1
            removed 2
            removed 0
            3 revoked
            rejected: TOKEN_REVOKED
            removed 0 and more
            2 revoked
            removed 0
            1 revoked
            done
            rejected: TOKEN_REVOKED
        "#]],
    );
}

/// Issuing needs the token itself, while a backup has only its digest.
#[test]
fn revoked_tokens_can_be_issued_again() {
    check(
        "rotate next as=root
         restore pach:root token=root as=next
         rotate root as=next
         whoami as=root
         whoami as=next
         revocation-list
         restore robot:a token=next as=root
         revoke root as=root
         auth-off as=internal
         whoami as=root",
        &expect![[r#"
            done
            rejected: TOKEN_REVOKED
            done
            pach:root until=0
            rejected: TOKEN_UNKNOWN
            1 revoked
            rejected: TOKEN_REVOKED
            removed 1
            done
            rejected: AUTH_NOT_ACTIVATED
        "#]],
    );
}

#[test]
fn expired_revoked_tokens_are_counted_once() {
    check(
        "robot a token=t1 ttl=9 as=root
         robot a token=t2 ttl=5 as=root
         robot a token=t3 ttl=7 as=root
         robot b token=t4 ttl=6 as=root
         revoke-of robot:a once=1 as=root
         at=50 whoami as=t3
         delete-expired max=2 as=root
         token-count
         delete-expired as=root
         token-count
         delete-revoked as=internal",
        &expect![[r#"
            token of robot:a until=9
            token of robot:a until=5
            token of robot:a until=7
            token of robot:b until=6
            removed 3
            rejected: TOKEN_UNKNOWN
            removed 1 and more
            2 tokens, 1 revoked
            removed 0
            1 tokens, 0 revoked
            removed 0
        "#]],
    );
}

#[test]
fn root_rotation_revokes_all_root_tokens() {
    check(
        "restore pach:root token=t1 as=root
         restore pach:root token=t2 as=root
         rotate t1 once=1 as=root
         token-count
         whoami as=root
         whoami as=t2
         whoami as=t1
         rotate t2 once=1 as=t1
         rotate t1 once=1 as=t1
         whoami as=t1
         delete-revoked as=internal
         token-count
         rotate t2 once=1 as=t1
         whoami as=t2",
        &expect![[r#"
            done
            done
            done
            2 tokens, 1 revoked
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
            pach:root until=0
            rejected: TOKEN_TAKEN
            done
            pach:root until=0
            removed 1
            1 tokens, 0 revoked
            done
            pach:root until=0
        "#]],
    );
}

#[test]
fn deactivating_auth_deletes_revocations() {
    check(
        "robot a token=t1 as=root
         robot a token=t2 as=root
         revoke-of robot:a once=1 as=root
         auth-off as=root
         token-count
         auth-on root
         revocation-list
         restore robot:a token=t1 as=root
         robot a token=t2 as=root
         whoami as=t2
         delete-revoked as=internal",
        &expect![[r#"
            token of robot:a until=0
            token of robot:a until=0
            removed 2
            done
            0 tokens, 0 revoked
            done
            0 revoked
            done
            token of robot:a until=0
            robot:a until=0
            removed 0
        "#]],
    );
}

#[test]
fn revocations_survive_a_restore() {
    check(
        "robot a token=t1 as=root
         robot a token=t2 as=root
         revoke-of robot:a once=1 as=root
         restore-state
         whoami as=t2
         robot a token=t3 as=root
         whoami as=t3
         restore-state drop-tokens
         token-count
         whoami as=t3
         restore robot:a token=t2 as=root
         restore robot:a token=t3 as=root",
        &expect![[r#"
            token of robot:a until=0
            token of robot:a until=0
            removed 2
            restored at=10
            rejected: TOKEN_UNKNOWN
            token of robot:a until=0
            robot:a until=0
            restored at=20
            1 tokens, 0 revoked
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_REVOKED
            done
        "#]],
    );
}

/// Snapshots of older releases have no revocation list.
#[test]
fn snapshot_without_revocation_list_is_loaded() {
    let mut replica = replica_with_auth_on();
    for line in ["robot a token=t1 as=root", "revoke t1 as=root"] {
        replica.run_line(line);
    }
    let good: Vec<_> = replica.state.records().collect();
    let mut older = good.clone();
    older.retain(|it| !matches!(it.kind, Some(record::Kind::EndedTokens(_))));
    assert_eq!(older.len() + 1, good.len());
    assert!(State::from_records(older.clone()).is_err(), "the summary counts one");
    for record in &mut older {
        if let Some(record::Kind::Summary(summary)) = &mut record.kind {
            summary.ended_tokens = 0;
        }
    }
    replica.state = State::from_records(older).unwrap();
    assert_eq!(replica.run_line("restore robot:a token=t1 as=root"), "done");
}

/// Tokens of older releases have no issue index. They are older than any revocation.
#[test]
fn tokens_without_issue_index_can_be_revoked() {
    let mut replica = replica_with_auth_on();
    for line in ["robot a token=t1 as=root", "robot a token=t2 as=root"] {
        replica.run_line(line);
    }
    let mut records: Vec<_> = replica.state.records().collect();
    for record in &mut records {
        if let Some(record::Kind::Tokens(it)) = &mut record.kind {
            it.tokens.iter_mut().for_each(|token| token.issued_index = 0);
        }
    }
    replica.state = State::from_records(records).unwrap();
    assert_eq!(replica.run_line("whoami as=t2"), "robot:a until=0");
    assert_eq!(replica.run_line("revoke-of robot:a once=1 as=root"), "removed 2");
    assert_eq!(replica.run_line("whoami as=t2"), "rejected: TOKEN_UNKNOWN");
    assert_eq!(replica.run_line("token-count"), "2 tokens, 1 revoked");
}

#[test]
fn snapshot_requires_revocations_before_tokens() {
    let mut replica = replica_with_auth_on();
    for line in ["robot a token=t1 as=root", "robot a token=t2 as=root"] {
        replica.run_line(line);
    }
    replica.run_line("revoke-of robot:a once=1 as=root");
    let good: Vec<_> = replica.state.records().collect();
    let place = |records: &[muster_log::Record]| {
        records.iter().position(|it| matches!(it.kind, Some(record::Kind::Revocations(_)))).unwrap()
    };
    let mut late = good.clone();
    let mark = late.remove(place(&good));
    late.push(mark);
    assert!(State::from_records(late).is_err());
    let mut lost = good.clone();
    lost.remove(place(&good));
    assert!(State::from_records(lost).is_err(), "revoked tokens would be valid again");
    let mut idle = good.clone();
    if let Some(record::Kind::Revocations(RevocationRecords { revocations })) =
        &mut idle[place(&good)].kind
    {
        revocations[0].before_index = 0;
    }
    assert!(State::from_records(idle).is_err(), "a revocation without tokens");
}

/// Beyond the limit, one entry revokes and deletes the tokens.
#[test]
fn revocations_beyond_the_limit_succeed() {
    let mut replica = replica_with_auth_on();
    let mut state = replica.state.clone();
    let mut tell = |state: &mut State, line: String| {
        replica.index += 1;
        super::format_reply(&state.apply(&command(&line), replica.index, LogTime::NEVER))
    };
    for n in 0..=limits::SUBJECT_REVOCATIONS_MAX {
        for t in 0..2 {
            tell(&mut state, format!("robot r{n} token=t{n}-{t} as=root"));
        }
        let output = tell(&mut state, format!("revoke-of robot:r{n} once=1 as=root"));
        assert_eq!(output, "removed 2");
    }
    assert_eq!(state.auth().tokens().revoked_len(), limits::SUBJECT_REVOCATIONS_MAX);
    assert_eq!(state.auth().tokens().len(), limits::SUBJECT_REVOCATIONS_MAX + 1);
    assert_eq!(invariants::first_broken(&state), None);
    let loaded = State::from_records(state.records()).unwrap();
    assert_eq!(loaded.digest(), state.digest());
    let mut entries = 0;
    while state.auth().tokens().has_revoked() {
        tell(&mut state, "delete-revoked max=128 as=internal".to_owned());
        entries += 1;
        assert!(entries <= limits::SUBJECT_REVOCATIONS_MAX);
    }
    assert_eq!(state.auth().tokens().len(), 1);
    assert_eq!(invariants::first_broken(&state), None);
}
