use expect_test::{Expect, expect};
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Caller, Command, Internal, Record, StartLogin, record};
use muster_state::{LogTime, State, secret};

use super::ScriptReplica;
use super::auth_commands::AUTH_ON;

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

#[test]
fn role_bindings_apply_immediately() {
    check(
        "robot a token=t1 as=root
         add c1 grpc://c1:1650 secret=s as=t1
         bind robot:a licenseAdmin robotUser robotUser as=root
         add c1 grpc://c1:1650 secret=s as=t1
         binding
         bind robot:a repoReader as=t1
         bind robot:a as=root
         bind robot:a as=root
         delete c1 as=t1
         delete c1 as=root",
        &expect![[r#"
            token of robot:a until=0
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_LICENSE_ADD_CLUSTER on CLUSTER ""
            done
            done
            Some({"allClusterUsers": [projectCreator], "internal:auth-server": [clusterAdmin], "pach:root": [clusterAdmin], "robot:a": [licenseAdmin, robotUser]})
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_MODIFY_BINDINGS on CLUSTER ""
            done
            done
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_LICENSE_DELETE_CLUSTER on CLUSTER ""
            done
        "#]],
    );
}

#[test]
fn d31_d32_role_binding_checks_have_a_fixed_order() {
    check(
        "robot a token=t1 as=root
         bind alice nobody
         bind alice nobody as=t1
         bind x:alice nobody as=t1
         bind pach:root nobody as=t1
         bind internal:auth-server as=root
         bind user:a nobody type=3 as=root
         bind user:a nobody type=0 as=root
         bind user:a nobody as=t1
         bind user:a nobody as=root
         bind user:a clusterAdmin project=p as=root
         bind user:a projectOwner project=p as=root
         bind user:a projectOwner project=p as=t1
         bind user:a repoOwner repo=p as=root
         bind allClusterUsers repoReader as=root
         bind allClusterUsers as=root
         binding",
        &expect![[r#"
            token of robot:a until=0
            rejected: TOKEN_ABSENT
            rejected: PRINCIPAL_WITHOUT_PREFIX alice
            rejected: PRINCIPAL_PREFIX_UNKNOWN x:
            rejected: PRINCIPAL_FIXED pach:
            rejected: PRINCIPAL_FIXED internal:
            rejected: RESOURCE_TYPE_UNKNOWN on SPEC_REPO ""
            rejected: RESOURCE_TYPE_UNKNOWN
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_MODIFY_BINDINGS on CLUSTER ""
            rejected: ROLE_UNKNOWN nobody
            rejected: ROLE_NOT_BINDABLE clusterAdmin on PROJECT ""
            rejected: ROLE_BINDING_ABSENT on PROJECT "p"
            rejected: ROLE_BINDING_ABSENT on PROJECT "p"
            rejected: RESOURCE_NAME_INVALID
            done
            done
            Some({"internal:auth-server": [clusterAdmin], "pach:root": [clusterAdmin]})
        "#]],
    );
}

#[test]
fn permissions_are_inherited_from_cluster_and_project() {
    check(
        "create project=p as=root
         create project=p as=internal
         create repo=p/r as=internal
         bind user:a projectWriter project=p as=root
         bind user:a repoReader repo=p/r as=root
         bind user:b projectOwner project=p as=root
         bind user:c repoWriter as=root
         authorize user:a REPO_READ REPO_WRITE PROJECT_CREATE_REPO repo=p/r
         authorize user:b REPO_WRITE repo=p/r
         authorize user:c REPO_WRITE repo=p/other
         authorize user:c REPO_DELETE repo=p/other
         authorize user:x REPO_READ CLUSTER_DEBUG_DUMP spec=p/r
         authorize user:x REPO_READ spec=p/other
         authorize user:x REPO_READ repo=pr
         authorize user:x
         authorize user:x PROJECT_CREATE
         authorize pach:root REPO_READ CLUSTER_DEBUG_DUMP repo=p/r
         permissions user:a repo=p/r
         permissions user:b repo=p/r
         permissions user:c
         permissions user:x repo=p/other
         permissions pach:root
         roles-for REPO_WRITE",
        &expect![[r#"
            rejected: INTERNAL_ONLY
            done
            done
            done
            done
            done
            done
            granted [RepoRead, ProjectCreateRepo] missing [RepoWrite]
            granted [RepoWrite] missing []
            granted [RepoWrite] missing []
            rejected: ROLE_BINDING_ABSENT on REPO "p/other"
            granted [RepoRead] missing [ClusterDebugDump]
            granted [RepoRead] missing []
            rejected: RESOURCE_NAME_INVALID
            granted [] missing []
            granted [ProjectCreate] missing []
            granted [ClusterDebugDump, RepoRead] missing []
            [repoReader] with 9 permissions
            [projectOwner] with 21 permissions
            [projectCreator] with 1 permissions
            rejected: ROLE_BINDING_ABSENT on REPO "p/other"
            [clusterAdmin, projectCreator] with 71 permissions
            [clusterAdmin, projectOwner, repoOwner, repoWriter]
        "#]],
    );
}

#[test]
fn d30_new_principals_have_only_their_own_groups() {
    check(
        "groups robot:a one as=root
         members two add=robot:a,robot:b as=root
         groups-of robot:b
         members two remove=robot:a,robot:c as=root
         groups-of robot:c
         groups robot:d one three as=root
         members-of one
         members-of three",
        &expect![[r#"
            done
            done
            ["two"]
            done
            []
            done
            ["robot:a", "robot:d"]
            ["robot:d"]
        "#]],
    );
}

#[test]
fn d40_d41_group_members_have_the_roles_of_the_group() {
    check(
        "robot a token=t1 as=root
         bind group:ops debugger as=root
         groups robot:a group:ops plain as=root
         require CLUSTER_DEBUG_DUMP as=t1
         members group:ops add=user:b,user:c remove=user:c as=root
         members-of group:ops
         groups-of user:b
         groups-of user:c
         groups-of robot:a
         groups user:d plain as=root
         members-of plain
         groups robot:a as=root
         require CLUSTER_DEBUG_DUMP as=t1
         members-of nobody
         principals
         groups alice x as=root
         members g add=user:a,bob as=root
         groups user:a x as=t1",
        &expect![[r#"
            token of robot:a until=0
            done
            done
            robot:a
            done
            ["robot:a", "user:b"]
            ["group:ops"]
            []
            ["group:ops", "plain"]
            done
            ["robot:a", "user:d"]
            done
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_DEBUG_DUMP on CLUSTER ""
            []
            ["robot:a", "user:b", "user:c", "user:d"]
            rejected: PRINCIPAL_WITHOUT_PREFIX alice
            rejected: PRINCIPAL_WITHOUT_PREFIX bob
            rejected: NOT_AUTHORIZED robot:a needs CLUSTER_AUTH_MODIFY_GROUP_MEMBERS on CLUSTER ""
        "#]],
    );
}

#[test]
fn d43_login_replaces_only_groups_from_claims() {
    check(
        "groups user:a by-hand both as=root
         user user:a token=t1 claim=group:one,both as=internal
         groups-of user:a
         user user:a token=t2 as=internal
         groups-of user:a
         user user:a token=t3 claim= as=internal
         groups-of user:a
         whoami as=t3
         user user: token=t4 as=internal
         user robot:a token=t4 as=internal
         user user:a token=t4 as=root",
        &expect![[r#"
            done
            token of user:a until=1000
            ["both", "by-hand", "group:one"]
            token of user:a until=1000
            ["both", "by-hand", "group:one"]
            token of user:a until=1000
            ["both", "by-hand"]
            user:a until=1000
            rejected: PRINCIPAL_PREFIX_UNKNOWN user:
            rejected: PRINCIPAL_PREFIX_UNKNOWN robot:a
            rejected: INTERNAL_ONLY
        "#]],
    );
}

#[test]
fn nonces_are_stored_as_digests() {
    let mut replica = ScriptReplica::default();
    let start = StartLogin {
        login_digest: super::token_digest("state-1"),
        nonce: "planted-nonce".to_owned(),
        ttl_seconds: 180,
        ..StartLogin::default()
    };
    let caller = Caller { who: Some(Who::Internal(Internal::AuthServer.into())) };
    let command =
        Command { caller: Some(caller), kind: Some(Kind::StartLogin(start)), ..Command::default() };
    replica.state.apply(&command, 100, LogTime(1_000_000));
    let records: Vec<Record> = replica.state.records().collect();
    let bytes: Vec<u8> = records.iter().flat_map(prost::Message::encode_to_vec).collect();
    assert!(!bytes.windows(13).any(|part| part == b"planted-nonce"));
    let digest = secret::token_digest("state-1");
    let loaded = State::from_records(records.clone()).unwrap();
    for state in [&replica.state, &loaded] {
        let login = state.auth().logins().find(&digest, LogTime(1_000_000)).unwrap();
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
