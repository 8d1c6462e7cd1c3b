//! What Muster itself knows about access: its own roles, the groups of accounts, locks and policies. The review
//! reads that for the present, and the leader records its changes in the [history](crate::management::history).

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{AccessFact, AccessFactKind as Kind, Account, ObservedFacts, RecordAccessFacts};
use muster_types::v1::{AccessFacts, ClusterMember, PrincipalRoles, ResourceBinding};

use crate::auth::bindings::Resource;
use crate::auth::principal::GROUP_PREFIX;
use crate::auth::user_name::UserName;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::management::access_gaps::GapKind;
use crate::management::history::facts::{self, about, name};
use crate::management::history::{OWN_SCOPE, RECORD_INTERVAL_MAX, ScopeHistory};
use crate::management::locks::was_locked;
use crate::{LogTime, State, limits};

impl State {
    /// The report that an agent would send about Muster, without its robots.
    pub fn own_access_report(&self) -> AccessFacts {
        let mut report = AccessFacts { has_exact_groups: true, ..AccessFacts::default() };
        let mut with_roles = BTreeSet::new();
        for (resource, binding) in self.auth.bindings().iter() {
            with_roles.extend(binding.keys());
            let (project, repo) = match resource {
                Resource::Cluster => (String::new(), String::new()),
                Resource::Project(project) => (project.to_string(), String::new()),
                Resource::Repo(project, repo) => (project.to_string(), repo.to_string()),
            };
            let entries = binding.iter().map(|(principal, roles)| PrincipalRoles {
                principal: principal.to_string(),
                direct: roles.iter().map(|role| role.name.to_owned()).collect(),
                by_agent: Vec::new(),
            });
            report.bindings.push(ResourceBinding { project, repo, entries: entries.collect() });
        }

        for principal in self.auth.groups().principals() {
            let groups =
                self.auth.groups().of(principal).filter(|group| with_roles.contains(group));
            let groups = groups.map(ToString::to_string).collect();
            report.members.push(ClusterMember { principal: principal.to_string(), groups });
        }
        report
    }

    /// Whether users sign in to Muster itself through the built-in provider.
    pub fn uses_own_provider(&self) -> bool {
        let both = self.auth.configuration().zip(self.identity.config());
        both.is_some_and(|(login, provider)| login.issuer == provider.issuer)
    }

    /// The user who would get the account's groups with the next login, unless the account cannot sign in.
    pub fn next_login_of(&self, account: &Account) -> Option<UserName> {
        let address =
            current_address(account).filter(|it| !it.is_passed_on && !account.is_reported)?;
        let user = UserName::of_address(&address.email);
        let key = AccountRef::of_row(account);
        let locks = self.management.locks();
        let is_locked = locks.is_account_locked(key) || locks.is_locked(user.principal());
        (!is_locked && self.identity.connectors().get(key.connector).is_some()).then_some(user)
    }

    /// Whether the user was signed out everywhere and has no account left, as after the deletion of a connector.
    /// The groups that a cluster has stored then give nothing, because a login would replace them.
    pub fn has_left(&self, user: &str) -> bool {
        self.management.locks().get(user).is_some_and(was_locked)
            && self.people().find_person(user).is_ok_and(|person| person.accounts.is_empty())
    }

    /// The commands that bring the history up to date.
    pub fn unrecorded_access_facts(&self, now: LogTime) -> Vec<RecordAccessFacts> {
        let history = self.management.history();
        let clusters = self.fleet.iter().filter(|(_, cluster)| !cluster.enterprise_server);
        let mut scopes: BTreeMap<&str, _> =
            history.scopes().map(|(id, _)| (id, BTreeSet::new())).collect();
        scopes.extend(clusters.map(|(id, _)| (id, self.facts_of_cluster(id, now))));
        scopes.insert(OWN_SCOPE, self.own_facts());

        let mut changes = Vec::new();
        for (id, holding) in scopes {
            let mut begun = holding;
            for fact in history.get(id).into_iter().flat_map(ScopeHistory::observed) {
                if !take_same(&mut begun, fact) {
                    changes.push((id, false, fact.clone()));
                }
            }
            changes.extend(begun.into_iter().map(|fact| (id, true, fact)));
        }

        let mut commands: Vec<_> =
            changes.chunks(limits::FACTS_PER_COMMAND_MAX).map(command).collect();
        if commands.is_empty() && now - history.recorded() >= RECORD_INTERVAL_MAX {
            commands.push(RecordAccessFacts::default());
        }
        commands
    }

