//! The state and the rules of a `pachd` 2.0, 2.11 or 2.12, as far as Muster manages it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use bytes::Bytes;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_pachyderm::admin_v2::ClusterInfo;
use muster_pachyderm::auth_v2::{OidcConfig, Resource, ResourceType};
use muster_pachyderm::enterprise_v2::{EnterpriseConfig, LicenseRecord, State};
use muster_pachyderm::versionpb_v2::Version;
use muster_pachyderm::{auth_v2 as auth, enterprise_v2 as enterprise};
use prost::Message;
use tonic::Status;

use super::mock_pachd::{ANONYMOUS, stream};

pub(crate) const ROOT: &str = "pach:root";
const ADMIN: &str = "clusterAdmin";
const EVERYONE: &str = "allClusterUsers";
const PREFIXES: [&str; 6] = ["user", "group", "robot", "pipeline", "pach", "internal"];

const ROLES_OF_2_0: [&str; 12] = [
    ADMIN,
    "repoOwner",
    "repoWriter",
    "repoReader",
    "oidcAppAdmin",
    "idpAdmin",
    "identityAdmin",
    "debugger",
    "robotUser",
    "licenseAdmin",
    "secretAdmin",
    "pachdLogReader",
];
const LATER_ROLES: [&str; 5] =
    ["lokiLogReader", "projectViewer", "projectWriter", "projectOwner", "projectCreator"];

/// The methods that need a permission on the cluster. Here only `clusterAdmin` grants any.
const PERMISSIONS: [(&str, &str); 15] = [
    ("auth_v2.API/ExtractAuthTokens", "CLUSTER_AUTH_EXTRACT_TOKENS"),
    ("auth_v2.API/Deactivate", "CLUSTER_AUTH_DEACTIVATE"),
    ("auth_v2.API/GetConfiguration", "CLUSTER_AUTH_GET_CONFIG"),
    ("auth_v2.API/SetConfiguration", "CLUSTER_AUTH_SET_CONFIG"),
    ("auth_v2.API/GetRobotToken", "CLUSTER_AUTH_GET_ROBOT_TOKEN"),
    ("auth_v2.API/GetUsers", "CLUSTER_AUTH_GET_GROUP_USERS"),
    ("auth_v2.API/GetGroupsForPrincipal", "CLUSTER_AUTH_GET_GROUPS"),
    ("auth_v2.API/SetGroupsForUser", "CLUSTER_AUTH_MODIFY_GROUP_MEMBERS"),
    ("auth_v2.API/RevokeAuthTokensForUser", "CLUSTER_AUTH_REVOKE_USER_TOKENS"),
    ("auth_v2.API/ModifyRoleBinding", "CLUSTER_MODIFY_BINDINGS"),
    ("pfs_v2.API/ActivateAuth", "CLUSTER_AUTH_ACTIVATE"),
    ("pps_v2.API/ActivateAuth", "CLUSTER_AUTH_ACTIVATE"),
    ("enterprise_v2.API/Activate", "CLUSTER_ENTERPRISE_ACTIVATE"),
    ("enterprise_v2.API/Heartbeat", "CLUSTER_ENTERPRISE_HEARTBEAT"),
    ("enterprise_v2.API/Deactivate", "CLUSTER_ENTERPRISE_DEACTIVATE"),
];

/// The roles of each principal.
pub(crate) type Binding = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct PachdState {
    /// 0, 11 or 12.
    pub(crate) minor: u32,
    pub(crate) deployment_id: String,
    pub(crate) registration: Option<EnterpriseConfig>,
    pub(crate) license: Option<LicenseRecord>,
    pub(crate) heartbeat_failed: bool,
    /// The subject of each token.
    pub(crate) tokens: BTreeMap<String, String>,
    /// By project, or by `PROJECT/REPO`; the empty name is the cluster, whose binding exists while auth is active.
    pub(crate) bindings: BTreeMap<String, Binding>,
    /// The groups of everyone who has signed in, with their prefixes.
    pub(crate) members: BTreeMap<String, BTreeSet<String>>,
    /// pachd's second table, with the members of each group. See `set_groups` for its defect.
    groups: BTreeMap<String, BTreeSet<String>>,
    pub(crate) config: OidcConfig,
    issued_tokens: u64,
}

