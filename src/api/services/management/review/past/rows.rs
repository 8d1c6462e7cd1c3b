//! The rows of one scope, each for a time in which nothing about it has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_log::{AccessFact, AccessFactKind as Kind};
use muster_proto::v1::AccessRow;
use muster_state::auth::user_name::UserName;
use muster_views::review::ReviewFinding;

use super::super::filter::RowFilter;
use super::super::rows::{Source, add_findings_of_role, resource_text};
use super::Window;
use super::spans::{NEVER, OPEN, Spans};
use super::timeline::Timeline;

/// An agent can report a policy's role before the leader has recorded that policy.
const RECORDING_DELAY: Duration = Duration::from_secs(5);

/// What all scopes share.
pub(super) struct Fleet<'a> {
    pub(super) filter: &'a RowFilter,
    pub(super) window: Window,
    /// Muster's own facts.
    pub(super) own: &'a Timeline,
    pub(super) next_members: BTreeMap<&'a str, BTreeMap<&'a str, &'a Spans>>,
    /// When the person in question had each address that has had several owners.
    pub(super) owned_addresses: BTreeMap<String, Spans>,
}

/// The roles of one scope. Their rows are roles times members, so each is built only when a page needs it.
pub(super) struct ScopeRows<'a> {
    fleet: &'a Fleet<'a>,
    /// Ordered by resource and holder.
    roles: Vec<(AccessRow, Spans)>,
    /// By group.
    members: BTreeMap<String, Vec<Member<'a>>>,
}

struct Member<'a> {
    user: &'a str,
    current: Spans,
    from_next_login: Spans,
}

impl ScopeRows<'_> {
    /// Each entry is a holder of a role, or a member of that holder. It has a row for each span of time.
    pub(super) fn entries(&self) -> impl Iterator<Item = impl FnOnce() -> Vec<AccessRow>> {
        self.roles.iter().flat_map(move |(role, spans)| {
            let members = self.members_of(role).iter().map(Some);
            std::iter::once(None)
                .chain(members)
                .map(move |member| move || self.rows(role, spans, member))
        })
    }

    pub(super) fn count(&self) -> usize {
        self.roles.iter().map(|(role, _)| 1 + self.members_of(role).len()).sum()
    }

    fn members_of(&self, role: &AccessRow) -> &[Member<'_>] {
        if role.findings.is_empty()
            && (self.fleet.filter.collapses_groups() || self.fleet.filter.findings_only)
        {
            return &[];
        }
        self.members.get(&role.principal).map_or(&[], Vec::as_slice)
    }

    fn rows(&self, role: &AccessRow, spans: &Spans, member: Option<&Member<'_>>) -> Vec<AccessRow> {
        let mut rows = Vec::new();
        if let Some(Member { user, current, from_next_login }) = member {
            let row = AccessRow {
                principal: (*user).to_owned(),
                through: role.principal.clone(),
                ..role.clone()
            };
            self.fleet.add(&mut rows, &row, &spans.and(current));
            self.fleet.add(
                &mut rows,
                &AccessRow { from_next_login: true, ..row },
                &spans.and(from_next_login),
            );
        } else {
            self.fleet.add_holder(&mut rows, role, spans);
        }
        rows.retain(|row| !self.fleet.filter.findings_only || !row.findings.is_empty());
        rows
    }
}

impl<'a> Fleet<'a> {
    /// `cluster` is the name of the scope in a row.
    pub(super) fn rows(&'a self, cluster: &str, scope: &'a Timeline) -> ScopeRows<'a> {
        let mut roles = Vec::new();
        for (fact, spans) in scope.of_kind(Kind::DirectRole).chain(scope.of_kind(Kind::AgentRole)) {
            if self.filter.admits_role(Some(&fact.role)) && self.window.touches(spans) {
                roles.extend(self.by_policy(cluster, scope, fact, spans));
            }
        }
        roles.sort_by(|(one, _), (other, _)| {
            (&one.resource, &one.principal).cmp(&(&other.resource, &other.principal))
        });

