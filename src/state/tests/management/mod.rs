//! Enrollment, policies, locks, groups, the license and rotations. Each line of a script has its
//! result after `=>`.

mod access_reports;
mod carry_over;
mod changes;
mod commands;
mod delivery;
mod enrollment;
mod history;
mod locks;
mod own_row;
mod policy_ends;
mod random_locks;
mod restores;
mod rollbacks;

use std::collections::{BTreeMap, BTreeSet};

use muster_log::RecordSyncs;
use muster_log::command::Kind;
use muster_state::management::reports::ClientSecret;
use muster_state::monitoring::sentences::event_sentence;
use muster_state::secret::cluster_secret_digest;
use muster_state::{LogTime, State, level};
use muster_types::v1::{ClusterObservation, SyncReport, SyncRequest, SyncResponse, SyncRevisions};

use super::auth_commands::AUTH_ON;
use super::{ScriptLine, ScriptReplica, command, format_reply};

/// A replica with auth, the connector `ldap`, the client `app` and the token `member` of a
/// `licenseAdmin`, and agents with the secret `a`.
pub(super) struct World {
    pub(super) replica: ScriptReplica,
    received: BTreeMap<String, SyncRevisions>,
    /// What the agents report as locked.
    locked_users: Vec<String>,
    /// None for agents of an earlier release.
    pub(super) observation: Option<ClusterObservation>,
}

impl World {
    pub(super) fn at_level(level: u32) -> World {
        let mut replica = ScriptReplica::at_level(level);
        let prepared = "connector-create ldap name=n config=c as=root
                        client-create app name=n secret=s peers=console as=root
                        robot member token=member as=root
                        bind robot:member licenseAdmin as=root";
        replica.now = 1;
        for line in AUTH_ON.lines().chain(prepared.lines()).filter(|it| !it.trim().is_empty()) {
            assert!(!replica.run_line(line).starts_with("rejected"), "{line}");
        }
        World { replica, received: BTreeMap::new(), locked_users: Vec::new(), observation: None }
    }

    fn apply_internal(&mut self, kind: Kind) {
        let mut entry = command("confirm-restore as=internal");
        entry.kind = Some(kind);
        assert_eq!(format_reply(&self.replica.apply(&entry)), "done");
    }

    /// The call of an agent that has applied all that it has received.
    fn sync(&mut self, id: &str) -> SyncResponse {
        let received = self.received.get(id).copied().unwrap_or_default();
        let SyncRevisions { policies, locks, license, rotation, .. } = received;
        let request = SyncRequest {
            id: id.to_owned(),
            secret: "a".to_owned(),
            received: Some(received),
            report: Some(SyncReport {
                policies,
                locks,
                license,
                rotation,
                locked_users: self.locked_users.clone(),
                observation: self.observation.clone(),
                ..SyncReport::default()
            }),
            ..SyncRequest::default()
        };
        let now = LogTime::from_micros(self.replica.now * 1_000_000);
        if let Some(record) =
            self.replica.state.agents().sync_record(&request, ClientSecret::Unknown, now)
        {
            self.apply_internal(Kind::RecordSyncs(RecordSyncs { records: vec![record] }));
            assert_eq!(
                self.replica.state.agents().sync_record(&request, ClientSecret::Unknown, now),
                None,
                "stored once"
            );
        }
        self.replica.state.agents().sync_response(id, &received, LogTime::NEVER).unwrap()
    }

