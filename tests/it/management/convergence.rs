//! The real agent and the real state machine under a seeded schedule: requests and responses are
//! lost, leaders fail with reports under way, disks fail, and the agent is killed at any point.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;
use muster_agent::management::{Binding, Cluster, ManagementRecord, Manager, RecordStore, Server};
use muster_agent::{AgentCredentials, ROBOT};
use muster_base::runtime::clock;
use muster_base::runtime::clock::Clock;
use muster_cluster::types::Timestamp;
use muster_log as log;
use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::reply;
use muster_pachyderm::auth_v2 as auth;
use muster_pachyderm::auth_v2::{OidcConfig, Resource, ResourceType};
use muster_pachyderm::enterprise_v2::ActivateRequest;
use muster_proto::v1::{SubmitSecretsRequest, SyncRequest, SyncResponse, SyncRevisions};
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level};
use prost::Message;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tonic::{Status, async_trait};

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
    has_faults: bool,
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
            has_faults: true,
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
        let reply = self.muster.apply(&command, self.muster.index() + 1, LogTime(self.now));
        assert!(!matches!(reply.kind, Some(reply::Kind::Rejected(_))), "{reply:?}");
    }

    fn fails(&mut self) -> bool {
        self.has_faults && self.random.random_ratio(1, 15)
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
                self.commit(Kind::SetAccessPolicy(log::SetAccessPolicy { policy: Some(policy) }));
            }
            9 if self.policies.remove(&name).is_some() => {
                self.commit(Kind::RemoveAccessPolicy(log::RemoveAccessPolicy { name }));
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
        let all = self.muster.sync_response(ID, &SyncRevisions::default(), LogTime(self.now));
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

/// The agent's view of the world.
#[derive(Clone)]
struct Link(Arc<Mutex<World>>);

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Link")
    }
}

impl Link {
    /// Anything can happen here, also that the message is lost.
    async fn travel(&self) -> Result<(), Status> {
        let mut has_waited = false;
        poll_fn(|_| {
            if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        if self.0.lock().unwrap().fails() { Err(Status::unavailable("lost")) } else { Ok(()) }
    }

    async fn call<T>(
        &self,
        work: impl FnOnce(&mut World) -> Result<T, Status>,
    ) -> Result<T, Status> {
        self.travel().await?;
        let response = work(&mut self.0.lock().unwrap());
        self.travel().await.and(response)
    }

    async fn auth<R: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        let (path, request) = (format!("auth_v2.API/{method}"), request.encode_to_vec());
        let response = self.call(|it| it.pachd.call(&path, &it.token, &request)).await?;
        Ok(R::decode(response).unwrap())
    }

    fn start_agent(&self) -> Arc<Manager> {
        let credentials = AgentCredentials {
            server: String::new(),
            id: ID.to_owned(),
            secret: SECRET.to_owned(),
            cluster_token: String::new(),
            license_server: String::new(),
        };
        let record = serde_json::from_str(&self.0.lock().unwrap().disk).unwrap();
        let link = || Box::new(self.clone());
        Arc::new(Manager::new(
            credentials,
            record,
            (link(), link(), link()),
            Arc::new(self.clone()),
        ))
    }
}

impl Clock for Link {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.lock().unwrap().now)
    }
}

#[async_trait]
impl RecordStore for Link {
    async fn save(&self, record: &ManagementRecord) -> Result<(), Status> {
        self.call(|world| {
            world.disk = serde_json::to_string(record).unwrap();
            Ok(())
        })
        .await
    }
}

fn not_simulated<T>() -> Result<T, Status> {
    panic!("this cluster has no license, groups or rotations")
}

#[async_trait]
impl Server for Link {
    async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Status> {
        self.call(|world| {
            if let Some(record) = world.muster.sync_record(&request) {
                if world.fails() {
                    world.late_reports.push(record);
                    return Err(Status::unavailable("the leader has failed"));
                }
                world.commit(Kind::RecordSyncs(log::RecordSyncs { records: vec![record] }));
            }
            let received = request.received.unwrap();
            Ok(world.muster.sync_response(ID, &received, LogTime(world.now)).unwrap())
        })
        .await
    }

    async fn submit_secrets(&self, _: SubmitSecretsRequest) -> Result<(), Status> {
        not_simulated()
    }
}

fn resource(project: &str) -> Resource {
    let kind = if project.is_empty() { ResourceType::Cluster } else { ResourceType::Project };
    Resource { r#type: kind.into(), name: project.to_owned() }
}

#[async_trait]
impl Cluster for Link {
    async fn users(&self) -> Result<Vec<String>, Status> {
        Ok(self.auth::<auth::GetUsersResponse>("GetUsers", ()).await?.usernames)
    }

    async fn revoke_tokens(&self, user: &str) -> Result<(), Status> {
        let request = auth::RevokeAuthTokensForUserRequest { username: user.to_owned() };
        self.auth("RevokeAuthTokensForUser", request).await
    }

    async fn binding(&self, project: &str) -> Result<Binding, Status> {
        self.call(|world| Ok(world.pachd.bindings.get(project).cloned().unwrap_or_default())).await
    }

    async fn set_roles(
        &self,
        project: &str,
        principal: &str,
        roles: Vec<String>,
    ) -> Result<(), Status> {
        let (resource, principal) = (Some(resource(project)), principal.to_owned());
        self.auth(
            "ModifyRoleBinding",
            auth::ModifyRoleBindingRequest { resource, principal, roles },
        )
        .await
    }

    async fn login_config(&self) -> Result<OidcConfig, Status> {
        self.call(|world| Ok(world.pachd.config.clone())).await
    }

    async fn is_registered(&self) -> Result<bool, Status> {
        self.call(|world| Ok(world.pachd.registration.is_some())).await
    }

    async fn set_groups(&self, _: &str, _: Vec<String>) -> Result<(), Status> {
        not_simulated()
    }

    async fn set_login_config(&self, _: OidcConfig) -> Result<(), Status> {
        not_simulated()
    }

    async fn register(&self, _: ActivateRequest) -> Result<(), Status> {
        not_simulated()
    }

    async fn send_heartbeat(&self) -> Result<(), Status> {
        not_simulated()
    }
}

/// The three loops of an agent, which advance from one message to the next.
struct Loops {
    manager: Arc<Manager>,
    rounds: [Option<BoxFuture<'static, ()>>; 3],
}

impl Loops {
    fn start(link: &Link) -> Loops {
        Loops { manager: link.start_agent(), rounds: [None, None, None] }
    }

    fn advance(&mut self, which: usize) {
        let manager = Arc::clone(&self.manager);
        let round = self.rounds[which].get_or_insert_with(|| {
            Box::pin(async move {
                let _succeeded = match which {
                    0 => manager.sync().await.is_ok(),
                    1 => manager.apply_locks().await,
                    _ => manager.apply_settings().await,
                };
            })
        });
        if round.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            self.rounds[which] = None;
        }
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
        world().has_faults = false;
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
    world().has_faults = false;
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
        world().commit(Kind::SetAccessPolicy(log::SetAccessPolicy { policy }));
    }
    let (first, last) = ("user:few0@x.example", "user:s9@x.example");
    run_until(&|binding| binding.contains_key(first));
    world().commit(Kind::RemoveAccessPolicy(log::RemoveAccessPolicy { name: "few".to_owned() }));
    run_until(&|binding| !binding.contains_key(first));
    assert!(!world().pachd.bindings[""].contains_key(last));
    run_until(&|binding| binding.contains_key(last));
}
