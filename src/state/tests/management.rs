//! Enrollment, policies, locks, groups, the license and rotations. Each line of a script has its
//! result after `=>`.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::command::Kind;
use muster_log::{
    AccessPolicy, ConfigureIdentity, ConfirmPolicies, CreateEnrollmentToken, EnrollCluster,
    EnrolledAttributes, EnrollmentToken, IdentityConfig, Label, LockUser, OidcClient, RecordSyncs,
    RemoveAccessPolicy, RequestRotation, RevokeEnrollmentToken, SetAccessPolicy, SubmitSecrets,
    UnlockUser,
};
use muster_state::management::enrollment_tokens::id_of;
use muster_state::management::reports::ClientSecret;
use muster_state::monitoring::sentences::event_sentence;
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level};
use muster_types::v1::{ClusterObservation, SyncReport, SyncRequest, SyncResponse, SyncRevisions};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::auth_commands::AUTH_ON;
use super::{ScriptLine, ScriptReplica, command, digest, format_reply, token_digest};

impl ScriptLine<'_> {
    pub(super) fn management_command(&self, verb: &str) -> Option<Kind> {
        let id = self.word(1);
        let items = |key| self.text(key).split_terminator(',').map(str::to_owned).collect();
        Some(match verb {
            "enroll" => Kind::EnrollCluster(EnrollCluster {
                address: format!("grpc://{id}:1650"),
                cluster_deployment_id: self.text("deployment"),
                knows_client_secret: self.values.contains_key("login"),
                waiting_seconds: self.text("waiting").parse().unwrap_or(0),
                agent_secret_digest: digest(&id, &self.text("agent")),
                secret_digest: self.secret().unwrap_or_default(),
                attributes: Some(self.enrolled_attributes()),
                clients: self.linked_client().into_iter().collect(),
                enrollment_token_digest: (self.values.get("token").map(|it| token_digest(it)))
                    .unwrap_or_default(),
                id,
                ..EnrollCluster::default()
            }),
            "invite" => Kind::CreateEnrollmentToken(CreateEnrollmentToken {
                token: Some(EnrollmentToken {
                    digest: token_digest(&id),
                    cluster: self.text("for"),
                    is_reusable: self.text("uses") == "any",
                    attributes: Some(self.enrolled_attributes()),
                    max_uses: self.text("uses").parse().unwrap_or(1),
                    ..EnrollmentToken::default()
                }),
                seconds: self.number("ttl").unwrap_or(100),
            }),
            "uninvite" => {
                Kind::RevokeEnrollmentToken(RevokeEnrollmentToken { id: id_of(&token_digest(&id)) })
            }
            "policy" => Kind::SetAccessPolicy(SetAccessPolicy {
                policy: Some(AccessPolicy {
                    name: id,
                    selector: self.text("where"),
                    principals: items("for"),
                    roles: items("roles"),
                    project: self.text("project"),
                    ..AccessPolicy::default()
                }),
                keep_newer: self.values.contains_key("keep"),
            }),
            "policy-remove" => Kind::RemoveAccessPolicy(RemoveAccessPolicy {
                name: id,
                keep_newer: self.values.contains_key("keep"),
            }),
            "policies-confirm" => Kind::ConfirmPolicies(ConfirmPolicies {}),
            "user-lock" => Kind::LockUser(LockUser { user: id, reason: String::new() }),
            "user-release" => Kind::ReleaseFromLock(muster_log::ReleaseFromLock {
                user: id,
                account: self.text("account"),
            }),
            "accounts-forget" => {
                Kind::ForgetAccounts(muster_log::ForgetAccounts { connector_id: id })
            }
            "user-unlock" => Kind::UnlockUser(UnlockUser { user: id }),
            "rotation" => Kind::RequestRotation(RequestRotation { clusters: vec![id] }),
            "submit" => Kind::SubmitSecrets(SubmitSecrets {
                agent_secret_digest: digest(&id, &self.text("agent")),
                rotation: self.number("requested").unwrap_or(0) * 1_000_000,
                secret_digest: self.secret().unwrap_or_default(),
                client_id: self.linked_client().unwrap_or_default().id,
                client_secret_sealed: self.linked_client().unwrap_or_default().secret_sealed,
                id,
            }),
            _ => return None,
        })
    }

    fn enrolled_attributes(&self) -> EnrolledAttributes {
        let team = self.values.get("team").map(|it| (*it).to_owned());
        let labels = team.map(|value| Label { key: "team".to_owned(), value });
        let labels = labels.into_iter().collect();
        EnrolledAttributes { region: self.text("region"), tier: self.text("tier"), labels }
    }

    /// `client=ID/SECRET`
    fn linked_client(&self) -> Option<OidcClient> {
        let (id, secret) = self.values.get("client")?.split_once('/')?;
        let (id, secret_sealed) = (id.to_owned(), secret.to_owned().into());
        Some(OidcClient { name: id.clone(), id, secret_sealed, ..OidcClient::default() })
    }
}

