//! The commands of the built-in identity provider. A login passes through these modules:
//!
//! 1. A connector authenticates the user for a client, and `totp` may ask for a one-time code.
//! 2. `codes` stores the result under an authorization code, and `claims` updates the account.
//! 3. `grants` exchanges the code for tokens, and later refreshes them.
//!
//! `identity` stores all of this, and `people` ends it. Before a replica proposes a command, it
//! encrypts the secrets, and validates URLs, durations and connector configurations.

mod bootstrap;
pub(crate) mod claims;
mod clients;
mod codes;
mod connectors;
mod grants;
mod orphans;
mod refusals;
pub(crate) mod totp;

use crate::audit::AuditLog;
use crate::auth::AuthState;
use crate::directory::{Directories, DirectoryHandler};
use crate::events::EventLog;
use crate::identity::{Accounts, IdentityState};
use crate::level::AppliedEntry;
use crate::management::Management;
use crate::people::{People, PeopleHandler};

/// Stores what a login says about its user, and ends the logins of deleted clients and connectors.
pub(crate) struct LoginHandler<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) auth: &'a mut AuthState,
    pub(crate) audit: &'a mut AuditLog,
    pub(crate) events: &'a mut EventLog,
    pub(crate) identity: &'a mut IdentityState,
    pub(crate) management: &'a mut Management,
    pub(crate) directories: &'a mut Directories,
}

impl LoginHandler<'_> {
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

    pub(crate) fn people_handler(&mut self) -> PeopleHandler<'_> {
        PeopleHandler {
            entry: self.entry,
            auth: self.auth,
            events: self.events,
            identity: self.identity,
            management: self.management,
        }
    }

    pub(crate) fn directory_handler(&mut self) -> DirectoryHandler<'_> {
        DirectoryHandler {
            entry: self.entry,
            auth: self.auth,
            audit: self.audit,
            events: self.events,
            identity: self.identity,
            management: self.management,
            directories: self.directories,
        }
    }
}
