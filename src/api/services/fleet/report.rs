//! Reports about the fleet.

use std::ops::Range;

use muster_proto::v1::{ClusterReport, LicenseUse, ReportRequest, ReportResponse};
use muster_state::fleet::{Cluster, count_licensed_clusters};
use muster_state::{LogTime, State};
use prost::Message as _;
use tonic::Status;

use super::attributes::log_time;
use super::availability::{add_history, availability};
use super::cluster::state_message;
use super::query::{MESSAGE_BYTES_TARGET, Query, page_size};
use super::version::Version;
use crate::search::Search;

/// The length of a period without a start: 30 days.
const PERIOD_DEFAULT_US: u64 = 30 * 86_400 * 1_000_000;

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
    let after = search.scan(state.fleet().iter_after(&request.page_token, &request.id_prefix));
    let mut matching =
        after.filter(|(id, cluster)| query.matches(id, cluster, now) && is_older(cluster));

    let mut clusters = Vec::new();
    let mut bytes = 0;
    while clusters.len() < page_size(request.page_size)
        && bytes < MESSAGE_BYTES_TARGET
        && let Some((id, cluster)) = matching.next()
    {
        let mut message = cluster_report(state, id, cluster, &period);
        if request.with_downtimes {
            add_history(&mut message, cluster.health.timeline(), &period);
        }
        bytes += message.encoded_len();
        clusters.push(message);
    }

    let last = matching.next().and(clusters.last());
    let total = u64::try_from(state.fleet().len()).unwrap_or(u64::MAX);
    Ok(ReportResponse {
        next_page_token: last.map(|it| it.id.clone()).unwrap_or_default(),
        clusters,
        since: period.start.to_proto(),
        until: period.end.to_proto(),
        total,
        license: Some(license_use(state, now)),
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
    let since_us = since.map_or(until.0.saturating_sub(PERIOD_DEFAULT_US), |it| it.0);
    // The time 0 stands for none.
    let since = LogTime(since_us.max(1));
    if since >= until {
        return Err(Status::invalid_argument(
            "the period must start before its end and before now",
        ));
    }
    Ok(since..until)
}

fn cluster_report(
    state: &State,
    id: &str,
    cluster: &Cluster,
    period: &Range<LogTime>,
) -> ClusterReport {
    let availability = availability(cluster.health.timeline(), cluster.created_at, period);
    ClusterReport {
        id: id.to_owned(),
        state: state_message(cluster.health.status).into(),
        region: cluster.region().to_owned(),
        tier: cluster.tier().to_owned(),
        version: cluster.version().to_owned(),
        uses_license: own_id(state) != Some(id),
        availability: if cluster.last_heartbeat == LogTime::NEVER { None } else { availability },
        ..ClusterReport::default()
    }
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
