//! Converts clusters to messages.

use muster_log::IncidentKind;
use muster_proto::v1::{
    ClusterState, ClusterUrgency, DescribeResponse, FleetCluster, HeartbeatRecord, HeartbeatResult,
    IntervalSource, OutageIncident, ProbeOutcome, ProbeResult,
};
use muster_state::events::severity_name;
use muster_state::fleet::Cluster;
use muster_state::fleet::health::record;
use muster_state::fleet::health::status::Status as Health;
use muster_state::fleet::health::timeline::Liveness;
use muster_state::fleet::tiers::{is_production, loss_severity};
use muster_state::management::enrollment_tokens;
use muster_state::monitoring::evidence::recent_heartbeats;
use muster_state::monitoring::sentences;
use muster_state::{LogTime, State};
use muster_views::configuration::{self, Kind as _};
use muster_views::silences::message::to_message;
use muster_views::urgency::OutagePhase;
use tonic::Status;

use super::availability::component_name;
use super::events::event_message;
use super::liveness::{liveness_message, liveness_since, outage_phase};
use super::silences::stored::covering_messages;
use crate::coverage;
use crate::search::Search;
use crate::services::management::management_message;

/// Events in a description.
const EVENTS_MAX: usize = 10;

pub(crate) fn fleet_cluster(
    state: &State,
    id: &str,
    cluster: &Cluster,
    now: LogTime,
) -> FleetCluster {
    let monitoring = state.monitoring();
    let evaluator = state.evaluator();
    let absence = evaluator.absence(cluster);
    let was_seen = cluster.has_sent_heartbeat();
    let counted = if was_seen { absence.missed(now) } else { 0 };
    // After a long outage, the missing heartbeats are counted again, but the state stays.
    let missed = counted.max(missed_at_least(cluster.health.status));
    let next = if was_seen { evaluator.next_status(cluster, now) } else { None };
    let (interval_ms, source) = evaluator.interval_ms(cluster);

    // Of the maintenances that name the cluster, the one that ends last gives the name and reason.
    let attributes = cluster.attributes.as_deref();
    let by_attributes =
        attributes.map(|it| (it.maintenance_until, &it.maintenance_name, &it.maintenance_reason));
    let planned = monitoring
        .planned_silences()
        .naming(cluster)
        .filter(|it| !it.is_waiting() && it.is_maintenance);
    let by_planned = planned.map(|it| (it.lasts_until(), &it.name, &it.reason));
    let maintained = by_planned.chain(by_attributes).max().filter(|(end, ..)| *end > now);

    let liveness = cluster.health.timeline().liveness();
    FleetCluster {
        liveness: liveness_message(cluster, liveness).into(),
        outage_start: state.evaluator().outage_start(cluster).and_then(LogTime::to_proto),
        liveness_since: liveness_since(state, cluster, liveness).and_then(LogTime::to_proto),
        recovered: outage_phase(cluster, liveness_message(cluster, liveness))
            == OutagePhase::Recovered,
        has_agent: cluster.has_agent(),
        declared: configuration::Cluster::is_declared(state, id),
        incident: outage_incident(state, id),
        component: component_name(liveness).to_owned(),
        id: id.to_owned(),
        address: cluster.address().to_owned(),
        user_address: cluster.user_address().to_owned(),
        cluster_deployment_id: cluster.deployment_id().to_owned(),
        enterprise_server: cluster.enterprise_server,
        version: cluster.version().to_owned(),
        auth_enabled: cluster.auth_enabled,
        client_id: cluster.client_id().to_owned(),
        created_at: cluster.created_at.to_proto(),
        last_heartbeat: evaluator.last_heartbeat(cluster).to_proto(),
        state: state_message(cluster.health.status).into(),
        state_since: cluster.health.since.max(cluster.created_at).to_proto(),
        missed,
        next_state: next.map_or(ClusterState::Unspecified, |(next, _)| state_message(next)).into(),
        next_state_at: next.and_then(|(_, at)| at.to_proto()),
        reason: sentences::state_sentence(evaluator, cluster, missed, now),
        region: cluster.region().to_owned(),
        tier: cluster.tier().to_owned(),
        labels: cluster.labels(),
        interval: std::time::Duration::from_millis(interval_ms).try_into().ok(),
        interval_source: source_message(source).into(),
        maintenance_until: evaluator.maintenance_end(cluster, now).and_then(LogTime::to_proto),
        maintenance_name: maintained.map_or_default(|(_, name, _)| name.clone()),
        maintenance_reason: maintained.map_or_default(|(.., reason)| reason.clone()),
        muted: attributes.is_some_and(|it| it.muted),
        muted_until: attributes.and_then(|it| it.muted_until.to_proto()),
        mute_reason: attributes.map_or_default(|it| it.mute_reason.clone()),
        silences: covering_messages(state, id, cluster, now),
        flapping: cluster.health.flapping,
        unobserved: cluster.health.is_unobserved(),
        restarting: cluster.health.restarting,
        secret_rejected: evaluator.is_secret_rejected(cluster, now),
        suppressed: cluster.health.status >= Health::Missing && !cluster.health.alerted,
        agent_problem: cluster.report.as_ref().map_or_default(|it| it.problem.clone()),
        management: management_message(state, id, cluster, now),
        license_pending: state.management().is_license_pending(state.fleet(), id, cluster),
        region_reported: cluster.is_region_reported(),
        reported_labels: cluster.reported_labels().cloned().collect(),
        urgency: urgency(state, cluster, now).into(),
        probes: probes(state, cluster, now),
    }
}

