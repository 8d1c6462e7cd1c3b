//! The revocation of all grants of a user.

use expect_test::expect;
use muster_log::{TokensRemoved, reply};
use muster_state::{LogTime, State, limits};

use super::{check, check_at_level, prepared_replica};
use crate::command;

const USER_REVOCATION: &str = "
    at=100 code-issue a1 client=app user=a to=u
    code-redeem a1 client=app to=u attempt=1 refresh=9000000
    code-issue a2 client=app user=a to=u
    code-issue b1 client=app user=ab to=u
    code-redeem b1 client=app to=u attempt=1 refresh=9000000
    login-start s
    login-finish s user:a
    at=110 revoke-of user:a as=root
    grants
    refresh a1 with=1 client=app
    code-redeem a2 client=app to=u attempt=1
    user user:a token=t1 login=s
    refresh b1 with=1 client=app user=a
    refresh b1 with=1 client=app user=ab";

#[test]
fn revoking_a_user_ends_codes_refresh_tokens_and_finished_logins() {
    check(
        USER_REVOCATION,
        &expect![[r#"
            done
            granted a generation=1
            done
            done
            granted ab generation=1
            done
            done
            removed 0
            codes=3 refreshes=1 ended=2
            rejected: GRANT_INVALID refresh_token
            rejected: GRANT_INVALID code
            rejected: LOGIN_FAILED
            rejected: GRANT_INVALID refresh_token
            granted ab generation=2
        "#]],
    );
}

#[test]
fn revoking_a_user_keeps_the_grants_below_level_3() {
    check_at_level(
        2,
        USER_REVOCATION,
        &expect![[r#"
            done
            granted a generation=1
            done
            done
            granted ab generation=1
            done
            done
            removed 0
            codes=3 refreshes=2 ended=0
            granted a generation=2
            granted a generation=0
            token of user:a until=1110
            granted a generation=2
            granted ab generation=2
        "#]],
    );
}

#[test]
fn revocation_of_a_user_covers_only_earlier_tokens_and_expires() {
    check(
        "at=100 revoke-of user:a as=root
         revoke-of robot:a as=root
         user user:a token=t1 iat=100
         user user:b token=t2 iat=100
         at=101 user user:a token=t3 iat=101
         code-issue c1 client=app user=a to=u
         code-redeem c1 client=app to=u attempt=1 refresh=100
         refresh c1 with=1 client=app user=a
         at=2592100 grants-delete-expired
         grants
         at=2592101 grants-delete-expired
         grants",
        &expect![[r#"
            removed 0
            removed 0
            rejected: TOKEN_REVOKED
            token of user:b until=1100
            token of user:a until=1101
            done
            granted a generation=1
            granted a generation=2
            done
            codes=0 refreshes=0 ended=1
            done
            codes=0 refreshes=0 ended=0
        "#]],
    );
}

#[test]
fn at_level_3_one_entry_revokes_a_limited_number_of_refresh_tokens() {
    let mut replica = prepared_replica(3);
    let all = limits::DELETED_PER_ENTRY_MAX + 1;
    let mut state = replica.state.clone();
    for number in 0..all {
        let client = format!("c{}", number / limits::REFRESH_TOKENS_PER_USER_MAX);
        for line in [
            format!("client-create {client} name=n secret=s"),
            format!("code-issue g{number} client={client} user=a to=u"),
            format!("code-redeem g{number} client={client} to=u attempt=1 refresh=100"),
        ] {
            // Without the check of all invariants after each command.
            replica.index += 1;
            state.apply(
                &command(&format!("{line} as=internal")),
                replica.index,
                LogTime::from_micros(1),
            );
        }
    }
    // The index of users is not stored.
    replica.state = State::from_records(state.records()).unwrap();
    for (refresh_tokens, more) in [(all - 1, true), (1, false), (0, false)] {
        let refresh_tokens = u64::try_from(refresh_tokens).unwrap();
        let removed = reply::Kind::TokensRemoved(TokensRemoved { number: 0, more, refresh_tokens });
        assert_eq!(replica.apply(&command("revoke-of user:a as=root")).kind, Some(removed));
    }
}