/// A replica with auth, the connector `ldap`, the client `app` and the token `member` of a
/// `licenseAdmin`, and agents with the secret `a`.
pub(super) struct World {
    pub(super) replica: ScriptReplica,
    received: BTreeMap<String, SyncRevisions>,
    /// What the agents report as locked.
    locked_users: Vec<String>,
    /// None for agents of an earlier release.
    pub(super) observation: Option<ClusterObservation>,
}

impl World {
    pub(super) fn at_level(level: u32) -> World {
        let mut replica = ScriptReplica::at_level(level);
        let prepared = "connector-create ldap name=n config=c as=root
                        client-create app name=n secret=s peers=console as=root
                        robot member token=member as=root
                        bind robot:member licenseAdmin as=root";
        replica.now = 1;
        for line in AUTH_ON.lines().chain(prepared.lines()).filter(|it| !it.trim().is_empty()) {
            assert!(!replica.run_line(line).starts_with("rejected"), "{line}");
        }
        World { replica, received: BTreeMap::new(), locked_users: Vec::new(), observation: None }
    }

    /// The call of an agent that has applied all that it has received.
    fn sync(&mut self, id: &str) -> SyncResponse {
        let received = self.received.get(id).copied().unwrap_or_default();
        let SyncRevisions { policies, locks, license, rotation, .. } = received;
        let request = SyncRequest {
            id: id.to_owned(),
            secret: "a".to_owned(),
            received: Some(received),
            report: Some(SyncReport {
                policies,
                locks,
                license,
                rotation,
                locked_users: self.locked_users.clone(),
                observation: self.observation.clone(),
                ..SyncReport::default()
            }),
            wait: None,
        };
        let now = LogTime(self.replica.now * 1_000_000);
        if let Some(record) = self.replica.state.sync_record(&request, ClientSecret::Unknown, now) {
            let mut entry = command("confirm-restore as=internal");
            entry.kind = Some(Kind::RecordSyncs(RecordSyncs { records: vec![record] }));
            assert_eq!(format_reply(&self.replica.apply(&entry)), "done");
            assert_eq!(
                self.replica.state.sync_record(&request, ClientSecret::Unknown, now),
                None,
                "stored once"
            );
        }
        self.replica.state.sync_response(id, &received, LogTime::NEVER).unwrap()
    }

