//! Authentication and authorization: tokens, role bindings, groups and logins. Auth is on while the
//! cluster has a role binding.

pub mod authorization;
pub mod bindings;
pub mod groups;
pub mod logins;
pub mod principal;
mod records;
mod revocation_list;
pub mod roles;
mod subject_revocations;
pub mod tokens;
mod unfinished_logins;
pub(super) mod unused_root_token;

use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::{
    ActivateAuth, ConfigureAuth, CreateRoleBinding, DeactivateAuth, DeleteExpiredTokens,
    ForgetRevokedTokens, GroupsClaim, IssueRobotToken, IssueUserToken, LicenseState,
    ModifyRoleBinding, OidcConfig, Rejection, RejectionKind, RestoreToken, RevokeToken,
    RevokeTokensOf, RotateRootToken, TokenIssued, TokensRemoved, reply,
};
use muster_pachyderm::auth_v2::{Permission as P, ResourceType};

use self::bindings::{Bindings, Resource};
use self::groups::GroupMemberships;
use self::logins::{LoginProgress, OidcLogins};
use self::principal::Principal;
use self::tokens::AuthTokens;
use self::unused_root_token::UnusedRoot;
use crate::access::AccessRule;
use crate::access::AccessRule::{Internal, Open, Permission, Token};
use crate::command::{DONE, ReplicatedCommand, without_credentials};
use crate::identity::end_access::Scope;
use crate::level::Feature;
use crate::names::check_principal_visible;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{State, limits, rejection, secret};

#[derive(Clone, Debug, Default)]
pub struct AuthState {
    pub(super) bindings: Bindings,
    pub(super) tokens: AuthTokens,
    pub(crate) groups: GroupMemberships,
    pub(super) logins: OidcLogins,
    pub(super) configuration: Option<Arc<OidcConfig>>,
    pub(super) unused_root: Option<UnusedRoot>,
}

impl AuthState {
    /// Whether auth is on: the cluster has a role binding.
    pub fn is_on(&self) -> bool {
        self.bindings.get(&Resource::Cluster).is_some()
    }

    pub fn bindings(&self) -> &Bindings {
        &self.bindings
    }

    pub fn tokens(&self) -> &AuthTokens {
        &self.tokens
    }

    pub fn groups(&self) -> &GroupMemberships {
        &self.groups
    }

    pub fn logins(&self) -> &OidcLogins {
        &self.logins
    }

    /// The OIDC configuration; without one, users cannot log in.
    pub fn configuration(&self) -> Option<&OidcConfig> {
        self.configuration.as_deref()
    }

    /// Deletes all tokens except root's, and all pending logins. Users must log in again.
    pub(super) fn delete_sessions(&mut self) {
        self.tokens.delete_all_except(principal::ROOT);
        self.delete_logins();
    }

    pub(super) fn delete_logins(&mut self) {
        self.logins = OidcLogins::default();
        self.unused_root = None;
    }

    fn require_on(&self) -> Result<(), Rejection> {
        if self.is_on() { Ok(()) } else { Err(rejection::new(RejectionKind::AuthNotActivated)) }
    }
}

/// Can be repeated until the root token is used. Checks first whether auth is on already, so that a
/// server with an expired license can start (D-13) and all callers get the same response (D-39).
impl ReplicatedCommand for ActivateAuth {
    /// There are no tokens before auth is on.
    const ACCESS: AccessRule = Open;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("auth".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let repeats = state.has(Feature::RepeatedActivations);
        let enterprise_state = state.enterprise.state(state.time);
        let at = state.entry();
        let auth = &mut state.auth;
        if auth.is_on() {
            return auth.repeat_activation(at, self).map(|()| DONE);
        }
        if enterprise_state != LicenseState::Active {
            return Err(Rejection {
                license_state: enterprise_state.into(),
                ..rejection::new(RejectionKind::AuthNeedsEnterprise)
            });
        }
        let digest = secret::read("root_token_digest", &self.root_token_digest)?;

        let cluster = Resource::Cluster;
        auth.bindings.create(cluster.clone());
        auth.bindings.set(&cluster, principal::ROOT, vec![&roles::CLUSTER_ADMIN]);
        auth.bindings.set(&cluster, principal::AUTH_SERVER, vec![&roles::CLUSTER_ADMIN]);
        auth.bindings.set(&cluster, principal::ALL_CLUSTER_USERS, vec![&roles::PROJECT_CREATOR]);
        if !mutant!(ActivateHalf) {
            auth.tokens.insert(digest, principal::ROOT, LogTime::NEVER, at.index);
        }
        auth.unused_root =
            (repeats && self.root_token_generated).then(|| UnusedRoot::new(digest, at.time));
        Ok(DONE)
    }
}

