//! What people and administrators do.

use std::collections::BTreeMap;

use muster_log as log;
use muster_pachyderm::auth_v2::ResourceType;
use muster_state::people::offboarding::files::{Meaning, policy_entry, policy_of};
use muster_state::people::offboarding::plan::Successor;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::invariants::Violation;
use super::truth::{
    FileEntry, GROUP, GROUP_PROJECT, Grant, IdToken, Login, Person, PersonId, Provider, Standing,
    Token,
};
use super::{CLUSTERS, World};

pub(super) const HOUR: u64 = 3600;
pub(super) const DAY: u64 = 24 * HOUR;
const ROLE: &str = "projectWriter";

impl World {
    pub(super) fn next_event(&mut self) -> Result<(), Violation> {
        let pauses = [60, 60, 600, 600, HOUR, HOUR, 7 * HOUR, 2 * DAY];
        let pause = if self.random.random_ratio(1, 60) {
            91 * DAY
        } else {
            *pauses.choose(&mut self.random).unwrap()
        };
        self.pass(pause);

        let Some(id) = self.pick(|it| it.standing == Standing::Employed) else {
            return self.join(None);
        };
        match self.random.random_range(0..28) {
            0..=2 => self.join(None)?,
            3..=5 => self.join_as_heir()?,
            6 => self.change_group(id)?,
            7 => self.change_address(id)?,
            8..=10 => self.leave(id),
            11 => self.bring_leaver_back()?,
            12..=14 => self.grant_directly(id),
            15 => self.grant_by_file(id),
            16 => self.grant_at_muster(id),
            17 => self.edit_files(),
            18 => self.apply_files(),
            19 | 20 => self.finish_offboarding(id),
            21 => self.sign_out(id),
            22 => self.replace_provider(),
            23 => self.expect_login(id)?,
            _ => self.next_fault()?,
        }
        Ok(())
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        self.server.lock().now += seconds;
        self.catch_up();
    }

    pub(super) fn pick(&mut self, is_fit: impl Fn(&Person) -> bool) -> Option<PersonId> {
        let fit = self.truth.persons.iter().enumerate().filter(|(_, person)| is_fit(person));
        fit.map(|(id, _)| id).choose(&mut self.random)
    }

    pub(super) fn holds_address(&self, id: PersonId) -> bool {
        let address = &self.truth.persons[id].address;
        self.is_admitted(id)
            && self.truth.persons.iter().rposition(|it| it.address == *address) == Some(id)
    }

    fn join(&mut self, heritage: Option<(String, Provider)>) -> Result<(), Violation> {
        let id = self.truth.persons.len();
        let any = *Provider::ALL.choose(&mut self.random).unwrap();
        let (address, provider) = heritage.unwrap_or((format!("a{id}@x.example"), any));
        self.tell(&format!("{id} joins as {address} at {provider:?}"));
        self.truth.persons.push(Person {
            provider,
            generation: if provider == Provider::Oidc { self.truth.generation } else { 0 },
            address,
            standing: Standing::Employed,
            is_in_group: self.random.random(),
            has_restored_groups: [false; 2],
            restored_roles: Default::default(),
            is_released: false,
            has_returned: false,
            has_repeated_lock: false,
            has_role_at_muster: false,
            tokens: Vec::new(),
            id_tokens: Vec::new(),
        });
        self.provision(id);
        self.expect_login(id)
    }

    /// Muster cannot tell an heir from the earlier owner without evidence, so there always is some.
    fn join_as_heir(&mut self) -> Result<(), Violation> {
        self.pass(DAY + HOUR);
        let is_free = |address: &String| {
            self.truth
                .persons
                .iter()
                .all(|it| it.address != *address || it.standing != Standing::Employed)
        };
        let vacant = self.truth.holders.iter().filter(|(address, _)| is_free(address));
        let Some((address, &earlier)) = vacant.choose(&mut self.random) else { return Ok(()) };
        let Some(login) = self.truth.logins.get(&earlier) else { return Ok(()) };
        let person = &self.truth.persons[earlier];
        let provider =
            *[person.provider, person.provider, Provider::Oidc].choose(&mut self.random).unwrap();

        let has_other_name = provider == person.provider
            && provider != Provider::Nameless
            && (provider != Provider::Oidc || login.generation == self.truth.generation);
        let is_silent = self.now() - login.time > 90 * DAY;
        let has_evidence =
            person.is_locked() || login.address != *address || is_silent || has_other_name;
        if !has_evidence {
            return Ok(());
        }
        self.join(Some((address.clone(), provider)))
    }