    fn news(&mut self, id: &str) -> String {
        let response = self.sync(id);
        let revisions = response.revisions.unwrap();
        let before = self.received.insert(id.to_owned(), revisions).unwrap_or_default();
        let policies = response.policies.map(|it| {
            let names: Vec<String> = it.policies.into_iter().map(|it| it.name).collect();
            format!("policies [{}]", names.join(" "))
        });
        let locks = response.locks.iter().map(|it| {
            let verb = if it.unlocked { "unlock" } else { "lock" };
            let until = it.id_tokens_expire_at.unwrap().seconds;
            format!("{verb} {} [{}] until {until}", it.user, it.spellings.join(" "))
        });
        let groups =
            response.groups.iter().map(|it| format!("{} in {}", it.user, it.groups.join(" ")));
        let rotation = response.rotation.map(|it| format!("rotate {}", it.clients.join(" ")));
        let flags =
            [("license", revisions.license != before.license), ("newer", response.has_newer_state)];
        let flags = flags.into_iter().filter(|it| it.1).map(|it| it.0.to_owned());
        let all = policies.into_iter().chain(locks).chain(groups).chain(rotation).chain(flags);
        all.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| "nothing".to_owned())
    }

    pub(super) fn run_line(&mut self, text: &str) -> String {
        let line = ScriptLine::parse(text);
        self.replica.now = line.number("at").unwrap_or(self.replica.now);
        let state = &self.replica.state;
        match line.words[0] {
            "sync" => self.news(line.words[1]),
            "pending" => {
                let clusters = state.fleet().iter();
                let pending =
                    clusters.filter(|(id, it)| state.management().is_license_pending(id, it));
                format!("[{}]", pending.map(|(id, _)| id).collect::<Vec<_>>().join(" "))
            }
            "lost-locks" => format!("{:?}", state.management().lost_locks()),
            "agent" => {
                let secret = cluster_secret_digest(line.words[1], line.words[2]);
                let checked = state.authenticate_agent(line.words[1], &secret);
                checked.map_or_else(|no| format!("{:?}", no.kind()), |_| "accepted".to_owned())
            }
            "history" => {
                let cluster = state.fleet().get(line.words[1]).unwrap();
                let heartbeats = state.fleet().monitoring().heartbeats(cluster, state.time());
                format!("{:?}", heartbeats.into_iter().map(|it| it.1).collect::<Vec<_>>())
            }
            // The newest event.
            "event" => {
                let event = state.fleet().monitoring().events().after(0).next_back().unwrap();
                format!("{} by {}", event_sentence(event), event.principal)
            }
            "client" => {
                let client = state.identity().clients().get(line.words[1]).unwrap();
                let (secret, until) =
                    (&client.secret_sealed, client.previous_secret_until_us / 1_000_000);
                let cluster = state.management().clusters().of_client(&client.id);
                format!("{secret:?} of {} previous until {until}", cluster.unwrap_or("none"))
            }
            // A login at the provider, with the groups after the address.
            "sign-in" => {
                let (code, user) = (self.replica.index, line.words[1]);
                let mut login =
                    command(&format!("code-issue {code} client=app user={user} as=internal"));
                let Some(Kind::IssueCode(it)) = &mut login.kind else { unreachable!() };
                let grant = it.grant.as_mut().unwrap();
                grant.scopes.push(line.values.get("scope").map_or("groups", |it| it).to_owned());
                let person = grant.person.as_mut().unwrap();
                person.groups = line.words[2..].iter().map(|it| (*it).to_owned()).collect();
                person.claimed_us = self.replica.now * 1_000_000;
                person.email_verified = !line.values.contains_key("verified");
                format_reply(&self.replica.apply(&login))
            }
            _ => self.replica.run_line(text),
        }
    }

    /// Also continues each line from a snapshot, and checks that a rejection changes nothing.
    pub(super) fn check(&mut self, script: &str) {
        for line in script.lines() {
            let (line, expected) = line.trim().split_once(" => ").unwrap();
            let content = |state: &State| {
                let clients: Vec<_> = state.identity().clients().iter().cloned().collect();
                (management_records(state), state.fleet().len(), clients)
            };
            let before = content(&self.replica.state);
            assert_eq!(self.run_line(line), expected, "{line}");
            assert!(
                !expected.starts_with("rejected") || content(&self.replica.state) == before,
                "{line}"
            );
            let loaded = State::from_records(self.replica.state.records()).unwrap();
            assert_eq!(loaded.digest(), self.replica.state.digest(), "{line}");
            self.replica.state = loaded;
        }
    }
}

fn check(script: &str) {
    World::at_level(level::NEWEST).check(script);
}

