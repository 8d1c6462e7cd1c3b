//! Plays a seeded history, and compares the answers about the past with the reviews that were taken then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{self as log, Caller, Command, Internal, reply};
use muster_proto::v1::{
    AccessFacts, AccessReading, ClusterMember, ClusterObservation, ListAccessRequest,
    ListAccessResponse, PrincipalRoles, ResourceBinding, SyncReport, SyncRequest,
};
use muster_state::management::reports::ClientSecret;
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level};
use prost::Message as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::search::Search;
use crate::services::management::{View, review};

const STEP: Duration = Duration::from_mins(55);
const SECRET: &str = "agent";

/// A role as project, repo, principal and role.
type Role = (String, String, String, String);

#[derive(Default)]
struct Cluster {
    direct: BTreeSet<Role>,
    members: BTreeSet<(String, String)>,
    is_silent: bool,
    /// The digest of the last report.
    digest: u64,
    reported: AccessFacts,
}

struct World {
    state: State,
    now: LogTime,
    rng: StdRng,
    clusters: BTreeMap<String, Cluster>,
    /// The numbers of users and of repos to choose from.
    names: u32,
}

impl World {
    fn new(seed: u64, clusters: usize, names: u32) -> World {
        let mut state = State::default();
        state.raise_level(level::NEWEST);
        let (now, rng) = (LogTime::from_seconds(1_900_000_000), StdRng::seed_from_u64(seed));
        let mut world = World { state, now, rng, clusters: BTreeMap::new(), names };
        let expires = Some(prost_types::Timestamp { seconds: 4_000_000_000, nanos: 0 });
        let license =
            log::License { activation_code: "code".to_owned(), expires, ..log::License::default() };
        world.apply(log::ActivateLicense { license: Some(license) });
        for id in (0..clusters).map(|number| format!("cluster-{number}")) {
            world.enroll(&id);
        }
        world
    }

    fn enroll(&mut self, id: &str) {
        self.apply(log::EnrollCluster {
            id: id.to_owned(),
            address: format!("grpc://{id}:1650"),
            agent_secret_digest: cluster_secret_digest(id, SECRET).to_vec().into(),
            secret_digest: cluster_secret_digest(id, "pachd").to_vec().into(),
            ..log::EnrollCluster::default()
        });
        self.clusters.insert(id.to_owned(), Cluster::default());
    }

    fn apply(&mut self, kind: impl Into<Kind>) {
        let caller = Some(Caller { who: Some(Who::Internal(Internal::AuthServer.into())) });
        let command = Command { caller, kind: Some(kind.into()), ..Command::default() };
        let reply = self.state.apply(&command, self.state.index() + 1, self.now);
        assert!(!matches!(reply.kind, Some(reply::Kind::Rejected(_))), "{command:?}: {reply:?}");
    }

    fn name(&mut self, kind: &str) -> String {
        let number = self.rng.random_range(0..self.names);
        match kind {
            "user" => format!("user:first{number}.last{}@example.com", number * 7919 % 1000),
            "group" => format!("group:team-{}", number % 3),
            "project" => format!("project-{}", number % 20),
            _ => format!("{kind}-{number}"),
        }
    }

    fn any_cluster(&mut self) -> String {
        format!("cluster-{}", self.rng.random_range(0..self.clusters.len()))
    }

    /// Somebody grants or removes a role with pachctl.
    fn toggle_role(&mut self, id: &str, kept_max: usize) {
        let kind = if self.rng.random_bool(0.7) { "user" } else { "group" };
        let role = ["repoReader", "repoOwner"].choose(&mut self.rng).unwrap().to_string();
        let repo = if self.rng.random() { self.name("repo") } else { String::new() };
        let role = (self.name("project"), repo, self.name(kind), role);
        let direct = &mut self.clusters.get_mut(id).unwrap().direct;
        if direct.len() > kept_max {
            let removed = direct.iter().nth(self.rng.random_range(0..kept_max)).unwrap().clone();
            direct.remove(&removed);
        } else if !direct.remove(&role) {
            direct.insert(role);
        }
    }