    /// Synchronizes the agent of a cluster, and describes what is new in the response.
    fn news(&mut self, id: &str) -> String {
        let response = self.sync(id);
        let revisions = response.revisions.unwrap();
        let before = self.received.insert(id.to_owned(), revisions).unwrap_or_default();

        let policies = response.policies.map(|it| {
            let names: Vec<String> = it.policies.into_iter().map(|it| it.name).collect();
            format!("policies [{}]", names.join(" "))
        });
        let locks = response.locks.iter().map(|it| {
            let verb = if it.unlocked { "unlock" } else { "lock" };
            let until = it.id_tokens_expire_at.unwrap().seconds;
            format!("{verb} {} [{}] until {until}", it.user, it.spellings.join(" "))
        });
        let groups =
            response.groups.iter().map(|it| format!("{} in {}", it.user, it.groups.join(" ")));
        let rotation = response.rotation.map(|it| format!("rotate {}", it.clients.join(" ")));
        let flags =
            [("license", revisions.license != before.license), ("newer", response.has_newer_state)];
        let flags = flags.into_iter().filter(|it| it.1).map(|it| it.0.to_owned());

        let all = policies.into_iter().chain(locks).chain(groups).chain(rotation).chain(flags);
        all.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| "nothing".to_owned())
    }

    pub(super) fn run_line(&mut self, text: &str) -> String {
        let line = ScriptLine::parse(text);
        self.replica.now = line.number("at").unwrap_or(self.replica.now);
        let state = &self.replica.state;
        match line.words[0] {
            "sync" => self.news(line.words[1]),
            "pending" => {
                let clusters = state.fleet().iter();
                let pending = clusters.filter(|(id, it)| {
                    state.management().is_license_pending(state.fleet(), id, it)
                });
                format!("[{}]", pending.map(|(id, _)| id).collect::<Vec<_>>().join(" "))
            }
            "lost-locks" => {
                let users = state.management().orphaned_locks().map(|(_, user)| user);
                format!("{:?}", users.collect::<BTreeSet<_>>())
            }
            "agent" => {
                let secret = cluster_secret_digest(line.words[1], line.words[2]);
                let checked = state.agents().authenticate_agent(line.words[1], &secret);
                checked.map_or_else(|no| format!("{:?}", no.kind()), |_| "accepted".to_owned())
            }
            "history" => {
                let cluster = state.fleet().get(line.words[1]).unwrap();
                let heartbeats = state.evaluator().heartbeats(cluster, state.time());
                format!("{:?}", heartbeats.into_iter().map(|it| it.1).collect::<Vec<_>>())
            }
            // The newest event.
            "event" => {
                let event = state.events().after(0).next_back().unwrap();
                format!(
                    "{} by {}",
                    event_sentence(event),
                    event.principal.as_deref().unwrap_or_default()
                )
            }
            "client" => {
                let client = state.identity().clients().get(line.words[1]).unwrap();
                let secret = &client.secret_sealed;
                let until = client.previous_secret_until_us / 1_000_000;
                let cluster = state.management().clusters().of_client(&client.id);
                format!("{secret:?} of {} previous until {until}", cluster.unwrap_or("none"))
            }
            // A login at the provider, with the groups after the address.
            "sign-in" => {
                let code = self.replica.index;
                let user = line.words[1];
                let client = line.values.get("client").map_or("app", |it| it);
                let mut login =
                    command(&format!("code-issue {code} client={client} user={user} as=internal"));
                let Some(Kind::IssueCode(it)) = &mut login.kind else { unreachable!() };
                let grant = it.grant.as_mut().unwrap();
                grant.scopes.push(line.values.get("scope").map_or("groups", |it| it).to_owned());
                let person = grant.person.as_mut().unwrap();
                person.groups = line.words[2..].iter().map(|it| (*it).to_owned()).collect();
                person.claimed_us = self.replica.now * 1_000_000;
                person.email_verified = !line.values.contains_key("verified");
                format_reply(&self.replica.apply(&login))
            }
            _ => self.replica.run_line(text),
        }
    }

    /// Runs a script and compares the result of each line. Also checks that a rejection changes
    /// nothing, and continues from a snapshot after each line.
    pub(super) fn check(&mut self, script: &str) {
        for line in script.lines() {
            let (line, expected) = line.trim().split_once(" => ").unwrap();
            let content = |state: &State| {
                let clients: Vec<_> = state.identity().clients().iter().cloned().collect();
                (management_records(state), state.fleet().len(), clients)
            };
            let before = content(&self.replica.state);
            assert_eq!(self.run_line(line), expected, "{line}");
            assert!(
                !expected.starts_with("rejected") || content(&self.replica.state) == before,
                "{line}"
            );
            let loaded = State::from_records(self.replica.state.records()).unwrap();
            assert_eq!(loaded.digest(), self.replica.state.digest(), "{line}");
            self.replica.state = loaded;
        }
    }
}

fn check(script: &str) {
    World::at_level(level::NEWEST).check(script);
}

fn management_records(state: &State) -> Vec<muster_log::record::Kind> {
    let kinds = state.records().filter_map(|record| record.kind);
    kinds.filter(|kind| matches!(kind, muster_log::record::Kind::Management(_))).collect()
}

#[test]
fn older_replicas_in_the_group_prevent_all_management() {
    let mut world = World::at_level(2);
    for line in [
        "enroll c1 agent=a",
        "invite t",
        "uninvite t",
        "policy p for=group:a roles=repoReader",
        "policy-remove p",
        "policies-confirm",
        "user-lock user:a",
        "user-unlock user:a",
        "rotation c1",
        "submit c1 agent=a",
    ] {
        world.check(&format!("{line} as=root => rejected: COMMAND_INCOMPLETE feature level 3"));
    }
    world.check(
        "sign-in ann a => done
         activate code=b expires=2000 as=root => activated until=2000
         restore-state => restored at=11",
    );
    assert_eq!(management_records(&world.replica.state), []);
}
