//! What a lock ends and blocks, and what agents learn of it.

use muster_log::command::Kind;
use muster_log::{ConfigureIdentity, IdentityConfig};
use muster_state::level;

use super::{World, check};
use crate::{command, format_reply};

#[test]
fn a_lock_ends_and_blocks_every_login_in_every_spelling() {
    check(
        "enroll c1 agent=a as=root => done
         at=10 user user:Ann token=t1 as=internal => token of user:Ann until=1010
         user user:bob token=t2 as=internal => token of user:bob until=1010
         code-issue a client=app user=ANN session=s until=100 as=internal => done
         code-redeem a client=app attempt=1 refresh=1000 as=internal => granted ANN generation=1
         code-issue b client=app user=ANN as=internal => done
         login-start l as=internal => done
         user-lock user:ann as=member => rejected: NOT_AUTHORIZED robot:member needs CLUSTER_AUTH_REVOKE_USER_TOKENS on CLUSTER \"\"
         user-lock pach:root as=root => rejected: FIELD_INVALID user: it must be an e-mail address, or user:EMAIL
         at=20 user-lock user:ann as=root => locked again=false tokens=1 refreshes=1 sessions=1 known=true
         event => user:ann locked by pach:root
         sync c1 => policies [], lock user:ann [user:ANN user:Ann] until 86420
         revoke x as=t1 => rejected: TOKEN_UNKNOWN
         revoke x as=t2 => removed 0
         at=30 user user:aNN token=t3 as=internal => rejected: USER_LOCKED
         restore user:aNN token=t4 as=root => rejected: USER_LOCKED
         login-finish l user:aNN as=internal => rejected: USER_LOCKED
         code-issue c client=app user=aNN as=internal => rejected: USER_LOCKED
         code-redeem b client=app attempt=1 as=internal => rejected: GRANT_INVALID code
         refresh a client=app with=1 as=internal => rejected: GRANT_INVALID refresh_token
         user-lock user:ann as=root => locked again=true tokens=0 refreshes=0 sessions=0 known=true
         user-unlock user:ANN as=root => done
         event => user:ann unlocked by pach:root
         sync c1 => unlock user:ann [user:ANN user:Ann] until 86420
         revoke x as=t1 => rejected: TOKEN_UNKNOWN
         at=40 user user:aNN token=t3 iat=15 as=internal => rejected: TOKEN_REVOKED
         user user:aNN token=t3 iat=35 as=internal => token of user:aNN until=1040
         code-issue c client=app user=ANN as=internal => done
         user-lock user:a@b,c@d as=root => rejected: FIELD_INVALID user: it must be one e-mail address, without a name
         user user:a@b,c@d token=t5 as=internal => token of user:a@b,c@d until=1040
         user-lock user:a@b,c@d as=root => locked again=false tokens=1 refreshes=0 sessions=0 known=true
         user-lock user:typo as=root => locked again=false tokens=0 refreshes=0 sessions=0 known=false",
    );
}

#[test]
fn a_lock_outlasts_id_tokens_from_before_a_shorter_lifetime() {
    let mut world = World::at_level(level::NEWEST);
    for (at, expiry) in [(10, "2h"), (20, "1m")] {
        let mut entry = command("confirm-restore as=root");
        let config = Some(IdentityConfig { id_token_expiry: expiry.to_owned(), ..<_>::default() });
        entry.kind = Some(Kind::ConfigureIdentity(ConfigureIdentity { config }));
        world.replica.now = at;
        assert_eq!(format_reply(&world.replica.apply(&entry)), "done");
    }
    world.check(
        "enroll c1 agent=a as=root => done
         user-lock user:a as=root => locked again=false tokens=0 refreshes=0 sessions=0 known=false
         at=8000 user-lock user:b as=root => locked again=false tokens=0 refreshes=0 sessions=0 known=false
         sync c1 => policies [], lock user:a [] until 7220, lock user:b [] until 8060",
    );
}

#[test]
fn an_unlock_without_a_lock_reaches_the_agents_only_at_level_4_and_revokes_nothing() {
    for level in [4, level::NEWEST] {
        let mut world = World::at_level(level);
        world.check(
            "enroll c1 agent=a as=root => done
             user-unlock user:a as=root => done",
        );
        let response = world.sync("c1");
        assert!(response.locks.is_empty(), "{response:?}");
        assert_eq!(response.unlocks.contains_key("user:a"), level == 4);
    }
}
