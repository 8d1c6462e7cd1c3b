//! Searches for clusters.

use std::collections::{BTreeMap, BTreeSet};

use muster_base::license::SELF_ID;
use muster_log::IncidentKind;
use muster_proto::v1::{
    ClusterCount, ClusterFilter, Disruption, FleetCluster, ListOrder, ListRequest, ListResponse,
    Liveness, Outage, SummaryResponse,
};
use muster_replica::CallError;
use muster_state::fleet::health::status::Status as Health;
use muster_state::fleet::{Cluster, Fleet};
use muster_state::notifications::Route;
use muster_state::selector::{Selector, is_label_value};
use muster_state::time::DurationExt as _;
use muster_state::{LogTime, State};
use muster_system::saturating_cast;
use muster_views::condition::LIVENESSES;
use muster_views::silences::message::to_message;
use muster_views::urgency::ListPart;
use prost::Message as _;
use tonic::Status;

use super::attributes::milliseconds;
use super::cluster::{fleet_cluster, state_message};
use super::liveness::{self, evaluated_liveness, list_part};
use super::silences::stored::single_cluster_messages;
use super::version::Version;
use crate::search::Search;

/// Maximum and default page size.
const PAGE_MAX: usize = 5000;
/// A message ends with the cluster that exceeds this size. gRPC clients accept 4 MiB by default.
pub(super) const MESSAGE_BYTES_TARGET: usize = 3 << 20;
/// Problems and outages in a summary.
const SUMMARY_MAX: usize = 10;

/// A checked filter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    id_prefix: String,
    ids: BTreeSet<String>,
    /// A cluster must have one of these states or one of the `livenesses`, unless both are empty.
    states: BTreeSet<Health>,
    livenesses: BTreeSet<Liveness>,
    regions: BTreeSet<String>,
    tiers: BTreeSet<String>,
    selector: Selector,
    version: String,
    /// In lower case.
    text: String,
    silent_for_us: u64,
}

impl Query {
    pub(crate) fn new(filter: Option<&ClusterFilter>, id_prefix: &str) -> Result<Query, Status> {
        let Some(filter) = filter else {
            return Ok(Query { id_prefix: id_prefix.to_owned(), ..Query::default() });
        };
        let mut states = BTreeSet::new();
        let mut livenesses = BTreeSet::new();
        for &wanted in &filter.states {
            let state = Health::ALL.into_iter().find(|it| i32::from(state_message(*it)) == wanted);
            let liveness = LIVENESSES.into_iter().find(|(_, it)| i32::from(*it) == wanted);
            if state.is_none() && liveness.is_none() {
                return Err(Status::invalid_argument(
                    "the filter contains an unknown cluster state",
                ));
            }
            states.extend(state);
            livenesses.extend(liveness.map(|(liveness, _)| liveness));
        }

        check_form(filter)?;
        let silent_for = filter.silent_for.as_ref();
        Ok(Query {
            id_prefix: id_prefix.to_owned(),
            ids: filter.ids.iter().cloned().collect(),
            states,
            livenesses,
            regions: filter.regions.iter().cloned().collect(),
            tiers: filter.tiers.iter().cloned().collect(),
            selector: Selector::parse(&filter.selector).map_err(CallError::Rejected)?,
            version: filter.version.trim_start_matches('v').to_owned(),
            text: filter.text.to_lowercase(),
            silent_for_us: silent_for
                .map_or(Ok(0), |it| milliseconds("silent_for", it))?
                .saturating_mul(1000),
        })
    }

    /// Whether the query matches all clusters.
    pub(crate) fn is_unrestricted(&self) -> bool {
        let lists = [&self.regions, &self.tiers];
        let texts = [&self.id_prefix, &self.version, &self.text];
        self.ids.is_empty()
            && self.states.is_empty()
            && self.livenesses.is_empty()
            && lists.iter().all(|list| list.is_empty())
            && texts.iter().all(|text| text.is_empty())
            && self.selector.is_empty()
            && self.silent_for_us == 0
    }