/// Turns auth off and deletes its state, including pending logins (D-50).
impl ReplicatedCommand for DeactivateAuth {
    const ACCESS: AccessRule = Permission(P::ClusterAuthDeactivate);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("auth".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        state.auth = AuthState::default();
        Ok(DONE)
    }
}

impl ReplicatedCommand for ConfigureAuth {
    const ACCESS: AccessRule = Permission(P::ClusterAuthSetConfig);

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("auth configuration".to_owned())
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        self.configuration.as_ref().map(|it| {
            format!("issuer {}, client {}", without_credentials(&it.issuer), it.client_id)
        })
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.auth.configuration() != after.auth.configuration()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let auth = &mut state.auth;
        let configuration = self.configuration.as_ref();
        if let Some(it) = configuration {
            limits::check_text("issuer", &it.issuer, limits::TEXT_BYTES_MAX)?;
            limits::check_text("client_id", &it.client_id, limits::TEXT_BYTES_MAX)?;
            limits::check_text("redirect_uri", &it.redirect_uri, limits::TEXT_BYTES_MAX)?;
            let host = &it.user_accessible_issuer_host;
            limits::check_text("user_accessible_issuer_host", host, limits::TEXT_BYTES_MAX)?;
            if it.client_secret_sealed.len() > limits::ENCRYPTED_BYTES_MAX {
                return Err(rejection::with_subject(
                    RejectionKind::FieldTooLong,
                    "client_secret_sealed",
                ));
            }
            if it.scopes.len() > limits::SCOPES_MAX {
                return Err(rejection::too_many("scopes", limits::SCOPES_MAX));
            }
            for scope in &it.scopes {
                limits::check_text("scopes", scope, limits::PRINCIPAL_BYTES_MAX)?;
            }
        }

        auth.configuration = configuration.cloned().map(Arc::new);
        Ok(DONE)
    }
}

/// Issues a token for a robot. The robot need not exist.
impl ReplicatedCommand for IssueRobotToken {
    const ACCESS: AccessRule = Permission(P::ClusterAuthGetRobotToken);

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", robot_principal(self)))
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        check_principal_visible(state, "robot", &robot_principal(self))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let at = state.entry();
        let auth = &mut state.auth;
        auth.require_on()?;
        let name = robot_name(self);
        if name.is_empty() {
            return Err(rejection::new(RejectionKind::RobotNameEmpty));
        }
        if name.contains(':') {
            return Err(rejection::new(RejectionKind::RobotNameHasColon));
        }
        let subject = robot_principal(self);
        principal::check(&subject)?;
        let ttl = u64::try_from(self.ttl_seconds)
            .map_err(|_| rejection::new(RejectionKind::TtlNegative))?;
        let digest = secret::read("token_digest", &self.token_digest)?;
        auth.tokens.check_new(&digest)?;

        let expires = if ttl == 0 { LogTime::NEVER } else { at.time.plus_seconds(ttl) };
        auth.tokens.insert(digest, &subject, expires, at.index);
        Ok(reply::Kind::TokenIssued(TokenIssued { expires_us: expires.0, subject }))
    }
}

