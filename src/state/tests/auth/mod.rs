//! The activation of auth, and what applies to all requests while it is on.

mod logins;
mod roles;
mod tokens;

use expect_test::{Expect, expect};
use muster_state::State;

use crate::ScriptReplica;
use crate::auth_commands::AUTH_ON;

/// Runs a script with auth on.
fn check(script: &str, expected: &Expect) {
    let mut replica = ScriptReplica::default();
    for line in AUTH_ON.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    let mut output = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        output.push_str(&replica.run_line(line));
        output.push('\n');
    }
    expected.assert_eq(&output);
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
}

#[test]
fn d13_auth_activation_requires_active_enterprise() {
    super::check(
        "auth-on root
         activate code=a expires=100
         auth-on root
         add localhost grpc://localhost:1653 es secret=s
         activate-enterprise localhost/s
         whoami as=root
         auth-on root
         whoami as=root
         binding
         auth-on other
         at=101 auth-on other
         whoami as=root
         whoami as=other
         whoami",
        &expect![[r#"
            rejected: AUTH_NEEDS_ENTERPRISE
            activated until=100
            rejected: AUTH_NEEDS_ENTERPRISE
            done
            done
            rejected: AUTH_NOT_ACTIVATED
            done
            pach:root until=0
            Some({"allClusterUsers": [projectCreator], "internal:auth-server": [clusterAdmin], "pach:root": [clusterAdmin]})
            rejected: AUTH_ALREADY_ACTIVATED
            rejected: AUTH_ALREADY_ACTIVATED
            pach:root until=0
            rejected: TOKEN_UNKNOWN
            rejected: TOKEN_ABSENT
        "#]],
    );
}

#[test]
fn d50_deactivating_auth_deletes_its_state() {
    check(
        "robot r token=t1 as=root
         groups robot:r g as=root
         login-start l as=internal
         auth-config issuer=i client=c as=root
         auth-off as=t1
         auth-off as=root
         whoami as=root
         login l
         add c1 grpc://c1:1650 secret=s
         auth-off as=root
         auth-on loaded
         whoami as=t1
         groups-of robot:r",
        &expect![[r#"
            token of robot:r until=0
            done
            done
            done
            rejected: NOT_AUTHORIZED robot:r needs CLUSTER_AUTH_DEACTIVATE on CLUSTER ""
            done
            rejected: AUTH_NOT_ACTIVATED
            rejected: LOGIN_UNKNOWN
            done
            rejected: AUTH_NOT_ACTIVATED
            done
            rejected: TOKEN_UNKNOWN
            []
        "#]],
    );
}

#[test]
fn expired_license_locks_out_all_but_administrators() {
    check(
        "robot admin token=t1 as=root
         robot member token=t2 as=root
         robot plain token=t3 as=root
         bind robot:admin clusterAdmin as=root
         bind group:admins clusterAdmin as=root
         groups robot:member group:admins as=root
         at=1001 whoami as=root
         whoami as=t1
         whoami as=t2
         whoami as=t3
         user user:a token=t4 as=internal
         heartbeat localhost/s version=1
         activate code=b expires=2000 as=root
         whoami as=t3
         deactivate-enterprise as=root
         whoami as=t3",
        &expect![[r#"
            token of robot:admin until=0
            token of robot:member until=0
            token of robot:plain until=0
            done
            done
            done
            pach:root until=0
            robot:admin until=0
            robot:member until=0
            rejected: GATE_CLOSED robot:plain
            rejected: GATE_CLOSED user:a
            RECORDED license=Some("a")
            activated until=2000
            robot:plain until=0
            done
            rejected: GATE_CLOSED robot:plain
        "#]],
    );
}

#[test]
fn administrators_through_a_group_log_in_after_the_license_has_expired() {
    check(
        "bind group:admins clusterAdmin as=root
         groups user:added group:admins as=root
         user user:former token=t1 claim=group:admins as=internal
         at=1001 user user:claimed token=t2 claim=group:admins as=internal
         user user:added token=t3 claim=group:staff as=internal
         user user:former token=t4 claim=group:staff as=internal",
        &expect![[r#"
            done
            done
            token of user:former until=1000
            token of user:claimed until=2001
            token of user:added until=2001
            rejected: GATE_CLOSED user:former
        "#]],
    );
}

#[test]
fn cached_responses_require_authorization() {
    check(
        "robot a token=t1 as=root
         bind robot:a licenseAdmin as=root
         add c1 grpc://c1:1650 secret=s request=r as=t1
         add c1 grpc://c1:1650 secret=s request=r as=t1
         bind robot:a as=root
         add c1 grpc://c1:1650 secret=s request=r as=t1
         robot b token=t2 request=q as=root
         robot b token=t3 request=q as=root
         whoami as=t3",
        &expect![[r#"
            token of robot:a until=0
            done
            done
            done
            done
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_LICENSE_ADD_CLUSTER on CLUSTER ""
            token of robot:b until=0
            token of robot:b until=0
            robot:b until=0
        "#]],
    );
}
