//! How earlier levels treat claims, sessions and the logins of deleted clients.

use muster_log::{Account, Connector, EndSessions, Grant, OidcClient, SessionsEnded};

use crate::directory::AccountHandler;
use crate::identity::accounts::AccountRef;
use crate::identity::grants::grant_id_of;
use crate::level::Feature;
use crate::people::end_access::Scope;
use crate::provider::claims::ClaimsSource;
use crate::{State, limits};

impl AccountHandler<'_> {
    /// Level 4 derives nothing from an account, and lower levels have none.
    pub(crate) fn reconcile_claims_at_level_4(&mut self, grant: &mut Grant, source: ClaimsSource) {
        if !self.entry.has(Feature::Accounts) || grant.person.is_none() {
            return;
        }
        let mut account = self.accounts().account_or_new(AccountRef::of_grant(grant));
        self.merge_claims(grant, source, &mut account);
        self.identity.sign_ins.accounts.set(account);
    }

    pub(crate) fn store_account_at_level_5(&mut self, account: Account) {
        let removed_groups = self.removed_groups(&account);
        self.store_and_derive(account, &removed_groups);
        self.identity.sign_ins.accounts.shrink_to(limits::ACCOUNTS_BYTES_MAX);
    }

    /// Ends all orphans in one entry, and leaves codes and expired sessions to their expiry.
    pub(crate) fn end_orphans_at_level_5(&mut self) {
        if !self.entry.has(Feature::SignInRecords) {
            return;
        }
        if !self.entry.has(Feature::Accounts) {
            return self.identity.delete_logins_without_client_or_connector(self.entry.time);
        }

        self.forget_directories_of_deleted_connectors();
        let orphans = self.identity.orphans(usize::MAX);
        for id in &orphans.sessions {
            self.people_handler().end_access(Scope::Browser(id));
        }
        for id in &orphans.families {
            self.identity.revoke_grant(id, self.entry.time);
        }
        for digest in &orphans.codes {
            self.identity.revoke_grant(&grant_id_of(digest), self.entry.time);
        }
    }
}

/// The type's other name, `samlExperimental`, is not recognized.
pub(crate) fn is_saml_at_level_3(connector: &Connector) -> bool {
    connector.r#type == "saml"
}

/// No owner is recorded. Level 2 accepts every identical request, and level 1 none.
pub(crate) fn repeated_client_at_level_2(
    state: &State,
    known: &OidcClient,
    requested: &OidcClient,
) -> Option<OidcClient> {
    let repeated = OidcClient { secret_sealed: known.secret_sealed.clone(), ..requested.clone() };
    (state.has(Feature::RepeatedActivations) && *known == repeated).then_some(repeated)
}

/// A deleted client is no longer linked to its cluster.
pub(crate) fn finish_client_deletion_at_level_3(state: &mut State, id: &str) {
    state.management.clusters.unlink(id);
    state.account_handler().end_orphans_at_level_5();
}

/// Ends only the sessions themselves, with their grants.
pub(crate) fn end_sessions_at_level_3(command: &EndSessions, state: &mut State) -> SessionsEnded {
    let identity = &mut state.identity;
    let now = state.time;
    let ended_by_id: u64 =
        command.ids.iter().map(|id| u64::from(identity.end_session(id, now))).sum();
    let number = ended_by_id + identity.end_sessions_of(&command.user, now);
    SessionsEnded { number, ..SessionsEnded::default() }
}
