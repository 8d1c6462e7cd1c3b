//! Turns the report of one cluster into rows, and marks what a review looks for.
//!
//! An *entry* is a row before it is filtered and completed. A role of a group has one entry for the
//! group, and one for each member.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use muster_proto::v1::{AccessFacts, AccessRow, ClusterRobot, PrincipalRoles, ResourceBinding};
use muster_state::LogTime;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX, HOLDER_PREFIXES};
use muster_state::auth::user_name::UserName;
use muster_state::management::policies::Policy;
use muster_system::saturating_cast;
use muster_types::sync_report::AGENT_ROBOT;
use muster_views::review::{MUSTER, ReviewFinding};
use muster_views::shell::quote;
use prost::Message as _;
use prost_types::Timestamp;

use super::super::View;
use super::expansion::Expansion;
use super::filter::RowFilter;
use super::muster::KnownMembers;
use crate::principals::Judge;

/// From version 2.12 on, pachd creates one token for it, and never replaces that.
const PACHD_ROBOT: &str = "robot:pjs-worker";

pub(super) const ADMIN: &str = "clusterAdmin";

/// One role in a binding.
#[derive(Clone, Copy)]
struct Bound<'a> {
    resource: &'a ResourceBinding,
    /// The principal that the binding names.
    holder: &'a str,
    role: &'a str,
    is_by_agent: bool,
}

impl<'a> Bound<'a> {
    fn all(
        resource: &'a ResourceBinding,
        entry: &'a PrincipalRoles,
    ) -> impl Iterator<Item = Bound<'a>> {
        let holder = entry.principal.as_str();
        let bound =
            move |role: &'a String, is_by_agent| Bound { resource, holder, role, is_by_agent };
        let direct = entry.direct.iter().map(move |role| bound(role, false));
        direct.chain(entry.by_agent.iter().map(move |role| bound(role, true)))
    }

    fn is_granted_by(&self, policy: &Policy) -> bool {
        let definition = &policy.definition;
        self.resource.repo.is_empty()
            && definition.project == self.resource.project
            && definition.roles.iter().any(|role| role == self.role)
            && definition.principals.iter().any(|principal| principal == self.holder)
    }

    fn source(&self) -> Source {
        Source::of(self.holder, self.is_by_agent)
    }
}

pub(super) fn resource_text(project: &str, repo: &str) -> String {
    match (project, repo) {
        ("", "") => "cluster".to_owned(),
        (project, "") => format!("project {project}"),
        // Before version 2.5, pachd has no projects.
        ("", repo) => format!("repo {repo}"),
        (project, repo) => format!("repo {project}/{repo}"),
    }
}

/// Adds the findings that depend only on the role and its source. `holder` is the principal of the binding.
pub(super) fn add_findings_of_role(row: &mut AccessRow, holder: &str, source: Source) {
    let is_at_muster = row.cluster == MUSTER;
    // No policy applies to Muster itself.
    let needs_policy = !is_at_muster && [Source::Policy, Source::Person].contains(&source);
    if row.role == ADMIN && needs_policy && row.policy.is_empty() {
        ReviewFinding::AdminOutsidePolicy.add_to(row);
    }
    // Muster has this binding from the start, like pachd, but has no projects.
    let has_no_effect = is_at_muster && row.role == "projectCreator";
    if holder == ALL_CLUSTER_USERS && !has_no_effect {
        ReviewFinding::AllUsers.add_to(row);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Policy,
    Person,
    Enrollment,
    /// Root, pipelines and internal users get their roles from pachd itself.
    Pachyderm,
}

impl Source {
    pub(super) fn of(holder: &str, is_by_agent: bool) -> Source {
        let can_be_given =
            holder == ALL_CLUSTER_USERS || HOLDER_PREFIXES.iter().any(|it| holder.starts_with(it));
        if is_by_agent {
            Source::Policy
        } else if holder == AGENT_ROBOT {
            Source::Enrollment
        } else if can_be_given {
            Source::Person
        } else {
            Source::Pachyderm
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Source::Policy => "policy",
            Source::Person => "person",
            Source::Enrollment => "enrollment",
            Source::Pachyderm => "pachyderm",
        }
    }
}

pub(super) struct Entry<'a> {
    principal: &'a str,
    /// None for a user or robot without any role.
    bound: Option<Bound<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Membership {
    Current,
    FromNextLogin,
}

/// Where roles apply. The review is in this order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RoleScope<'a> {
    #[default]
    Muster,
    Cluster(&'a str),
}

impl<'a> RoleScope<'a> {
    pub(super) fn cluster(self) -> Option<&'a str> {
        match self {
            RoleScope::Muster => None,
            RoleScope::Cluster(id) => Some(id),
        }
    }

    fn uses_built_in_provider(self, view: &View<'_>) -> bool {
        match self {
            RoleScope::Cluster(id) => view.state.agents().provides_login_of(id),
            RoleScope::Muster => view.state.uses_own_provider(),
        }
    }
}

