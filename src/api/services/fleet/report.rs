//! Reports about the fleet.

use std::ops::Range;
use std::time::Duration;

use muster_proto::v1::{ClusterReport, LicenseUse, ReportRequest, ReportResponse};
use muster_state::fleet::health::timeline::Timeline;
use muster_state::fleet::{Cluster, DeletedCluster, count_licensed_clusters};
use muster_state::time::TICK;
use muster_state::{LogTime, State};
use prost::Message as _;
use tonic::Status;

use super::attributes::log_time;
use super::availability::{add_history, availability};
use super::cluster::state_message;
use super::liveness::evaluated_liveness;
use super::query::{MESSAGE_BYTES_TARGET, Query, page_size};
use super::version::Version;
use crate::search::Search;

/// The length of a period without a start.
const PERIOD_DEFAULT: Duration = Duration::from_hours(30 * 24);

pub(super) fn page(
    search: &Search,
    state: &State,
    now: LogTime,
    request: &ReportRequest,
) -> Result<ReportResponse, Status> {
    let query = Query::new(request.filter.as_ref(), &request.id_prefix)?;
    let period = period(request, now)?;
    let older_than = version_limit(request)?;

    let is_older = |cluster: &Cluster| {
        let is_before =
            |limit: &Version| Version::parse(cluster.version()).is_some_and(|it| it < *limit);
        older_than.as_ref().is_none_or(is_before)
    };
    let matches = |entry: &Entry<'_>| {
        query.matches_properties(entry.id, entry.cluster)
            && query.is_unheard_long_enough(entry.cluster, entry.last_heartbeat, now)
            && is_older(entry.cluster)
    };
    let mut matching = search.scan(entries(state, request, &period)).filter(matches).peekable();

    let mut clusters: Vec<ClusterReport> = Vec::new();
    let mut bytes = 0;
    loop {
        // The page token is an ID, so all entries of one ID are on the same page.
        let has_room =
            clusters.len() < page_size(request.page_size) && bytes < MESSAGE_BYTES_TARGET;
        let fits =
            |next: &Entry<'_>| has_room || clusters.last().is_some_and(|it| it.id == next.id);
        let Some(entry) = matching.next_if(fits) else { break };

        let message = cluster_report(state, &entry, &period, request.with_downtimes);
        bytes += message.encoded_len();
        clusters.push(message);
    }

    let last = matching.next().and(clusters.last());
    let fleet = state.fleet();
    let forgotten_until = fleet.deleted().forgotten_until();
    let is_incomplete = request.with_deleted && forgotten_until > period.start;
    Ok(ReportResponse {
        next_page_token: last.map_or_default(|it| it.id.clone()),
        clusters,
        since: period.start.to_proto(),
        until: period.end.to_proto(),
        total: super::query::total(fleet),
        license: Some(license_use(state, now)),
        muster: Some(muster_report(state, &period, request.with_downtimes)),
        forgotten_until: if is_incomplete { forgotten_until.to_proto() } else { None },
    })
}

/// A registered or a deleted cluster.
struct Entry<'a> {
    id: &'a str,
    cluster: &'a Cluster,
    last_heartbeat: LogTime,
    deleted_at: Option<LogTime>,
}

/// The entries after the page token, ordered by ID and then by age.
fn entries<'a>(
    state: &'a State,
    request: &'a ReportRequest,
    period: &Range<LogTime>,
) -> impl Iterator<Item = Entry<'a>> + use<'a> {
    let mut deleted = Vec::new();
    for DeletedCluster { id, cluster, last_heartbeat, deleted_at } in state.fleet().deleted().iter()
    {
        let has_existed = *last_heartbeat != LogTime::NEVER
            && cluster.created_at < period.end
            && *deleted_at > period.start;
        if request.with_deleted && has_existed && id.as_ref() > request.page_token.as_str() {
            deleted.push(Entry {
                id,
                cluster,
                last_heartbeat: *last_heartbeat,
                deleted_at: Some(*deleted_at),
            });
        }
    }
    deleted.sort_by_key(|entry| entry.id);

    let mut deleted = deleted.into_iter().peekable();
    let registered = state.fleet().iter_after(&request.page_token, &request.id_prefix);
    let mut registered = registered
        .map(|(id, cluster)| Entry {
            id,
            cluster,
            last_heartbeat: state.fleet().last_heartbeat(cluster),
            deleted_at: None,
        })
        .peekable();
    std::iter::from_fn(move || {
        let next_id = registered.peek().map(|entry| entry.id);
        let earlier = deleted.next_if(|entry| next_id.is_none_or(|next_id| entry.id <= next_id));
        earlier.or_else(|| registered.next())
    })
}

