//! Access follows the directory of a connector.
//!
//! ```text
//! LDAP ── RecordFindings ─────┐                      ┌─► due ── RemoveAccess ─► lock, fewer groups
//!                             ├─► pending ─► brake ──┤    ▲
//! SCIM ── ChangeScimResource ─┘   removals           └─► held ── DecideRemovals
//! ```
//!
//! A *finding* says how an account differs from the directory: its user is *absent*, or has left
//! groups. The finding is stored as a *pending removal*, which the leader reviews. A removal is then
//! either *due*, or *held* by the [`brake`] for an operator's decision.
//!
//! Only `RemoveAccess` ends access. The return of a user needs no review, and applies at once.
//!
//! Users whom only clusters know are signed out once, see `management::sign_outs`. [`coverage`] lists
//! whose access would not end.

pub mod brake;
pub mod coverage;
pub mod decisions;
mod entries;
pub mod findings;
pub mod lag;
pub(crate) mod locks;
pub mod reason;
mod records;
mod removal;
pub mod reported;
pub mod reported_accounts;
pub mod scim;

use imbl::OrdMap;
use muster_log::{DirectoryStatus, PendingRemoval};

use self::scim::ScimTable;
use crate::audit::AuditLog;
use crate::auth::AuthState;
use crate::events::EventLog;
use crate::identity::{Accounts, IdentityState};
use crate::level::AppliedEntry;
use crate::management::Management;
use crate::people::{People, PeopleHandler};

/// What is known of the directory of one connector.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    pub status: DirectoryStatus,
    /// The pending removals, by the user ID of their account.
    pending: OrdMap<String, PendingRemoval>,
    pub scim: ScimTable,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Directories {
    by_connector: OrdMap<String, Directory>,
}

impl Directories {
    /// Deletes the status and the pending removals when the clock is reset. The SCIM users and
    /// groups stay, because identity providers do not send them again.
    pub(crate) fn forget_times(&mut self) {
        for (id, directory) in self.by_connector.clone() {
            self.by_connector
                .insert(id, Directory { scim: directory.scim, ..Directory::default() });
        }
    }

    /// The directory of a connector, which is created if necessary.
    fn of_mut(&mut self, connector: &str) -> &mut Directory {
        self.by_connector.entry(connector.to_owned()).or_default()
    }
}

impl<'a> DirectoryView<'a> {
    pub fn directory(self, connector: &str) -> Option<&'a Directory> {
        self.directories.by_connector.get(connector)
    }

    /// The default if the connector's directory has never been followed.
    pub fn directory_status(self, connector: &str) -> DirectoryStatus {
        self.directory(connector).map_or_default(|directory| directory.status.clone())
    }
}

impl AccountHandler<'_> {
    pub(crate) fn forget_directories_of_deleted_connectors(&mut self) {
        let directories = &mut self.directories.by_connector;
        for id in directories.clone().keys() {
            if self.identity.connectors.get(id).is_none() {
                directories.remove(id);
            }
        }
    }
}

/// Compares accounts with what their directories say.
#[derive(Clone, Copy)]
pub struct DirectoryView<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) auth: &'a AuthState,
    pub(crate) identity: &'a IdentityState,
    pub(crate) management: &'a Management,
    pub(crate) directories: &'a Directories,
}

impl<'a> DirectoryView<'a> {
    pub(crate) fn accounts(self) -> Accounts<'a> {
        Accounts { entry: self.entry, identity: self.identity }
    }
}

/// Changes accounts and their access, by what a login or a directory says about their users.
pub(crate) struct AccountHandler<'a> {
    pub(crate) entry: AppliedEntry,
    pub(crate) auth: &'a mut AuthState,
    pub(crate) audit: &'a mut AuditLog,
    pub(crate) events: &'a mut EventLog,
    pub(crate) identity: &'a mut IdentityState,
    pub(crate) management: &'a mut Management,
    pub(crate) directories: &'a mut Directories,
}

impl AccountHandler<'_> {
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

    pub(crate) fn directory_view(&self) -> DirectoryView<'_> {
        DirectoryView {
            entry: self.entry,
            auth: self.auth,
            identity: self.identity,
            management: self.management,
            directories: self.directories,
        }
    }
}
