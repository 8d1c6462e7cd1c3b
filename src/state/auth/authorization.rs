//! Finds the principal of a caller, and decides which permissions its roles give it.

use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::caller::Who;
use muster_log::{Caller, LicenseState, Rejection, RejectionKind};
use muster_pachyderm::auth_v2::{Permission, ResourceType};

use super::AuthState;
use super::bindings::Resource;
use super::principal::{self, Principal};
use super::roles::{self, Role};
use super::tokens::AuthToken;
use crate::access::AccessRule;
use crate::level::Feature;
use crate::time::LogTime;
use crate::{State, rejection, secret};

/// Which of the requested permissions a principal has, ordered by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorization {
    pub satisfied: Vec<Permission>,
    /// Missing permissions; empty = authorized.
    pub missing: Vec<Permission>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EffectivePermissions {
    /// Ordered by name.
    pub roles: Vec<&'static Role>,
    /// Ordered by number, without duplicates.
    pub permissions: Vec<Permission>,
}

impl State {
    /// Authenticates the caller and checks the access rule at `now`.
    pub fn authorize_caller(
        &self,
        caller: Option<&Caller>,
        rule: AccessRule,
        now: LogTime,
    ) -> Result<Principal, Rejection> {
        let who = caller.and_then(|caller| caller.who.as_ref());
        if let Some(Who::Internal(component)) = who {
            let component = muster_log::Internal::try_from(*component)
                .unwrap_or(muster_log::Internal::Unspecified);
            return Ok(Principal::Internal(component));
        }

        let permission = match rule {
            AccessRule::Open => return Ok(Principal::Unauthenticated),
            AccessRule::Internal => return Err(rejection::new(RejectionKind::InternalOnly)),
            AccessRule::TokenIfAuthOn
            | AccessRule::PermissionIfAuthOn(_)
            | AccessRule::View(_)
            | AccessRule::Respond(_)
                if !self.auth.is_on() =>
            {
                return Ok(Principal::Unauthenticated);
            }
            AccessRule::Token | AccessRule::TokenIfAuthOn => None,
            AccessRule::Permission(permission)
            | AccessRule::PermissionIfAuthOn(permission)
            | AccessRule::View(permission)
            | AccessRule::Respond(permission) => Some(permission),
        };

        let token = self.find_valid_token(who, now)?;
        let principal = Principal::TokenOwner(Arc::clone(&token.subject));
        let Some(permission) = permission else { return Ok(principal) };

        // Muster's own roles pass some rules without having their permission.
        let own_roles = self.auth.roles_on(&Resource::Cluster, &token.subject);
        if !own_roles.iter().any(|role| role.passes(rule)) {
            let required =
                self.auth.require_permissions(&principal, &[permission], &Resource::Cluster);
            required.map_err(|denial| self.with_sufficient_role(denial, rule))?;
        }
        Ok(principal)
    }

    /// Adds the least of Muster's own roles that would pass. The denied permission does not show
    /// it.
    fn with_sufficient_role(&self, mut denial: Rejection, rule: AccessRule) -> Rejection {
        if !self.has(Feature::OnCall) {
            return denial;
        }

        if let Some(role) = roles::least_for_rule(rule) {
            role.name.clone_into(&mut denial.sufficient_role);
        }
        denial
    }

    /// The caller's valid token. The order of the checks is Pachyderm's. Fails if auth is off, the
    /// token is absent, unknown or expired, or the owner may not use the server while its
    /// enterprise state is not ACTIVE.
    pub fn authenticate(
        &self,
        caller: Option<&Caller>,
        now: LogTime,
    ) -> Result<&AuthToken, Rejection> {
        self.find_valid_token(caller.and_then(|caller| caller.who.as_ref()), now)
    }