    fn act(&mut self) {
        let (id, user, group) = (self.any_cluster(), self.name("user"), self.name("group"));
        match self.rng.random_range(0..20) {
            0..6 => self.toggle_role(&id, 12),
            6..10 => {
                let members = &mut self.clusters.get_mut(&id).unwrap().members;
                if !members.remove(&(user.clone(), group.clone())) {
                    members.insert((user, group));
                }
            }
            10..13 => {
                let end = self.now + STEP * self.rng.random_range(1..200);
                let policy = log::AccessPolicy {
                    name: self.name("policy"),
                    selector: ["", "team=a"].choose(&mut self.rng).unwrap().to_string(),
                    principals: vec![if self.rng.random() { user } else { group }],
                    roles: vec!["repoReader".to_owned()],
                    project: if self.rng.random() { self.name("project") } else { String::new() },
                    end_us: end.as_micros(),
                    ..log::AccessPolicy::default()
                };
                self.apply(log::SetAccessPolicy { policy: Some(policy), ..<_>::default() });
            }
            13 | 14 => {
                let value = ["a", "b"].choose(&mut self.rng).unwrap().to_string();
                let set_labels = vec![log::Label { key: "team".to_owned(), value }];
                self.apply(log::SetClusterAttributes {
                    clusters: vec![id],
                    set_labels,
                    ..<_>::default()
                });
            }
            15 => self.apply(log::LockUser { user, reason: String::new() }),
            16 | 17 => self.apply(log::UnlockUser { user }),
            18 => self.clusters.get_mut(&id).unwrap().is_silent = self.rng.random_bool(0.2),
            _ if self.rng.random_bool(0.1) => {
                self.apply(log::DeleteCluster { id: id.clone() });
                self.enroll(&id);
            }
            _ => (),
        }
    }

    /// The agent binds the roles of the policies, and reports.
    fn report(&mut self, id: &str) {
        let cluster = self.clusters.get_mut(id).unwrap();
        let mut roles = BTreeMap::<(String, String), BTreeMap<String, PrincipalRoles>>::new();
        let policies =
            self.state.management().policies().of(id, self.state.fleet().get(id).unwrap());
        let by_policy = policies.iter().map(|it| &it.definition);
        let by_policy = by_policy.map(|it| {
            (it.project.clone(), String::new(), it.principals[0].clone(), it.roles[0].clone())
        });
        for role in &cluster.direct | &by_policy.collect() {
            let is_direct = cluster.direct.contains(&role);
            let (project, repo, principal, role) = role;
            let new = PrincipalRoles { principal: principal.clone(), ..PrincipalRoles::default() };
            let entry = roles.entry((project, repo)).or_default().entry(principal).or_insert(new);
            if is_direct { entry.direct.push(role) } else { entry.by_agent.push(role) }
        }
        let bindings = roles.into_iter().map(|((project, repo), all)| ResourceBinding {
            project,
            repo,
            entries: all.into_values().collect(),
        });
        let members = cluster.members.iter().map(|(user, group)| ClusterMember {
            principal: user.clone(),
            groups: vec![group.clone()],
        });
        let facts = AccessFacts {
            bindings: bindings.collect(),
            members: members.collect(),
            has_exact_groups: true,
            ..<_>::default()
        };

        if facts != cluster.reported {
            cluster.digest += 1;
            cluster.reported = facts;
            let facts = cluster.reported.encode_to_vec().into();
            let part = log::AccessPart {
                cluster: id.to_owned(),
                digest: cluster.digest,
                index: 0,
                is_last: true,
                facts,
            };
            let agent_secret_digest = cluster_secret_digest(id, SECRET).to_vec().into();
            self.apply(log::SubmitAccess { agent_secret_digest, part: Some(part) });
        }
    }

