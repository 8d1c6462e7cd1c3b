//! Who has which role where: at Muster, and at the clusters according to their agents.

mod expansion;
mod gaps;
mod muster;
pub(super) mod own;
mod rows;

use muster_log::RefreshAccess;
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_proto::v1::{
    AccessFacts, ClusterFilter, ListAccessRequest, ListAccessResponse, RefreshAccessRequest,
    RefreshAccessResponse,
};
use muster_replica::Call;
use muster_state::auth::user_name::UserName;
use muster_state::management::access_views::MemberView;
use muster_state::{State, limits};
use prost::Message as _;
use tonic::Status;

use self::expansion::Expansion;
use self::muster::KnownMembers;
use self::rows::{ClusterAccess, RoleScope, RowFilter};
use super::{ManagementService, View, names};
use crate::services::fleet::Query;

const PAGE_MAX: usize = 10_000;
/// A page ends with the row that exceeds this size. gRPC clients accept 4 MiB by default.
const PAGE_BYTES_TARGET: usize = 2 << 20;

/// Where a page begins.
#[derive(Default)]
struct Position<'a> {
    scope: RoleScope<'a>,
    /// Of the cluster's report, because `skipped` means nothing in another one.
    digest: u64,
    /// The number of the cluster's entries that earlier pages have covered.
    skipped: usize,
}

impl Position<'_> {
    fn parse(token: &str) -> Option<Position<'_>> {
        if token.is_empty() {
            return Some(Position::default());
        }
        let (digest, rest) = token.split_once(':')?;
        let (skipped, cluster) = rest.split_once(':')?;
        let scope =
            if cluster.is_empty() { RoleScope::Muster } else { RoleScope::Cluster(cluster) };
        Some(Position { scope, digest: digest.parse().ok()?, skipped: skipped.parse().ok()? })
    }

    fn token(&self) -> String {
        let cluster = match self.scope {
            RoleScope::Muster => "",
            RoleScope::Cluster(id) => id,
        };
        format!("{}:{}:{cluster}", self.digest, self.skipped)
    }
}

pub(super) fn list(
    view: &View<'_>,
    request: &ListAccessRequest,
) -> Result<ListAccessResponse, Status> {
    let query = Query::new(request.filter.as_ref(), "")?;
    let names: Vec<_> = request.principals.iter().map(|name| names::resolve(view, name)).collect();
    let filter = RowFilter::new(request, &names)?;
    let start = Position::parse(&request.page_token)
        .ok_or_else(|| Status::invalid_argument("the page token is invalid"))?;
    let page_size = match usize::try_from(request.page_size) {
        Ok(0) | Err(_) => PAGE_MAX,
        Ok(size) => size.min(PAGE_MAX),
    };
    let clusters = || {
        view.members()
            .filter(|(id, cluster)| query.matches(view.state.fleet(), id, cluster, view.now))
    };

    let mut page = ListAccessResponse { time: view.now.to_proto(), ..Default::default() };
    if request.page_token.is_empty() {
        gaps::add(view, clusters().map(|(id, _)| id), &mut page);
        page.warnings = names.into_iter().filter_map(|name| name.warning).collect();
        page.warnings.dedup();
    }

    let mut scopes = Vec::new();
    if request.with_muster
        || request.filter.as_ref().is_none_or(|it| *it == ClusterFilter::default())
    {
        scopes.push(RoleScope::Muster);
    }
    scopes.extend(clusters().map(|(id, _)| RoleScope::Cluster(id)));

    let known = KnownMembers::new(view, &filter);
    let mut bytes = page.encoded_len();
    for scope in scopes.into_iter().filter(|scope| *scope >= start.scope) {
        let Some((facts, expansion)) = facts_for(view, scope, &filter, &known) else { continue };
        let access = ClusterAccess::expanding(view, scope, &facts, &known, &expansion);
        let skipped = if scope == start.scope { start.skipped } else { 0 };
        if skipped > 0 && access.digest() != start.digest {
            return Err(Status::aborted(
                "a cluster's access report changed while it was being read: start again",
            ));
        }

        for (number, entry) in view.search.scan(access.entries().enumerate().skip(skipped)) {
            let Some(row) = access.row(&entry, &filter) else { continue };
            if page.rows.len() == page_size || bytes > PAGE_BYTES_TARGET {
                let next = Position { scope, digest: access.digest(), skipped: number };
                return Ok(ListAccessResponse { next_page_token: next.token(), ..page });
            }
            bytes += row.encoded_len();
            page.rows.push(row);
        }
    }
    Ok(page)
}