    fn find_valid_token(&self, who: Option<&Who>, now: LogTime) -> Result<&AuthToken, Rejection> {
        if !self.auth.is_on() {
            return Err(rejection::new(RejectionKind::AuthNotActivated));
        }
        let Some(Who::TokenDigest(digest)) = who else {
            return Err(rejection::new(RejectionKind::TokenAbsent));
        };
        let token = secret::read("token_digest", digest)
            .ok()
            .and_then(|digest| self.auth.tokens.get(&digest))
            .ok_or_else(|| rejection::new(RejectionKind::TokenUnknown))?;

        let now = now.max(self.time);
        self.require_license_for(&token.subject, None, now)?;
        if token.is_expired(now) {
            return Err(rejection::new(RejectionKind::TokenExpired));
        }
        Ok(token)
    }

    /// Without an active license, only administrators can work, so that they can renew it.
    /// `claimed` has the groups of a login that is being completed.
    pub(crate) fn require_license_for(
        &self,
        name: &str,
        claimed: Option<&[String]>,
        now: LogTime,
    ) -> Result<(), Rejection> {
        let enterprise_state = self.enterprise.state(now);
        if enterprise_state != LicenseState::Active
            && self.has(Feature::GroupAdministrators)
            && self.auth.has_admin_group(name, claimed)
        {
            return Ok(());
        }
        self.auth.require_enterprise(name, enterprise_state)
    }
}

impl AuthState {
    /// Whether a group makes the principal an administrator. The `claimed` groups of a login count
    /// instead of the previous claim. Groups that were given by hand always count.
    pub(super) fn has_admin_group(&self, name: &str, claimed: Option<&[String]>) -> bool {
        let Some(binding) = self.bindings.get(&Resource::Cluster) else { return false };
        let is_admin = |group: &str| {
            binding.get(group).is_some_and(|roles| roles.contains(&&roles::CLUSTER_ADMIN))
        };
        match claimed {
            Some(groups) => {
                groups.iter().any(|group| is_admin(group))
                    || self.groups.given_by_hand(name).any(|group| is_admin(group))
            }
            None => self.groups.of(name).any(|group| is_admin(group)),
        }
    }

    /// Fails if the server's enterprise state is not ACTIVE. Exempt are root, pipelines, internal
    /// components, and principals with the role clusterAdmin of their own, not through a group.
    pub(super) fn require_enterprise(
        &self,
        name: &str,
        enterprise_state: LicenseState,
    ) -> Result<(), Rejection> {
        let is_admin = || {
            let binding = self.bindings.get(&Resource::Cluster);
            let roles = binding.and_then(|binding| binding.get(name));
            roles.is_some_and(|roles| roles.contains(&&roles::CLUSTER_ADMIN))
        };
        if enterprise_state == LicenseState::Active
            || principal::is_exempt_from_enterprise(name)
            || is_admin()
        {
            return Ok(());
        }
        Err(Rejection {
            license_state: enterprise_state.into(),
            ..rejection::with_subject(RejectionKind::GateClosed, name)
        })
    }

    pub(crate) fn require_permissions(
        &self,
        principal: &Principal,
        requested: &[Permission],
        resource: &Resource,
    ) -> Result<(), Rejection> {
        if matches!(principal, Principal::Internal(_)) {
            return Ok(());
        }
        let missing = self.authorize(principal.name(), requested, resource)?.missing;
        if missing.is_empty() || mutant!(BindingIgnored) {
            return Ok(());
        }
        Err(Rejection {
            subject: principal.name().to_owned(),
            permissions: requested.iter().map(|permission| i32::from(*permission)).collect(),
            ..resource.rejection(RejectionKind::NotAuthorized)
        })
    }

    /// Checks permissions that a command needs in addition to its access rule. Every caller passes
    /// while auth is off.
    pub(crate) fn require_if_on(
        &self,
        caller: &Principal,
        permissions: &[Permission],
    ) -> Result<(), Rejection> {
        if !self.is_on() {
            return Ok(());
        }
        self.require_permissions(caller, permissions, &Resource::Cluster)
    }

