//! A state with two connectors, a wiki, and a cluster with its agent and its Console.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::command::Kind;
use muster_log::{
    AccountId, Command, Grant, IssueCode, Person, RecordRefusal, RecordSyncs, SignOutUsers,
};
use muster_state::State;
use muster_state::directory::reported::Reported;
use muster_state::management::reports::ClientSecret;
use muster_state::secret;
use muster_types::v1::{
    AccessFacts, ClusterMember, ClusterObservation, SyncReport, SyncRequest, SyncRevisions,
};

use crate::grants::prepared_replica;
use crate::{ScriptReplica, command, format_reply, token_digest};

pub(super) const ISSUER: &str = "http://muster";
const PACHD_CALLBACK: &str = "http://pachd/authorization-code/callback";

pub(super) struct Site {
    pub(super) replica: ScriptReplica,
    /// The LDAP server that logins use.
    pub(super) login_server: String,
    received: SyncRevisions,
    /// The names that the agent keeps revoking, by their lock.
    revoked: BTreeMap<String, Vec<String>>,
    /// The principal of each valid token at the cluster.
    cluster_tokens: BTreeMap<String, String>,
    cluster_groups: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Copy)]
pub(super) struct Login<'a> {
    pub(super) connector: &'a str,
    /// It is the login name, too.
    pub(super) id: &'a str,
    pub(super) email: &'a str,
    pub(super) groups: &'a [String],
}

impl<'a> Login<'a> {
    pub(super) fn ldap(id: &'a str, email: &'a str) -> Login<'a> {
        Login { connector: "ldap", id, email, groups: &[] }
    }
}

impl Site {
    pub(super) fn new(level: u32) -> Site {
        let mut site = Site {
            replica: prepared_replica(level),
            received: SyncRevisions::default(),
            revoked: BTreeMap::new(),
            login_server: String::new(),
            cluster_tokens: BTreeMap::new(),
            cluster_groups: BTreeMap::new(),
        };
        site.run("idp-config issuer=http://muster");
        site.run("auth-config issuer=http://muster client=own");
        site.run("connector-create other name=n config=c");
        site.run("enroll payroll agent=a secret=s client=payroll/s");
        site
    }

    pub(super) fn state(&self) -> &State {
        &self.replica.state
    }

    /// Runs a line of a script a second later, by default as root, and then lets the agent work.
    pub(super) fn run(&mut self, line: &str) -> String {
        self.replica.now += 1;
        let caller = if line.contains(" as=") { "" } else { " as=root" };
        let reply = self.replica.run_line(&format!("{line}{caller}"));
        self.sync();
        reply
    }

    pub(super) fn apply(&mut self, kind: Kind) -> String {
        self.replica.now += 1;
        let command = Command { kind: Some(kind), ..command("grants-delete-expired as=internal") };
        let reply = format_reply(&self.replica.apply(&command));
        self.sync();
        reply
    }

    fn sync(&mut self) {
        let state = self.state();
        let Some(response) = state.agents().sync_response("payroll", &self.received, state.time())
        else {
            return;
        };
        self.received = response.revisions.unwrap();
        for change in response.locks {
            let names = [change.spellings, vec![change.user.clone()]].concat();
            self.cluster_tokens.retain(|_, name| !names.contains(name));
            self.revoked.insert(change.user, if change.unlocked { Vec::new() } else { names });
        }
        let revoked: BTreeSet<&String> = self.revoked.values().flatten().collect();
        self.cluster_tokens.retain(|_, name| !revoked.contains(name));
        self.cluster_groups
            .extend(response.groups.into_iter().map(|change| (change.user, change.groups)));
    }

    /// Returns whether the client has got an ID token.
    pub(super) fn log_in(&mut self, login: Login<'_>, client: &str, redirect_uri: &str) -> bool {
        let code = format!("code{}", self.replica.index);
        let person = Person {
            user_id: format!("id-of-{}", login.id),
            preferred_username: login.id.to_owned(),
            email: login.email.to_owned(),
            email_verified: true,
            groups: login.groups.to_vec(),
            directory_server: self.login_server.clone(),
            claimed_us: self.state().time().as_micros(),
            ..Person::default()
        };
        let account =
            AccountId { connector_id: login.connector.to_owned(), user_id: person.user_id.clone() };
        let grant = Grant {
            client_id: client.to_owned(),
            connector_id: login.connector.to_owned(),
            person: Some(person),
            scopes: vec!["openid".to_owned(), "groups".to_owned()],
            ..Grant::default()
        };
        let issue = IssueCode {
            code_digest: token_digest(&code),
            grant: Some(grant),
            redirect_uri: redirect_uri.to_owned(),
            ..IssueCode::default()
        };

        if self.apply(Kind::IssueCode(issue)) != "done" {
            self.apply(Kind::RecordRefusal(RecordRefusal {
                is_heir: false,
                account: Some(account),
                email: login.email.to_owned(),
                reason: String::new(),
            }));
            return false;
        }
        let granted = self.run(&format!(
            "code-redeem {code} client={client} to={redirect_uri} attempt=a as=internal"
        ));
        assert!(granted.starts_with("granted"), "{granted}");
        true
    }

