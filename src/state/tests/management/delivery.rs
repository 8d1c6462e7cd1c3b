//! How policies, groups, the license and new secrets reach the clusters.

use super::check;

#[test]
fn only_administrators_decide_which_policies_a_cluster_gets() {
    check(
        "enroll c1 agent=a as=member => done
         sync c1 => policies []
         policy eu where=region=eu for=group:eu roles=repoReader as=member => rejected: NOT_AUTHORIZED robot:member needs CLUSTER_MODIFY_BINDINGS on CLUSTER \"\"
         policy eu for=pach:root roles=repoReader as=root => rejected: FIELD_INVALID principal: pach:root must be one user:EMAIL, group:NAME, robot:NAME or allClusterUsers
         policy eu for=user:<a@b> roles=repoReader as=root => rejected: FIELD_INVALID principal: user:<a@b> must be one user:EMAIL, group:NAME, robot:NAME or allClusterUsers
         policy eu where=, for=group:eu roles=repoReader as=root => rejected: FIELD_INVALID selector: it has no terms; leave it out to select all clusters
         policy eu for=group:eu roles=fleetViewer as=root => rejected: ROLE_UNKNOWN fleetViewer
         policy eu for=group:eu roles=clusterAdmin project=p as=root => rejected: FIELD_INVALID role: clusterAdmin cannot be bound to a project
         policy eu for=group:eu as=root => rejected: FIELD_EMPTY roles
         policy eu where=region=eu for=group:eu,robot:ci roles=repoReader as=root => done
         heartbeat c1/a every=60 region=eu => RECORDED license=Some(\"a\")
         sync c1 => nothing
         attributes c1 region=eu as=member => rejected: NOT_AUTHORIZED robot:member needs CLUSTER_MODIFY_BINDINGS on CLUSTER \"\"
         enroll c1 agent=a region=eu as=member => rejected: NOT_AUTHORIZED robot:member needs CLUSTER_MODIFY_BINDINGS on CLUSTER \"\"
         attributes c1 region=us as=member => done
         attributes c1 region=eu as=root => done
         sync c1 => policies [eu]
         policy eu where=region for=robot:ci,group:eu,group:eu roles=repoReader as=root => done
         sync c1 => nothing
         policy eu where=region for=group:eu roles=repoReader as=root => done
         sync c1 => policies [eu]
         event => policy eu changed by pach:root
         policy-remove eu as=root => done
         event => policy eu removed by pach:root
         policy-remove eu as=root => rejected: POLICY_UNKNOWN eu
         sync c1 => policies []",
    );
}

#[test]
fn agents_get_only_changes_of_groups_that_the_provider_has_verified() {
    check(
        "enroll c1 agent=a client=one/x as=root => done
         enroll other-provider agent=a as=root => done
         sign-in ann b a => done
         sign-in ann a b => done
         sign-in ann scope=email client=one => done
         sign-in ann admins verified=no => done
         sync c1 => policies []
         sign-in ann c => done
         sign-in ann a => done
         sync c1 => user:ann in group:a
         sync other-provider => policies []
         sign-in ann a c => done
         sync c1 => user:ann in group:a group:c
         sign-in Ann a c admins => done
         sync c1 => nothing
         sign-in Ann c admins => done
         sync c1 => user:Ann in group:admins group:c, user:ann in group:c
         sync c1 => nothing",
    );
}

#[test]
fn a_cluster_gets_only_the_groups_of_users_who_have_signed_in_there() {
    check(
        "enroll c1 agent=a client=one/x as=root => done
         enroll c2 agent=a client=two/x as=root => done
         sync c1 => policies []
         sync c2 => policies []
         sign-in ann a b client=one => done
         sign-in bob a b client=two => done
         sign-in ann a => done
         sign-in bob b => done
         sync c1 => user:ann in group:a
         sync c2 => user:bob in group:b",
    );
}

#[test]
fn clusters_are_listed_until_they_have_fetched_a_new_license() {
    check(
        "enroll c1 agent=a secret=p as=root => done
         enroll c2 agent=a secret=p as=root => done
         add c3 grpc://c3:1650 secret=p as=root => done
         sync c1 => policies []
         sync c2 => policies []
         at=5 activate code=a expires=1000 as=root => activated until=1000
         pending => []
         at=10 activate code=b expires=2000 as=root => activated until=2000
         at=11 heartbeat c1/a c2/a every=60 => RECORDED RECORDED license=Some(\"b\")
         pending => [c1 c2 c3]
         sync c1 => license
         sync c1 => nothing
         pending => [c2 c3]
         heartbeat c2/p c3/p => RECORDED RECORDED license=Some(\"b\")
         pending => []",
    );
}

#[test]
fn both_secrets_are_valid_during_a_rotation() {
    check(
        "enroll c1 agent=a secret=p client=one/x as=root => done
         enroll c2 agent=a client=two/x as=root => done
         at=5 rotation c1 as=root => done
         sync c1 => policies []
         submit c1 agent=a secret=q => rejected: ROTATION_NOT_REQUESTED
         at=10 rotation c1 as=root => done
         at=11 rotation c1 as=root => done
         submit c1 agent=b requested=10 secret=q => rejected: AGENT_UNKNOWN
         submit c1 agent=a requested=10 secret=q client=two/y => rejected: FIELD_INVALID client_id: the client is not linked to this cluster
         submit c1 agent=a requested=10 secret=q client=one/y => done
         at=12 submit c1 agent=a requested=10 secret=q client=one/y => done
         client one => b\"y\" of c1 previous until 31536011
         at=700000 heartbeat c1/p c1/a c1/q c1/p => RECORDED RECORDED RECORDED RECORDED license=Some(\"a\")
         sync c1 => rotate one
         sync c1 => nothing
         event => cluster c1 updated: secrets rotated by agent:c1
         client one => b\"y\" of c1 previous until 700010
         at=700010 heartbeat c1/p => RECORDED license=Some(\"a\")
         at=700011 heartbeat c1/p c1/q => ID_OR_SECRET_INVALID RECORDED license=Some(\"a\")
         submit c1 agent=a requested=10 secret=r => rejected: ROTATION_NOT_REQUESTED",
    );
    check(
        "add c1 grpc://c1:1650 secret=a as=root => done
         enroll c1 agent=a as=root => done
         sync c1 => policies []
         at=10 rotation c1 as=root => done
         submit c1 agent=a requested=10 secret=q => rejected: FIELD_INVALID secret: the agent needs one of its own: enroll the cluster",
    );
}