/// Issues a token for a user whom the server has authenticated. Each login gives one token (D-34).
impl ReplicatedCommand for IssueUserToken {
    const ACCESS: AccessRule = Internal;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", self.subject))
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        Some(self.subject.clone())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let enterprise_state = state.enterprise.state(state.time);
        let at = state.entry();
        let orders_claims = state.has(Feature::RevokedGrants);
        let has_accounts = state.has(Feature::Accounts);
        let auth = &mut state.auth;
        auth.require_on()?;
        principal::check(&self.subject)?;
        if self.subject == principal::USER_PREFIX
            || !self.subject.starts_with(principal::USER_PREFIX)
        {
            return Err(rejection::with_subject(
                RejectionKind::PrincipalPrefixUnknown,
                &self.subject,
            ));
        }
        let issued = LogTime(self.id_token_issued_us);
        let locks = state.management.locks();
        locks.require_unlocked(&self.subject)?;
        let is_revoked = state.identity.revoked_grants().covers(&self.subject, issued)
            || locks.covers(&self.subject, issued);
        if issued.0 > 0 && is_revoked {
            return Err(rejection::new(RejectionKind::TokenRevoked));
        }
        let login = match self.login_digest.as_ref() {
            [] => None,
            bytes => Some(secret::read("login_digest", bytes)?),
        };
        let mut claim = self.groups.clone();
        if let Some(digest) = &login {
            claim = groups_of_login(auth, digest, at.time, &self.subject)?;
        }
        let claimed = claim.as_ref().map(|claim| claim.groups.as_slice());
        let counts_groups = state.level >= Feature::GroupAdministrators.level();
        if !(counts_groups && auth.has_admin_group(&self.subject, claimed)) {
            auth.require_enterprise(&self.subject, enterprise_state)?;
        }
        if let Some(claim) = &claim {
            if state.identity.revoked_grants().contains_session(&claim.session_id) {
                return Err(rejection::new(RejectionKind::TokenRevoked));
            }
            groups::check_claim(&auth.groups, claim)?;
        }
        if self.ttl_seconds == 0 {
            return Err(rejection::new(RejectionKind::TokenExpiryPast));
        }
        let digest = secret::read("token_digest", &self.token_digest)?;
        auth.tokens.check_new(&digest)?;

        let expires = at.time.plus_seconds(self.ttl_seconds);
        auth.tokens.insert(digest, &self.subject, expires, at.index);
        if let Some(claim) = &claim {
            let time = if issued.0 > 0 { issued.min(at.time) } else { at.time };
            if has_accounts {
                let time = if claim.claimed_us > 0 {
                    LogTime(claim.claimed_us).min(at.time)
                } else {
                    time
                };
                groups::apply_newest_claim(&mut auth.groups, &self.subject, claim, time);
            } else {
                groups::apply_claim(
                    &mut auth.groups,
                    &self.subject,
                    claim,
                    orders_claims.then_some(time),
                );
            }
        }
        if let Some(digest) = &login {
            auth.logins.remove(digest);
        }
        Ok(reply::Kind::TokenIssued(TokenIssued {
            expires_us: expires.0,
            subject: self.subject.clone(),
        }))
    }
}

/// The robot's name without the prefix, which callers may omit.
fn robot_name(command: &IssueRobotToken) -> &str {
    command.robot.strip_prefix(principal::ROBOT_PREFIX).unwrap_or(&command.robot)
}

fn robot_principal(command: &IssueRobotToken) -> String {
    format!("{}{}", principal::ROBOT_PREFIX, robot_name(command))
}

/// The groups claim of a finished login. Rejected if the login is another user's.
fn groups_of_login(
    auth: &AuthState,
    digest: &Digest,
    now: LogTime,
    subject: &str,
) -> Result<Option<GroupsClaim>, Rejection> {
    match &auth.logins.find(digest, now)?.progress {
        LoginProgress::Started => Err(rejection::new(RejectionKind::LoginUnfinished)),
        LoginProgress::SignedIn { subject: owner, groups } if owner == subject => {
            Ok(groups.clone())
        }
        LoginProgress::SignedIn { .. } | LoginProgress::Failed => {
            Err(rejection::new(RejectionKind::LoginFailed))
        }
    }
}

impl ReplicatedCommand for RevokeToken {
    /// Tokens can be revoked by any caller who has them.
    const ACCESS: AccessRule = Token;
    const GROWS_STATE: bool = false;
    const NEEDS_ROLE: bool = false;

