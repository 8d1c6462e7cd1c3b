//! Robot tokens and the root token: expiry, revocation and restore.

use expect_test::expect;

use super::check;

#[test]
fn robot_tokens_expire_after_their_ttl() {
    check(
        "at=10 robot a token=t1 ttl=5 as=root
         robot robot:a token=t2 as=root
         at=15 whoami as=t1
         at=16 whoami as=t1
         whoami as=t2
         robots
         robot a token=t2 as=root
         delete-expired as=root
         whoami as=t1
         robots",
        &expect![[r#"
            token of robot:a until=15
            token of robot:a until=0
            robot:a until=15
            rejected: TOKEN_EXPIRED
            robot:a until=0
            robot:a 15000000, robot:a 0
            rejected: TOKEN_TAKEN
            removed 1
            rejected: TOKEN_UNKNOWN
            robot:a 0
        "#]],
    );
}

#[test]
fn d42_invalid_robot_names_and_ttls_are_rejected() {
    check(
        "robot robot: token=t as=root
         robot a:b token=t as=root
         robot robot:robot:a token=t as=root
         robot a token=t ttl=-1 as=root
         robot a token=t",
        &expect![[r#"
            rejected: ROBOT_NAME_EMPTY
            rejected: ROBOT_NAME_HAS_COLON
            rejected: ROBOT_NAME_HAS_COLON
            rejected: TTL_NEGATIVE
            rejected: TOKEN_ABSENT
        "#]],
    );
}

#[test]
fn revoked_tokens_are_rejected() {
    check(
        "robot a token=t1 as=root
         robot a token=t2 as=root
         robot b token=t3 as=root
         revoke t3 as=t1
         revoke t3 as=t1
         whoami as=t3
         revoke t1 as=t1
         add c grpc://c:1650 secret=s as=t1
         revoke-of robot:a as=root
         revoke-of robot:a as=root
         revoke-of pach:root as=root
         revoke-of user:x as=t2
         whoami as=t2",
        &expect![[r#"
            token of robot:a until=0
            token of robot:a until=0
            token of robot:b until=0
            removed 1
            removed 0
            rejected: TOKEN_UNKNOWN
            removed 1
            rejected: TOKEN_UNKNOWN
            removed 1
            removed 0
            rejected: SUBJECT_FIXED pach:root
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
        "#]],
    );
}

#[test]
fn expired_tokens_are_deleted_oldest_first() {
    check(
        "robot a token=t1 ttl=1 as=root
         robot a token=t2 ttl=2 as=root
         robot a token=t3 ttl=3 as=root
         robot a token=t4 as=root
         at=3 delete-expired max=1 as=root
         delete-expired as=internal
         robots
         delete-expired as=t4",
        &expect![[r#"
            token of robot:a until=1
            token of robot:a until=2
            token of robot:a until=3
            token of robot:a until=0
            removed 1 and more
            removed 1
            robot:a 3000000, robot:a 0
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_AUTH_DELETE_EXPIRED_TOKENS on CLUSTER ""
        "#]],
    );
}

#[test]
fn d33_restored_tokens_keep_their_expiry() {
    check(
        "at=50 restore robot:a token=t1 expires=60 as=root
         restore robot:a token=t1 expires=70 as=root
         restore robot:a token=t2 expires=50 as=root
         restore alice token=t2 as=root
         restore user:alice token=t2 as=root
         at=60 whoami as=t1
         at=61 whoami as=t1
         whoami as=t2
         restore robot:b token=root as=root",
        &expect![[r#"
            done
            rejected: TOKEN_TAKEN
            rejected: TOKEN_EXPIRY_PAST
            rejected: PRINCIPAL_WITHOUT_PREFIX alice
            done
            robot:a until=60
            rejected: TOKEN_EXPIRED
            user:alice until=0
            rejected: TOKEN_TAKEN
        "#]],
    );
}

#[test]
fn rotating_the_root_token_revokes_all_others() {
    check(
        "restore pach:root token=second as=root
         robot a token=t1 as=root
         rotate t1 as=root
         rotate new as=root
         whoami as=root
         whoami as=second
         whoami as=new
         rotate new as=new
         rotate x as=t1",
        &expect![[r#"
            done
            token of robot:a until=0
            rejected: TOKEN_TAKEN
            done
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_UNKNOWN
            pach:root until=0
            done
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_AUTH_ROTATE_ROOT_TOKEN on CLUSTER ""
        "#]],
    );
}