    /// Returns whether the person gets a token of the cluster.
    pub(super) fn sign_in(&mut self, id: PersonId, cluster: usize) -> bool {
        let person = self.truth.persons[id].clone();
        let generation = person.generation;
        let groups = Vec::from_iter(person.is_in_group.then_some(GROUP));
        let name = if person.provider == Provider::Nameless {
            String::new()
        } else {
            format!("name-{id}-{generation}")
        };
        let claims = log::Person {
            user_id: format!("id-{id}-{generation}"),
            preferred_username: name,
            email: person.address.clone(),
            email_verified: true,
            groups: groups.iter().map(ToString::to_string).collect(),
            claimed_us: self.server.lock().time().as_micros(),
            ..Default::default()
        };
        let grant = log::Grant {
            client_id: CLUSTERS[cluster].into(),
            connector_id: person.provider.connector().into(),
            person: Some(claims),
            scopes: vec!["openid".into(), "groups".into()],
            ..Default::default()
        };

        let id_source = format!("issuer-{generation}");
        let before = self.server.lock().state.management().revision();
        if !self.server.lock().admit(&grant, &id_source) {
            return false;
        }
        // The login waits for the agents after a handover.
        if self.server.lock().state.management().revision() != before {
            self.pass(3);
        }
        let Some(key) = self.server.lock().issue_id_token(grant, &id_source) else { return false };
        let text = self.members[cluster].pachd.lock().sign_in(&person.address, &groups);

        let issued = self.now();
        if self.truth.holders.insert(person.address.clone(), id).is_some_and(|it| it != id) {
            self.forget_cluster_backups();
        }
        let login = Login { time: issued, address: person.address, generation };
        self.truth.logins.insert(id, login);
        let person = &mut self.truth.persons[id];
        person.has_restored_groups[cluster] = false;
        person.tokens.push(Token { cluster, text, issued, is_restored: false, is_ended: false });
        person.id_tokens.push(IdToken { key, issued, is_ended: false });
        true
    }

    /// The login tells Muster of the change.
    fn change_group(&mut self, id: PersonId) -> Result<(), Violation> {
        self.expect_login(id)?;
        if self.is_admitted(id) {
            self.truth.persons[id].is_in_group ^= true;
            self.tell(&format!("{id} is in the group: {}", self.truth.persons[id].is_in_group));
            self.expect_login(id)?;
        }
        Ok(())
    }

    /// False for an heir who still waits for an absent agent.
    pub(super) fn is_admitted(&self, id: PersonId) -> bool {
        self.truth.holders.get(&self.truth.persons[id].address) == Some(&id)
    }

    fn change_address(&mut self, id: PersonId) -> Result<(), Violation> {
        self.expect_login(id)?;
        if !self.is_admitted(id) {
            return Ok(());
        }
        let address = format!("moved{}@x.example", self.story.len());
        self.tell(&format!("{id} moves to {address}"));
        let earlier = std::mem::replace(&mut self.truth.persons[id].address, address);
        self.break_promises(|grant| grant.owner == Some(id));
        self.provision(id);
        self.expect_login(id)?;
        if self.random.random() {
            self.release(&earlier, Some(id));
        }
        Ok(())
    }

    fn leave(&mut self, id: PersonId) {
        if !self.is_admitted(id) {
            return;
        }
        let has_directory =
            matches!(self.truth.persons[id].provider, Provider::Ldap | Provider::Scim);
        let standing = match self.random.random_range(0..3) {
            0 => Standing::LockedByHand,
            _ if has_directory => Standing::Removed(self.now()),
            1 => Standing::LockedByHand,
            _ => Standing::Unannounced,
        };
        self.tell(&format!("{id} leaves: {standing:?}"));
        self.truth.persons[id].standing = standing;
        self.provision(id);
        if standing == Standing::LockedByHand {
            self.lock(id);
        }
    }

    pub(super) fn lock(&mut self, id: PersonId) {
        let user = self.truth.persons[id].principal();
        self.server.lock().commit_as_root(log::LockUser { user, reason: String::new() });
    }

