//! The access review for a time in the past, from the [history](muster_state::management::history).

pub(super) mod owners;
mod rows;
mod spans;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::BTreeSet;
use std::time::Duration;

use muster_log::{AccessChange, AccessFact, AccessFactKind as Kind};
use muster_proto::v1::{AccessGapKind, ClusterFilter, ListAccessRequest};
use muster_state::LogTime;
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::auth::user_name::UserName;
use muster_state::fleet::OWN_ID;
use muster_state::management::access_reports::AccessReport;
use muster_state::management::history::{AccessHistory, OWN_SCOPE, ScopeHistory, facts};
use muster_system::saturating_cast;
use muster_views::fleet::rfc3339;
use muster_views::review::MUSTER;
use muster_views::silences::message::log_time;
use tonic::Status;

use self::rows::Fleet;
use self::spans::{OPEN, Span, Spans};
use self::timeline::Timeline;
use super::rows::RoleScope;
use super::{Page, Question, gaps};
use crate::times::check_time;

/// The time in question, including both ends.
#[derive(Clone, Copy)]
pub(super) struct Window {
    /// [`LogTime::NEVER`] for the start of the history.
    since: LogTime,
    until: LogTime,
}

impl Window {
    /// None for a question about the present.
    pub(super) fn of(request: &ListAccessRequest, now: LogTime) -> Result<Option<Window>, Status> {
        if request.since.is_none() && request.until.is_none() {
            return Ok(None);
        }
        check_time("since", request.since.as_ref())?;
        check_time("until", request.until.as_ref())?;
        let window = Window {
            since: request.since.map_or(LogTime::NEVER, log_time),
            until: request.until.map_or(OPEN, log_time),
        };
        if window.since > window.until {
            return Err(Status::invalid_argument("the period ends before it starts"));
        }
        // The clock of the client may be a little ahead.
        if window.since - now > Duration::from_mins(1) {
            return Err(Status::invalid_argument("the time is in the future"));
        }
        Ok(Some(window))
    }

    fn overlaps(self, span: Span) -> bool {
        span.start <= self.until && self.since < span.end
    }

    fn touches(self, spans: &Spans) -> bool {
        spans.iter().any(|span| self.overlaps(span))
    }
}

/// Returns whether a cluster has, or has had, the filter's resource.
pub(super) fn list<'a>(
    question: &Question<'a>,
    request: &ListAccessRequest,
    mut window: Window,
    mut scopes: BTreeSet<RoleScope<'a>>,
    page: &mut Page,
) -> Result<bool, Status> {
    let Question { view, filter, start, .. } = question;
    let history = view.state.management().history();
    let Some(own_history) = history.get(OWN_SCOPE).or(history.started().and(Some(&*EMPTY))) else {
        return Err(Status::unavailable("the history of access is just starting"));
    };
    let started = history.started().unwrap_or_default().max(own_history.complete_from);
    page.response.history_starts_at = started.to_proto();
    window.since = window.since.known().unwrap_or(started.min(window.until));
    // An answer that left out a mistyped cluster would look complete.
    let mut named = request.filter.iter().flat_map(|filter| &filter.ids);
    let is_unknown = |id: &&String| {
        *id != OWN_ID && view.state.fleet().get(id).is_none() && history.get(id).is_none()
    };
    if let Some(id) = named.find(is_unknown) {
        return Err(Status::not_found(format!(
            "neither the fleet nor its history has the cluster {id:?}"
        )));
    }
    scopes.extend(deleted_clusters(question, request.filter.as_ref()));

    // Muster's own history has the groups of all users.
    let is_wanted = |fact: &AccessFact| {
        !matches!(fact.kind(), Kind::Member | Kind::NextMember)
            || filter.admits_row(&fact.principal, &fact.name)
    };
    let changes = view
        .search
        .scan(own_history.changes())
        .filter(|it| it.fact.as_ref().is_some_and(is_wanted));
    let own = Timeline::new(
        own_history,
        changes,
        own_history.observed().iter().filter(|it| is_wanted(it)).cloned(),
    );
    let fleet = Fleet {
        filter,
        window,
        next_members: own.members(Kind::NextMember),
        own: &own,
        owned_addresses: owners::owned_addresses(view.state, &own, request),
    };

    let mut has_resource = false;
    let mut has_room = true;
    for &scope in scopes.range(start.scope..) {
        let name = scope.cluster().unwrap_or(MUSTER);
        let cluster = scope.cluster().map(|id| {
            of_cluster(question, &fleet, id, history.get(id).unwrap_or(&EMPTY), has_room)
        });
        let timeline = cluster.as_ref().map_or(&own, |(timeline, _)| timeline);
        if question.is_first {
            page.response.clusters += u64::from(cluster.is_some());
            let complete_from = scope
                .cluster()
                .and_then(|id| history.get(id))
                .map_or(started, |it| it.complete_from.max(started));
            if let Some((kind, detail)) = gap(history, complete_from, timeline, window) {
                gaps::add_one(&mut page.response, name, kind, detail);
            }
        }

        if has_room && cluster.as_ref().is_none_or(|(_, has_resource)| *has_resource) {
            has_resource = true;
            let rows = fleet.rows(name, timeline);
            let count = || saturating_cast(rows.count());
            has_room = page.add(start, scope, count, view.search.scan(rows.entries()))?;
        }
        // The first page has the gaps of all clusters.
        if !has_room && !question.is_first {
            break;
        }
    }
    Ok(has_resource)
}

