//! The people behind accounts: who they are, which groups they have, and how their access ends.
//!
//! `identity`, `auth` and `management` each store a part of what a person has. The rules here
//! change all three together, so that a lock or a revocation misses nothing.

mod adopted_accounts;
pub mod cluster_clients;
mod cluster_logins;
mod derived_groups;
pub(crate) mod end_access;
mod forgotten_accounts;
mod handover;
mod id_tokens;
mod locking;
pub mod offboarding;
pub(crate) mod sessions;
mod token_commands;
mod unlocking;
pub mod user;
mod user_tokens;

use crate::auth::AuthState;
use crate::events::EventLog;
use crate::identity::{Accounts, IdentityState};
use crate::level::AppliedEntry;
use crate::management::Management;

/// Finds a person, and the locks and tokens that they have.
#[derive(Clone, Copy)]
pub struct People<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) auth: &'a AuthState,
    pub(crate) identity: &'a IdentityState,
    pub(crate) management: &'a Management,
}

impl<'a> People<'a> {
    pub(crate) fn accounts(self) -> Accounts<'a> {
        Accounts { entry: self.entry, identity: self.identity }
    }
}

/// Changes the access of a person at Muster and in the managed clusters.
pub(crate) struct PeopleHandler<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) auth: &'a mut AuthState,
    pub(crate) events: &'a mut EventLog,
    pub(crate) identity: &'a mut IdentityState,
    pub(crate) management: &'a mut Management,
}

impl PeopleHandler<'_> {
    pub(crate) fn accounts(&self) -> Accounts<'_> {
        Accounts { entry: self.entry, identity: self.identity }
    }

    pub(crate) fn people(&self) -> People<'_> {
        People {
            entry: self.entry,
            auth: self.auth,
            identity: self.identity,
            management: self.management,
        }
    }
}