    fn audited_resource(&self, state: &State) -> Option<String> {
        let token = Digest::try_from(self.token_digest.as_ref()).ok();
        let token = token.and_then(|digest| state.auth.tokens.get(&digest));
        Some(
            token.map_or_else(
                || "no known token".to_owned(),
                |it| format!("token of {}", it.subject),
            ),
        )
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let at = state.entry();
        let auth = &mut state.auth;
        let digest = secret::read("token_digest", &self.token_digest)?;

        let number = u64::from(auth.tokens.revoke(&digest, at.index));
        Ok(reply::Kind::TokensRemoved(TokensRemoved { number, ..TokensRemoved::default() }))
    }
}

/// Revokes all tokens of one subject with one entry. Further entries may be needed to delete them.
/// A user also loses everything that could be exchanged for a new token.
impl ReplicatedCommand for RevokeTokensOf {
    const ACCESS: AccessRule = Permission(P::ClusterAuthRevokeUserTokens);
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", self.subject))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let ends_grants =
            state.has(Feature::RevokedGrants) && self.subject.starts_with(principal::USER_PREFIX);
        let at = state.entry();
        let auth = &mut state.auth;
        limits::check_text("username", &self.subject, limits::PRINCIPAL_BYTES_MAX)?;
        if principal::has_root_prefix(&self.subject) {
            return Err(rejection::with_subject(RejectionKind::SubjectFixed, &self.subject));
        }

        let number =
            auth.tokens.revoke_subject(&self.subject, at.index, deleted_at_once(self.at_once));
        let mut grants = TokensRemoved::default();
        if ends_grants && state.has(Feature::Accounts) {
            let ended = state.end_access(Scope::AllSessions(&state.find_user(&self.subject)));
            grants.number = ended.tokens;
            grants.refresh_tokens = ended.refresh_tokens;
        } else if ends_grants {
            state.auth.logins.fail_finished(&self.subject);
            grants = state.identity.revoke_user(&self.subject, at.time);
        }
        Ok(reply::Kind::TokensRemoved(TokensRemoved { number: number + grants.number, ..grants }))
    }
}

fn deleted_at_once(requested: u32) -> usize {
    usize::try_from(requested).unwrap_or(limits::DELETED_PER_ENTRY_MAX)
}

/// Deletes a limited number of expired tokens, including those in the revocation list.
impl ReplicatedCommand for DeleteExpiredTokens {
    const ACCESS: AccessRule = Permission(P::ClusterAuthDeleteExpiredTokens);
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("expired tokens".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let removed = state.auth.tokens.delete_expired(state.time, deletion_limit(self.max));
        Ok(reply::Kind::TokensRemoved(removed))
    }
}

impl ReplicatedCommand for ForgetRevokedTokens {
    const ACCESS: AccessRule = Internal;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("revoked tokens".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let removed = state.auth.tokens.delete_revoked(deletion_limit(self.max));
        Ok(reply::Kind::TokensRemoved(removed))
    }
}

fn deletion_limit(requested: u32) -> usize {
    match usize::try_from(requested) {
        Ok(0) | Err(_) => limits::DELETED_PER_ENTRY_MAX,
        Ok(max) => max.min(limits::DELETED_PER_ENTRY_MAX),
    }
}

/// Restores a token from a backup with its original expiry. Rejects expired, revoked and existing
/// tokens (D-33).
impl ReplicatedCommand for RestoreToken {
    const ACCESS: AccessRule = Permission(P::ClusterAuthRestoreToken);

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", self.subject))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let at = state.entry();
        let auth = &mut state.auth;
        auth.require_on()?;
        let expires = LogTime(self.expires_us);
        if expires != LogTime::NEVER && expires <= at.time {
            return Err(rejection::new(RejectionKind::TokenExpiryPast));
        }
        principal::check(&self.subject)?;
        let digest = secret::read("token_digest", &self.token_digest)?;
        auth.tokens.check_restored(&digest)?;
        state.management.locks().require_unlocked(&self.subject)?;