/// At least the facts that give rows which the filter admits, and whose members get rows.
fn facts_for(
    view: &View<'_>,
    scope: RoleScope<'_>,
    filter: &RowFilter,
    known: &KnownMembers<'_>,
) -> Option<(AccessFacts, Expansion)> {
    if let RoleScope::Cluster(id) = scope
        && let Some(principals) = filter.principals()
    {
        let report = view.state.management().access_reports().get(id)?;
        let next_groups: Vec<String> = known.groups().collect();
        return Some((report.excerpt(principals, &next_groups), Expansion::All));
    }

    let mut facts = outline_of(view, scope)?;
    let expansion = Expansion::new(view, scope, &facts, filter);
    expansion.add_members(view, scope, &mut facts);
    Some((facts, expansion))
}

/// The report of a cluster lacks its members.
fn outline_of(view: &View<'_>, scope: RoleScope<'_>) -> Option<AccessFacts> {
    match scope {
        RoleScope::Muster => Some(muster::facts(view)),
        RoleScope::Cluster(id) => Some(view.state.management().access_reports().get(id)?.outline()),
    }
}

fn has_member(view: &View<'_>, is_wanted: impl Fn(&MemberView) -> bool) -> bool {
    let mut reports =
        view.members().filter_map(|(id, _)| view.state.management().access_reports().get(id));
    reports.any(|report| !report.members(&is_wanted).is_empty())
}

/// Whether a cluster reports a login of the user, in whichever case.
pub(super) fn has_used_cluster(view: &View<'_>, user: &str) -> bool {
    has_member(view, |member| UserName::are_same(member.name(), user))
}

/// Whether a policy, a role binding or a cluster names the principal, in whichever case.
pub(super) fn is_named(view: &View<'_>, principal: &str) -> bool {
    let wanted = UserName::folded(principal);
    let is_wanted = |name: &String| UserName::folded(name) == wanted;
    let policies = view.state.management().policies().iter();
    if policies.flat_map(|it| &it.definition.principals).any(is_wanted) {
        return true;
    }

    let scopes =
        [RoleScope::Muster].into_iter().chain(view.members().map(|(id, _)| RoleScope::Cluster(id)));
    let has_role_or_token = scopes.filter_map(|scope| outline_of(view, scope)).any(|facts| {
        let holders = facts.bindings.iter().flat_map(|it| &it.entries).map(|it| &it.principal);
        let members = facts.members.iter().flat_map(|it| it.groups.iter().chain([&it.principal]));
        let robots = facts.robots.iter().map(|it| &it.principal);
        holders.chain(members).chain(robots).any(is_wanted)
    });
    has_role_or_token
        || has_member(view, |it| {
            it.group_names().chain([it.name()]).any(|name| UserName::are_same(name, principal))
        })
}

pub(super) async fn refresh(
    service: &ManagementService,
    call: Call,
    state: State,
    request: RefreshAccessRequest,
) -> Result<RefreshAccessResponse, Status> {
    let query = Query::new(request.filter.as_ref(), "")?;
    let select = move |view: &View<'_>| {
        let managed = view.members().filter(|(id, _)| view.report(id).is_some());
        let matching = managed
            .filter(|(id, cluster)| query.matches(view.state.fleet(), id, cluster, view.now));
        Ok(matching.map(|(id, _)| id.to_owned()).collect::<Vec<_>>())
    };
    let ids = service.search(&call, state, select).await?;

    let longest = ids.iter().map(String::len).max().unwrap_or(0).max(1);
    let size = (COMMAND_BYTES / longest).clamp(1, limits::CLUSTERS_PER_COMMAND_MAX);
    for clusters in ids.chunks(size) {
        let command = RefreshAccess { clusters: clusters.to_vec() };
        service.server.management.send(call.without_request_id(), command).await?;
    }
    Ok(RefreshAccessResponse {})
}
