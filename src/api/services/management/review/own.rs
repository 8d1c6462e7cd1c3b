//! The clusters and the roles of the caller. Every user gets this, so it copies single fields from
//! the rows of the review, and nothing that others have written: no names of policies, no errors,
//! and no reasons of silences.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_monitoring::recurrence::next_start;
use muster_proto::v1::{
    AccessFacts, AccessRow, GetOwnAccessResponse, OtherCluster, OwnCluster, OwnRole, OwnRoleState,
    PlannedMaintenance, UnreportedCluster,
};
use muster_state::LogTime;
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::auth::user_name::UserName;
use muster_state::fleet::Cluster;
use muster_state::fleet::silence::Silence;
use muster_system::saturating_cast;
use muster_views::own_access::fold_roles;
use prost::Message as _;

use super::filter::RowFilter;
use super::muster::KnownMembers;
use super::rows::{ClusterAccess, RoleScope, Source};
use super::{PAGE_BYTES_TARGET, View};
use crate::services::fleet::liveness::{liveness_message, liveness_since};
use crate::services::fleet::silences::stored::covering;
use crate::services::license::reachable_address;

const ROLES_MAX: usize = 50;
const UNREPORTED_MAX: usize = 300;
/// Of further planned maintenances, only longer ones are listed.
const FIRST_MAINTENANCES: usize = 2;

/// pachd gives these to everybody, so they do not make a cluster one of the user's own.
const DEFAULT_ROLES: [(&str, &str); 2] =
    [("projectCreator", "cluster"), ("projectWriter", "project default")];

struct User<'a> {
    view: &'a View<'a>,
    principal: &'a str,
    known: KnownMembers<'a>,
    /// Those of the next login.
    groups: Vec<String>,
    /// Without an account, Muster does not know all groups.
    has_account: bool,
}

pub(in crate::services::management) fn describe(
    view: &View<'_>,
    principal: &str,
) -> GetOwnAccessResponse {
    let mut response = GetOwnAccessResponse {
        principal: principal.to_owned(),
        time: view.now.to_proto(),
        ..GetOwnAccessResponse::default()
    };
    // A robot of Muster is not the robot of a cluster that has the same name.
    if !UserName::is_user(principal) {
        return response;
    }

    let known = KnownMembers::of_user(view, principal);
    let mut groups: Vec<String> = known.groups().collect();
    if groups.is_empty() && view.state.identity().config().is_none() {
        // With another provider, only the login to Muster shows the groups.
        groups.extend(view.state.auth().groups().of(principal).map(ToString::to_string));
    }
    let has_account =
        !view.state.accounts().accounts_named(UserName::without_prefix(principal)).is_empty();
    let user = User { view, principal, known, groups, has_account };

    let mut bytes = 0;
    for (id, cluster) in view.members().filter(|(_, cluster)| !cluster.enterprise_server) {
        let facts = user.facts(id);
        let roles = user.roles(id, cluster, facts.as_ref());
        let is_incomplete = facts.is_none() || view.state.agents().incomplete_access(id).is_some();

        if !roles.iter().all(is_default) {
            let is_outdated =
                is_incomplete || view.state.agents().outdated_access(id, view.now).is_some();
            let own = OwnCluster { is_outdated, ..own_cluster(view, id, cluster, roles) };
            bytes += own.encoded_len();
            if bytes <= PAGE_BYTES_TARGET {
                response.clusters.push(own);
            } else {
                response.omitted += 1;
            }
            continue;
        }

        // An old report does not count here, because it would reveal the outage of another team.
        let mut other = OtherCluster {
            id: id.to_owned(),
            address: reachable_address(view.state, id, cluster),
            is_unreported: is_incomplete,
            ..OtherCluster::default()
        };
        if !roles.is_empty() {
            other.set_liveness(liveness_message(cluster, cluster.health.timeline().liveness()));
        }
        bytes += other.encoded_len();
        if bytes > PAGE_BYTES_TARGET {
            response.omitted += 1;
            continue;
        }
        if is_incomplete && response.unreported.len() < UNREPORTED_MAX {
            response
                .unreported
                .push(UnreportedCluster { id: id.to_owned(), address: other.address.clone() });
        }
        response.others.push(other);
    }
    GetOwnAccessResponse { groups: user.groups, ..response }
}

