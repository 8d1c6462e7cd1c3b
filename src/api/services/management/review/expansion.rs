//! Decides which members of groups get rows. All of them are users × clusters, which only an export needs.

use std::collections::BTreeSet;

use muster_proto::v1::AccessFacts;
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::auth::user_name::UserName;

use super::super::View;
use super::filter::RowFilter;
use super::rows::{RoleScope, groups_with_findings, has_spare_token};

pub(super) enum Expansion {
    /// All members that the filter admits.
    All,
    /// Only the members of these groups.
    Groups(BTreeSet<String>),
}

impl Expansion {
    pub(super) fn new(
        view: &View<'_>,
        scope: RoleScope<'_>,
        facts: &AccessFacts,
        filter: &RowFilter,
    ) -> Expansion {
        if filter.collapses_groups() {
            Expansion::Groups(groups_with_findings(view, scope, facts))
        } else if filter.findings_only && filter.principals().is_none() {
            let mut groups = groups_with_findings(view, scope, facts);
            groups.extend(groups_of_robots(view, scope, facts));
            Expansion::Groups(groups)
        } else if filter.names_resource() || filter.names_group() {
            let holders = facts.bindings.iter().flat_map(|it| &it.entries).map(|it| &it.principal);
            Expansion::Groups(holders.filter(|it| it.starts_with(GROUP_PREFIX)).cloned().collect())
        } else {
            Expansion::All
        }
    }

    pub(super) fn includes(&self, group: &str) -> bool {
        match self {
            Expansion::All => true,
            Expansion::Groups(groups) => groups.contains(group),
        }
    }

    /// Completes the outline of a report with the members that can get a row.
    pub(super) fn add_members(
        &self,
        view: &View<'_>,
        scope: RoleScope<'_>,
        facts: &mut AccessFacts,
    ) {
        let RoleScope::Cluster(id) = scope else {
            facts.members.retain(|it| match self {
                Expansion::All => true,
                Expansion::Groups(groups) => {
                    !UserName::is_user(&it.principal)
                        || it.groups.iter().any(|it| groups.contains(it))
                }
            });
            return;
        };
        let Some(report) = view.state.management().access_reports().get(id) else { return };
        facts.members = match self {
            Expansion::All => report.members(|_| true),
            Expansion::Groups(groups) if groups.is_empty() => Vec::new(),
            Expansion::Groups(groups) => {
                report.members(|member| member.group_names().any(|it| groups.contains(it)))
            }
        };
    }
}

/// The groups of the robots whose tokens are a finding, which then belongs to each of their roles.
fn groups_of_robots(view: &View<'_>, scope: RoleScope<'_>, facts: &AccessFacts) -> Vec<String> {
    let robots = facts.robots.iter().filter(|robot| has_spare_token(scope, robot));
    let robots: BTreeSet<&str> = robots.map(|robot| robot.principal.as_str()).collect();
    if robots.is_empty() {
        return Vec::new();
    }

    let members = match scope {
        RoleScope::Muster => facts.members.clone(),
        RoleScope::Cluster(id) => {
            let report = view.state.management().access_reports().get(id);
            report.map_or_default(|it| it.members(|member| robots.contains(member.name())))
        }
    };
    let members = members.into_iter().filter(|it| robots.contains(it.principal.as_str()));
    members.flat_map(|it| it.groups).collect()
}