    fn facts_of_cluster(&self, id: &str, now: LogTime) -> BTreeSet<AccessFact> {
        let policies =
            self.fleet.get(id).map_or_default(|it| self.management.policies().of(id, it));
        let mut facts: BTreeSet<_> =
            policies.iter().map(|it| about(Kind::Selected, "", &it.definition.name)).collect();
        if self.agents().provides_login_of(id) {
            facts.insert(about(Kind::BuiltInLogin, "", ""));
        }

        let has_report = self.management.access_reports().get(id).is_some();
        let mut gap = self.agents().access_gap(id, now).map(|(kind, _)| kind);
        // While the agent reads its cluster again, the last report is as good as between two readings.
        if gap == Some(GapKind::Pending) && has_report {
            gap = self.agents().incomplete_access(id).map(|(kind, _)| kind);
        }
        facts.extend(gap.map(|gap| match gap {
            GapKind::Unmanaged => about(Kind::Unmanaged, "", ""),
            GapKind::Stale | GapKind::Pending => about(Kind::Stale, "", ""),
            GapKind::Partial => about(Kind::Partial, "", ""),
        }));
        facts
    }

    fn own_facts(&self) -> BTreeSet<AccessFact> {
        let report = self.own_access_report();
        let mut facts: BTreeSet<AccessFact> = facts::of_report(&report).collect();
        if self.uses_own_provider() {
            facts.insert(about(Kind::BuiltInLogin, "", ""));
        }

        for policy in self.management.policies().iter() {
            let definition = &policy.definition;
            for principal in &definition.principals {
                facts.extend(definition.roles.iter().map(|role| AccessFact {
                    project: name(&definition.project),
                    role: role.clone(),
                    author: name(&policy.updated_by),
                    ..about(Kind::PolicyRole, principal, &definition.name)
                }));
            }
        }

        let locks = self.management.locks();
        for lock in locks.iter_after("") {
            for user in lock.spellings.iter().chain([&lock.user]).filter(|it| locks.is_locked(it)) {
                facts.insert(about(Kind::Locked, &UserName::folded(user), ""));
            }
            if self.has_left(&lock.user) {
                facts.insert(about(Kind::Left, &UserName::folded(&lock.user), ""));
            }
        }

        // Most groups of a directory have no role anywhere.
        let own_holders = report.bindings.iter().flat_map(|it| &it.entries).map(|it| &it.principal);
        let holders = own_holders.chain(self.management.access_reports().groups_with_roles());
        let with_roles: BTreeSet<&str> =
            holders.filter_map(|it| it.strip_prefix(GROUP_PREFIX)).collect();
        for account in self.identity.sign_ins.accounts.iter() {
            let Some(user) = self.next_login_of(account) else { continue };
            let groups = account.groups.iter().filter(|group| with_roles.contains(group.as_str()));
            facts.extend(groups.map(|group| {
                about(Kind::NextMember, user.principal(), &format!("{GROUP_PREFIX}{group}"))
            }));
        }
        facts
    }
}

/// Removes the recorded fact from those that hold. A role keeps its author when somebody else edits its policy.
fn take_same(holding: &mut BTreeSet<AccessFact>, recorded: &AccessFact) -> bool {
    if holding.remove(recorded) {
        return true;
    }
    let without_author = |fact: &AccessFact| AccessFact { author: String::new(), ..fact.clone() };
    let first = without_author(recorded);
    let same = holding.range(&first..).next().filter(|it| without_author(it) == first).cloned();
    same.is_some_and(|same| holding.remove(&same))
}

fn command(changes: &[(&str, bool, AccessFact)]) -> RecordAccessFacts {
    let scopes = changes.chunk_by(|one, other| one.0 == other.0).map(|same| {
        let facts =
            |wanted: bool| same.iter().filter(|it| it.1 == wanted).map(|it| it.2.clone()).collect();
        let cluster = same.first().map_or_default(|it| it.0.to_owned());
        ObservedFacts { cluster, begun: facts(true), ended: facts(false) }
    });
    RecordAccessFacts { scopes: scopes.collect() }
}