pub(super) fn decode<M: Message + Default>(message: &[u8]) -> M {
    M::decode(message).unwrap()
}

fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}

fn check_subject(subject: &str) -> Result<(), Status> {
    match subject.split_once(':') {
        None if subject == EVERYONE => Ok(()),
        None => Err(Status::unknown("subject has no prefix, must be of the form <type>:<name>")),
        Some((prefix, _)) if PREFIXES.contains(&prefix) => Ok(()),
        Some((prefix, _)) => {
            Err(Status::unknown(format!("subject has unrecognized prefix: {prefix}:")))
        }
    }
}

impl PachdState {
    pub(crate) fn new(minor: u32, deployment_id: &str) -> PachdState {
        PachdState { minor, deployment_id: deployment_id.to_owned(), ..PachdState::default() }
    }

    pub(crate) fn is_auth_active(&self) -> bool {
        self.bindings.contains_key("")
    }

    pub(crate) fn enterprise_state(&self) -> State {
        let Some(license) = &self.license else {
            return if self.heartbeat_failed { State::HeartbeatFailed } else { State::None };
        };
        let expires = SystemTime::try_from(license.expires.unwrap_or_default()).unwrap();
        let expires = expires.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_micros();
        if u128::from(SystemClock.now().0) > expires { State::Expired } else { State::Active }
    }

    fn is_licensed(&self) -> bool {
        self.minor >= 12 || self.enterprise_state() == State::Active
    }

    /// Sorted. An empty `project` is the cluster.
    pub(crate) fn roles(&self, project: &str, principal: &str) -> Vec<String> {
        let roles = self.bindings.get(project).and_then(|binding| binding.get(principal));
        roles.into_iter().flatten().cloned().collect()
    }

    /// A change by an administrator of the cluster.
    pub(crate) fn set_roles(&mut self, project: &str, principal: &str, roles: &[&str]) {
        let binding = self.bindings.get_mut(project).unwrap();
        if roles.is_empty() {
            binding.remove(principal);
        } else {
            binding.insert(principal.to_owned(), names(roles));
        }
    }

    pub(crate) fn create_project(&mut self, name: &str) {
        self.bindings.entry(name.to_owned()).or_default();
        self.set_roles(name, ROOT, &["projectOwner"]);
    }

    pub(crate) fn issue_token(&mut self, subject: &str) -> String {
        self.issued_tokens += 1;
        let token = format!("token-{}-of-{}", self.issued_tokens, self.deployment_id);
        self.tokens.insert(token.clone(), subject.to_owned());
        token
    }

    /// A login with a valid ID token, for which pachd does not ask the issuer.
    pub(crate) fn sign_in(&mut self, email: &str, groups: &[&str]) -> String {
        let subject = format!("user:{email}");
        let groups = groups.iter().map(|group| format!("group:{group}")).collect();
        self.set_groups(&subject, groups);
        self.issue_token(&subject)
    }

    /// The projects on which the subject or one of its groups has a role.
    pub(crate) fn projects_of(&self, subject: &str) -> BTreeSet<String> {
        let groups = self.members.get(subject).into_iter().flatten().map(String::as_str);
        let principals: Vec<&str> = groups.chain([subject]).collect();
        let bindings = self.bindings.iter().filter(|(name, _)| !name.is_empty());
        let allowed =
            bindings.filter(|(_, binding)| principals.iter().any(|it| binding.contains_key(*it)));
        allowed.map(|(name, _)| name.clone()).collect()
    }

    /// Goes back to an earlier state of the database. Later tokens still differ from all earlier ones.
    pub(crate) fn restore(&mut self, backup: PachdState) {
        *self = PachdState { issued_tokens: self.issued_tokens, ..backup };
    }

    fn is_admin(&self, subject: &str) -> bool {
        let groups = self.members.get(subject).into_iter().flatten().map(String::as_str);
        let mut principals = groups.chain([subject, EVERYONE]);
        principals.any(|principal| self.roles("", principal).iter().any(|role| role == ADMIN))
    }