    fn sync(&mut self, id: &str) {
        let access =
            Some(AccessReading { digest: self.clusters[id].digest, read_at: 1, ..<_>::default() });
        let observation = Some(ClusterObservation { access, ..ClusterObservation::default() });
        let report = Some(SyncReport { observation, ..SyncReport::default() });
        let request =
            SyncRequest { id: id.to_owned(), secret: SECRET.to_owned(), report, ..<_>::default() };
        let records = self.state.agents().sync_record(&request, ClientSecret::Unknown, self.now);
        self.apply(log::RecordSyncs { records: Vec::from_iter(records) });
    }

    fn record(&mut self) {
        for command in self.state.unrecorded_access_facts(self.now) {
            self.apply(command);
        }
    }

    fn step(&mut self, is_busy: bool) {
        self.now += STEP;
        self.apply(log::EndPolicies {});
        if is_busy {
            self.act();
        }
        let speaking = self.clusters.iter().filter(|(_, it)| !it.is_silent);
        for id in speaking.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.report(&id);
            self.sync(&id);
        }
        self.record();
    }

    fn list(&self, mut request: ListAccessRequest) -> ListAccessResponse {
        let view = View {
            open_connector: &|_| None,
            search: &Search::default(),
            state: &self.state,
            now: self.now,
        };
        let mut all = review::list(&view, &request).unwrap();
        while !all.next_page_token.is_empty() {
            request.page_token = all.next_page_token;
            let page = review::list(&view, &request).unwrap();
            all.rows.extend(page.rows);
            all.next_page_token = page.next_page_token;
        }
        all
    }

    fn snapshot_bytes(&self) -> usize {
        self.state.records().map(|record| record.encoded_len()).sum()
    }
}

fn texts(response: &ListAccessResponse) -> BTreeSet<String> {
    let rows = response.rows.iter().filter(|it| !it.role.is_empty());
    rows.map(|it| {
        format!(
            "{:?}",
            (
                &it.cluster,
                &it.principal,
                &it.role,
                &it.resource,
                &it.through,
                &it.source,
                &it.policy,
                it.locked_at.is_some()
            )
        )
    })
    .collect()
}

