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
}

impl Fleet<'_> {
    /// `cluster` is the name of the scope in a row.
    pub(super) fn rows(&self, cluster: &str, scope: &Timeline) -> Vec<AccessRow> {
        let members = scope.members(Kind::Member);
        let built_in_login = scope.get(Kind::BuiltInLogin, "", "");
        let mut rows = Vec::new();
        for (fact, spans) in scope.of_kind(Kind::DirectRole).chain(scope.of_kind(Kind::AgentRole)) {
            if !self.filter.admits_role(Some(&fact.role)) || !self.window.touches(spans) {
                continue;
            }
            for (row, spans) in self.by_policy(cluster, scope, fact, spans) {
                self.add_holder(&mut rows, &row, &spans);
                if !self.filter.collapses_groups() || !row.findings.is_empty() {
                    let reported = members.get(fact.principal.as_str());
                    self.add_members(&mut rows, &row, &spans, reported, built_in_login);
                }
            }
        }
        rows.retain(|row| !self.filter.findings_only || !row.findings.is_empty());
        rows.sort_by(|one, other| {
            (&one.resource, &one.principal).cmp(&(&other.resource, &other.principal))
        });
        rows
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

    fn add_members(
        &self,
        rows: &mut Vec<AccessRow>,
        of_group: &AccessRow,
        spans: &Spans,
        reported: Option<&BTreeMap<&str, &Spans>>,
        built_in_login: &Spans,
    ) {
        let group = of_group.principal.as_str();
        let next = self.next_members.get(group);
        let users: BTreeSet<&str> =
            reported.into_iter().chain(next).flat_map(BTreeMap::keys).copied().collect();
        for user in users.into_iter().filter(|user| self.filter.admits_row(user, group)) {
            let time_in = |members: Option<&BTreeMap<&str, &Spans>>| {
                members.and_then(|it| it.get(user)).map_or(NEVER.clone(), |it| spans.and(it))
            };
            // Only a login makes use of a membership, and it replaces the groups.
            let locked = self.of_user(Kind::Locked, user);
            let left = self.of_user(Kind::Left, user).and(built_in_login);
            let current = time_in(reported).without(locked).without(&left);
            let from_next_login =
                time_in(next).and(built_in_login).without(locked).without(&current);

            let row = AccessRow {
                principal: user.to_owned(),
                through: group.to_owned(),
                ..of_group.clone()
            };
            self.add(rows, &row, &current);
            self.add(rows, &AccessRow { from_next_login: true, ..row }, &from_next_login);
        }
    }

    fn of_user(&self, kind: Kind, user: &str) -> &Spans {
        self.own.get(kind, &UserName::folded(user), "")
    }

    fn add(&self, rows: &mut Vec<AccessRow>, row: &AccessRow, spans: &Spans) {
        rows.extend(spans.iter().filter(|span| self.window.overlaps(*span)).map(|span| {
            AccessRow {
                held_from: span.start.to_proto(),
                held_until: if span.end == OPEN { None } else { span.end.to_proto() },
                ..row.clone()
            }
        }));
    }
}
