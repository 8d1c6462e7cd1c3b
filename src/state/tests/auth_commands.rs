//! Script commands for auth.

use muster_log::command::Kind;
use muster_log::{
    ActivateAuth, ConfigureAuth, CreateRoleBinding, DeactivateAuth, DeleteExpiredLogins,
    DeleteExpiredTokens, FinishLogin, ForgetRevokedTokens, GroupsClaim, IssueRobotToken,
    IssueUserToken, ModifyMembers, ModifyRoleBinding, OidcConfig, Resource, RestoreToken,
    RevokeToken, RevokeTokensOf, RotateRootToken, SetGroups, StartLogin,
};
use muster_pachyderm::auth_v2::{Permission, ResourceType};
use muster_state::access::AccessRule;
use muster_state::auth::authorization::roles_for;
use muster_state::auth::bindings;
use muster_state::auth::logins::LoginProgress;
use muster_state::{LogTime, secret};

use super::{ScriptLine, ScriptReplica, format_rejection, token_digest};

impl ScriptLine<'_> {
    pub(super) fn auth_command(&self, verb: &str) -> Kind {
        match verb {
            "auth-on" => Kind::ActivateAuth(ActivateAuth {
                root_token_digest: token_digest(&self.word(1)),
                root_token_generated: self.words.contains(&"generated"),
            }),
            "auth-off" => Kind::DeactivateAuth(DeactivateAuth {}),
            "auth-config" => Kind::ConfigureAuth(ConfigureAuth {
                configuration: self.values.contains_key("issuer").then(|| OidcConfig {
                    issuer: self.text("issuer"),
                    client_id: self.text("client"),
                    ..OidcConfig::default()
                }),
            }),
            "robot" => Kind::IssueRobotToken(IssueRobotToken {
                robot: self.word(1),
                token_digest: token_digest(&self.text("token")),
                ttl_seconds: self.values.get("ttl").map_or(0, |ttl| ttl.parse().unwrap()),
            }),
            "user" => Kind::IssueUserToken(IssueUserToken {
                subject: self.word(1),
                token_digest: token_digest(&self.text("token")),
                ttl_seconds: self.number("ttl").unwrap_or(1000),
                login_digest: self.values.get("login").map_or_default(|it| token_digest(it)),
                groups: self.claim(),
                id_token_issued_us: self.number("iat").unwrap_or(0) * 1_000_000,
            }),
            "revoke" => {
                Kind::RevokeToken(RevokeToken { token_digest: token_digest(&self.word(1)) })
            }
            "revoke-of" => Kind::RevokeTokensOf(RevokeTokensOf {
                subject: self.word(1),
                at_once: self.count_or_zero("once"),
            }),
            "delete-revoked" => {
                Kind::ForgetRevokedTokens(ForgetRevokedTokens { max: self.count_or_zero("max") })
            }
            "delete-expired" => {
                Kind::DeleteExpiredTokens(DeleteExpiredTokens { max: self.count_or_zero("max") })
            }
            "restore" => Kind::RestoreToken(RestoreToken {
                subject: self.word(1),
                token_digest: token_digest(&self.text("token")),
                expires_us: self.number("expires").unwrap_or(0) * 1_000_000,
            }),
            "rotate" => Kind::RotateRootToken(RotateRootToken {
                token_digest: token_digest(&self.word(1)),
                at_once: self.count_or_zero("once"),
                configured_digest: self.values.get("file").map_or_default(|it| token_digest(it)),
            }),
            "bind" => Kind::ModifyRoleBinding(ModifyRoleBinding {
                resource: Some(self.resource()),
                principal: self.word(1),
                roles: self.words[2..].iter().map(|&role| role.to_owned()).collect(),
            }),
            "create" => {
                Kind::CreateRoleBinding(CreateRoleBinding { resource: Some(self.resource()) })
            }
            "groups" => Kind::SetGroups(SetGroups {
                principal: self.word(1),
                groups: self.words[2..].iter().map(|&group| group.to_owned()).collect(),
            }),
            "members" => Kind::ModifyMembers(ModifyMembers {
                group: self.word(1),
                add: self.list("add"),
                remove: self.list("remove"),
            }),
            "login-start" => Kind::StartLogin(StartLogin {
                login_digest: token_digest(&self.word(1)),
                nonce_digest: secret::nonce_digest("n").to_vec().into(),
                ttl_seconds: 180,
                address: self.text("address"),
                ..StartLogin::default()
            }),
            "login-finish" => Kind::FinishLogin(FinishLogin {
                login_digest: token_digest(&self.word(1)),
                subject: self.word(2),
                groups: self.claim(),
            }),
            "logins-delete-expired" => Kind::DeleteExpiredLogins(DeleteExpiredLogins {}),
            verb => panic!("unknown script command: {verb}"),
        }
    }

    fn count_or_zero(&self, key: &str) -> u32 {
        self.number(key).map_or(0, |number| u32::try_from(number).unwrap())
    }

    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let text = self.text(key);
        text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect()
    }

    /// `claim=` alone is an empty claim.
    fn claim(&self) -> Option<GroupsClaim> {
        self.values
            .contains_key("claim")
            .then(|| GroupsClaim { groups: self.list("claim"), ..GroupsClaim::default() })
    }

    /// `project=`, `repo=`, `spec=`, `type=NUMBER`, or the cluster.
    fn resource(&self) -> Resource {
        let kinds = [
            ("project", ResourceType::Project),
            ("repo", ResourceType::Repo),
            ("spec", ResourceType::SpecRepo),
        ];
        let named = kinds.iter().find_map(|(key, kind)| Some((kind, self.values.get(key)?)));
        match (named, self.values.get("type")) {
            (Some((kind, name)), _) => {
                Resource { r#type: i32::from(*kind), name: (*name).to_owned() }
            }
            (None, Some(number)) => {
                Resource { r#type: number.parse().unwrap(), name: String::new() }
            }
            (None, None) => Resource { r#type: ResourceType::Cluster.into(), name: String::new() },
        }
    }
}

impl ScriptReplica {
    pub(super) fn read(&self, line: &ScriptLine<'_>) -> Option<String> {
        let now = LogTime::from_micros(self.now * 1_000_000);
        let auth = self.state.auth();
        let name = line.word(1);
        Some(match line.words[0] {
            "whoami" => match self.state.authenticate(Some(&line.caller()), now) {
                Ok(token) => format!("{} until={}", token.subject, token.expires.as_seconds()),
                Err(rejection) => format_rejection(&rejection),
            },
            "require" => {
                let permission = Permission::from_str_name(&name).unwrap();
                match self.state.authorize_caller(
                    Some(&line.caller()),
                    AccessRule::PermissionIfAuthOn(permission),
                    now,
                ) {
                    Ok(principal) => principal.name().to_owned(),
                    Err(rejection) => format_rejection(&rejection),
                }
            }
            "authorize" => {
                let requested: Vec<_> = line.words[2..]
                    .iter()
                    .map(|name| Permission::from_str_name(name).unwrap())
                    .collect();
                match auth.authorize_proto(&name, &requested, &line.resource()) {
                    Ok(it) => format!("granted {:?} missing {:?}", it.satisfied, it.missing),
                    Err(rejection) => format_rejection(&rejection),
                }
            }
            "permissions" => {
                let resource = bindings::Resource::from_proto(&line.resource()).unwrap();
                match auth.effective_permissions(&name, &resource) {
                    Ok(it) => format!("{:?} with {} permissions", it.roles, it.permissions.len()),
                    Err(rejection) => format_rejection(&rejection),
                }
            }
            "binding" => {
                let resource = bindings::Resource::from_proto(&line.resource()).unwrap();
                format!("{:?}", auth.bindings().get(&resource))
            }
            "groups-of" => format!("{:?}", auth.groups().of(&name).collect::<Vec<_>>()),
            "members-of" => format!("{:?}", auth.groups().members(&name).collect::<Vec<_>>()),
            "principals" => format!("{:?}", auth.groups().principals().collect::<Vec<_>>()),
            "robots" => {
                let robots = auth.tokens().by_subject_prefix("robot:");
                let robots =
                    robots.map(|(_, it)| format!("{} {}", it.subject, it.expires.as_micros()));
                robots.collect::<Vec<_>>().join(", ")
            }
            "token-count" => {
                let tokens = auth.tokens();
                format!("{} tokens, {} revoked", tokens.len(), tokens.revoked_len())
            }
            "revocation-list" => format!("{} revoked", auth.tokens().revocation_list_len()),
            "roles-for" => {
                let permission = Permission::from_str_name(&name).unwrap();
                format!("{:?}", roles_for(permission).collect::<Vec<_>>())
            }
            "logins" => format!("{} logins", auth.logins().len()),
            "login" => match auth.logins().find(&secret::token_digest(&name), now) {
                Ok(login) => match &login.progress {
                    LoginProgress::SignedIn { subject, .. } => format!("signed in {subject}"),
                    progress @ (LoginProgress::Started | LoginProgress::Failed) => {
                        format!("{progress:?}")
                    }
                },
                Err(rejection) => format_rejection(&rejection),
            },
            _ => return None,
        })
    }
}

/// Activates license, enterprise and auth; the root token is `root`.
pub(super) const AUTH_ON: &str = "
    activate code=a expires=1000
    add localhost grpc://localhost:1653 es secret=s
    activate-enterprise localhost/s
    auth-on root
";