#[test]
fn collapsed_repos_leave_one_row_for_each_role_of_a_principal_in_a_cluster() {
    let mut world = World::new(2, 2, 4);
    for _ in 0..200 {
        let id = world.any_cluster();
        world.toggle_role(&id, 100);
    }
    world.step(false);

    let roles = |collapse_repos| {
        let request = ListAccessRequest { collapse_repos, page_size: 7, ..<_>::default() };
        let rows = world.list(request).rows.into_iter().map(|row| {
            let place = if row.resource.starts_with("repo") { String::new() } else { row.resource };
            (row.cluster, row.principal, row.role, row.through, place)
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort();
        rows
    };
    let all = roles(false);
    let mut distinct = all.clone();
    distinct.dedup();
    assert!(distinct.len() < all.len());
    assert_eq!(roles(true), distinct);
}

#[test]
fn the_answer_about_a_time_equals_the_review_that_was_taken_then() {
    let mut world = World::new(1, 3, 4);
    let mut taken = Vec::new();
    for _ in 0..365 * 24 * 60 / 55 {
        let is_busy = world.rng.random_bool(0.15);
        world.step(is_busy);
        if world.rng.random_bool(0.015) {
            let request = match world.rng.random_range(0..4) {
                0 => ListAccessRequest { principals: vec![world.name("user")], ..<_>::default() },
                1 => ListAccessRequest { principals: vec![world.name("group")], ..<_>::default() },
                2 => ListAccessRequest { collapse_groups: true, ..<_>::default() },
                _ => ListAccessRequest { page_size: 25, ..<_>::default() },
            };
            taken.push((world.now, world.list(request.clone()), request));
        }
    }
    world.state = State::from_records(world.state.records()).unwrap();

    assert!(
        taken.iter().any(|(_, then, _)| then.incomplete > 0)
            && taken.iter().any(|(_, then, _)| then.incomplete == 0)
    );
    for (time, then, request) in taken {
        let past = world.list(ListAccessRequest {
            since: time.to_proto(),
            until: time.to_proto(),
            ..request.clone()
        });
        assert_eq!(texts(&past), texts(&then), "{time:?}: {request:?}");
        let clusters =
            |it: &ListAccessResponse| Vec::from_iter(it.gaps.iter().map(|it| it.cluster.clone()));
        assert_eq!(clusters(&past), clusters(&then), "{time:?}");
    }
}

#[test]
fn a_project_has_the_roles_of_its_cluster_and_the_history_says_what_it_lacks() {
    let mut world = World::new(1, 2, 4);
    world.step(false);
    let start = world.now;
    let role = |project: &str, principal: &str, role: &str| {
        (project.to_owned(), String::new(), principal.to_owned(), role.to_owned())
    };
    world.clusters.get_mut("cluster-0").unwrap().direct = [
        role("pay", "user:ann", "repoReader"),
        role("other", "user:bob", "repoReader"),
        role("", "user:eve", "repoReader"),
        role("", "user:dan", "debugger"),
    ]
    .into();
    world.clusters.get_mut("cluster-1").unwrap().direct =
        [role("", "user:joe", "clusterAdmin")].into();
    world.step(false);
    let granted = world.now;
    world.step(false);
    world.apply(log::DeleteCluster { id: "cluster-0".to_owned() });
    world.clusters.remove("cluster-0");
    let deleted = world.now;
    world.step(false);

    let since = |world: &World, time: LogTime, project: &str| {
        world.list(ListAccessRequest {
            since: time.to_proto(),
            project: project.to_owned(),
            ..<_>::default()
        })
    };
    let answer = since(&world, start, "pay");
    let rows = Vec::from_iter(
        answer.rows.iter().map(|it| (it.principal.as_str(), it.held_from, it.held_until)),
    );
    assert_eq!(
        rows,
        ["user:eve", "user:ann"].map(|it| (it, granted.to_proto(), deleted.to_proto()))
    );
    assert_eq!((answer.incomplete, since(&world, start - STEP, "pay").incomplete), (0, 2));
    assert_eq!(since(&world, start, "typo").warnings, ["no cluster reports the project typo"]);

    world.now += STEP * 3;
    world.step(false);
    assert!(since(&world, start, "pay").gaps[0].detail.contains("Muster was down"));
}

/// Run it with `--release --ignored --nocapture` on an idle machine. It takes several minutes.
#[test]
#[ignore = "a benchmark"]
fn size_and_speed_after_400_days() {
    let mut world = World::new(1, 300, 2000);
    for id in Vec::from_iter(world.clusters.keys().cloned()) {
        (0..100).for_each(|_| world.toggle_role(&id, 100));
        let members = (0..300).map(|_| (world.name("user"), world.name("group"))).collect();
        world.clusters.get_mut(&id).unwrap().members = members;
    }
    world.step(false);
    let (start, before) = (world.now, world.snapshot_bytes());
    for number in 0..400 * 500 {
        world.now += Duration::from_secs(86_400 / 500);
        let id = world.any_cluster();
        world.toggle_role(&id, 100);
        world.report(&id);
        if number % 10 == 0 {
            world.apply(log::RecordAccessFacts::default());
        }
    }
    println!("the snapshot has grown by {} KB", (world.snapshot_bytes() - before) / 1000);

    let march = ListAccessRequest {
        since: (start + Duration::from_hours(24 * 60)).to_proto(),
        until: (start + Duration::from_hours(24 * 90)).to_proto(),
        collapse_groups: true,
        ..<_>::default()
    };
    let of_person = ListAccessRequest { principals: vec![world.name("user")], ..march.clone() };
    let of_project = ListAccessRequest { project: world.name("project"), ..march };
    for (name, request) in
        [("project", &of_project), ("first person", &of_person), ("person", &of_person)]
    {
        let started = std::time::Instant::now();
        let rows = world.list(request.clone()).rows.len();
        println!("{name}: {rows} rows in {:?}", started.elapsed());
    }
}