/// An agent counts as silent only this long after its last report.
const SILENCE_NOTICED: Duration = Duration::from_mins(2);

static EMPTY: std::sync::LazyLock<ScopeHistory> = std::sync::LazyLock::new(ScopeHistory::default);

/// They have no attributes any more, so only their IDs can select them.
fn deleted_clusters<'a>(
    question: &Question<'a>,
    filter: Option<&ClusterFilter>,
) -> impl Iterator<Item = RoleScope<'a>> {
    let state = question.view.state;
    let ClusterFilter { ids, text, .. } = filter.cloned().unwrap_or_default();
    let has_other_terms = filter.is_some_and(|it| {
        ClusterFilter { ids: Vec::new(), text: String::new(), ..it.clone() }
            != ClusterFilter::default()
    });
    let deleted = state
        .management()
        .history()
        .scopes()
        .map(|(id, _)| id)
        .filter(move |id| *id != OWN_SCOPE && state.fleet().get(id).is_none());
    let is_selected = move |id: &&str| {
        !has_other_terms
            && (ids.is_empty() || ids.iter().any(|it| it == id))
            && id.to_lowercase().contains(&text.to_lowercase())
    };
    deleted.filter(is_selected).map(RoleScope::Cluster)
}

/// The facts that can give rows, and whether the cluster has had the filter's resource.
fn of_cluster(
    question: &Question<'_>,
    fleet: &Fleet<'_>,
    id: &str,
    history: &ScopeHistory,
    needs_rows: bool,
) -> (Timeline, bool) {
    let Question { view, filter, .. } = question;
    let is_reported = |fact: &AccessFact| {
        matches!(fact.kind(), Kind::DirectRole | Kind::AgentRole | Kind::Member)
    };
    let mut changes: Vec<AccessChange> = view.search.scan(history.changes()).collect();
    let observed = history.observed().iter().cloned();
    if !needs_rows {
        changes.retain(|it| !it.fact.as_ref().is_some_and(is_reported));
        return (Timeline::new(history, changes.into_iter(), observed), false);
    }

    let report = view.state.management().access_reports().get(id);
    let past = || changes.iter().filter_map(|it| it.fact.as_ref());
    let is_member = |fact: &AccessFact| fact.kind() == Kind::Member;
    let named =
        if filter.names_resource() || filter.names_group() { None } else { filter.principals() };
    // Of named users, only the groups count in which they are or were members.
    let mut own_groups = named.map(|_| {
        let earlier = past()
            .filter(|it| is_member(it) && filter.admits_principal(&it.principal))
            .map(|it| it.name.as_str());
        earlier.chain(fleet.next_members.keys().copied()).map(str::to_owned).collect::<Vec<_>>()
    });
    let mut present = match (report, named.zip(own_groups.as_ref())) {
        (Some(report), Some((principals, groups))) => report.excerpt(principals, groups),
        (report, _) => report.map_or_default(AccessReport::outline),
    };
    if let Some(groups) = &mut own_groups {
        groups.extend(present.members.iter().flat_map(|member| member.groups.iter().cloned()));
    }

    let resources = present.bindings.iter().map(|it| (it.project.as_str(), it.repo.as_str()));
    let places =
        filter.places(resources.chain(past().map(|it| (it.project.as_str(), it.repo.as_str()))));
    let admits_role = |fact: &AccessFact| {
        let is_wanted = if fact.principal.starts_with(GROUP_PREFIX) {
            own_groups.as_ref().is_none_or(|groups| groups.contains(&fact.principal))
        } else {
            filter.admits_principal(&fact.principal)
        };
        let applies = |it| filter.admits_resource(it, &fact.project, &fact.repo, &fact.role);
        places.as_ref().is_some_and(applies) && is_wanted
    };
    let mut holding: Vec<AccessFact> =
        present.bindings.iter().flat_map(facts::of_binding).filter(admits_role).collect();

    // Only the members of groups with an admitted role get rows.
    let roles = holding
        .iter()
        .chain(past().filter(|it| is_reported(it) && !is_member(it) && admits_role(it)));
    let is_expanded =
        |it: &&AccessFact| !filter.collapses_groups() || it.role == super::rows::ADMIN;
    let groups: BTreeSet<String> = roles
        .filter(is_expanded)
        .map(|it| &it.principal)
        .filter(|it| !UserName::is_user(it))
        .cloned()
        .collect();
    if let Some(report) = report
        && named.is_none()
        && groups.iter().any(|it| it.starts_with(GROUP_PREFIX))
    {
        present.members =
            report.members(|member| member.group_names().any(|it| groups.contains(it)));
    }
    let admits_member = |fact: &AccessFact| {
        groups.contains(&fact.name) && filter.admits_row(&fact.principal, &fact.name)
    };
    holding.extend(present.members.iter().flat_map(facts::of_member).filter(admits_member));

    let admits = |fact: &AccessFact| {
        !is_reported(fact) || if is_member(fact) { admits_member(fact) } else { admits_role(fact) }
    };
    changes.retain(|it| it.fact.as_ref().is_some_and(admits));
    (
        Timeline::new(history, changes.into_iter(), holding.into_iter().chain(observed)),
        places.is_some(),
    )
}