    /// Which permissions the principal has through the bindings of the cluster, project and repo.
    /// Fails if a permission is missing and the resource has no role binding.
    pub fn authorize(
        &self,
        principal: &str,
        requested: &[Permission],
        resource: &Resource,
    ) -> Result<Authorization, Rejection> {
        let mut missing = requested.to_vec();
        missing.sort_by_key(|permission| i32::from(*permission));
        missing.dedup();

        let mut satisfied = Vec::new();
        for scope in resource.hierarchy() {
            for role in self.roles_on(&scope, principal) {
                satisfied.extend(missing.extract_if(.., |permission| role.permits(*permission)));
            }
            if missing.is_empty() {
                break;
            }
        }

        if !missing.is_empty() && self.bindings.get(resource).is_none() {
            return Err(resource.rejection(RejectionKind::RoleBindingAbsent));
        }
        satisfied.sort_by_key(|permission| i32::from(*permission));
        Ok(Authorization { satisfied, missing })
    }

    /// As [`AuthState::authorize`], but also for spec repos, on which all principals have the
    /// permissions of repoReader.
    pub fn authorize_proto(
        &self,
        principal: &str,
        requested: &[Permission],
        resource: &muster_log::Resource,
    ) -> Result<Authorization, Rejection> {
        if resource.r#type != i32::from(ResourceType::SpecRepo) {
            return self.authorize(principal, requested, &Resource::from_proto(resource)?);
        }

        let repo = Resource::repo(&resource.name)?;
        let (reader_permissions, other_permissions): (Vec<Permission>, Vec<Permission>) =
            requested.iter().partition(|permission| roles::REPO_READER.permits(**permission));
        let mut authorization = if other_permissions.is_empty() {
            Authorization::default()
        } else {
            self.authorize(principal, &other_permissions, &repo)?
        };
        authorization.satisfied.extend(reader_permissions);
        authorization.satisfied.sort_by_key(|permission| i32::from(*permission));
        authorization.satisfied.dedup();
        Ok(authorization)
    }

    /// The principal's roles that apply to this resource type, and their permissions. Fails if the
    /// resource has no role binding.
    pub fn effective_permissions(
        &self,
        principal: &str,
        resource: &Resource,
    ) -> Result<EffectivePermissions, Rejection> {
        if self.bindings.get(resource).is_none() {
            return Err(resource.rejection(RejectionKind::RoleBindingAbsent));
        }

        let mut roles: Vec<&'static Role> = resource
            .hierarchy()
            .iter()
            .flat_map(|scope| self.roles_on(scope, principal))
            .filter(|role| role.returned_for.contains(&resource.kind()))
            .collect();
        roles.sort_by_key(|role| role.name);
        roles.dedup();

        let permissions = roles::PERMISSIONS
            .iter()
            .copied()
            .filter(|permission| roles.iter().any(|role| role.permits(*permission)))
            .collect();
        Ok(EffectivePermissions { roles, permissions })
    }

    /// The roles that one binding gives a principal: directly, through `allClusterUsers` and
    /// through groups.
    pub fn roles_on(&self, resource: &Resource, principal: &str) -> Vec<&'static Role> {
        let Some(binding) = self.bindings.get(resource) else {
            return Vec::new();
        };
        [principal, principal::ALL_CLUSTER_USERS]
            .into_iter()
            .chain(self.groups.of(principal).map(AsRef::as_ref))
            .filter_map(|name| binding.get(name))
            .flat_map(|roles| roles.iter().copied())
            .collect()
    }
}

/// All roles that contain the permission, ordered by name.
pub fn roles_for(permission: Permission) -> impl Iterator<Item = &'static Role> {
    roles::ROLES.into_iter().filter(move |role| role.permits(permission))
}

impl State {
    /// As [`State::authorize_caller`], without the principal. Reads pass the current time: a token
    /// may have expired since the last log entry.
    pub fn check_access(
        &self,
        caller: Option<&Caller>,
        need: AccessRule,
        now: LogTime,
    ) -> Result<(), Rejection> {
        self.authorize_caller(caller, need, now).map(|_| ())
    }

    /// The name that events and silences give to a caller who has this access.
    pub fn caller_name(&self, caller: &Caller, need: AccessRule) -> Result<String, Rejection> {
        Ok(self.authorize_caller(Some(caller), need, self.time)?.name().to_owned())
    }

    /// Whether the server refuses all users except administrators, for lack of its own
    /// registration.
    pub fn is_unregistered(&self) -> bool {
        self.auth.is_on() && self.enterprise.license().is_none()
    }
}