fn version_limit(request: &ReportRequest) -> Result<Option<Version>, Status> {
    if request.older_than.is_empty() {
        return Ok(None);
    }
    let invalid = || Status::invalid_argument("older_than must be a version such as 2.11");
    Version::parse(&request.older_than).map(Some).ok_or_else(invalid)
}

fn period(request: &ReportRequest, now: LogTime) -> Result<Range<LogTime>, Status> {
    let until = log_time("until", request.until.as_ref())?.map_or(now, |it| it.min(now));
    let since = log_time("since", request.since.as_ref())?;
    // `NEVER` stands for no time.
    let since = since.unwrap_or(until - PERIOD_DEFAULT).max(LogTime::NEVER + TICK);
    if since >= until {
        return Err(Status::invalid_argument(
            "the period must start before its end and before now",
        ));
    }
    Ok(since..until)
}

fn cluster_report(
    state: &State,
    &Entry { id, cluster, deleted_at, .. }: &Entry<'_>,
    period: &Range<LogTime>,
    with_downtimes: bool,
) -> ClusterReport {
    let is_muster = cluster.is_own_registration(id);
    let figures = if is_muster {
        muster_report(state, period, with_downtimes)
    } else {
        let period = period.start..deleted_at.map_or(period.end, |time| time.min(period.end));
        let mut figures =
            timeline_report(cluster.health.timeline(), cluster.created_at, &period, with_downtimes);
        if !cluster.has_sent_heartbeat() {
            figures.availability = None;
        }
        figures
    };

    let mut report = ClusterReport {
        id: id.to_owned(),
        region: cluster.region().to_owned(),
        tier: cluster.tier().to_owned(),
        version: cluster.version().to_owned(),
        deleted_at: deleted_at.and_then(LogTime::to_proto),
        is_muster,
        ..figures
    };
    if deleted_at.is_none() {
        report.set_state(state_message(cluster.health.status));
        report.set_liveness(evaluated_liveness(cluster));
        report.outage_start = state.evaluator().outage_start(cluster).and_then(LogTime::to_proto);
        report.uses_license = own_id(state) != Some(id);
    }
    report
}

fn muster_report(state: &State, period: &Range<LogTime>, with_downtimes: bool) -> ClusterReport {
    let Some(timeline) = state.monitoring().own_timeline() else {
        return ClusterReport::default();
    };
    let mut report = timeline_report(timeline, LogTime::NEVER, period, with_downtimes);
    // Components are those of a cluster.
    for downtime in &mut report.downtimes {
        downtime.component.clear();
    }
    report
}

fn timeline_report(
    timeline: &Timeline,
    registered: LogTime,
    period: &Range<LogTime>,
    with_downtimes: bool,
) -> ClusterReport {
    let availability = availability(timeline, registered, period);
    let mut report = ClusterReport { availability, ..ClusterReport::default() };
    if with_downtimes {
        add_history(&mut report, timeline, period);
    }
    report
}

fn license_use(state: &State, now: LogTime) -> LicenseUse {
    let license = state.licensing().record();
    let name = state.license_state(now).as_str_name();
    LicenseUse {
        state: name.trim_start_matches("LICENSE_STATE_").to_owned(),
        expires: license.and_then(|it| it.expires),
        clusters: count_licensed_clusters(state.fleet(), state.enterprise()),
        max_clusters: license.and_then(|it| it.max_clusters),
        unregistered: state.is_unregistered(),
    }
}

/// The ID with which the server is registered at itself, which the license does not limit.
fn own_id(state: &State) -> Option<&str> {
    state.enterprise().registration().filter(|own| !own.is_remote()).map(|own| own.id.as_str())
}
