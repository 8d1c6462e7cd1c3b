//! Role bindings, their inheritance, and groups.

use expect_test::expect;

use super::check;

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