    /// The clusters that can match: without a scan if the filter has IDs.
    pub(super) fn candidates<'a>(
        &'a self,
        state: &'a State,
    ) -> impl Iterator<Item = (&'a str, &'a Cluster)> {
        let by_id = self.ids.iter().filter_map(|id| Some((id.as_str(), state.fleet().get(id)?)));
        let whole_fleet = if self.ids.is_empty() { Some(state.fleet().iter()) } else { None };
        by_id.chain(whole_fleet.into_iter().flatten())
    }

    pub(crate) fn matches(&self, fleet: &Fleet, id: &str, cluster: &Cluster, now: LogTime) -> bool {
        // Most filters need no lookup of the heartbeats.
        self.matches_properties(id, cluster)
            && (self.silent_for_us == 0
                || self.is_unheard_long_enough(cluster, fleet.last_heartbeat(cluster), now))
    }

    /// Everything except the time without heartbeats. Muster's own registration is no cluster of the
    /// fleet, so only its ID selects it.
    pub(super) fn matches_properties(&self, id: &str, cluster: &Cluster) -> bool {
        let is_in = |set: &BTreeSet<String>, value: &str| set.is_empty() || set.contains(value);
        (self.id_prefix.is_empty() || id.starts_with(&self.id_prefix))
            && is_in(&self.ids, id)
            && (!cluster.is_own_registration(id) || self.ids.contains(id))
            && self.matches_state(cluster)
            && is_in(&self.regions, cluster.region())
            && is_in(&self.tiers, cluster.tier())
            && cluster.matches(id, &self.selector)
            && self.matches_version(cluster.version())
            && (self.text.is_empty() || self.matches_text(id, cluster))
    }

    fn matches_state(&self, cluster: &Cluster) -> bool {
        (self.states.is_empty() && self.livenesses.is_empty())
            || self.states.contains(&cluster.health.status)
            || self.livenesses.contains(&evaluated_liveness(cluster))
    }

    fn matches_version(&self, version: &str) -> bool {
        self.version.is_empty()
            || version
                .trim_start_matches('v')
                .strip_prefix(&self.version)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '-', '+']))
    }

    fn matches_text(&self, id: &str, cluster: &Cluster) -> bool {
        let texts = [id, cluster.address(), cluster.user_address(), cluster.deployment_id()];
        texts.iter().any(|text| contains_lowercase(text, &self.text))
    }

    pub(super) fn is_unheard_long_enough(
        &self,
        cluster: &Cluster,
        last_heartbeat: LogTime,
        now: LogTime,
    ) -> bool {
        let since = last_heartbeat.max(cluster.created_at);
        (now - since).to_micros() >= self.silent_for_us
    }
}

/// Refuses patterns and comparisons, which would silently match no cluster.
fn check_form(filter: &ClusterFilter) -> Result<(), Status> {
    if !filter.version.is_empty() && Version::parse(&filter.version).is_none() {
        return Err(Status::invalid_argument(
            "invalid version: it must be like 2.11 or 2.11.6; to compare versions, use muster \
             cluster report --older-than",
        ));
    }
    for (field, values) in [("region", &filter.regions), ("tier", &filter.tiers)] {
        if !values.iter().all(|value| is_label_value(value)) {
            return Err(Status::invalid_argument(format!(
                "invalid {field}: it must be a whole name, without spaces or wildcards"
            )));
        }
    }
    Ok(())
}

/// Most texts are in lower case already, and a search reads millions of them.
fn contains_lowercase(text: &str, part: &str) -> bool {
    let is_lowercase = text.is_ascii() && !text.bytes().any(|it| it.is_ascii_uppercase());
    if is_lowercase { text.contains(part) } else { text.to_lowercase().contains(part) }
}

pub(super) fn page_size(requested: u32) -> usize {
    match usize::try_from(requested) {
        Ok(0) | Err(_) => PAGE_MAX,
        Ok(size) => size.min(PAGE_MAX),
    }
}