    /// Logs in at the cluster and at Muster, which both issue a token with the returned text.
    pub(super) fn enter(&mut self, login: Login<'_>) -> Option<String> {
        if !self.log_in(login, "payroll", PACHD_CALLBACK) {
            return None;
        }
        let token = format!("token{}", self.replica.index);
        let name = format!("user:{}", login.email);
        let groups: Vec<String> =
            login.groups.iter().map(|group| format!("group:{group}")).collect();
        self.cluster_tokens.insert(token.clone(), name.clone());
        self.cluster_groups.insert(name.clone(), groups.clone());
        self.run(&format!("user {name} token={token} claim={} as=internal", groups.join(",")));
        Some(token)
    }

    /// A token that the cluster has issued before its enrollment.
    pub(super) fn enter_without_muster(&mut self, email: &str, groups: &[String]) -> String {
        let token = format!("token-of-{email}");
        let name = format!("user:{email}");
        self.cluster_tokens.insert(token.clone(), name.clone());
        self.cluster_groups.insert(name, groups.iter().map(|it| format!("group:{it}")).collect());
        token
    }

    /// What the agent would report, if all groups had roles.
    pub(super) fn reported(&self) -> Reported {
        let members = self.cluster_groups.iter().map(|(principal, groups)| ClusterMember {
            principal: principal.clone(),
            groups: groups.clone(),
        });
        Reported::of_cluster(&AccessFacts {
            members: members.collect(),
            has_exact_groups: true,
            ..AccessFacts::default()
        })
    }

    /// The agent confirms its locks, and reports where pachd's users log in.
    pub(super) fn report(&mut self, issuer: &str) {
        let observation = ClusterObservation {
            issuer: issuer.to_owned(),
            client_id: "payroll".to_owned(),
            ..ClusterObservation::default()
        };
        let report = SyncReport {
            locks: self.received.locks,
            observation: Some(observation),
            ..SyncReport::default()
        };
        let request = SyncRequest {
            id: "payroll".to_owned(),
            secret: "a".to_owned(),
            received: Some(self.received),
            report: Some(report),
            ..SyncRequest::default()
        };
        let record =
            self.state().agents().sync_record(&request, ClientSecret::Valid, self.state().time());
        self.apply(Kind::RecordSyncs(RecordSyncs { records: Vec::from_iter(record) }));
    }

    /// Proposes to sign out everybody whom the cluster knows, which leaves the choice to the state.
    pub(super) fn sign_out(&mut self, issuer: &str) {
        self.report(issuer);
        let users = self.cluster_groups.keys().cloned().collect();
        let command = SignOutUsers { cluster: "payroll".to_owned(), users };
        assert_eq!(self.apply(Kind::SignOutUsers(command)), "done");
        self.report(issuer);
    }

    pub(super) fn replace_agent(&mut self) {
        self.received = SyncRevisions::default();
        self.sync();
    }

    /// Muster goes back to a backup, and an operator ends the locks that it has lost.
    pub(super) fn restore(&mut self, backup: State) {
        self.replica.state = backup;
        self.revoked.clear();
        self.run("restore-state");
        self.replica.now = self.replica.now.max(self.state().time().as_seconds());
        self.run("confirm-restore");
    }

    pub(super) fn groups_at_cluster(&self, token: &str) -> Option<Vec<String>> {
        let groups = &self.cluster_groups[self.cluster_tokens.get(token)?];
        Some(groups.iter().map(|group| group.replace("group:", "")).collect())
    }

    /// The groups of a valid token, on which the cluster and Muster must agree.
    pub(super) fn groups_of(&self, token: &str) -> Option<Vec<String>> {
        let at_cluster =
            self.cluster_tokens.get(token).map(|name| self.cluster_groups[name].clone());
        let auth = self.state().auth();
        let stored = auth.tokens().get(&secret::token_digest(token));
        let at_muster =
            stored.map(|it| auth.groups().of(&it.subject).map(ToString::to_string).collect());
        assert_eq!(at_cluster, at_muster, "{token} at the cluster and at Muster");
        Some(at_cluster?.iter().map(|group| group.replace("group:", "")).collect())
    }
}