fn policies_of<'a>(view: &View<'a>, scope: RoleScope<'_>) -> Vec<&'a Policy> {
    let RoleScope::Cluster(id) = scope else { return Vec::new() };
    let cluster = view.state.fleet().get(id);
    cluster.map_or_default(|it| view.state.management().policies().of(id, it))
}

/// The groups whose members are administrators of a cluster without a policy.
pub(super) fn groups_with_findings(
    view: &View<'_>,
    scope: RoleScope<'_>,
    facts: &AccessFacts,
) -> BTreeSet<String> {
    let roles = facts.bindings.iter().flat_map(|resource| {
        resource.entries.iter().flat_map(move |entry| Bound::all(resource, entry))
    });
    let of_groups =
        roles.filter(|bound| bound.role == ADMIN && bound.holder.starts_with(GROUP_PREFIX));
    let has_finding = |bound: &Bound<'_>| {
        scope != RoleScope::Muster
            && !policies_of(view, scope).iter().any(|policy| bound.is_granted_by(policy))
    };
    of_groups.filter(has_finding).map(|bound| bound.holder.to_owned()).collect()
}

/// Whether a token without an expiry is a finding. The agent and pachd each need one, but a second one
/// belongs to somebody else.
pub(super) fn has_spare_token(scope: RoleScope<'_>, robot: &ClusterRobot) -> bool {
    let needs_one = scope != RoleScope::Muster
        && [AGENT_ROBOT, PACHD_ROBOT].contains(&robot.principal.as_str());
    robot.tokens_without_expiry > u32::from(needs_one)
}

pub(super) struct ClusterAccess<'a> {
    view: &'a View<'a>,
    scope: RoleScope<'a>,
    facts: &'a AccessFacts,
    known: &'a KnownMembers<'a>,
    policies: Vec<&'a Policy>,
    members_by_group: BTreeMap<&'a str, BTreeMap<&'a str, Membership>>,
    robots: BTreeMap<&'a str, &'a ClusterRobot>,
}