/// The first reason why the rows of a scope may be incomplete.
fn gap(
    history: &AccessHistory,
    complete_from: LogTime,
    timeline: &Timeline,
    window: Window,
) -> Option<(AccessGapKind, String)> {
    let time = |time: LogTime| rfc3339(time.to_proto());
    if window.since < complete_from {
        return Some((
            AccessGapKind::Unrecorded,
            format!("its history begins at {}", time(complete_from)),
        ));
    }
    let during = |span: Span| match span.end {
        OPEN => format!("since {}", time(span.start)),
        end => format!("from {} until {}", time(span.start), time(end)),
    };

    let mut unrecorded =
        history.unrecorded().iter().map(|it| Span { start: it.after(), end: it.until() });
    if let Some(span) = unrecorded.find(|span| window.overlaps(*span)) {
        return Some((
            AccessGapKind::Unrecorded,
            format!("Muster was down or has lost its data {}", during(span)),
        ));
    }
    [
        (Kind::Unmanaged, AccessGapKind::Unmanaged, "it had no agent"),
        (Kind::Stale, AccessGapKind::Stale, "its agent did not report"),
        (Kind::Partial, AccessGapKind::Partial, "its report was incomplete"),
    ]
    .into_iter()
    .find_map(|(fact, kind, text)| {
        let lead = if fact == Kind::Stale { SILENCE_NOTICED } else { Duration::ZERO };
        let spans = timeline.get(fact, "", "").advanced(lead);
        let span = spans.iter().find(|span| window.overlaps(*span))?;
        Some((kind, format!("{text} {}", during(span))))
    })
}
