//! Turns the lines of scripts into the commands of central management.

use muster_log::command::Kind;
use muster_log::{
    AccessPolicy, ConfirmPolicies, CreateEnrollmentToken, EnrollCluster, EnrolledAttributes,
    EnrollmentToken, Label, LockUser, OidcClient, RemoveAccessPolicy, RequestRotation,
    RevokeEnrollmentToken, SetAccessPolicy, SubmitSecrets, UnlockUser,
};
use muster_state::management::enrollment_tokens::id_of;

use crate::{ScriptLine, digest, token_digest};

impl ScriptLine<'_> {
    pub(crate) fn management_command(&self, verb: &str) -> Option<Kind> {
        let id = self.word(1);
        let items = |key| self.text(key).split_terminator(',').map(str::to_owned).collect();
        Some(match verb {
            "enroll" => Kind::EnrollCluster(EnrollCluster {
                address: format!("grpc://{id}:1650"),
                cluster_deployment_id: self.text("deployment"),
                knows_client_secret: self.values.contains_key("login"),
                by_agent: self.values.contains_key("by-agent"),
                waiting_seconds: self.text("waiting").parse().unwrap_or(0),
                agent_secret_digest: digest(&id, &self.text("agent")),
                secret_digest: self.secret().unwrap_or_default(),
                attributes: Some(self.enrolled_attributes()),
                clients: self.linked_client().into_iter().collect(),
                enrollment_token_digest: (self
                    .values
                    .get("token")
                    .map_or_default(|it| token_digest(it))),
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
                if_version: String::new(),
                policy: Some(AccessPolicy {
                    name: id,
                    selector: self.text("where"),
                    principals: items("for"),
                    roles: items("roles"),
                    project: self.text("project"),
                    end_us: self.number("until").unwrap_or(0) * 1_000_000,
                    is_declared: self.values.contains_key("declared"),
                    ..AccessPolicy::default()
                }),
                keep_newer: self.values.contains_key("keep"),
            }),
            "policy-remove" => Kind::RemoveAccessPolicy(RemoveAccessPolicy {
                name: id,
                keep_newer: self.values.contains_key("keep"),
            }),
            "policies-end" => Kind::EndPolicies(muster_log::EndPolicies {}),
            "policies-confirm" => Kind::ConfirmPolicies(ConfirmPolicies {}),
            "rollback" => Kind::RecordRollback(muster_log::RecordRollback {
                backup: id,
                seen_us: Vec::from_iter(self.number("seen").map(|seconds| seconds * 1_000_000)),
                ..muster_log::RecordRollback::default()
            }),
            "ca" => Kind::AnnounceCa(muster_log::AnnounceCa {
                certificates: self.text("pem"),
                is_public: false,
                finishes: id == "finish",
            }),
            "access" => Kind::SubmitAccess(muster_log::SubmitAccess {
                agent_secret_digest: digest(&id, &self.text("agent")),
                part: Some(muster_log::AccessPart {
                    digest: self.number("digest").unwrap_or(1),
                    index: self.text("part").parse().unwrap_or(0),
                    is_last: !self.values.contains_key("more"),
                    facts: vec![0; self.text("bytes").parse().unwrap_or(0)].into(),
                    cluster: id,
                }),
            }),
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
            _ => return self.access_command(verb),
        })
    }

    fn access_command(&self, verb: &str) -> Option<Kind> {
        let id = self.word(1);
        Some(match verb {
            "access-refresh" => {
                Kind::RefreshAccess(muster_log::RefreshAccess { clusters: vec![id] })
            }
            "access-facts" => Kind::RecordAccessFacts(muster_log::RecordAccessFacts {
                scopes: vec![muster_log::ObservedFacts {
                    begun: vec![muster_log::AccessFact {
                        principal: self.text("for"),
                        ..muster_log::AccessFact::default()
                    }],
                    cluster: id,
                    ended: Vec::new(),
                }],
            }),
            "offboard" => Kind::ChangeOffboarding(muster_log::ChangeOffboarding {
                user: id,
                begun: self.words.contains(&"begins").then(muster_log::Offboarding::default),
                added_entries: self.list("named"),
                removed_entries: self.list("unnamed"),
                ends: self.words.contains(&"ends"),
            }),
            "withdraw" => Kind::WithdrawRoles(muster_log::WithdrawRoles {
                clusters: Vec::new(),
                withdrawal: Some(muster_log::RoleWithdrawal {
                    principal: id,
                    successor: self.text("to"),
                    ..muster_log::RoleWithdrawal::default()
                }),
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
        let id = id.to_owned();
        let secret_sealed = secret.to_owned().into();
        Some(OidcClient { name: id.clone(), id, secret_sealed, ..OidcClient::default() })
    }
}
