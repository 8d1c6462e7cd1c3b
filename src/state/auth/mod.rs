//! Authentication and authorization: tokens, role bindings, groups and logins.
//!
//! As in Pachyderm's auth API, the resource *cluster* here means this server, and not a cluster of
//! the fleet. Auth is on while that resource has a role binding.

mod activation;
pub mod authorization;
mod binding_commands;
pub mod bindings;
pub mod groups;
pub mod logins;
pub mod principal;
mod records;
mod revocation_list;
pub mod roles;
mod subject_revocations;
pub(crate) mod token_commands;
pub mod tokens;
mod unfinished_logins;
pub(super) mod unused_root_token;
pub mod user_name;
mod visible_names;

use std::sync::Arc;

use muster_log::{OidcConfig, Rejection, RejectionKind};

use self::bindings::{Bindings, Resource};
use self::groups::GroupMemberships;
use self::logins::OidcLogins;
use self::tokens::AuthTokens;
use self::unused_root_token::UnusedRoot;
use crate::rejection;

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
        self.tokens.delete_all_except(|subject| subject == principal::ROOT);
        self.delete_logins();
    }

    pub(super) fn delete_user_sessions(&mut self) {
        self.tokens.delete_all_except(|subject| {
            subject == principal::ROOT || subject.starts_with(principal::ROBOT_PREFIX)
        });
        self.delete_logins();
    }

    pub(super) fn delete_logins(&mut self) {
        self.logins = OidcLogins::default();
        self.unused_root = None;
    }

    pub(crate) fn require_on(&self) -> Result<(), Rejection> {
        if self.is_on() { Ok(()) } else { Err(rejection::new(RejectionKind::AuthNotActivated)) }
    }
}
