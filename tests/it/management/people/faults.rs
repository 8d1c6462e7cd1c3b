//! Absent agents, restored clusters, and the restores and rollbacks of Muster.

use muster_log as log;
use muster_state::restore::{INDEX_MARGIN, RestoreOptions};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::events::HOUR;
use super::invariants::Violation;
use super::truth::Standing;
use super::{CLUSTERS, World};

impl World {
    pub(super) fn next_fault(&mut self) -> Result<(), Violation> {
        let cluster = self.random.random_range(0..CLUSTERS.len());
        match self.random.random_range(0..8) {
            0 | 1 => {
                self.tell("everything is backed up");
                let state = self.server.lock().state.clone();
                self.backups.push(state);
                for member in &mut self.members {
                    member.backup = Some(member.pachd.lock().clone());
                }
            }
            2 | 3 => {
                let is_away = self.members.iter().all(|it| !it.is_away);
                for (index, member) in self.members.iter_mut().enumerate() {
                    member.is_away = is_away && index == cluster;
                }
                for grant in self.truth.grants.values_mut() {
                    grant.unwithdrawn.clear();
                }
                self.tell(&format!("absent agent: {:?}", is_away.then_some(CLUSTERS[cluster])));
                // The precision of the history.
                self.pass(300);
            }
            4 | 5 => self.restore_cluster(cluster),
            kind => return self.restore_muster(kind == 6),
        }
        Ok(())
    }

    /// A database from before an address was given to somebody has the tokens and roles of its earlier owner.
    pub(super) fn forget_cluster_backups(&mut self) {
        for member in &mut self.members {
            member.backup = None;
        }
    }

    fn restore_cluster(&mut self, cluster: usize) {
        let Some(backup) = self.members[cluster].backup.clone() else { return };
        self.tell(&format!("{} is restored", CLUSTERS[cluster]));
        self.members[cluster].pachd.lock().restore(backup);
        self.break_promises(|grant| grant.cluster == Some(cluster));
        for person in &mut self.truth.persons {
            person.has_restored_groups[cluster] = true;
            let projects = self.members[cluster].pachd.lock().projects_of(&person.principal());
            person.restored_roles[cluster].extend(projects);
            for token in person.tokens.iter_mut().filter(|it| it.cluster == cluster) {
                (token.is_restored, token.is_ended) = (true, false);
            }
        }
    }

    /// The newest backup is up to date, because a lock asks for a backup at once.
    fn restore_muster(&mut self, is_rollback: bool) -> Result<(), Violation> {
        let Some(backup) = self.backups.choose(&mut self.random).cloned() else { return Ok(()) };
        let age = self.now() - backup.time().as_seconds();
        self.tell(&format!("Muster goes back by {age} seconds, rollback: {is_rollback}"));
        self.backups.clear();

        let mut server = self.server.lock();
        let newest = std::mem::replace(&mut server.state, backup);
        server.now += HOUR;
        let now = server.time();
        if is_rollback {
            for person in &mut self.truth.persons {
                person.has_repeated_lock = person.is_locked();
            }
            // An election skips an index.
            let index = server.state.index() + 2;
            server.state.apply(&log::Command::default(), index, now);
            let mut record =
                server.state.agents().rollback_seen_in_backup("newest", newest.time()).unwrap();
            let ended = server.state.access_ended_in(&newest);
            record.carried_over = Some(ended.listed_in(log::CarriedOver::default(), &server.state));
            server.commit_all(ended.commands());
            server.commit(record);
            server.commit_all(ended.lock_commands());
            let steps = server.state.steps_after_locks(&ended, &newest);
            server.commit_all(steps);
        } else {
            let (cause, index) = (log::RestoreCause::Snapshot, server.state.index() + INDEX_MARGIN);
            server.group += 1;
            server.state.sign_out_users();
            server.state.restore(RestoreOptions { cause, index, now, drop_tokens: false });
            server.state.carry_over(Some(&newest), log::CarriedOver::default());
        }
        drop(server);
        self.pass(60);
        self.follow_runbook()
    }

    /// The lost changes are repeated, and everybody signs in again.
    fn follow_runbook(&mut self) -> Result<(), Violation> {
        self.apply_files();
        self.server.lock().commit(log::ConfirmPolicies {});
        self.server.lock().commit(log::ConfirmRestore {});

        for id in 0..self.truth.persons.len() {
            self.provision(id);
        }
        for id in 0..self.truth.persons.len() {
            let person = &self.truth.persons[id];
            if person.standing != Standing::Employed || !self.is_admitted(id) {
                continue;
            }
            if person.has_returned {
                let mut server = self.server.lock();
                if !server.state.people().locks_to_end(&person.principal()).is_empty() {
                    server.commit(log::UnlockUser { user: person.principal() });
                }
            }
            self.expect_login(id)?;
        }
        Ok(())
    }
}