pub(super) fn page(
    search: &Search,
    state: &State,
    now: LogTime,
    query: &Query,
    request: &ListRequest,
) -> Result<ListResponse, Status> {
    let size = page_size(request.page_size);
    let (clusters, next_page_token) = if request.order() == ListOrder::Severity {
        page_by_severity(search, state, now, query, request, size)?
    } else {
        page_by_id(search, state, now, query, request, size)
    };

    Ok(ListResponse {
        clusters,
        next_page_token,
        total: total(state.fleet()),
        index: state.index(),
        time: now.to_proto(),
        counts: counts(state),
    })
}

fn own_registration(fleet: &Fleet) -> Option<&Cluster> {
    fleet.get(SELF_ID).filter(|it| it.is_own_registration(SELF_ID))
}

/// Without Muster's own registration.
pub(super) fn total(fleet: &Fleet) -> u64 {
    saturating_cast::<u64>(fleet.len()) - u64::from(own_registration(fleet).is_some())
}

/// The page token is the last ID.
fn page_by_id(
    search: &Search,
    state: &State,
    now: LogTime,
    query: &Query,
    request: &ListRequest,
    size: usize,
) -> (Vec<FleetCluster>, String) {
    let after = state.fleet().iter_after(&request.page_token, &request.id_prefix);
    let mut matching =
        search.scan(after).filter(|(id, cluster)| query.matches(state.fleet(), id, cluster, now));
    let (clusters, _) = take_page(state, now, &mut matching, size);

    let token = match (matching.next(), clusters.last()) {
        (Some(_), Some(last)) => last.id.clone(),
        _ => String::new(),
    };
    (clusters, token)
}

/// The parts of a list with the critical clusters first.
const PARTS: [&str; 8] =
    ["critical-down", "critical", "down", "warning", "unknown", "recovered", "other", "muted"];

fn part_of(state: &State, cluster: &Cluster, now: LogTime) -> &'static str {
    let [critical_down, critical, down, warning, unknown, recovered, other, muted] = PARTS;
    match list_part(state, cluster, now) {
        ListPart::CriticalDown => critical_down,
        ListPart::Critical => critical,
        ListPart::Down => down,
        ListPart::Warning => warning,
        ListPart::Unknown => unknown,
        ListPart::Recovered => recovered,
        ListPart::Other => other,
        ListPart::Muted => muted,
    }
}

/// Where a page in the order of severity starts.
struct PageStart<'a> {
    /// The parts that remain. A list that is not divided has one part with an empty name.
    parts: Vec<&'static str>,
    /// The state and the ID of the last cluster on the previous page.
    position: Option<(Health, &'a str)>,
}

/// None if the page token is not from [`page_by_severity`] with the same `critical_first`.
fn page_start(request: &ListRequest) -> Option<PageStart<'_>> {
    let mut parts = if request.critical_first { PARTS.to_vec() } else { vec![""] };
    let mut token = request.page_token.as_str();
    if token.is_empty() {
        return Some(PageStart { parts, position: None });
    }

    if request.critical_first {
        let (part, state_and_id) = token.split_once('/')?;
        parts = parts.split_off(PARTS.iter().position(|it| *it == part)?);
        token = state_and_id;
    }
    let (name, id) = token.split_once('/')?;
    let status = Health::ALL.into_iter().find(|status| status.name() == name)?;
    Some(PageStart { parts, position: Some((status, id)) })
}