impl User<'_> {
    /// The names under which the user can have a role. A cluster may still know earlier groups.
    fn holders<'a>(&'a self, facts: Option<&'a AccessFacts>) -> BTreeSet<&'a str> {
        let at_cluster = facts.into_iter().flat_map(|it| &it.members).flat_map(|it| &it.groups);
        let groups = at_cluster.chain(&self.groups).map(String::as_str);
        groups.chain([self.principal, ALL_CLUSTER_USERS]).collect()
    }

    fn facts(&self, id: &str) -> Option<AccessFacts> {
        let report = self.view.state.management().access_reports().get(id)?;
        let own = report.facts_of([self.principal]);
        Some(report.facts_of(self.holders(Some(&own))))
    }

    fn roles(&self, id: &str, cluster: &Cluster, facts: Option<&AccessFacts>) -> Vec<OwnRole> {
        let mut rows = Vec::new();
        if let Some(facts) = facts {
            let access = ClusterAccess::new(self.view, RoleScope::Cluster(id), facts, &self.known);
            rows.extend(access.entries().filter_map(|it| access.row(&it, &RowFilter::default())));
        }

        let mut roles = self.pending_roles(id, cluster, &self.holders(facts), &rows);
        rows.retain(|row| {
            !row.role.is_empty() && [self.principal, ALL_CLUSTER_USERS].contains(&&*row.principal)
        });
        roles.extend(rows.into_iter().map(|row| self.reported_role(row)));
        roles.sort_by_cached_key(|it| (is_default(it), it.resource.clone(), it.role.clone()));
        roles.dedup();
        roles
    }

    fn reported_role(&self, row: AccessRow) -> OwnRole {
        let has_lost_policy = row.source == Source::Policy.name() && row.policy.is_empty();
        let has_expired = row
            .ends_at
            .zip(self.view.now.to_proto())
            .is_some_and(|(end, now)| end.seconds <= now.seconds);
        let has_left =
            self.has_account && !row.through.is_empty() && !self.groups.contains(&row.through);
        let state = if has_lost_policy || has_expired {
            OwnRoleState::Ended
        } else if has_left {
            OwnRoleState::GroupLeft
        } else if row.from_next_login {
            OwnRoleState::FromNextLogin
        } else {
            OwnRoleState::Active
        };

        let through = if row.principal == ALL_CLUSTER_USERS { row.principal } else { row.through };
        OwnRole {
            role: row.role,
            resource: row.resource,
            through,
            ends_at: row.ends_at,
            state: state.into(),
        }
    }

    /// What policies grant, and the `reported` rows lack. Policies do not apply without an agent.
    fn pending_roles(
        &self,
        id: &str,
        cluster: &Cluster,
        holders: &BTreeSet<&str>,
        reported: &[AccessRow],
    ) -> Vec<OwnRole> {
        let mut pending = Vec::new();
        if self.view.report(id).is_none() {
            return pending;
        }

        for policy in self.view.state.management().policies().of(id, cluster) {
            let policy = &policy.definition;
            if policy.end().is_some_and(|end| end <= self.view.now) {
                continue;
            }
            for holder in policy.principals.iter().filter(|it| holders.contains(it.as_str())) {
                let resource = match policy.project.as_str() {
                    "" => "cluster".to_owned(),
                    project => format!("project {project}"),
                };
                let is_reported = |role: &str| {
                    reported.iter().any(|it| {
                        it.principal == *holder
                            && it.through.is_empty()
                            && it.role == role
                            && it.resource == resource
                    })
                };
                pending.extend(policy.roles.iter().filter(|role| !is_reported(role)).map(|role| {
                    OwnRole {
                        role: role.clone(),
                        resource: resource.clone(),
                        through: if holder == self.principal {
                            String::new()
                        } else {
                            holder.clone()
                        },
                        ends_at: policy.end().and_then(LogTime::to_proto),
                        state: OwnRoleState::Pending.into(),
                    }
                }));
            }
        }
        pending
    }
}

fn is_default(role: &OwnRole) -> bool {
    role.through == ALL_CLUSTER_USERS && DEFAULT_ROLES.contains(&(&role.role, &role.resource))
}

fn own_cluster(
    view: &View<'_>,
    id: &str,
    cluster: &Cluster,
    mut roles: Vec<OwnRole>,
) -> OwnCluster {
    let View { state, now, .. } = *view;
    let liveness = cluster.health.timeline().liveness();
    let since =
        state.evaluator().outage_start(cluster).or(liveness_since(state, cluster, liveness));

    let running = covering(state, id, cluster, now).into_iter().find(|it| it.is_maintenance);
    let planned = state.monitoring().planned_silences().iter();
    let planned = planned.filter(|it| it.silence.is_maintenance && it.selects(id, cluster));
    let occurrences: BTreeSet<_> =
        planned.filter_map(|it| next_occurrence(&it.silence, now)).collect();
    let next = occurrences.first();
    let folded_roles = fold_roles(&roles);

    let omitted_roles = saturating_cast::<u64>(roles.len().saturating_sub(ROLES_MAX));
    roles.truncate(ROLES_MAX);
    OwnCluster {
        id: id.to_owned(),
        address: reachable_address(state, id, cluster),
        liveness: liveness_message(cluster, liveness).into(),
        since: since.unwrap_or(cluster.created_at).to_proto(),
        maintenance_end: running.and_then(|it| it.end()?.to_proto()),
        next_maintenance_start: next.and_then(|(start, _)| start.to_proto()),
        next_maintenance_end: next.and_then(|(_, end)| end.to_proto()),
        planned_maintenances: notable_maintenances(&occurrences),
        folded_roles,
        roles,
        omitted_roles,
        is_outdated: false,
    }
}

/// A nightly window must not hide a maintenance of two days that follows later.
fn notable_maintenances(occurrences: &BTreeSet<(LogTime, LogTime)>) -> Vec<PlannedMaintenance> {
    let mut notable = Vec::new();
    let mut longest = Duration::ZERO;
    for &(start, end) in occurrences {
        if notable.len() < FIRST_MAINTENANCES || end - start > longest {
            notable.push(PlannedMaintenance { start: start.to_proto(), end: end.to_proto() });
        }
        longest = longest.max(end - start);
    }
    notable
}

/// The start and the end of the first occurrence that has not begun.
fn next_occurrence(silence: &Silence, now: LogTime) -> Option<(LogTime, LogTime)> {
    if silence.start() > now {
        return Some((silence.start(), silence.end()?));
    }
    let duration = silence.schedule()?.duration;
    let start = next_start(silence, silence.lasts_until().max(now))?;
    Some((start, start + duration))
}