        let reported = scope.members(Kind::Member);
        let built_in_login = scope.get(Kind::BuiltInLogin, "", "");
        let expanded = roles
            .iter()
            .filter(|(role, _)| !self.filter.collapses_groups() || !role.findings.is_empty());
        let holders: BTreeSet<&str> = expanded.map(|(role, _)| role.principal.as_str()).collect();
        let members = holders.into_iter().map(|group| {
            (group.to_owned(), self.members(group, reported.get(group), built_in_login))
        });
        ScopeRows { fleet: self, members: members.collect(), roles }
    }

    /// Divides the time of a role by the first policy that has granted it.
    fn by_policy(
        &self,
        cluster: &str,
        scope: &Timeline,
        fact: &AccessFact,
        spans: &Spans,
    ) -> Vec<(AccessRow, Spans)> {
        let source = Source::of(&fact.principal, fact.kind() == Kind::AgentRole);
        let row = |policy: &str, author: &str| {
            let mut row = AccessRow {
                principal: fact.principal.clone(),
                role: fact.role.clone(),
                cluster: cluster.to_owned(),
                resource: resource_text(&fact.project, &fact.repo),
                source: source.name().to_owned(),
                policy: policy.to_owned(),
                granted_by: author.to_owned(),
                ..AccessRow::default()
            };
            add_findings_of_role(&mut row, &fact.principal, source);
            row
        };

        let mut parts = Vec::new();
        let mut rest = spans.clone();
        for (grant, granted) in self.own.of_principal(Kind::PolicyRole, &fact.principal) {
            if fact.repo.is_empty() && grant.project == fact.project && grant.role == fact.role {
                let mut in_force = granted.and(scope.get(Kind::Selected, "", &grant.name));
                if fact.kind() == Kind::AgentRole {
                    in_force = in_force.advanced(RECORDING_DELAY);
                }
                parts.push((row(&grant.name, &grant.author), rest.and(&in_force)));
                rest = rest.without(&in_force);
            }
        }
        parts.push((row("", ""), rest));
        parts.retain(|(_, spans)| self.window.touches(spans));
        parts
    }

    fn add_holder(&self, rows: &mut Vec<AccessRow>, row: &AccessRow, spans: &Spans) {
        if !self.filter.admits_principal(&row.principal) {
            return;
        }
        let locks = self.of_user(Kind::Locked, &row.principal);
        self.add(rows, row, &spans.without(locks));
        for lock in locks.iter() {
            let mut locked = AccessRow { locked_at: lock.start.to_proto(), ..row.clone() };
            ReviewFinding::LockedUser.add_to(&mut locked);
            self.add(
                rows,
                &locked,
                &spans.and(&Spans::since(lock.start).without(&Spans::since(lock.end))),
            );
        }
    }

    fn members(
        &self,
        group: &str,
        reported: Option<&BTreeMap<&'a str, &Spans>>,
        built_in_login: &Spans,
    ) -> Vec<Member<'a>> {
        let next = self.next_members.get(group);
        let mut users: BTreeSet<&'a str> =
            reported.into_iter().flat_map(BTreeMap::keys).copied().collect();
        users.extend(next.into_iter().flat_map(BTreeMap::keys));

        let member = |user: &'a str| {
            let in_report = reported.and_then(|it| it.get(user).copied()).unwrap_or(&NEVER);
            let known = next.and_then(|it| it.get(user).copied()).unwrap_or(&NEVER);
            // The agent ends a membership as soon as Muster does, long before it reports that.
            let outdated = in_report.without(&in_report.ended_with(known)).and(built_in_login);
            // Only a login makes use of a membership, and it replaces the groups.
            let locked = self.of_user(Kind::Locked, user);
            let left = self.of_user(Kind::Left, user).and(built_in_login);
            let current = in_report.without(&outdated).without(locked).without(&left);
            let from_next_login = known.and(built_in_login).without(locked).without(&current);
            Member { user, current, from_next_login }
        };
        users.into_iter().filter(|user| self.filter.admits_row(user, group)).map(member).collect()
    }

    fn of_user(&self, kind: Kind, user: &str) -> &Spans {
        self.own.get(kind, &UserName::folded(user), "")
    }

    fn add(&self, rows: &mut Vec<AccessRow>, row: &AccessRow, spans: &Spans) {
        let owned =
            self.owned_addresses.get(&UserName::folded(&row.principal)).map(|it| spans.and(it));
        let spans = owned.as_ref().unwrap_or(spans);
        rows.extend(spans.iter().filter(|span| self.window.overlaps(*span)).map(|span| {
            AccessRow {
                held_from: span.start.to_proto(),
                held_until: if span.end == OPEN { None } else { span.end.to_proto() },
                ..row.clone()
            }
        }));
    }
}
