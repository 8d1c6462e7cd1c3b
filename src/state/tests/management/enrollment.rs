//! Who may enroll a cluster, and what an enrollment may change.

use super::check;

#[test]
fn an_enrollment_is_atomic_and_takes_over_no_client() {
    check(
        "enroll c1 agent=a secret=p client=one/x => rejected: TOKEN_ABSENT
         enroll c1 agent=a client=one/x as=member => rejected: NOT_AUTHORIZED robot:member needs CLUSTER_IDENTITY_CREATE_OIDC_CLIENT needs CLUSTER_IDENTITY_UPDATE_OIDC_CLIENT needs CLUSTER_LICENSE_UPDATE_CLUSTER on CLUSTER \"\"
         enroll c1 agent=a secret=p client=app/guessed as=root => rejected: CLIENT_TAKEN app
         enroll localhost agent=a as=root => rejected: FIELD_INVALID id: it is that of an enterprise server
         enroll c1 agent=a secret=p client=one/x as=root => done
         enroll c1 agent=a secret=p client=one/x as=root => done
         heartbeat c1/a c1/p c1/x => RECORDED RECORDED ID_OR_SECRET_INVALID license=Some(\"a\")
         enroll c2 agent=a client=one/x as=root => rejected: CLIENT_TAKEN one
         enroll c2 agent=a client=app/s as=root => done
         client app => b\"s\" of c2 previous until 0
         enroll c1 agent=b client=one/y as=root => done
         heartbeat c1/a c1/b c1/p => ID_OR_SECRET_INVALID RECORDED RECORDED license=Some(\"a\")
         client one => b\"y\" of c1 previous until 3601
         delete c2 as=root => done
         client app => b\"s\" of none previous until 0
         auth-config issuer=http://i client=app as=root => done
         enroll c3 agent=a client=app/s as=root => rejected: CLIENT_TAKEN app
         client-delete one as=root => done
         client-create one name=n secret=z as=root => created with b\"z\"
         client one => b\"z\" of c1 previous until 0
         client-delete one as=root => done
         invite t as=root => done
         enroll c3 agent=a client=one/y token=t => rejected: CLIENT_TAKEN one
         enroll c3 agent=a client=one/y as=root => done
         client one => b\"y\" of c3 previous until 0",
    );
}

#[test]
fn an_enrollment_token_is_limited_in_time_uses_clusters_and_attributes() {
    check(
        "invite t as=member => rejected: NOT_AUTHORIZED robot:member needs CLUSTER_MODIFY_BINDINGS on CLUSTER \"\"
         invite t ttl=604801 as=root => rejected: FIELD_INVALID ttl: it must be at least 1 second and at most 7 days
         add old grpc://old:1650 secret=p as=root => done
         policy data where=team=data for=group:data roles=repoReader as=root => done
         policy test where=tier=test for=group:test roles=repoReader as=root => done
         invite t tier=test uses=2 as=root => done
         add c1 grpc://c1:1650 secret=p as=t => rejected: TOKEN_UNKNOWN
         enroll c1 agent=a token=other as=root => rejected: ENROLLMENT_TOKEN_INVALID
         enroll old agent=a token=t => rejected: ENROLLMENT_ID_DENIED
         enroll c1 agent=a tier=production token=t => rejected: ENROLLMENT_ATTRIBUTES_DENIED
         enroll c1 agent=a team=data token=t => rejected: ENROLLMENT_ATTRIBUTES_DENIED
         enroll c1 agent=a client=app/s token=t => rejected: CLIENT_TAKEN app
         enroll c1 agent=a client=console/x token=t => rejected: CLIENT_TAKEN console
         enroll c1 agent=a team=web client=one/x token=t => done
         sync c1 => policies [test]
         enroll c1 agent=b token=t => rejected: ENROLLMENT_ID_DENIED
         enroll c2 agent=a token=t => done
         enroll c3 agent=a token=t => rejected: ENROLLMENT_TOKEN_INVALID
         enroll c1 agent=a client=one/x token=t => done
         at=102 enroll c1 agent=a token=t => rejected: ENROLLMENT_TOKEN_INVALID
         invite u for=old as=root => done
         enroll c3 agent=a token=u => rejected: ENROLLMENT_ID_DENIED
         enroll old agent=a client=app/s token=u => done
         uninvite u as=root => done
         uninvite u as=root => rejected: ENROLLMENT_TOKEN_UNKNOWN
         enroll old agent=a token=u => rejected: ENROLLMENT_TOKEN_INVALID",
    );
}

#[test]
fn a_license_administrator_cannot_take_the_place_of_an_agent() {
    let denied =
        "rejected: NOT_AUTHORIZED robot:member needs CLUSTER_MODIFY_BINDINGS on CLUSTER \"\"";
    check(&format!(
        "add c1 grpc://c1:1650 secret=p as=member => done
         update c1 secret=b agent as=member => done
         agent c1 b => AgentUnknown
         enroll c1 agent=b as=member => {denied}
         enroll c1 agent=a secret=guess as=member => {denied}
         enroll c1 agent=a secret=p as=member => done
         sync c1 => policies []
         event => cluster c1 updated: managed by its agent by agent:c1
         enroll c1 agent=a as=member => done
         enroll c1 agent=b as=member => {denied}
         update c1 secret=a agent as=member => done
         update c1 secret=b agent as=member => {denied}
         delete c1 as=member => {denied}
         update c1 secret=q as=member => done
         agent c1 q => AgentUnknown
         agent c1 a => accepted
         invite t for=c1 as=root => done
         enroll c1 agent=b token=t => done
         agent c1 a => AgentUnknown
         update c1 secret=c agent as=root => done
         agent c1 c => accepted
         add c2 grpc://c2:1650 secret=p as=member => done
         update c2 secret=q as=member => done
         enroll c2 agent=a secret=q as=member => {denied}
         delete c2 as=member => done"
    ));
}

#[test]
fn a_token_neither_undoes_nor_inherits_attributes() {
    check(
        "policy p where=tier=test for=group:a roles=repoOwner as=root => done
         invite t tier=test as=root => done
         enroll c1 agent=a token=t => done
         sync c1 => policies [p]
         enroll c1 agent=a tier=production as=root => done
         invite u for=c1 tier=test as=root => done
         enroll c1 agent=a token=u => done
         attributes c1 tier=production as=root => done
         enroll c1 agent=a tier=test token=u => done
         sync c1 => policies []
         enroll c2 agent=a tier=test as=root => done
         delete c2 as=root => done
         invite v as=root => done
         delete localhost as=root => done
         enroll localhost agent=a token=v => rejected: FIELD_INVALID id: it is that of an enterprise server
         enroll c2 agent=a token=v => done
         sync c2 => policies []",
    );
}

#[test]
fn a_new_agent_has_missed_no_heartbeats_before_its_start() {
    check(
        "configure-monitoring as=internal => done
         evaluate as=internal => done
         enroll c1 agent=a secret=p as=root => done
         heartbeat c1/p => RECORDED license=Some(\"a\")
         at=13 heartbeat c1/a every=5 => RECORDED license=Some(\"a\")
         history c1 => [Received]
         at=23 heartbeat c1/a every=5 => RECORDED license=Some(\"a\")
         history c1 => [Received, Missed, Received]",
    );
}

#[test]
fn only_an_administrator_announces_a_ca_and_only_an_announced_one_is_finished() {
    check(
        "ca announce pem=new as=member => rejected: NOT_AUTHORIZED robot:member needs CLUSTER_MODIFY_BINDINGS on CLUSTER \"\"
         ca finish as=root => rejected: FIELD_INVALID finish: no CA is announced
         ca announce pem=new as=root => done
         ca cancel as=root => done
         ca finish as=root => rejected: FIELD_INVALID finish: no CA is announced
         ca announce pem=new as=root => done
         ca finish as=root => done",
    );
}