fn management_records(state: &State) -> Vec<muster_log::record::Kind> {
    let kinds = state.records().filter_map(|record| record.kind);
    kinds.filter(|kind| matches!(kind, muster_log::record::Kind::Management(_))).collect()
}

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
fn agents_get_only_changes_of_groups_that_the_provider_has_verified() {
    check(
        "enroll c1 agent=a client=one/x as=root => done
         enroll other-provider agent=a as=root => done
         sign-in ann b a => done
         sign-in ann a b => done
         sign-in ann scope=email => done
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

#[test]
fn agents_keep_policies_that_a_restore_has_lost_until_an_operator_decides() {
    let mut world = World::at_level(level::NEWEST);
    world.check(
        "enroll c1 agent=a tier=x as=root => done
         enroll c2 agent=a as=root => done
         policy old for=group:a roles=repoReader as=root => done
         sync c2 => policies [old]",
    );
    let backup = world.replica.state.clone();
    world.check(
        "at=10 policy new where=tier for=group:b roles=repoReader as=root => done
         sync c1 => policies [new old]",
    );
    world.replica.state = backup.clone();
    world.check("at=20 restore-state => restored at=30");
    assert_eq!(world.replica.state.content_digest(), backup.content_digest());
    world.check(
        "sync c1 => newer
         sync c2 => nothing
         submit lost agent=a => rejected: QUARANTINED
         user-lock user:a as=root => locked again=false tokens=0 refreshes=0 sessions=0 known=false
         sync c1 => lock user:a [] until 86430, newer
         sync c2 => lock user:a [] until 86430
         sync c2 => nothing
         at=40 confirm-restore as=root => done
         sync c1 => lock user:a [] until 86440, newer
         policies-confirm as=root => done
         sync c1 => policies [old]",
    );
}

#[test]
fn an_agent_without_a_record_does_not_get_a_policy_that_was_removed_after_the_backup() {
    let mut world = World::at_level(level::NEWEST);
    world.check(
        "enroll c1 agent=a as=root => done
         policy old for=group:a roles=clusterAdmin as=root => done",
    );
    let backup = world.replica.state.clone();
    world.check("at=10 policy-remove old as=root => done\nsync c1 => policies []");
    world.replica.state = backup;
    world.check("at=20 restore-state => restored at=30\nsync c1 => newer");
    world.received.clear();
    world.check(
        "sync c1 => newer
         sync c1 => newer
         policies-confirm as=root => done
         sync c1 => policies [old]",
    );
}

#[test]
fn locks_that_a_restore_has_lost_are_listed_until_an_operator_decides() {
    let mut world = World::at_level(level::NEWEST);
    let locked = "locked again=false tokens=0 refreshes=0 sessions=0 known=false";
    world.locked_users = ["user:c", "user:b", "user:a", "pach:root"].map(str::to_owned).into();
    world.check(&format!(
        "enroll c1 agent=a as=root => done
         user-lock user:a as=root => {locked}"
    ));
    let backup = world.replica.state.clone();
    world.check(&format!(
        "at=10 user-lock user:b as=root => {locked}
         user-lock user:c as=root => {locked}
         sync c1 => policies [], lock user:a [] until 86401, lock user:b [] until 86410, lock user:c [] until 86410
         lost-locks => {{}}"
    ));
    world.replica.state = backup;
    world.check(&format!(
        "at=20 restore-state => restored at=30
         sync c1 => newer
         lost-locks => {{\"user:b\", \"user:c\"}}
         user-lock user:b as=root => {locked}
         lost-locks => {{\"user:c\"}}
         sync c1 => lock user:b [] until 86430, newer"
    ));
    let undecided = world.replica.state.clone();
    world.check("user-unlock user:C as=root => done\nsync c1 => unlock user:c [] until 30, newer");
    for deletion in ["delete c1", "remove-all"] {
        for (decision, reply) in [("user-lock", locked), ("user-unlock", "done")] {
            world.replica.state = undecided.clone();
            world.check(&format!(
                "{deletion} as=root => done
                 lost-locks => {{\"user:c\"}}
                 {decision} user:C as=root => {reply}
                 lost-locks => {{}}"
            ));
        }
    }
    world.replica.state = undecided;
    world.locked_users.clear();
    world.check(
        "policies-confirm as=root => done
         sync c1 => nothing
         lost-locks => {\"user:c\"}
         user-unlock user:c as=root => done
         lost-locks => {}",
    );
}

#[test]
fn from_level_4_agents_can_keep_newer_policies_during_changes() {
    for level in [3, 4] {
        for change in ["policy-remove p", "policy r for=group:c roles=repoReader"] {
            let mut world = World::at_level(level);
            world.check(
                "enroll c1 agent=a as=root => done
                 policy p for=group:a roles=repoReader as=root => done",
            );
            let backup = world.replica.state.clone();
            world.check("at=10 policy q for=group:b roles=repoReader as=root => done");
            world.news("c1");
            world.replica.state = backup;
            world.check(&format!(
                "at=20 restore-state => restored at=30
                 {change} keep=yes as=root => done"
            ));
            assert_eq!(world.news("c1").starts_with("policies"), level == 3, "{change}");
            world.check("policies-confirm as=root => done");
            assert_eq!(world.news("c1").starts_with("policies"), level == 4, "{change}");
        }
    }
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

#[test]
fn older_replicas_in_the_group_prevent_all_management() {
    let mut world = World::at_level(2);
    for line in [
        "enroll c1 agent=a",
        "invite t",
        "uninvite t",
        "policy p for=group:a roles=repoReader",
        "policy-remove p",
        "policies-confirm",
        "user-lock user:a",
        "user-unlock user:a",
        "rotation c1",
        "submit c1 agent=a",
    ] {
        world.check(&format!("{line} as=root => rejected: COMMAND_INCOMPLETE feature level 3"));
    }
    world.check(
        "sign-in ann a => done
         activate code=b expires=2000 as=root => activated until=2000
         restore-state => restored at=11",
    );
    assert_eq!(management_records(&world.replica.state), []);
}

/// What an agent knows: whether each user is locked, and whose tokens it must still revoke.
#[derive(Default)]
struct ModelAgent {
    locked: BTreeMap<String, bool>,
    owed: BTreeSet<String>,
}

impl ModelAgent {
    fn receive(&mut self, world: &mut World, id: &str) {
        let response = world.sync(id);
        world.received.insert(id.to_owned(), response.revisions.unwrap());
        for lock in response.locks {
            self.owed.remove(&lock.user);
            self.locked.insert(lock.user, !lock.unlocked);
        }
    }
}

/// With lost responses, repeated commands, unlocks, snapshots, restores and agents that lose their
/// record: each agent learns of each lock, and no cluster counts as confirmed before that.
#[test]
fn a_lock_is_never_lost() {
    for seed in 0..30 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = World::at_level(level::NEWEST);
        let mut agents = BTreeMap::from(["c1", "c2", "c3"].map(|id| (id, ModelAgent::default())));
        for id in agents.keys() {
            world.check(&format!("enroll {id} agent=a as=root => done"));
        }
        let mut backup = world.replica.state.clone();
        for step in 0..150 {
            world.replica.now = world.replica.state.time().0 / 1_000_000 + rng.random_range(0..2);
            let user = format!("user:u{}", rng.random_range(0..4));
            let (id, agent) = agents.iter_mut().nth(rng.random_range(0..3)).unwrap();
            let revision = world.replica.state.management().locks().revision();
            match rng.random_range(0..20) {
                0..4 => {
                    world.run_line(&format!("user-lock {user} request=r{} as=root", step / 4));
                    if world.replica.state.management().locks().revision() != revision {
                        for agent in agents.values_mut() {
                            agent.owed.insert(user.clone());
                        }
                    }
                }
                4..6 => drop(world.run_line(&format!("user-unlock {user} as=root"))),
                6..8 => drop(world.sync(id)),
                8 => drop(world.received.remove(*id)),
                9 => backup = world.replica.state.clone(),
                10 => {
                    // A lock from after the backup stays with the agents that have got it.
                    world.replica.state = backup.clone();
                    world.run_line("restore-state");
                    world.run_line("confirm-restore as=root");
                    let locks = world.replica.state.management().locks();
                    let locked = locks.iter_after("").filter(|it| !it.is_unlocked);
                    let locked: BTreeSet<String> = locked.map(|it| it.user.clone()).collect();
                    for agent in agents.values_mut() {
                        agent.owed.clone_from(&locked);
                    }
                }
                11 => {
                    world.replica.state =
                        State::from_records(world.replica.state.records()).unwrap();
                }
                12 => drop(world.run_line(&format!("user {user} token=t{step} as=internal"))),
                _ => {
                    agent.receive(&mut world, id);
                    assert!(agent.owed.is_empty(), "seed {seed}, step {step}: {:?}", agent.owed);
                }
            }
            let management = world.replica.state.management();
            for lock in management.locks().iter_after("") {
                for (id, agent) in &agents {
                    let report = management.clusters().report(id);
                    if report.is_some_and(|it| it.locks >= lock.revision) {
                        let is_known = lock.is_unlocked || agent.locked[&lock.user];
                        assert!(
                            is_known && !agent.owed.contains(&lock.user),
                            "seed {seed}, step {step}"
                        );
                    }
                }
            }
        }
    }
}
