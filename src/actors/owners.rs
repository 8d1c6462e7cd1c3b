//! Refuses a change of what a setting owns. It judges the result of a command, so one that changes
//! nothing passes, and no way to a thing is forgotten.

use std::collections::BTreeSet;

use muster_identity::oidc_config::DecryptedOidcConfig;
use muster_log::OidcClient;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_replica::health::{Declared, Votes};
use muster_replica::{Call, CallError};
use muster_state::auth::bindings::Resource;
use muster_state::fleet::OWN_ID;
use muster_state::{State, command};

use crate::context::ServerContext;

/// The server itself writes the settings.
pub(crate) fn needs_check(call: &Call, kind: &Kind) -> bool {
    command::setting_may_own(kind) && !matches!(call.caller.who, Some(Who::Internal(_)))
}

pub(crate) async fn check_command(
    server: &ServerContext,
    call: &Call,
    kind: &Kind,
) -> Result<(), CallError> {
    let votes = server.votes();
    if !votes.has_variables() {
        return Ok(());
    }

    let before = server.reader.read_linearizable(call.deadline).await?;
    let mut after = before.for_rehearsal(server.now());
    match after.rehearse(&call.caller, kind.clone()) {
        Ok(()) => server.check_owners(&votes, &before, &after),
        // The group rejects it too, and records that.
        Err(_) => Ok(()),
    }
}

impl ServerContext {
    /// Fails if the states differ in something that a setting owns.
    pub fn check_owners(
        &self,
        votes: &Votes,
        before: &State,
        after: &State,
    ) -> Result<(), CallError> {
        if !votes.has_variables() {
            return Ok(());
        }
        match self.changed(before, after).find(|thing| votes.is_owned(thing)) {
            Some(thing) => Err(CallError::Owned(thing)),
            None => Ok(()),
        }
    }

    fn changed(&self, before: &State, after: &State) -> impl Iterator<Item = Declared> {
        let old = before.identity();
        let new = after.identity();
        let licensing = |state: &State| {
            let registration = state.enterprise().registration();
            let link = registration.map(|it| (it.license_server.clone(), it.id.clone()));
            (state.licensing().record().is_some(), link, state.fleet().get(OWN_ID).is_some())
        };
        // The encryption is not deterministic.
        let login = |state: &State| {
            let stored = state.auth().configuration()?;
            Some(DecryptedOidcConfig::decrypt(stored, self.data_key()).ok().map(|it| it.0))
        };
        let roles = |state: &State| state.auth().bindings().get(&Resource::Cluster).cloned();
        let things = [
            (Declared::License, licensing(before) != licensing(after)),
            (Declared::RootToken, before.auth().is_on() && !after.auth().is_on()),
            (Declared::Roles, roles(before) != roles(after)),
            (Declared::Login, login(before) != login(after)),
            (Declared::Issuer, old.config() != new.config()),
            (Declared::Connectors, old.connectors().iter().ne(new.connectors().iter())),
        ];

        let clients = old.clients().iter().chain(new.clients().iter());
        let changed_clients: BTreeSet<Declared> = clients
            .filter(|it| !is_same_client(old.clients().get(&it.id), new.clients().get(&it.id)))
            .map(|client| Declared::Client(client.id.clone()))
            .collect();
        let changed = things.into_iter().filter(|(_, is_changed)| *is_changed);
        changed.map(|(thing, _)| thing).chain(changed_clients)
    }
}

/// A setting declares neither the owner of a client nor its previous secret.
fn is_same_client(old: Option<&OidcClient>, new: Option<&OidcClient>) -> bool {
    let Some(old) = old else { return false };
    let Some(new) = new else { return false };
    old.name == new.name
        && old.redirect_uris == new.redirect_uris
        && old.trusted_peers == new.trusted_peers
        && old.secret_sealed == new.secret_sealed
        && old.settings == new.settings
}
