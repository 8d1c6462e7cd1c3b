//! Ends the logins of a deleted client or connector. Until then, their sessions, refresh tokens and
//! codes are *orphans*.
//!
//! An orphan serves no login and no refresh, because these need the client and the connector. A whole
//! company may have signed in through one connector, so the deletion ends one batch of orphans, and each
//! `ForgetGrants` ends another. A new client or connector must not inherit the logins of an earlier one
//! with its ID, so its creation ends those that are left.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::directory::AccountHandler;
use crate::identity::IdentityState;
use crate::identity::grants::grant_id_of;
use crate::identity::row_index::GrantIndex;
use crate::level::Feature;
use crate::people::end_access::Scope;
use crate::secret::Digest;
use crate::{State, limits};

/// The keys of some orphans in their tables.
pub(crate) struct Orphans {
    /// Their order decides which logout notices a full table keeps.
    pub(crate) sessions: BTreeSet<Arc<str>>,
    pub(crate) families: BTreeSet<Arc<str>>,
    pub(crate) codes: BTreeSet<Digest>,
}

impl IdentityState {
    /// Up to `max` orphans of each table.
    pub(crate) fn orphans(&self, max: usize) -> Orphans {
        let sessions = self.sign_ins.sessions.by_connector();
        let sessions = sessions.except(|id| self.connectors.get(id).is_some());
        Orphans {
            sessions: sessions.take(max).cloned().collect(),
            families: self.orphans_in(self.refresh_tokens.index(), max),
            codes: self.orphans_in(self.codes.index(), max),
        }
    }

    fn orphans_in<Id: Ord + Clone>(&self, index: &GrantIndex<Id>, max: usize) -> BTreeSet<Id> {
        let of_clients = index.by_client.except(|id| self.clients.get(id).is_some());
        let of_connectors = index.by_connector.except(|id| self.connectors.get(id).is_some());
        of_clients.chain(of_connectors).take(max).cloned().collect()
    }
}

impl State {
    /// Whether a `ForgetGrants` command would end an orphan.
    pub fn has_orphaned_logins(&self) -> bool {
        if !self.has(Feature::OrphanedLogins) {
            return false;
        }

        let Orphans { sessions, families, codes } = self.identity.orphans(1);
        let is_empty = sessions.is_empty() && families.is_empty() && codes.is_empty();
        !is_empty
    }
}

impl AccountHandler<'_> {
    /// Runs after a command that may have deleted a client or a connector.
    pub(super) fn end_logins_without_client_or_connector(&mut self) {
        if !self.entry.has(Feature::OrphanedLogins) {
            return self.end_orphans_at_level_5();
        }

        self.forget_directories_of_deleted_connectors();
        self.end_batch_of_orphans();
    }

    pub(super) fn end_batch_of_orphans(&mut self) {
        self.end_orphans(&self.identity.orphans(limits::ORPHANS_PER_ENTRY_MAX));
    }

    /// Runs before a client with this ID is stored.
    pub(super) fn free_client_id(&mut self, id: &str) {
        let identity = &self.identity;
        if identity.clients.get(id).is_none() {
            self.end_orphans(&Orphans {
                sessions: BTreeSet::new(),
                families: identity.refresh_tokens.index().by_client.of(id),
                codes: identity.codes.index().by_client.of(id),
            });
        }
    }

    /// Runs before a connector with this ID is stored.
    pub(super) fn free_connector_id(&mut self, id: &str) {
        let identity = &self.identity;
        if identity.connectors.get(id).is_none() {
            self.end_orphans(&Orphans {
                sessions: identity.sign_ins.sessions.by_connector().of(id),
                families: identity.refresh_tokens.index().by_connector.of(id),
                codes: identity.codes.index().by_connector.of(id),
            });
        }
    }

    /// Also deletes the codes and the expired sessions, so that the next batch does not meet them.
    fn end_orphans(&mut self, orphans: &Orphans) {
        if !self.entry.has(Feature::OrphanedLogins) {
            return;
        }

        for id in &orphans.sessions {
            self.people_handler().end_access(Scope::Browser(id));
            self.identity.sign_ins.sessions.remove(id);
        }
        for id in &orphans.families {
            self.identity.revoke_grant(id, self.entry.time);
        }
        for digest in &orphans.codes {
            self.identity.revoke_grant(&grant_id_of(digest), self.entry.time);
            self.identity.codes.remove(digest);
        }
    }
}