/// The page token is the name of the last state, `/`, and the last ID. With the critical clusters
/// first, the name of the last part and `/` precede it.
fn page_by_severity(
    search: &Search,
    state: &State,
    now: LogTime,
    query: &Query,
    request: &ListRequest,
    size: usize,
) -> Result<(Vec<FleetCluster>, String), Status> {
    let Some(PageStart { parts, mut position }) = page_start(request) else {
        return Err(Status::invalid_argument(
            "the page token was issued for a different sort order",
        ));
    };

    let part_name = move |cluster: &Cluster| {
        if request.critical_first { part_of(state, cluster, now) } else { "" }
    };
    let mut matching = parts
        .into_iter()
        .flat_map(|part| {
            let clusters = by_severity(search, state, query, position.take());
            clusters.filter(move |(_, cluster)| part_name(cluster) == part)
        })
        .filter(|(id, cluster)| query.matches(state.fleet(), id, cluster, now));
    let (clusters, last) = take_page(state, now, &mut matching, size);

    let token = match (matching.next(), last) {
        (Some(_), Some((id, cluster))) => {
            let separator = if request.critical_first { "/" } else { "" };
            format!("{}{separator}{}/{id}", part_name(cluster), cluster.health.status.name())
        }
        _ => String::new(),
    };
    Ok((clusters, token))
}

/// The clusters after a position, the most severe state first, then by ID. Not all match the query.
fn by_severity<'a>(
    search: &'a Search,
    state: &'a State,
    query: &'a Query,
    position: Option<(Health, &'a str)>,
) -> impl Iterator<Item = (&'a str, &'a Cluster)> {
    let fleet = state.fleet();
    let after = |status: Health| match position {
        Some((last, id)) if last == status => Some(id),
        // This state is on a previous page.
        Some((last, _)) if last.rank() > status.rank() => None,
        _ => Some(""),
    };

    // Only unhealthy clusters have an index, so pending and healthy ones take a scan of the fleet.
    let all_of = |status: Health| {
        let exists = fleet.counts().groups().any(|(.., group)| group.of(status) > 0);
        let is_wanted = query.states.is_empty()
            || query.states.contains(&status)
            || !query.livenesses.is_empty();
        let after = if exists && is_wanted { after(status) } else { None };
        let clusters = after.into_iter().flat_map(move |id| fleet.iter_after(id, &query.id_prefix));
        search.scan(clusters).filter(move |(_, cluster)| cluster.health.status == status)
    };

    let is_listed = position.is_none_or(|(status, _)| status > Health::Healthy);
    let listed_position = if is_listed { position } else { None };
    let unhealthy = fleet.counts().unhealthy_after(listed_position);
    let unhealthy = search
        .scan(unhealthy)
        .take_while(move |_| is_listed)
        .filter_map(move |(_, id)| Some((id.as_ref(), fleet.get(id)?)));
    unhealthy.chain(all_of(Health::Pending)).chain(all_of(Health::Healthy))
}

/// The next clusters up to `size` or the size of a message, and the last one of them.
fn take_page<'a>(
    state: &State,
    now: LogTime,
    matching: &mut impl Iterator<Item = (&'a str, &'a Cluster)>,
    size: usize,
) -> (Vec<FleetCluster>, Option<(&'a str, &'a Cluster)>) {
    let mut clusters = Vec::new();
    let mut bytes = 0;
    let mut last = None;
    while clusters.len() < size
        && bytes < MESSAGE_BYTES_TARGET
        && let Some((id, cluster)) = matching.next()
    {
        let message = fleet_cluster(state, id, cluster, now);
        bytes += message.encoded_len();
        clusters.push(message);
        last = Some((id, cluster));
    }
    (clusters, last)
}

fn counts(state: &State) -> Vec<ClusterCount> {
    let own = own_registration(state.fleet()).map(|it| (it.region(), it.tier(), it.health.status));
    let groups = state.fleet().counts().groups();
    let by_status = groups.flat_map(|(region, tier, group)| {
        let counts = group.by_status().map(move |(status, clusters)| {
            (status, clusters.saturating_sub(u64::from(own == Some((region, tier, status)))))
        });
        let counts = counts.filter(|(_, clusters)| *clusters > 0);
        counts.map(move |(status, clusters)| ClusterCount {
            state: state_message(status).into(),
            region: region.to_owned(),
            tier: tier.to_owned(),
            clusters,
        })
    });
    by_status.collect()
}