    fn check_active(&self) -> Result<(), Status> {
        let not_active = || Status::unimplemented("the auth service is not activated");
        self.is_auth_active().then_some(()).ok_or_else(not_active)
    }

    fn subject(&self, token: &str) -> Result<String, Status> {
        self.check_active()?;
        if token == ANONYMOUS {
            return Err(Status::unauthenticated("no authentication token (try logging in)"));
        }
        let bad_token = "provided auth token is corrupted or has expired (try logging in again)";
        let subject = self.tokens.get(token).ok_or_else(|| Status::unauthenticated(bad_token))?;
        if !self.is_licensed() && !self.is_admin(subject) {
            return Err(Status::unknown("Pachyderm Enterprise is not active in this cluster"));
        }
        Ok(subject.clone())
    }

    /// The checks before a method runs.
    pub(super) fn check_access(&self, path: &str, token: &str) -> Result<(), Status> {
        let is_enterprise = path.starts_with("enterprise_v2.");
        if is_enterprise && self.minor >= 12 {
            return Err(Status::unimplemented("unknown service enterprise_v2.API"));
        }
        let Some((_, permission)) = PERMISSIONS.iter().find(|(method, _)| *method == path) else {
            return Ok(());
        };
        if is_enterprise && !self.is_auth_active() {
            return Ok(());
        }
        let subject = self.subject(token)?;
        self.is_admin(&subject).then_some(()).ok_or_else(|| {
            Status::permission_denied(format!(
                "{subject} is not authorized to perform this operation - needs permissions \
                 [{permission}] on CLUSTER"
            ))
        })
    }

    pub(crate) fn version(&self) -> Version {
        Version { major: 2, minor: self.minor, micro: 6, ..Version::default() }
    }

    /// Runs a method that needs no other server.
    pub(crate) fn call(&mut self, path: &str, token: &str, body: &[u8]) -> Result<Bytes, Status> {
        self.check_access(path, token)?;
        match path {
            "versionpb_v2.API/GetVersion" => Ok(encode(&self.version())),
            "admin_v2.API/InspectCluster" => Ok(encode(&ClusterInfo {
                id: format!("id-of-{}", self.deployment_id),
                deployment_id: self.deployment_id.clone(),
                warnings_ok: self.minor > 0,
                ..ClusterInfo::default()
            })),
            "enterprise_v2.API/GetState" => Ok(encode(&enterprise::GetStateResponse {
                state: self.enterprise_state().into(),
                info: self.license.as_ref().map(|it| enterprise::TokenInfo { expires: it.expires }),
                activation_code: String::new(),
            })),
            "enterprise_v2.API/Deactivate" => {
                (self.registration, self.license, self.heartbeat_failed) = (None, None, false);
                Ok(Bytes::new())
            }
            "pfs_v2.API/ActivateAuth" => {
                if self.minor > 0 && !self.bindings.contains_key("default") {
                    self.bindings.insert("default".to_owned(), Binding::new());
                    self.set_roles("default", EVERYONE, &["projectWriter"]);
                }
                Ok(Bytes::new())
            }
            "pfs_v2.API/ListProject" | "pfs_v2.API/ListRepo" => Ok(self.list(path)),
            "pps_v2.API/ActivateAuth" | "pfs_v2.API/CreateFileSet" => Ok(Bytes::new()),
            "auth_v2.API/GetOIDCLogin" => {
                if self.config.issuer.is_empty() {
                    return Err(Status::unknown("OIDC ID provider configuration not found"));
                }
                Ok(Bytes::new())
            }
            _ => self.call_auth(path, token, body),
        }
    }

