//! Somebody changes the cluster, stops its agent, or restores Muster. Whenever a locked user can then
//! work at the cluster for longer than [`EXPOSURE_MAX`], the lock is not confirmed, and an incident
//! is open. While all is well, none opens.

use std::sync::{Arc, Mutex};

use muster_agent::ROBOT;
use muster_hooks::{Mutant, activate_mutant};
use muster_log as log;
use muster_log::IncidentKind;
use muster_log::command::Kind;
use muster_state::restore::{INDEX_MARGIN, RestoreOptions};
use muster_state::{LogTime, State};
use rand::RngExt as _;

use super::link::{Link, Loops};
use super::{EMAILS, ID, SECOND, World};
use crate::support::pachd_state::PachdState;

const SEEDS: u64 = 12;
const CHANGES: u32 = 30;
const ROUND: u64 = 10 * SECOND;

/// The time that the manual promises.
const EXPOSURE_MAX: u64 = 5 * 60 * SECOND;

/// Both are from before the first lock.
struct Backups {
    muster: State,
    pachd: PachdState,
}

impl World {
    fn is_confirmed(&self, user: &str) -> bool {
        let is_locked =
            self.muster.management().locks().get(user).is_some_and(|lock| !lock.is_unlocked);
        let conditions = self.muster.agents().conditions(ID, LogTime::from_micros(self.now));
        is_locked && conditions.is_some_and(|conditions| conditions.are_locks_applied())
    }

    fn can_work(&self, user: &str) -> bool {
        let can_log_in = !self.pachd.config.issuer.is_empty()
            || !self.muster.management().locks().is_locked(user);
        can_log_in
            || !self.pachd.is_auth_active()
            || self.pachd.tokens.values().any(|owner| owner.to_lowercase() == user)
    }

    fn has_incident(&self) -> bool {
        self.muster.incidents().find_open(IncidentKind::ClusterUnprotected, ID).is_some()
    }

    fn restore_muster(&mut self, backup: &State) {
        // Nobody can know of a lock that had not reached the agent.
        let disk = &self.disk;
        self.locked.retain(|user, _| disk.contains(user.as_str()));
        let (index, now) = (self.muster.index() + INDEX_MARGIN, LogTime::from_micros(self.now));
        self.muster = backup.clone();
        self.muster.restore(RestoreOptions {
            cause: log::RestoreCause::default(),
            index,
            now,
            drop_tokens: false,
        });
        (self.group, self.now) = (self.group + 1, self.muster.time().as_micros());
        if self.random.random() {
            self.commit(Kind::ConfirmPolicies(log::ConfirmPolicies {}));
        }
    }

    /// Does not start or stop the agent.
    fn disturb(&mut self, backups: &Backups) {
        match self.random.random_range(0..6) {
            0 => self.pachd.bindings.clear(),
            1 => self.pachd.tokens.retain(|_, owner| owner != ROBOT),
            2 => "https://other.example".clone_into(&mut self.pachd.config.issuer),
            3 => self.restore_muster(&backups.muster),
            _ => self.pachd = backups.pachd.clone(),
        }
    }

    fn repair(&mut self, backups: &Backups) {
        self.pachd = backups.pachd.clone();
        for user in self.locked.clone().into_keys() {
            if !self.muster.management().locks().is_locked(&user) {
                self.lock(user);
            }
        }
    }

    /// After a round, `elapsed` since the last change. Returns the number of users who can work.
    fn check_protection(&self, elapsed: u64, is_sound: bool) -> Result<usize, &'static str> {
        if elapsed <= EXPOSURE_MAX {
            return Ok(0);
        }
        let exposed: Vec<_> = self.locked.keys().filter(|user| self.can_work(user)).collect();
        if exposed.iter().any(|user| self.is_confirmed(user)) {
            Err("a lock is confirmed, but its user can work")
        } else if !exposed.is_empty()
            && !self.has_incident()
            && !self.muster.agents().is_any_ahead()
        {
            // The server reports the clusters that keep lost locks as a problem of the group.
            Err("a locked user can work, but no incident is open")
        } else if is_sound && self.has_incident() {
            Err("the incident outlasts the repair")
        } else {
            Ok(exposed.len())
        }
    }
}

/// Returns how often a locked user could work.
fn simulate(seed: u64) -> Result<usize, &'static str> {
    let link = Link(Arc::new(Mutex::new(World { fault_ratio: 0, ..World::new(seed) })));
    let world = || link.0.lock().unwrap();
    Loops::start(&link).run_round();
    let backups = {
        let mut world = world();
        world.fault_ratio = 100;
        for email in EMAILS {
            world.pachd.sign_in(email, &[]);
        }
        Backups { muster: world.muster.clone(), pachd: world.pachd.clone() }
    };
    let (mut agent, mut is_sound, mut exposures) = (Some(Loops::start(&link)), true, 0);
    for _ in 0..CHANGES {
        let choice = world().random.random_range(0..10);
        match choice {
            0 | 1 => {
                let email = world().pick(&EMAILS).to_lowercase();
                world().lock(format!("user:{email}"));
            }
            2 | 3 => {
                world().repair(&backups);
                (agent, is_sound) = (Some(Loops::start(&link)), true);
            }
            4 => (agent, is_sound) = (None, false),
            // An outage of Muster, after which all ID tokens have expired.
            5 => world().now += 25 * 3600 * SECOND,
            _ => {
                world().disturb(&backups);
                is_sound = false;
            }
        }
        let (was_quiet, rounds) = {
            let mut world = world();
            (
                is_sound && !world.has_incident() && ![2, 3].contains(&choice),
                world.random.random_range(20..45),
            )
        };
        for round in 1..=rounds {
            world().now += ROUND;
            let evaluation = log::EvaluateFleet {
                term: world().group.into(),
                clusters: vec![ID.to_owned()],
                ..Default::default()
            };
            world().commit(Kind::EvaluateFleet(evaluation));
            if was_quiet && world().has_incident() {
                return Err("an incident has opened without a reason");
            }
            exposures += world().check_protection(round * ROUND, is_sound)?;
            agent.iter_mut().for_each(Loops::run_round);
        }
    }
    Ok(exposures)
}

#[test]
fn a_cluster_where_a_locked_user_can_work_is_unconfirmed_and_has_an_incident() {
    let simulate = |seed| simulate(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    let exposures: usize = (0..SEEDS).map(simulate).sum();
    assert!(exposures > 300, "locked users could work only {exposures} times");
}

#[test]
fn each_mutant_breaks_that_invariant() {
    for mutant in Mutant::MANAGEMENT.iter().filter(|_| muster_hooks::LIVE) {
        activate_mutant(Some(*mutant));
        let is_detected = (0..SEEDS).any(|seed| simulate(seed).is_err());
        activate_mutant(None);
        assert!(is_detected, "{mutant:?}");
    }
}
