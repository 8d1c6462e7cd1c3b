//! Who has which role where: at Muster, and at the clusters according to their agents.

mod expansion;
mod filter;
mod gaps;
mod muster;
pub(super) mod own;
mod past;
mod rows;

use std::collections::{BTreeMap, BTreeSet};

use muster_log::RefreshAccess;
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_proto::v1::{
    AccessFacts, AccessRow, ClusterFilter, ListAccessRequest, ListAccessResponse, PrincipalRoles,
    RefreshAccessRequest, RefreshAccessResponse, ResourceBinding,
};
use muster_replica::Call;
use muster_state::auth::user_name::UserName;
use muster_state::management::access_views::MemberView;
use muster_state::{LogTime, State, limits};
use prost::Message as _;
use tonic::Status;

use self::expansion::Expansion;
use self::filter::RowFilter;
use self::muster::KnownMembers;
use self::rows::{ClusterAccess, RoleScope};
use super::{ManagementService, View, names};
use crate::search::Search;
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
        let cluster = self.scope.cluster().unwrap_or_default();
        format!("{}:{}:{cluster}", self.digest, self.skipped)
    }
}

pub(super) fn list(
    view: &View<'_>,
    request: &ListAccessRequest,
) -> Result<ListAccessResponse, Status> {
    let query = Query::new(request.filter.as_ref(), "")?;
    let window = past::Window::of(request, view.now)?;
    let mut names: Vec<_> =
        request.principals.iter().map(|name| names::resolve(view, name)).collect();
    if window.is_some() {
        for (resolved, name) in names.iter_mut().zip(&request.principals) {
            resolved.addresses.extend(past::owners::all_addresses(view.state, name));
        }
    }
    let filter = RowFilter::new(request, &names)?;
    let start = Position::parse(&request.page_token)
        .ok_or_else(|| Status::invalid_argument("the page token is invalid"))?;
    let page_size = match usize::try_from(request.page_size) {
        Ok(0) | Err(_) => PAGE_MAX,
        Ok(size) => size.min(PAGE_MAX),
    };

    let mut page = Page {
        response: ListAccessResponse { time: view.now.to_proto(), ..Default::default() },
        size: page_size,
        bytes: 0,
    };
    let is_first = request.page_token.is_empty();
    if is_first {
        page.response.warnings = names.into_iter().filter_map(|name| name.warning).collect();
        page.response.warnings.dedup();
    }

    let is_unfiltered = request.filter.as_ref().is_none_or(|it| *it == ClusterFilter::default());
    let with_muster = (request.with_muster || is_unfiltered) && !filter.names_resource();
    let matching =
        view.members().filter(|(id, it)| query.matches(view.state.fleet(), id, it, view.now));
    let mut scopes: BTreeSet<_> = matching.map(|(id, _)| RoleScope::Cluster(id)).collect();
    scopes.extend(with_muster.then_some(RoleScope::Muster));

    let question = Question { view, filter: &filter, start, is_first };
    let has_resource = match window {
        Some(window) => past::list(&question, request, window, scopes, &mut page)?,
        None => list_present(&question, &scopes, &mut page)?,
    };
    if is_first && filter.names_resource() && !has_resource {
        page.response.warnings.push(format!("no cluster reports the {}", filter.resource_text()));
    }
    Ok(page.response)
}

/// The answer of `ListAccess` for a state that no server holds, as in a simulation.
pub fn list_access(
    state: &State,
    now: LogTime,
    request: &ListAccessRequest,
) -> Result<ListAccessResponse, Status> {
    list(&View { open_connector: &|_| None, search: &Search::default(), state, now }, request)
}

struct Question<'a> {
    view: &'a View<'a>,
    filter: &'a RowFilter,
    start: Position<'a>,
    is_first: bool,
}

struct Page {
    response: ListAccessResponse,
    size: usize,
    bytes: usize,
}

impl Page {
    /// Adds the entries of a scope, each with all its rows. Returns false if the page is full.
    fn add<R: IntoIterator<Item = AccessRow, IntoIter: ExactSizeIterator>>(
        &mut self,
        start: &Position<'_>,
        scope: RoleScope<'_>,
        digest: impl Fn() -> u64,
        entries: impl Iterator<Item = impl FnOnce() -> R>,
    ) -> Result<bool, Status> {
        let skipped = if scope == start.scope { start.skipped } else { 0 };
        if skipped > 0 && digest() != start.digest {
            return Err(Status::aborted(
                "a cluster's access report changed while it was being read: start again",
            ));
        }
        for (number, entry) in entries.enumerate().skip(skipped) {
            let rows = entry().into_iter();
            let fits = self.response.rows.len() + rows.len() <= self.size
                && self.bytes <= PAGE_BYTES_TARGET;
            if !fits && rows.len() > 0 && !self.response.rows.is_empty() {
                self.response.next_page_token =
                    Position { scope, digest: digest(), skipped: number }.token();
                return Ok(false);
            }
            self.response.rows.extend(rows.inspect(|row| self.bytes += row.encoded_len()));
        }
        Ok(true)
    }
}

/// Returns whether a cluster has the filter's resource.
fn list_present(
    question: &Question<'_>,
    scopes: &BTreeSet<RoleScope<'_>>,
    page: &mut Page,
) -> Result<bool, Status> {
    let Question { view, filter, start, .. } = question;
    if question.is_first {
        gaps::add(view, scopes.iter().filter_map(|it| it.cluster()), &mut page.response);
    }

    let known = KnownMembers::new(view, filter);
    let mut has_resource = false;
    for &scope in scopes.range(start.scope..) {
        let Some((mut facts, expansion)) = facts_for(view, scope, filter, &known) else { continue };
        has_resource = true;
        if filter.collapse_repos {
            collapse_repos(&mut facts);
        }
        let access = &ClusterAccess::expanding(view, scope, &facts, &known, &expansion);
        let rows =
            view.search.scan(access.entries()).map(|entry| move || access.row(&entry, filter));
        if !page.add(start, scope, || access.digest(), rows)? {
            break;
        }
    }
    Ok(has_resource)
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
        && !filter.names_resource()
        && !filter.names_group()
    {
        let report = view.state.management().access_reports().get(id)?;
        let next_groups: Vec<String> = known.groups().collect();
        return Some((report.excerpt(principals, &next_groups), Expansion::All));
    }

    let mut facts = outline_of(view, scope)?;
    let places =
        filter.places(facts.bindings.iter().map(|it| (it.project.as_str(), it.repo.as_str())))?;
    if filter.names_resource() {
        for ResourceBinding { project, repo, entries } in &mut facts.bindings {
            for PrincipalRoles { direct, by_agent, .. } in entries.iter_mut() {
                direct.retain(|role| filter.admits_resource(&places, project, repo, role));
                by_agent.retain(|role| filter.admits_resource(&places, project, repo, role));
            }
            entries.retain(|it| !it.direct.is_empty() || !it.by_agent.is_empty());
        }
    }
    let expansion = Expansion::new(view, scope, &facts, filter);
    expansion.add_members(view, scope, &mut facts);
    Some((facts, expansion))
}

/// Keeps each role of a principal only on the first repo that has it. No policy gives a role on a repo.
fn collapse_repos(facts: &mut AccessFacts) {
    let mut listed: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let repos = facts.bindings.iter_mut().filter(|it| !it.repo.is_empty());
    for PrincipalRoles { principal, direct, .. } in repos.flat_map(|it| &mut it.entries) {
        let earlier = listed.entry(principal.clone()).or_default();
        direct.retain(|role| !earlier.contains(role));
        earlier.extend_from_slice(direct);
    }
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