    fn call_auth(&mut self, path: &str, token: &str, body: &[u8]) -> Result<Bytes, Status> {
        Ok(match path.trim_start_matches("auth_v2.API/") {
            "Activate" => encode(&self.activate(decode(body))?),
            "Deactivate" => {
                self.tokens.clear();
                self.bindings.clear();
                self.members.clear();
                self.config = OidcConfig::default();
                Bytes::new()
            }
            "WhoAmI" => {
                encode(&auth::WhoAmIResponse { username: self.subject(token)?, expiration: None })
            }
            "Authorize" => {
                let (request, principal) =
                    (decode::<auth::AuthorizeRequest>(body), self.subject(token)?);
                let authorized = request.permissions.is_empty() || self.is_admin(&principal);
                encode(&auth::AuthorizeResponse { authorized, principal, ..Default::default() })
            }
            "GetConfiguration" => {
                encode(&auth::GetConfigurationResponse { configuration: Some(self.config.clone()) })
            }
            "SetConfiguration" => {
                let config = decode::<auth::SetConfigurationRequest>(body).configuration;
                if config.as_ref().is_some_and(|config| config.client_id.is_empty()) {
                    let text = "OIDC configuration must have a non-empty client_id";
                    return Err(Status::unknown(text));
                }
                self.config = config.unwrap_or_default();
                Bytes::new()
            }
            "GetRobotToken" => {
                let request: auth::GetRobotTokenRequest = decode(body);
                let name = request.robot.strip_prefix("robot:").unwrap_or(&request.robot);
                if name.contains(':') {
                    return Err(Status::unknown("robot names cannot contain colons (':')"));
                }
                let token = self.issue_token(&format!("robot:{name}"));
                encode(&auth::GetRobotTokenResponse { token })
            }
            "GetRoleBinding" => {
                self.subject(token)?;
                encode(
                    &self.binding(&decode::<auth::GetRoleBindingRequest>(body).resource.unwrap()),
                )
            }
            "ModifyRoleBinding" => encode(&self.modify_binding(decode(body))?),
            "GetUsers" => encode(&self.users(&decode::<auth::GetUsersRequest>(body).group)?),
            "ExtractAuthTokens" => {
                let robots = self.tokens.iter().filter(|(_, owner)| owner.starts_with("robot:"));
                let info = |(token, owner): (&String, &String)| auth::TokenInfo {
                    subject: owner.clone(),
                    expiration: None,
                    hashed_token: format!("hash-of-{token}"),
                };
                encode(&auth::ExtractAuthTokensResponse { tokens: robots.map(info).collect() })
            }
            "GetGroupsForPrincipal" => {
                let request: auth::GetGroupsForPrincipalRequest = decode(body);
                let groups = self.members.get(&request.principal).into_iter().flatten();
                encode(&auth::GetGroupsResponse { groups: groups.cloned().collect() })
            }
            "SetGroupsForUser" => {
                let request: auth::SetGroupsForUserRequest = decode(body);
                check_subject(&request.username)?;
                self.set_groups(&request.username, request.groups.into_iter().collect());
                Bytes::new()
            }
            "RevokeAuthTokensForUser" => encode(&self.revoke(&decode(body))?),
            _ => return Err(Status::unimplemented(format!("unknown method {path}"))),
        })
    }

    fn activate(
        &mut self,
        request: auth::ActivateRequest,
    ) -> Result<auth::ActivateResponse, Status> {
        if !self.is_licensed() {
            return Err(Status::unknown("Pachyderm Enterprise is not active in this cluster"));
        }
        if self.is_auth_active() {
            return Err(Status::unimplemented("the auth service is already activated"));
        }
        self.bindings.insert(String::new(), Binding::new());
        self.set_roles("", ROOT, &[ADMIN]);
        if self.minor > 0 {
            self.set_roles("", "internal:auth-server", &[ADMIN]);
            self.set_roles("", EVERYONE, &["projectCreator"]);
        }
        let pach_token =
            if request.root_token.is_empty() { self.issue_token(ROOT) } else { request.root_token };
        self.tokens.insert(pach_token.clone(), ROOT.to_owned());
        Ok(auth::ActivateResponse { pach_token })
    }

