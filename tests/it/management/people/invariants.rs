//! Compares what pachd and the login allow with the truth.

use std::collections::BTreeSet;

use muster_state::auth::bindings::Resource;

use super::events::{DAY, HOUR};
use super::truth::{GROUP_PROJECT, Person, PersonId, Provider, Standing, Token};
use super::{CLUSTERS, World};

/// Pachyderm's default.
const TOKEN_LIFETIME: u64 = 30 * DAY;
const ID_TOKEN_LIFETIME: u64 = 6 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Invariant {
    OwnRolesOnly,
    Admitted,
    TrueReports,
    TruePast,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) invariant: Invariant,
    pub(super) text: String,
}

impl Invariant {
    pub(super) fn require(
        self,
        holds: bool,
        text: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(Violation { invariant: self, text: text() }) }
    }
}

impl World {
    /// An employee signs in at all clusters. Only an heir may have to wait for a release.
    pub(super) fn expect_login(&mut self, id: PersonId) -> Result<(), Violation> {
        self.tell(&format!("{id} signs in"));
        let address = self.truth.persons[id].address.clone();
        if !self.sign_in(id, 0) {
            let is_heir = self.truth.holders.get(&address).is_some_and(|holder| *holder != id);
            // A long silence is evidence of an heir, also if its person has a new account.
            let was_silent =
                self.truth.logins.get(&id).is_some_and(|login| self.now() - login.time > 90 * DAY);
            // A lock without a later login is evidence of an heir, also if its person has a new account.
            let person = &self.truth.persons[id];
            let is_new_after_lock = person.has_returned
                && self.truth.logins.get(&id).is_some_and(|it| it.generation != person.generation);
            Invariant::Admitted.require(is_heir || was_silent || is_new_after_lock, || {
                format!("{id} is denied")
            })?;

            let server = self.server.lock();
            let is_named = server
                .state
                .people()
                .addresses_with_denied_heirs(server.time())
                .contains(address.as_str());
            drop(server);
            Invariant::Admitted
                .require(is_named, || format!("no incident names the denial of {id}"))?;
            if is_heir {
                self.release(&address, None);
            } else {
                self.tell(&format!("{address} is released with --force"));
                let user = format!("user:{address}");
                self.server
                    .lock()
                    .commit(muster_log::ReleaseFromLock { user, account: String::new() });
                self.cancel_withdrawals(&address);
            }
            self.pass(60);
            if !self.sign_in(id, 0) {
                let must_wait = self.members.iter().any(|it| it.is_away);
                return Invariant::Admitted
                    .require(must_wait, || format!("the release does not admit {id}"));
            }
        }
        let is_admitted = self.sign_in(id, 1);
        Invariant::Admitted.require(is_admitted, || format!("{id} is denied at the second login"))
    }

    pub(super) fn check(&mut self) -> Result<(), Violation> {
        for id in 0..self.truth.persons.len() {
            self.check_tokens(id)?;
            self.check_id_tokens(id)?;
            self.check_role_at_muster(id)?;
            // The provider still admits such a leaver, unless it has given the address away or was replaced.
            let person = &self.truth.persons[id];
            let has_used_account =
                self.truth.logins.get(&id).is_some_and(|it| it.generation == person.generation);
            let is_known = has_used_account
                && (person.provider != Provider::Oidc
                    || person.generation == self.truth.generation);
            if person.standing == Standing::LockedByHand && is_known && self.holds_address(id) {
                let is_admitted = self.sign_in(id, 0);
                Invariant::OwnRolesOnly
                    .require(!is_admitted, || format!("the leaver {id} signs in"))?;
            }
        }
        self.check_handovers()
    }

    /// None if pachd does not accept the token.
    pub(super) fn projects_of(&self, token: &Token) -> Option<BTreeSet<String>> {
        let pachd = self.members[token.cluster].pachd.lock();
        let subject = pachd.tokens.get(&token.text)?;
        (self.now() - token.issued < TOKEN_LIFETIME).then(|| pachd.projects_of(subject))
    }

    /// A restored database has brought back the token of a former address, which is not locked.
    pub(super) fn is_restored_for_former_address(&self, person: &Person, token: &Token) -> bool {
        let pachd = self.members[token.cluster].pachd.lock();
        token.is_restored && pachd.tokens.get(&token.text) != Some(&person.principal())
    }

    /// A file that names a former address of its person gives the role to their present one.
    fn follows_move(&self, id: PersonId, project: &str) -> bool {
        let entry = self.truth.files.get(project);
        entry.is_some_and(|it| it.person == id && it.address != self.truth.persons[id].address)
    }

    fn check_tokens(&self, id: PersonId) -> Result<(), Violation> {
        let person = &self.truth.persons[id];
        for token in person.tokens.iter().filter(|it| !self.members[it.cluster].is_away) {
            let Some(projects) = self.projects_of(token) else { continue };
            let cluster = CLUSTERS[token.cluster];
            let is_excused = self.is_restored_for_former_address(person, token);
            Invariant::OwnRolesOnly.require(!person.is_locked() || is_excused, || {
                format!("the leaver {id} has a token of {cluster}")
            })?;
            Invariant::TrueReports.require(!token.is_ended || is_excused, || {
                format!("{id} is not signed out of {cluster}")
            })?;
            for project in projects {
                let is_own = if project == GROUP_PROJECT {
                    person.is_in_group || person.has_restored_groups[token.cluster]
                } else {
                    self.truth.grants[&project].owner == Some(id)
                        || person.restored_roles[token.cluster].contains(&project)
                        || self.follows_move(id, &project)
                };
                Invariant::OwnRolesOnly
                    .require(is_own, || format!("{id} can use {project} in {cluster}"))?;
            }
        }
        Ok(())
    }

    fn check_id_tokens(&self, id: PersonId) -> Result<(), Violation> {
        let person = &self.truth.persons[id];
        let server = self.server.lock();
        let unexpired =
            person.id_tokens.iter().filter(|it| server.now - it.issued < ID_TOKEN_LIFETIME);
        for token in unexpired.filter(|it| server.publishes(&it.key)) {
            Invariant::OwnRolesOnly
                .require(!person.is_locked(), || format!("the leaver {id} has an ID token"))?;
            Invariant::TrueReports
                .require(!token.is_ended, || format!("{id} has an ID token after a sign-out"))?;
        }
        Ok(())
    }

    fn check_role_at_muster(&self, id: PersonId) -> Result<(), Violation> {
        let person = &self.truth.persons[id];
        if person.standing != Standing::Employed
            || !self.is_admitted(id)
            || person.has_role_at_muster
        {
            return Ok(());
        }
        let server = self.server.lock();
        let binding = server.state.auth().bindings().get(&Resource::Cluster).unwrap();
        let has_role = binding.contains_key(person.principal().as_str());
        Invariant::OwnRolesOnly.require(!has_role, || format!("{id} has a role at Muster"))
    }

    fn check_handovers(&self) -> Result<(), Violation> {
        for (project, grant) in self.truth.grants.iter().filter(|(_, it)| it.is_promised) {
            let (Some(owner), Some(cluster)) = (grant.owner, grant.cluster) else { continue };
            let member = &self.members[cluster];
            let has_role = member
                .pachd
                .lock()
                .projects_of(&format!("user:{}", grant.address))
                .contains(project);
            Invariant::TrueReports
                .require(has_role || member.is_away, || format!("{owner} did not get {project}"))?;
        }
        Ok(())
    }
}
