//! The real agent and the real state machine under a seeded schedule: requests and responses are
//! lost, leaders fail with reports under way, disks fail, and the agent is killed at any point.

mod link;
mod protection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use muster_agent::ROBOT;
use muster_agent::management::{Binding, ManagementRecord};
use muster_base::runtime::clock;
use muster_log as log;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::reply;
use muster_proto::v1::SyncRevisions;
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::link::{Link, Loops};
use crate::support::pachd_state::PachdState;

const SEEDS: u64 = 60;
const STEPS: u32 = 1500;
const SECOND: u64 = 1_000_000;

const ID: &str = "a";
const SECRET: &str = "the-secret-of-the-agent-0123456789";
const EMAILS: [&str; 3] = ["ann@x.example", "Ann@X.example", "bob@x.example"];
const PRINCIPALS: [&str; 2] = ["user:ann@x.example", "group:data"];
const ROLES: [&str; 2] = ["repoReader", "repoWriter"];
const PROJECTS: [&str; 2] = ["", "late"];

/// Project, principal and role.
type Grant = (String, String, String);

/// Bound in the cluster itself. Policies also grant the last one.
const FOREIGN: [(&str, &str); 3] =
    [(ROBOT, "clusterAdmin"), ("group:data", "debugger"), ("user:ann@x.example", "repoReader")];

struct World {
    seed: u64,
    random: StdRng,
    /// One of this many messages is lost; 0 = none.
    fault_ratio: u32,
    /// The ID of the group, which a restore changes.
    group: u32,
    now: u64,
    muster: State,
    /// Proposed by a leader that has failed; the next one may still commit them.
    late_reports: Vec<log::SyncRecord>,
    pachd: PachdState,
    token: String,
    disk: String,
    policies: BTreeMap<String, Grant>,
    /// By locked user: until when pachd still accepts a login.
    locked: BTreeMap<String, u64>,
    /// The revision of a lock, and a token that the user had before it.
    doomed: Vec<(u64, String)>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut pachd = PachdState::new(12, "d");
        pachd.call("auth_v2.API/Activate", "", &[]).unwrap();
        for (principal, role) in FOREIGN {
            pachd.set_roles("", principal, &[role]);
        }
        let mut world = World {
            seed,
            random: StdRng::seed_from_u64(seed),
            fault_ratio: 15,
            group: 1,
            now: 1_800_000_000 * SECOND,
            muster: State::default(),
            late_reports: Vec::new(),
            token: pachd.issue_token(ROBOT),
            pachd,
            disk: serde_json::to_string(&ManagementRecord::default()).unwrap(),
            policies: BTreeMap::new(),
            locked: BTreeMap::new(),
            doomed: Vec::new(),
        };
        world.muster.raise_level(level::NEWEST);
        world.commit(Kind::ActivateLicense(log::ActivateLicense {
            license: Some(log::License {
                activation_code: "code".to_owned(),
                expires: Some(prost_types::Timestamp { seconds: 4_000_000_000, nanos: 0 }),
                ..log::License::default()
            }),
        }));
        world.commit(Kind::EnrollCluster(log::EnrollCluster {
            id: ID.to_owned(),
            address: "grpc://a:30650".to_owned(),
            agent_secret_digest: cluster_secret_digest(ID, SECRET).to_vec().into(),
            ..log::EnrollCluster::default()
        }));
        world
    }

    fn commit(&mut self, kind: Kind) {
        let who = Some(Who::Internal(log::Internal::AuthServer.into()));
        let command = log::Command {
            caller: Some(log::Caller { who }),
            kind: Some(kind),
            ..Default::default()
        };
        let reply =
            self.muster.apply(&command, self.muster.index() + 1, LogTime::from_micros(self.now));
        assert!(!matches!(reply.kind, Some(reply::Kind::Rejected(_))), "{reply:?}");
    }

    fn fails(&mut self) -> bool {
        self.fault_ratio > 0 && self.random.random_ratio(1, self.fault_ratio)
    }

    fn pick(&mut self, texts: &[&str]) -> String {
        (*texts.choose(&mut self.random).unwrap()).to_owned()
    }

    /// Something that an operator, a user or an administrator of the cluster does.
    fn act(&mut self) {
        let (email, name) = (self.pick(&EMAILS), self.pick(&["p", "q", "r"]));
        let user = format!("user:{email}").to_lowercase();
        let grant = (self.pick(&PROJECTS), self.pick(&PRINCIPALS), self.pick(&ROLES));
        let (project, principal, role) = grant.clone();
        match self.random.random_range(0..14) {
            0 | 1 => self.lock(user),
            2 if self.locked.remove(&user).is_some() => {
                self.commit(Kind::UnlockUser(log::UnlockUser { user }));
            }
            3..=6 if self.locked.get(&user).is_none_or(|until| self.now < *until) => {
                self.pachd.sign_in(&email, &[]);
            }
            7 | 8 => {
                self.policies.insert(name.clone(), grant);
                let (principals, roles) = (vec![principal], vec![role]);
                let policy =
                    log::AccessPolicy { name, principals, roles, project, ..Default::default() };
                self.commit(Kind::SetAccessPolicy(log::SetAccessPolicy {
                    if_version: String::new(),
                    policy: Some(policy),
                    keep_newer: false,
                }));
            }
            9 if self.policies.remove(&name).is_some() => {
                self.commit(Kind::RemoveAccessPolicy(log::RemoveAccessPolicy {
                    name,
                    keep_newer: false,
                }));
            }
            10 if !project.is_empty() || !FOREIGN.contains(&(&principal, &role)) => {
                let binding = self.pachd.bindings.get_mut(&project);
                if let Some(roles) = binding.and_then(|it| it.get_mut(&principal)) {
                    roles.remove(&role);
                }
            }
            11 if self.random.random_ratio(1, 4) => self.pachd.create_project("late"),
            12 => {
                let records = self.late_reports.pop().into_iter().collect();
                self.commit(Kind::RecordSyncs(log::RecordSyncs { records }));
            }
            13 => self.now += self.random.random_range(0..8) * 3600 * SECOND,
            _ => (),
        }
    }

    fn lock(&mut self, user: String) {
        self.commit(Kind::LockUser(log::LockUser { user: user.clone(), reason: String::new() }));
        let revision = self.muster.management().revision();
        let tokens = self.pachd.tokens.iter().filter(|(_, it)| it.to_lowercase() == user);
        self.doomed.extend(tokens.map(|(token, _)| (revision, token.clone())));
        let all = self.muster.agents().sync_response(
            ID,
            &SyncRevisions::default(),
            LogTime::from_micros(self.now),
        );
        let lock = all.unwrap().locks.into_iter().find(|it| it.user == user).unwrap();
        let expiry = clock::from_message(&lock.id_tokens_expire_at.unwrap()).unwrap();
        self.locked.insert(user, expiry.0 + 180 * SECOND);
    }

    fn confirmed_locks(&self) -> u64 {
        self.muster.management().clusters().report(ID).map_or(0, |report| report.locks)
    }

    fn check_always(&self) {
        let (seed, confirmed) = (self.seed, self.confirmed_locks());
        for (_, token) in self.doomed.iter().filter(|(revision, _)| *revision <= confirmed) {
            assert!(!self.pachd.tokens.contains_key(token), "seed {seed}: confirmed too early");
        }
        for (principal, role) in FOREIGN {
            let roles = self.pachd.roles("", principal);
            assert!(roles.iter().any(|it| it == role), "seed {seed}: {principal} has lost {role}");
        }
    }

    fn check_converged(&self) {
        let (seed, confirmed) = (self.seed, self.confirmed_locks());
        assert!(self.doomed.iter().all(|(it, _)| *it <= confirmed), "seed {seed}: not confirmed");
        for subject in self.pachd.tokens.values() {
            let is_locked = self.locked.contains_key(&subject.to_lowercase());
            assert!(!is_locked, "seed {seed}: {subject} is locked, but has a token");
        }
        for (project, principal) in PROJECTS.iter().flat_map(|it| PRINCIPALS.map(|p| (*it, p))) {
            let granted = self.policies.values().filter(|it| it.0 == project && it.1 == principal);
            let granted = granted.filter(|_| self.pachd.bindings.contains_key(project));
            let foreign = FOREIGN.iter().filter(|it| project.is_empty() && it.0 == principal);
            let expected: BTreeSet<&str> =
                granted.map(|it| it.2.as_str()).chain(foreign.map(|it| it.1)).collect();
            let roles = self.pachd.roles(project, principal);
            assert_eq!(roles, Vec::from_iter(expected), "seed {seed}: {principal} in {project:?}");
        }
        let report = self.muster.management().clusters().report(ID).unwrap();
        assert_eq!(report.problem, "", "seed {seed}");
    }
}

