//! Decides which members of groups get rows. All of them are users × clusters, which only an export needs.

use std::collections::BTreeSet;

use muster_proto::v1::AccessFacts;
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::auth::user_name::UserName;

use super::super::View;
use super::filter::RowFilter;
use super::rows::{RoleScope, groups_with_findings};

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
        let wants_all_findings = filter.findings_only && filter.principals().is_none();
        if filter.collapses_groups() || wants_all_findings {
            Expansion::Groups(groups_with_findings(view, scope, facts))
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