    /// pachd reuses one variable for all groups, so a new group inherits the members of the group that was
    /// written before it.
    fn set_groups(&mut self, user: &str, groups: BTreeSet<String>) {
        let earlier = self.members.get(user).cloned().unwrap_or_default();
        let mut reused = BTreeSet::new();
        for group in earlier.difference(&groups).chain(&groups) {
            let members = self.groups.entry(group.clone()).or_insert_with(|| reused.clone());
            if groups.contains(group) {
                members.insert(user.to_owned());
            } else {
                members.remove(user);
            }
            reused.clone_from(members);
        }
        self.members.insert(user.to_owned(), groups);
    }

    fn users(&self, group: &str) -> Result<auth::GetUsersResponse, Status> {
        if group.is_empty() {
            return Ok(auth::GetUsersResponse {
                usernames: self.members.keys().cloned().collect(),
            });
        }
        let members = self.groups.get(group);
        let members =
            members.ok_or_else(|| Status::not_found(format!("groups {group} not found")))?;
        Ok(auth::GetUsersResponse { usernames: members.iter().cloned().collect() })
    }

    /// The messages of `ListProject` or `ListRepo`.
    fn list(&self, path: &str) -> Bytes {
        let field = |number: u32, content: &[u8]| {
            let mut encoded = Vec::new();
            prost::encoding::bytes::encode(number, &content.to_vec(), &mut encoded);
            encoded
        };
        let info = |name: &String| match (name.split_once('/'), path.ends_with("ListRepo")) {
            (Some((project, repo)), true) => {
                let project = field(3, &field(1, project.as_bytes()));
                Some(field(1, &[field(1, repo.as_bytes()), project].concat()))
            }
            (None, false) if !name.is_empty() => Some(field(1, &field(1, name.as_bytes()))),
            _ => None,
        };
        stream(self.bindings.keys().filter_map(info))
    }

    /// A project that does not exist has an empty binding.
    fn binding(&self, resource: &Resource) -> auth::GetRoleBindingResponse {
        let entries = self.bindings.get(&resource.name).into_iter().flatten();
        let entries = entries.map(|(principal, roles)| {
            let roles = roles.iter().map(|role| (role.clone(), true)).collect();
            (principal.clone(), auth::Roles { roles })
        });
        auth::GetRoleBindingResponse {
            binding: Some(auth::RoleBinding { entries: entries.collect() }),
        }
    }

    /// Does not check whether a role is meant for this type of resource, nor whether an
    /// administrator remains.
    fn modify_binding(&mut self, request: auth::ModifyRoleBindingRequest) -> Result<(), Status> {
        let resource = request.resource.unwrap();
        check_subject(&request.principal)?;
        if request.principal.starts_with("pach:") && resource.r#type() == ResourceType::Cluster {
            return Err(Status::unknown("cannot modify cluster role bindings for pach: users"));
        }
        if resource.r#type() == ResourceType::Project && self.minor == 0 {
            return Err(Status::unknown("unknown resource type 4"));
        }
        let roles: Vec<&str> = request.roles.iter().map(String::as_str).collect();
        let exists =
            |role| ROLES_OF_2_0.contains(role) || self.minor > 0 && LATER_ROLES.contains(role);
        if let Some(role) = roles.iter().find(|&role| !exists(role)) {
            return Err(Status::unknown(format!("unknown role {role:?}")));
        }
        if !self.bindings.contains_key(&resource.name) {
            let text = format!("no role binding exists for PROJECT {}", resource.name);
            return Err(Status::unknown(text));
        }
        self.set_roles(&resource.name, &request.principal, &roles);
        Ok(())
    }

    /// Names are compared with their case.
    fn revoke(
        &mut self,
        request: &auth::RevokeAuthTokensForUserRequest,
    ) -> Result<auth::RevokeAuthTokensForUserResponse, Status> {
        if request.username.starts_with("pach:") {
            return Err(Status::unknown("cannot revoke tokens for pach: users"));
        }
        let before = self.tokens.len();
        self.tokens.retain(|_, subject| *subject != request.username);
        let number = if self.minor > 0 { before - self.tokens.len() } else { 0 };
        Ok(auth::RevokeAuthTokensForUserResponse { number: number.try_into().unwrap() })
    }
}