#[test]
fn locks_are_never_lost_and_policies_converge() {
    let mut revoked = 0;
    for seed in 0..SEEDS {
        let link = Link(Arc::new(Mutex::new(World::new(seed))));
        let world = || link.0.lock().unwrap();
        let mut loops = Loops::start(&link);
        for _ in 0..STEPS {
            let choice = world().random.random_range(0..150);
            world().now += SECOND / 2;
            match choice {
                0 => loops = Loops::start(&link),
                1..=9 => world().act(),
                _ => loops.advance(choice % 3),
            }
            world().check_always();
        }
        world().fault_ratio = 0;
        for step in 0..900 {
            loops.advance(step % 3);
        }
        let world = world();
        world.check_always();
        world.check_converged();
        revoked += world.doomed.len();
    }
    assert!(revoked > 300, "only {revoked} tokens were revoked");
}

#[test]
fn a_removal_does_not_wait_for_many_additions() {
    let link = Link(Arc::new(Mutex::new(World::new(0))));
    let world = || link.0.lock().unwrap();
    world().fault_ratio = 0;
    let mut loops = Loops::start(&link);
    let mut run_until = |is_done: &dyn Fn(&Binding) -> bool| {
        let mut steps = 0..20_000;
        while !is_done(&world().pachd.bindings[""]) {
            loops.advance(steps.next().expect("the agent makes no progress") % 3);
        }
    };
    for (name, users) in [("few", 1), ("p", 50), ("q", 50), ("r", 50), ("s", 50)] {
        let principals = (0..users).map(|n| format!("user:{name}{n}@x.example")).collect();
        let (name, roles) = (name.to_owned(), vec!["debugger".to_owned()]);
        let policy = Some(log::AccessPolicy { name, principals, roles, ..Default::default() });
        world().commit(Kind::SetAccessPolicy(log::SetAccessPolicy {
            policy,
            keep_newer: false,
            if_version: String::new(),
        }));
    }
    let (first, last) = ("user:few0@x.example", "user:s9@x.example");
    run_until(&|binding| binding.contains_key(first));
    world().commit(Kind::RemoveAccessPolicy(log::RemoveAccessPolicy {
        name: "few".to_owned(),
        keep_newer: false,
    }));
    run_until(&|binding| !binding.contains_key(first));
    assert!(!world().pachd.bindings[""].contains_key(last));
    run_until(&|binding| binding.contains_key(last));
}