fn silenced(search: &Search, state: &State, now: LogTime) -> Vec<ClusterCount> {
    let fleet = state.fleet();
    let mut counts = BTreeMap::<_, u64>::new();
    let unhealthy = search.scan(fleet.counts().unhealthy_after(None));
    for (status, id) in unhealthy.take_while(|(status, _)| *status >= Health::Late) {
        if let Some(cluster) = fleet.get(id)
            && state.evaluator().silenced_by(cluster, now).is_some()
        {
            *counts.entry((status, cluster.tier())).or_default() += 1;
        }
    }
    let counts = counts.into_iter().map(|((status, tier), clusters)| ClusterCount {
        state: state_message(status).into(),
        region: String::new(),
        tier: tier.to_owned(),
        clusters,
    });
    counts.collect()
}

pub(super) fn summary(search: &Search, state: &State, now: LogTime) -> SummaryResponse {
    let fleet = state.fleet();
    let monitoring = state.monitoring();
    let evaluator = state.evaluator();
    let windows = monitoring.planned_silences().iter();
    let mut in_maintenance = 0;
    let mut silenced_clusters = 0;
    for (_, cluster) in search.scan(fleet.iter()).filter(|(id, it)| !it.is_own_registration(id)) {
        in_maintenance += u64::from(evaluator.maintenance_end(cluster, now).is_some());
        silenced_clusters += u64::from(evaluator.silenced_by(cluster, now).is_some());
    }

    let problems = fleet.counts().unhealthy_after(None);
    let problems = problems.take_while(|(status, _)| *status >= Health::Late).take(SUMMARY_MAX);
    let kinds = [IncidentKind::FleetDisrupted, IncidentKind::RegionDisrupted];
    let disruptions = search.scan(state.incidents().open()).filter(|it| kinds.contains(&it.kind));

    let (liveness_counts, troubled) = liveness::summarize(search, state, now);
    SummaryResponse {
        liveness_counts,
        troubled,
        total: total(fleet),
        counts: counts(state),
        problems: problems
            .filter_map(|(_, id)| Some(fleet_cluster(state, id, fleet.get(id)?, now)))
            .collect(),
        managed: count_managed(search, state),
        in_maintenance,
        silenced_clusters: Some(silenced_clusters),
        silenced: silenced(search, state, now),
        receivers: count_routed_receivers(state),
        suppressed: count_suppressed(search, state),
        disruptions: disruptions
            .map(|it| Disruption { region: it.subject.clone(), since: it.opened().to_proto() })
            .collect(),
        maintenance: windows.map(|it| to_message(&it.silence, now)).collect(),
        cluster_maintenance: match in_maintenance {
            0 => Vec::new(),
            _ => single_cluster_messages(search, state, now),
        },
        outages: latest_outages(state),
        time: now.to_proto(),
    }
}

fn count_managed(search: &Search, state: &State) -> u64 {
    let rows = search.scan(state.management().clusters().iter());
    rows.map(|row| u64::from(row.report.is_some())).sum()
}

fn count_routed_receivers(state: &State) -> u64 {
    let receivers = state.receivers().iter();
    receivers.map(|receiver| u64::from(!receiver.disabled && Route::of(receiver).is_some())).sum()
}

/// Counts the missing and lost clusters that have raised no alert.
fn count_suppressed(search: &Search, state: &State) -> u64 {
    let fleet = state.fleet();
    let unhealthy = search.scan(fleet.counts().unhealthy_after(None));
    let silent = unhealthy.take_while(|(status, _)| *status >= Health::Missing);
    silent.filter_map(|(_, id)| fleet.get(id)).map(|it| u64::from(!it.health.alerted)).sum()
}

fn latest_outages(state: &State) -> Vec<Outage> {
    let mut outages: Vec<_> = state.monitoring().outages().iter().collect();
    outages.sort_by_key(|(_, outage)| std::cmp::Reverse(outage.end));

    let known = outages.into_iter().filter(|(_, outage)| outage.start != LogTime::NEVER);
    let messages = known.take(SUMMARY_MAX).map(|(region, outage)| Outage {
        start: outage.start.to_proto(),
        end: outage.end.to_proto(),
        region: region.to_owned(),
    });
    messages.collect()
}