    /// The directory tells Muster what it knows of the person.
    pub(super) fn provision(&mut self, id: PersonId) {
        let person = &self.truth.persons[id];
        let is_inactive = matches!(person.standing, Standing::Removed(_));
        let (user_id, connector_id) =
            (format!("id-{id}-0"), person.provider.connector().to_owned());
        let mut server = self.server.lock();
        if person.provider == Provider::Ldap {
            let absence = if is_inactive { log::Absence::Disabled } else { log::Absence::None };
            let findings = log::RecordFindings {
                connector_version: server
                    .state
                    .identity()
                    .connectors()
                    .get(&connector_id)
                    .unwrap()
                    .version,
                connector_id,
                asked_us: server.time().as_micros(),
                findings: vec![log::Finding {
                    user_id,
                    absence: absence.into(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            server.commit(findings);
        } else if person.provider == Provider::Scim {
            let number = u64::try_from(id).unwrap() + 1;
            let table = server.state.directory_view().scim_table(&connector_id);
            let revision = table.get(log::ScimKind::User, number).map_or(0, |it| it.revision);
            let name = format!("name-{id}-0");
            let content = Some(log::ScimContent {
                name,
                external_id: user_id,
                is_inactive,
                ..Default::default()
            });
            server.commit(log::ChangeScimResource {
                connector_id,
                id: number,
                revision,
                content,
                ..Default::default()
            });
        }
        server.lead();
    }

    fn bring_leaver_back(&mut self) -> Result<(), Violation> {
        let Some(id) = self.pick(|it| it.standing != Standing::Employed) else { return Ok(()) };
        if !self.holds_address(id) {
            return Ok(());
        }
        self.tell(&format!("{id} returns"));
        for (project, _) in self.truth.files.iter().filter(|(_, entry)| entry.person == id) {
            let grant = self.truth.grants.get_mut(project).unwrap();
            grant.owner = Some(id);
        }
        let person = &mut self.truth.persons[id];
        // A rollback repeats a directory's lock as one that only an administrator lifts.
        let needs_unlock = person.standing == Standing::LockedByHand
            || person.is_released
            || person.has_repeated_lock;
        person.has_repeated_lock = false;
        (person.standing, person.is_released) = (Standing::Employed, false);
        person.has_returned = true;
        if person.provider == Provider::Oidc {
            person.generation = self.truth.generation;
        }
        let user = person.principal();
        self.provision(id);
        if needs_unlock {
            self.server.lock().commit_as_root(log::UnlockUser { user });
            self.cancel_withdrawals(&self.truth.persons[id].address.clone());
            self.forget_cluster_backups();
        }
        self.expect_login(id)
    }

    fn new_grant(&mut self, id: PersonId, cluster: Option<usize>) -> Option<String> {
        if !self.is_admitted(id) {
            return None;
        }
        let project = format!("p{}", self.truth.grants.len());
        let address = self.truth.persons[id].address.clone();
        self.tell(&format!("{id} gets {project} in {:?}", cluster.map(|it| CLUSTERS[it])));
        self.truth.grants.insert(
            project.clone(),
            Grant {
                owner: Some(id),
                address,
                cluster,
                is_promised: false,
                unwithdrawn: Vec::new(),
            },
        );
        for member in &self.members {
            member.pachd.lock().create_project(&project);
        }
        Some(project)
    }

    fn grant_directly(&mut self, id: PersonId) {
        let cluster = self.random.random_range(0..CLUSTERS.len());
        if let Some(project) = self.new_grant(id, Some(cluster)) {
            let principal = self.truth.persons[id].principal();
            self.members[cluster].pachd.lock().set_roles(&project, &principal, &[ROLE]);
        }
    }

    fn grant_by_file(&mut self, id: PersonId) {
        if let Some(project) = self.new_grant(id, None) {
            let address = self.truth.persons[id].address.clone();
            self.truth.files.insert(project, FileEntry { address, person: id });
            self.apply_files();
        }
    }

    fn grant_at_muster(&mut self, id: PersonId) {
        if self.is_admitted(id) {
            self.tell(&format!("{id} gets a role at Muster"));
            self.truth.persons[id].has_role_at_muster = true;
            self.server.lock().commit_as_root(log::ModifyRoleBinding {
                resource: Some(log::Resource {
                    r#type: ResourceType::Cluster.into(),
                    name: String::new(),
                }),
                principal: self.truth.persons[id].principal(),
                roles: vec!["debugger".into()],
            });
        }
    }

    fn edit_files(&mut self) {
        let Some(project) = self.truth.files.keys().choose(&mut self.random).cloned() else {
            return;
        };
        self.tell(&format!("the files lose {project}"));
        self.truth.files.remove(&project);
        self.truth.grants.get_mut(&project).unwrap().owner = None;
        self.apply_files();
    }

    /// As `muster apply --prune`.
    pub(super) fn apply_files(&mut self) {
        self.tell("the files are applied");
        let mut files: BTreeMap<String, String> = self
            .truth
            .files
            .iter()
            .map(|(name, entry)| (name.clone(), format!("user:{}", entry.address)))
            .collect();
        files.insert(GROUP_PROJECT.into(), format!("group:{GROUP}"));

        let mut server = self.server.lock();
        let state = server.state.clone();
        let named = files
            .iter()
            .map(|(name, principal)| (policy_entry(name), vec![principal.clone()]))
            .collect();
        let changes = state.people().changes_for_files(&named, |entry| policy_of(entry).is_some());
        for change in &changes {
            server.commit(change.clone());
        }
        files.retain(|name, principal| {
            match state.people().meaning_in_file(&policy_entry(name), principal, &changes) {
                Meaning::Itself => true,
                Meaning::Leaver => false,
                Meaning::Moved(present) => {
                    *principal = present;
                    true
                }
            }
        });

        let stored = state.management().policies().iter().map(|it| it.definition.name.clone());
        for name in stored.filter(|name| !files.contains_key(name)) {
            server.commit(log::RemoveAccessPolicy { name, keep_newer: false });
        }
        for (name, principal) in files {
            let (project, principals, roles) = (name.clone(), vec![principal], vec![ROLE.into()]);
            let policy = log::AccessPolicy {
                name,
                project,
                principals,
                roles,
                is_declared: true,
                ..Default::default()
            };
            server.commit(log::SetAccessPolicy { policy: Some(policy), ..Default::default() });
        }
    }

    fn finish_offboarding(&mut self, colleague: PersonId) {
        let Some(id) = self.pick(|it| it.standing != Standing::Employed && !it.is_released) else {
            return;
        };
        if !self.holds_address(id) {
            return;
        }
        if self.truth.persons[id].standing == Standing::Unannounced {
            self.truth.persons[id].standing = Standing::LockedByHand;
            self.lock(id);
        }
        let has_successor = self.random.random() && self.is_admitted(colleague);
        self.release(&self.truth.persons[id].address.clone(), has_successor.then_some(colleague));
    }

    /// As `muster user release`.
    pub(super) fn release(&mut self, address: &str, successor: Option<PersonId>) {
        self.tell(&format!("{address} is released to {successor:?}"));
        let owner = self.truth.holders[address];
        let is_move = successor == Some(owner);
        let name = successor.map_or_default(|id| self.truth.persons[id].principal());
        let receiver = match successor {
            None => Successor::Nobody,
            Some(_) if is_move => Successor::NewAddress(&name),
            Some(_) => Successor::Colleague(&name),
        };
        let user = format!("user:{address}");
        let mut server = self.server.lock();
        assert!(!server.state.has_active_owner(&user, server.time()), "{}", self.story.join("\n"));
        let steps = server.state.release_steps(&user, receiver, server.time());
        server.commit_all(steps);

        for (project, grant) in self.truth.grants.iter_mut().filter(|(_, it)| it.address == address)
        {
            if grant.cluster.is_some_and(|cluster| self.members[cluster].is_away) {
                grant.unwithdrawn.push((address.to_owned(), grant.owner));
            }
            let is_handed_over = grant.owner.is_some() && (grant.cluster.is_some() || is_move);
            grant.owner = successor.filter(|_| is_handed_over);
            grant.is_promised = grant.cluster.is_some_and(|cluster| {
                !self.members[cluster].pachd.lock().roles(project, &user).is_empty()
            });
            if let Some(id) = grant.owner {
                grant.address.clone_from(&self.truth.persons[id].address);
            }
        }
        let person = &mut self.truth.persons[owner];
        let had_role = person.has_role_at_muster;
        let restored_roles = person.restored_roles.clone();
        if person.address == address {
            (person.is_released, person.has_role_at_muster) = (true, false);
            if person.standing == Standing::Unannounced {
                person.standing = Standing::LockedByHand;
            }
        }
        if let Some(id) = successor {
            let receiver = &mut self.truth.persons[id];
            receiver.has_role_at_muster |= had_role;
            for (own, handed_over) in receiver.restored_roles.iter_mut().zip(restored_roles) {
                own.extend(handed_over);
            }
        }
    }

    /// Whoever returns keeps the roles that an absent agent has not withdrawn yet.
    pub(super) fn cancel_withdrawals(&mut self, address: &str) {
        for grant in self.truth.grants.values_mut() {
            if let Some(at) = grant.unwithdrawn.iter().position(|(it, _)| it == address) {
                (grant.address, grant.owner) = grant.unwithdrawn[at].clone();
                grant.unwithdrawn.truncate(at);
                grant.is_promised = false;
            }
        }
    }

    pub(super) fn break_promises(&mut self, is_affected: impl Fn(&Grant) -> bool) {
        for grant in self.truth.grants.values_mut().filter(|grant| is_affected(grant)) {
            grant.is_promised = false;
        }
    }

    fn sign_out(&mut self, id: PersonId) {
        if !self.is_admitted(id) {
            return;
        }
        self.tell(&format!("{id} is signed out"));
        let person = &mut self.truth.persons[id];
        self.server
            .lock()
            .commit_as_root(log::EndSessions { ids: Vec::new(), user: person.principal() });
        for token in &mut person.tokens {
            token.is_ended = true;
        }
        for token in &mut person.id_tokens {
            token.is_ended = true;
        }
    }

    /// The new provider has only those who are employed.
    fn replace_provider(&mut self) {
        self.tell("Oidc has a new issuer");
        self.truth.generation += 1;
        for person in &mut self.truth.persons {
            if person.provider == Provider::Oidc && person.standing == Standing::Employed {
                person.generation = self.truth.generation;
            }
        }
    }
}