fn outage_incident(state: &State, id: &str) -> Option<OutageIncident> {
    let incident = state.incidents().find_open(IncidentKind::ClusterUnheard, id)?;
    Some(OutageIncident {
        id: incident.id,
        severity: severity_name(incident.severity()).to_owned(),
        acknowledged: incident.acknowledgement().is_some(),
    })
}

fn probes(state: &State, cluster: &Cluster, now: LogTime) -> Vec<ProbeResult> {
    let Some(report) = &cluster.report else { return Vec::new() };
    let is_up = cluster.health.timeline().liveness() == Liveness::Up;
    let is_outdated = !is_up && state.evaluator().is_absent(cluster, now);

    let mut results = Vec::new();
    for muster_log::ProbeResult { name, outcome, detail } in report.probes.iter().cloned() {
        let mut result = ProbeResult { name, outcome, detail };
        if is_outdated {
            result.set_outcome(ProbeOutcome::NotChecked);
            "the agent is silent".clone_into(&mut result.detail);
        }
        results.push(result);
    }
    results
}

/// The number of missed heartbeats that a state implies.
fn missed_at_least(status: Health) -> u64 {
    match status {
        Health::Pending | Health::Healthy | Health::Recovering => 0,
        Health::Late => 1,
        Health::Missing => 2,
        Health::Lost => 3,
    }
}

pub(super) fn urgency(state: &State, cluster: &Cluster, now: LogTime) -> ClusterUrgency {
    let health = &cluster.health;
    let is_serious = health.status == Health::Lost
        || health.has_confirmed_outage()
        || health.overdue
        || health.unprotected_cause().is_some();
    let has_problem = is_serious
        || health.status == Health::Missing
        || health.flapping
        || health.restarting
        || health.rejected
        || health.has_probe_warning;
    let is_planned = || state.evaluator().maintenance_end(cluster, now).is_some();

    if cluster.is_muted() {
        ClusterUrgency::Muted
    } else if !has_problem || is_planned() {
        ClusterUrgency::Normal
    } else if is_serious && is_production(cluster.tier()) {
        ClusterUrgency::Critical
    } else {
        ClusterUrgency::Warning
    }
}

pub(super) fn describe(
    search: &Search,
    state: &State,
    id: &str,
    now: LogTime,
) -> Result<DescribeResponse, Status> {
    let cluster = state.fleet().get(id);
    let cluster = cluster.ok_or_else(|| Status::not_found("no cluster has this ID"))?;

    let monitoring = state.monitoring();
    let evaluator = state.evaluator();
    let heartbeats = evaluator.heartbeats(cluster, now).into_iter().map(|(time, result)| {
        HeartbeatRecord { time: time.to_proto(), result: result_message(result).into() }
    });
    let events = search.scan(state.events().of_cluster(id).rev());
    let events = events.filter(|event| !state.events().repeats_outage(event));
    let planned = monitoring.planned_silences().iter();
    let running =
        planned.filter(|parsed| !parsed.silence.is_waiting() && parsed.selects(id, cluster));
    let tokens = state.management().enrollment_tokens().for_cluster(id, now);
    Ok(DescribeResponse {
        maintenance: running.map(|parsed| to_message(&parsed.silence, now)).collect(),
        cluster: Some(fleet_cluster(state, id, cluster, now)),
        outage_severity: severity_name(loss_severity(cluster.tier())).to_owned(),
        outage_receivers: coverage::receivers_of(state, id, cluster),
        enrollment_tokens: tokens.map(|token| enrollment_tokens::id_of(&token.digest)).collect(),
        heartbeats: heartbeats.collect(),
        events: events
            .take(EVENTS_MAX)
            .map(|it| event_message(&state.events().with_later_stages(it)))
            .collect(),
        time: now.to_proto(),
    })
}

pub(super) fn state_message(status: Health) -> ClusterState {
    match status {
        Health::Pending => ClusterState::Pending,
        Health::Healthy => ClusterState::Healthy,
        Health::Recovering => ClusterState::Recovering,
        Health::Late => ClusterState::Late,
        Health::Missing => ClusterState::Missing,
        Health::Lost => ClusterState::Lost,
    }
}

fn source_message(source: record::IntervalSource) -> IntervalSource {
    match source {
        record::IntervalSource::Default => IntervalSource::Default,
        record::IntervalSource::Learned => IntervalSource::Learned,
        record::IntervalSource::Reported => IntervalSource::Reported,
        record::IntervalSource::Configured => IntervalSource::Configured,
    }
}

fn result_message(result: recent_heartbeats::HeartbeatResult) -> HeartbeatResult {
    match result {
        recent_heartbeats::HeartbeatResult::Received => HeartbeatResult::Received,
        recent_heartbeats::HeartbeatResult::Late => HeartbeatResult::Late,
        recent_heartbeats::HeartbeatResult::Missed => HeartbeatResult::Missed,
        recent_heartbeats::HeartbeatResult::Excused => HeartbeatResult::Excused,
    }
}
