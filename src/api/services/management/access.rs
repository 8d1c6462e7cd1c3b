//! Which roles policies give a principal, and why.

use std::collections::BTreeMap;

use muster_proto::v1::{
    AccessGrant, BoundRole, ClusterSample, DriftKind, GetAccessRequest, GetAccessResponse,
    LeftoverRole,
};
use muster_replica::CallError;
use muster_replica::status::required;
use muster_state::State;
use muster_state::auth::principal::{ALL_CLUSTER_USERS, GROUP_PREFIX};
use muster_state::auth::user_name::UserName;
use muster_state::management::policies::{Policy, check_principal};
use tonic::Status;

use super::View;
use super::locks::lock_message;
use super::names::{ResolvedName, resolve};
use crate::principals::Judge;
use crate::services::fleet::Query;

const LEFTOVERS_MAX: usize = 1000;

pub(super) fn of_principal(
    view: &View<'_>,
    request: &GetAccessRequest,
) -> Result<GetAccessResponse, Status> {
    if request.principal.is_empty() {
        return Err(required("GetAccessRequest", "principal"));
    }
    let ResolvedName { principal, warning, .. } = resolve(view, &request.principal);
    check_principal(&principal).map_err(CallError::Rejected)?;
    let query = Query::new(request.filter.as_ref(), "")?;
    // An answer without roles would look like good news.
    let mut ids = request.filter.iter().flat_map(|filter| &filter.ids);
    if let Some(id) = ids.find(|id| view.state.fleet().get(id).is_none()) {
        return Err(Status::invalid_argument(format!("no cluster is registered as {id:?}")));
    }
    let management = view.state.management();
    let user =
        management.users().spellings(&principal).into_iter().max_by_key(|it| it.groups_seen_us);
    let groups = user.iter().flat_map(|it| &it.groups).map(|name| format!("{GROUP_PREFIX}{name}"));
    let groups: Vec<String> = groups.collect();

    let is_user = UserName::is_user(&principal);
    let applies = |name: &&String| {
        let is_same = **name == principal || (is_user && name.eq_ignore_ascii_case(&principal));
        (is_same && management.users().other_spelling(name).is_none())
            || *name == ALL_CLUSTER_USERS
            || groups.binary_search(name).is_ok()
    };
    let grant = |policy: &Policy| {
        let through: Vec<String> =
            policy.definition.principals.iter().filter(applies).cloned().collect();
        if through.is_empty() {
            return None;
        }
        let clusters = view.sample(|id, it| {
            policy.selects(id, it) && query.matches(view.state.fleet(), id, it, view.now)
        });
        (clusters.total > 0).then(|| AccessGrant {
            policy: Some(policy.message()),
            through,
            clusters: Some(clusters),
        })
    };
    let grants = management.policies().iter().filter_map(grant).collect();
    Ok(GetAccessResponse {
        warnings: warning.into_iter().chain(spelling_warnings(view.state, &principal)).collect(),
        leftovers: leftovers(view, &query, |name| applies(&name)),
        lock: management.locks().of_address(&principal).next().map(lock_message),
        principal,
        groups,
        groups_seen_at: user.and_then(|it| it.groups_seen()?.to_proto()),
        grants,
        time: view.now.to_proto(),
    })
}

/// The roles that clusters had at their last report, although no policy grants them there.
fn leftovers(
    view: &View<'_>,
    query: &Query,
    applies: impl Fn(&String) -> bool,
) -> Vec<LeftoverRole> {
    let mut found: BTreeMap<_, ClusterSample> = BTreeMap::new();
    for (id, cluster) in view.members() {
        let Some(report) = view.report(id) else { continue };
        if !query.matches(view.state.fleet(), id, cluster, view.now) {
            continue;
        }

        let bound = report.bound_roles.iter().filter(|bound| !bound.is_withdrawn).map(|bound| {
            (
                (&bound.project, &bound.principal, &bound.role),
                "the agent has not removed this role yet",
            )
        });
        let kinds = [DriftKind::Kept, DriftKind::LeftBehind].map(i32::from);
        let kept = report.drift.iter().filter(|drift| kinds.contains(&drift.kind));
        let kept = kept
            .map(|drift| ((&drift.project, &drift.principal, &drift.role), drift.detail.as_str()));
        let policies = view.state.management().policies().of(id, cluster);
        for key @ ((project, principal, role), _) in bound.chain(kept) {
            let grants = |Policy { definition, .. }: &Policy| {
                definition.project == *project
                    && definition.principals.contains(principal)
                    && definition.roles.contains(role)
            };
            if applies(principal) && !policies.iter().copied().any(grants) {
                view.add_to(found.entry(key).or_default(), id);
            }
        }
    }
    let leftovers =
        found.into_iter().map(|(((project, principal, role), reason), clusters)| LeftoverRole {
            role: Some(BoundRole {
                project: project.clone(),
                principal: principal.clone(),
                role: role.clone(),
                is_withdrawn: true,
            }),
            reason: reason.to_owned(),
            clusters: Some(clusters),
        });
    leftovers.take(LEFTOVERS_MAX).collect()
}

/// The policies that name the user in a spelling without effect.
fn spelling_warnings(state: &State, principal: &str) -> Vec<String> {
    let judge = Judge::new(state);
    let mut warnings = Vec::new();
    for policy in state.management().policies().iter().map(|it| &it.definition) {
        let own = policy.principals.iter().filter(|it| it.eq_ignore_ascii_case(principal));
        warnings.extend(
            own.filter_map(|user| judge.problem(user, &format!("in policy {}", policy.name))),
        );
    }
    warnings
}

/// Clients print the warnings of a response's metadata.
pub(super) fn warnings(_: &State, access: &GetAccessResponse) -> Vec<String> {
    access.warnings.clone()
}