impl<'a> ClusterAccess<'a> {
    pub(super) fn new(
        view: &'a View<'a>,
        scope: RoleScope<'a>,
        facts: &'a AccessFacts,
        known: &'a KnownMembers<'a>,
    ) -> ClusterAccess<'a> {
        ClusterAccess::expanding(view, scope, facts, known, &Expansion::All)
    }

    pub(super) fn expanding(
        view: &'a View<'a>,
        scope: RoleScope<'a>,
        facts: &'a AccessFacts,
        known: &'a KnownMembers<'a>,
        expansion: &Expansion,
    ) -> ClusterAccess<'a> {
        let mut members_by_group: BTreeMap<&str, BTreeMap<&str, Membership>> = BTreeMap::new();
        let uses_built_in_provider = scope.uses_built_in_provider(view);
        if uses_built_in_provider {
            let entries = facts.bindings.iter().flat_map(|resource| &resource.entries);
            for entry in entries.filter(|entry| expansion.includes(&entry.principal)) {
                let members = known.of(&entry.principal).iter();
                let members = members.map(|user| (user.principal(), Membership::FromNextLogin));
                members_by_group.entry(&entry.principal).or_insert_with(|| members.collect());
            }
        }
        for member in &facts.members {
            if uses_built_in_provider && view.state.has_left(&member.principal) {
                continue;
            }
            for group in member.groups.iter().filter(|group| expansion.includes(group)) {
                members_by_group
                    .entry(group)
                    .or_default()
                    .insert(&member.principal, Membership::Current);
            }
        }

        ClusterAccess {
            view,
            scope,
            facts,
            known,
            policies: policies_of(view, scope),
            members_by_group,
            robots: facts.robots.iter().map(|robot| (robot.principal.as_str(), robot)).collect(),
        }
    }

    /// While this stays the same, so do the entries, and a page can continue after a number of them.
    pub(super) fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.facts.encode_to_vec(), &self.members_by_group).hash(&mut hasher);
        hasher.finish()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let roles = self.facts.bindings.iter().flat_map(|resource| {
            resource.entries.iter().flat_map(move |entry| Bound::all(resource, entry))
        });
        let with_roles = roles.flat_map(|bound| {
            let members = self
                .members_by_group
                .get(bound.holder)
                .into_iter()
                .flat_map(BTreeMap::keys)
                .copied();
            let principals = [bound.holder].into_iter().chain(members);
            principals.map(move |principal| Entry { principal, bound: Some(bound) })
        });
        with_roles
            .chain(self.without_roles().into_iter().map(|it| Entry { principal: it, bound: None }))
    }

    /// These still have the roles of `allClusterUsers`.
    fn without_roles(&self) -> BTreeSet<&str> {
        let members = self.facts.members.iter().map(|member| member.principal.as_str());
        let mut principals: BTreeSet<&str> = members.chain(self.robots.keys().copied()).collect();
        for entry in self.facts.bindings.iter().flat_map(|resource| &resource.entries) {
            principals.remove(entry.principal.as_str());
        }
        for member in self.facts.members.iter().filter(|it| !it.groups.is_empty()) {
            principals.remove(member.principal.as_str());
        }
        principals
    }

    pub(super) fn row(&self, entry: &Entry<'_>, filter: &RowFilter) -> Option<AccessRow> {
        let holder = entry.bound.map_or(entry.principal, |bound| bound.holder);
        if !filter.admits_role(entry.bound.map(|bound| bound.role))
            || !filter.admits_row(entry.principal, holder)
        {
            return None;
        }

        let mut row = AccessRow {
            principal: entry.principal.to_owned(),
            cluster: match self.scope {
                RoleScope::Muster => MUSTER.to_owned(),
                RoleScope::Cluster(id) => id.to_owned(),
            },
            ..AccessRow::default()
        };
        if let Some(bound) = entry.bound {
            self.add_role(&mut row, bound);
        }
        if UserName::is_user(entry.principal) {
            self.add_user(&mut row);
            // Judging all users of an export would cost more than the export.
            if filter.principals().is_some()
                && entry.bound.is_some()
                && row.remedy.is_empty()
                && !Judge::new(self.view.state).meant(entry.principal).is_empty()
            {
                ReviewFinding::UnusedName.add_to(&mut row);
            }
        }
        row.known_members = saturating_cast::<u64>(self.known.of(entry.principal).len());
        // Only a login makes use of a membership, and it replaces the groups.
        if row.locked_at.is_some() && !row.through.is_empty() {
            return None;
        }
        if let Some(robot) = self.robots.get(entry.principal) {
            self.add_robot(&mut row, robot);
        }

        if filter.findings_only && row.findings.is_empty() { None } else { Some(row) }
    }

    fn add_role(&self, row: &mut AccessRow, bound: Bound<'_>) {
        bound.role.clone_into(&mut row.role);
        row.resource = resource_text(&bound.resource.project, &bound.resource.repo);
        bound.source().name().clone_into(&mut row.source);
        if bound.holder != row.principal {
            self.add_membership(row, bound.holder);
        }

        let granting: Vec<_> =
            self.policies.iter().filter(|policy| bound.is_granted_by(policy)).collect();
        if let Some(policy) = granting.first() {
            row.policy.clone_from(&policy.definition.name);
        }
        // A role that a person has given outlasts the policies.
        if bound.is_by_agent {
            let ends: Option<Vec<Timestamp>> =
                granting.iter().map(|it| it.definition.end()?.to_proto()).collect();
            row.ends_at = ends.into_iter().flatten().max_by_key(|end| end.seconds);
        }

        add_findings_of_role(row, bound.holder, bound.source());
    }

    fn add_membership(&self, row: &mut AccessRow, group: &str) {
        group.clone_into(&mut row.through);
        let membership =
            self.members_by_group.get(group).and_then(|it| it.get(row.principal.as_str()));
        if membership == Some(&Membership::FromNextLogin) {
            row.from_next_login = true;
        }
    }

    fn add_user(&self, row: &mut AccessRow) {
        let management = self.view.state.management();
        let logins = management.users().spellings(&row.principal).into_iter();
        row.last_login_at =
            LogTime::from_micros(logins.map(|known| known.seen_us).max().unwrap_or(0)).to_proto();

        if let Some(lock) = management.locks().of_address(&row.principal).next() {
            row.locked_at = lock.locked().to_proto();
        }
        if row.role.is_empty() || !row.through.is_empty() {
            return;
        }

        let release = |row: &AccessRow| {
            format!("muster user release {}", quote(UserName::without_prefix(&row.principal)))
        };
        if row.locked_at.is_some() {
            ReviewFinding::LockedUser.add_to(row);
            row.remedy = release(row);
        } else if !self.known.moved.is_empty()
            && let Some(present) = self.known.moved.get(&UserName::folded(&row.principal))
        {
            ReviewFinding::FormerAddress.add_to(row);
            row.remedy = format!("{} --to {}", release(row), quote(present));
        }
    }

    fn add_robot(&self, row: &mut AccessRow, robot: &ClusterRobot) {
        row.tokens_without_expiry = robot.tokens_without_expiry;
        let now = self.view.now.to_proto().unwrap_or_default();
        if robot.last_expiry > now.seconds {
            row.tokens_expire_at = Some(Timestamp { seconds: robot.last_expiry, nanos: 0 });
        }

        if has_spare_token(self.scope, robot) {
            ReviewFinding::TokenWithoutExpiry.add_to(row);
        }
        let is_agent = self.scope != RoleScope::Muster && robot.principal == AGENT_ROBOT;
        let tokens =
            robot.tokens_without_expiry.saturating_add(u32::from(row.tokens_expire_at.is_some()));
        if is_agent && tokens > 1 {
            ReviewFinding::SecondAgentToken.add_to(row);
        }
    }
}