        auth.tokens.insert(digest, &self.subject, expires, at.index);
        Ok(DONE)
    }
}

impl ReplicatedCommand for RotateRootToken {
    const ACCESS: AccessRule = Permission(P::ClusterAuthRotateRootToken);

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("token of {}", principal::ROOT))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let at = state.entry();
        let auth = &mut state.auth;
        let digest = secret::read("token_digest", &self.token_digest)?;
        let is_root_token =
            auth.tokens.get(&digest).is_some_and(|it| *it.subject == *principal::ROOT);
        if !is_root_token && auth.tokens.get_stored(&digest).is_some() {
            return Err(rejection::new(RejectionKind::TokenTaken));
        }
        auth.require_on()?;

        auth.tokens.revoke(&digest, at.index);
        auth.tokens.revoke_subject(principal::ROOT, at.index, deleted_at_once(self.at_once));
        auth.tokens.insert(digest, principal::ROOT, LogTime::NEVER, at.index);
        Ok(DONE)
    }
}

impl ReplicatedCommand for ModifyRoleBinding {
    /// The permission depends on the resource.
    const ACCESS: AccessRule = Token;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let on = bindings::describe(self.resource.as_ref());
        Some(format!("{on}: {} = [{}]", self.principal, self.roles.join(", ")))
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        if self.roles.is_empty() {
            return Ok(());
        }
        check_principal_visible(state, "principal", &self.principal)
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        let roles = |state: &State| {
            let resource = Resource::from_proto(self.resource.as_ref()?).ok()?;
            state.auth.bindings.get(&resource)?.get(self.principal.as_str()).cloned()
        };
        roles(before) != roles(after)
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<reply::Kind, Rejection> {
        let has_viewer = state.has(Feature::FleetViewer);
        let auth = &mut state.auth;
        auth.require_on()?;
        let resource = self
            .resource
            .as_ref()
            .ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "resource"))?;
        principal::check_bindable(&self.principal)?;
        let is_cluster = resource.r#type == i32::from(ResourceType::Cluster);
        if is_cluster
            && !mutant!(RootUnbound)
            && let Some(prefix) = principal::fixed_prefix(&self.principal)
        {
            return Err(rejection::with_subject(RejectionKind::PrincipalFixed, prefix));
        }
        let resource = Resource::from_proto(resource)?;
        auth.require_permissions(caller, &[binding_permission(&resource)], &resource)?;
        if self.roles.len() > limits::ROLES_PER_COMMAND_MAX {
            return Err(rejection::too_many("roles", limits::ROLES_PER_COMMAND_MAX));
        }
        let roles = bindings::find_roles(&self.roles, resource.kind(), has_viewer)?;
        if auth.bindings.get(&resource).is_none() {
            return Err(resource.rejection(RejectionKind::RoleBindingAbsent));
        }
        if !roles.is_empty() && auth.bindings.size() >= limits::BINDINGS_MAX {
            return Err(rejection::too_many("role bindings", limits::BINDINGS_MAX));
        }

        auth.bindings.set(&resource, &self.principal, roles);
        Ok(DONE)
    }
}

fn binding_permission(resource: &Resource) -> P {
    match resource {
        Resource::Cluster => P::ClusterModifyBindings,
        Resource::Project(_) => P::ProjectModifyBindings,
        Resource::Repo(..) => P::RepoModifyBindings,
    }
}

impl ReplicatedCommand for CreateRoleBinding {
    const ACCESS: AccessRule = Internal;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(bindings::describe(self.resource.as_ref()))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<reply::Kind, Rejection> {
        let auth = &mut state.auth;
        auth.require_on()?;
        let resource = self
            .resource
            .as_ref()
            .ok_or_else(|| rejection::with_subject(RejectionKind::CommandIncomplete, "resource"))?;
        let resource = Resource::from_proto(resource)?;
        if auth.bindings.size() >= limits::BINDINGS_MAX {
            return Err(rejection::too_many("role bindings", limits::BINDINGS_MAX));
        }

        auth.bindings.create(resource);
        Ok(DONE)
    }
}
