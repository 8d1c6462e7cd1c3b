//! Changes of attributes.

use muster_actors::context::ServerContext;
use muster_log::{Label, SetClusterAttributes};
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_proto::v1::{ClusterFilter, SetAttributesRequest};
use muster_replica::Call;
use muster_replica::status::{id_without_spaces, partly_done, required};
use muster_state::access::{AccessRule, FLEET_CHANGE, INCIDENT_RESPONSE};
use muster_state::fleet::attributes::Attributes;
use muster_state::{LogTime, limits};
use muster_system::saturating_cast;
use muster_text::shorten;
use prost_types::{Duration, Timestamp};
use tonic::{Code, Status};

use super::query::Query;
use super::silences::warn_of_remaining;
use crate::dry_run::DryRun;
use crate::times::check_time;

/// IDs in a response.
pub(super) const SHOWN_MAX: usize = 100;
/// Clusters whose old and new values a dry run returns.
pub(super) const DESCRIBED_MAX: usize = 10;

/// The rule of the request's command, so that a denial recommends a role that suffices for all of it.
pub(super) fn access_rule(request: &SetAttributesRequest) -> AccessRule {
    let only_silences = request.region.is_none()
        && request.tier.is_none()
        && request.interval.is_none()
        && request.set_labels.is_empty()
        && request.remove_labels.is_empty();
    if only_silences { INCIDENT_RESPONSE } else { FLEET_CHANGE }
}

/// The command without the IDs of the clusters.
fn command(request: &SetAttributesRequest, now: LogTime) -> Result<SetClusterAttributes, Status> {
    let until = log_time("maintenance_until", request.maintenance_until.as_ref())?;
    let name = &request.maintenance_name;
    let reason = &request.maintenance_reason;
    let describes_maintenance = !name.is_empty() || !reason.is_empty();
    if describes_maintenance && until.is_none_or(|until| until <= now) {
        return Err(Status::invalid_argument(
            "the end of the maintenance is missing or in the past",
        ));
    }
    let interval_ms =
        request.interval.as_ref().map(|it| milliseconds("interval", it)).transpose()?;
    let muted_until = check_muting(request, now)?;

    let labels = request.set_labels.iter();
    Ok(SetClusterAttributes {
        clusters: Vec::new(),
        region: request.region.clone(),
        tier: request.tier.clone(),
        set_labels: labels.map(|(key, value)| label(key, value)).collect(),
        remove_labels: request.remove_labels.clone(),
        interval_ms,
        maintenance_until_us: until.map(LogTime::as_micros),
        maintenance_name: name.clone(),
        maintenance_reason: reason.clone(),
        muted: request.muted,
        filter: request.filter.as_ref().map_or_default(describe_filter),
        muted_until_us: muted_until.as_micros(),
        mute_reason: request.mute_reason.clone(),
    })
}

/// Returns the end of the muting.
fn check_muting(request: &SetAttributesRequest, now: LogTime) -> Result<LogTime, Status> {
    let end = log_time("muted_until", request.muted_until.as_ref())?;
    if end.is_none() && request.mute_reason.is_empty() {
        return Ok(LogTime::NEVER);
    }
    if request.muted != Some(true) {
        return Err(Status::invalid_argument("muted_until and mute_reason require muted"));
    }
    if end.is_some_and(|end| end <= now) {
        return Err(Status::invalid_argument("the end time of the mute is in the past"));
    }
    Ok(end.unwrap_or(LogTime::NEVER))
}

/// The conditions of a filter except its IDs, for the audit log.
fn describe_filter(filter: &ClusterFilter) -> String {
    let states = filter.states().map(|it| it.as_str_name().trim_start_matches("CLUSTER_STATE_"));
    let conditions = [
        ("state", states.collect::<Vec<_>>().join(",")),
        ("region", filter.regions.join(",")),
        ("tier", filter.tiers.join(",")),
        ("selector", filter.selector.clone()),
        ("version", filter.version.clone()),
        ("text", filter.text.clone()),
        ("silent for", filter.silent_for.map_or_default(|it| it.to_string())),
    ];
    let given = conditions.iter().filter(|(_, value)| !value.is_empty());
    let text = given.map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", ");
    shorten::first_chars(&text, limits::AUDIT_RESOURCE_BYTES_MAX).to_owned()
}

fn label(key: &str, value: &str) -> Label {
    Label { key: key.to_owned(), value: value.to_owned() }
}

/// A change of attributes, which takes several log entries for many clusters.
pub(crate) struct Change {
    /// The command without the IDs of the clusters.
    pub(super) command: SetClusterAttributes,
    pub(super) ids: Vec<String>,
}

pub(crate) fn rehearse(
    run: &mut DryRun<'_>,
    request: &SetAttributesRequest,
) -> Result<Change, Status> {
    let state = &run.after;
    let now = run.now;
    let command = command(request, now)?;
    let query = Query::new(request.filter.as_ref(), "")?;
    if query.is_unrestricted() {
        return Err(required("SetAttributesRequest", "filter"));
    }

    let ends_maintenance =
        command.maintenance_until_us.is_some_and(|until| until <= now.as_micros());
    let has_only_planned = |attributes: &Attributes| {
        attributes.maintenance_until <= now && !attributes.planned_silences.is_empty()
    };
    let mut ids = Vec::new();
    for (id, cluster) in run.search.scan(query.candidates(state)) {
        if !query.matches(state.fleet(), id, cluster, now) {
            continue;
        }
        if ends_maintenance && cluster.attributes.as_deref().is_some_and(has_only_planned) {
            return Err(Status::invalid_argument(format!(
                "the cluster with {} has only a planned maintenance, which must be ended by its \
                 name, nothing was changed",
                id_without_spaces(id)
            )));
        }
        ids.push(id.to_owned());
    }

    let change = Change { command, ids };
    change.rehearse(run)?;
    if request.muted == Some(false) {
        check_unmuted(run, &change.ids)?;
        warn_of_remaining(run, change.ids.iter().map(String::as_str));
    }
    Ok(change)
}

/// Fails if the request changes nothing, because only silences with a name mute its clusters.
fn check_unmuted(run: &DryRun<'_>, ids: &[String]) -> Result<(), Status> {
    let stays_muted = |id: &String| {
        let clusters = run.before.fleet().get(id).zip(run.after.fleet().get(id));
        clusters.is_some_and(|(old, new)| new.is_muted() && old.attributes == new.attributes)
    };
    if !ids.is_empty() && ids.iter().all(stays_muted) {
        return Err(Status::invalid_argument(
            "the silence must be ended by its name, which muster silence list shows; nothing was changed",
        ));
    }
    Ok(())
}

impl Change {
    fn for_clusters(&self, ids: &[String]) -> SetClusterAttributes {
        SetClusterAttributes { clusters: ids.to_vec(), ..self.command.clone() }
    }

    /// The IDs of each log entry.
    fn entries(&self) -> impl Iterator<Item = &[String]> {
        let longest = self.ids.iter().map(String::len).max().unwrap_or(0).max(1);
        self.ids.chunks((COMMAND_BYTES / longest).clamp(1, limits::CLUSTERS_PER_COMMAND_MAX))
    }

    /// The error names the cluster, unless the change is invalid for any.
    pub(super) fn rehearse(&self, run: &mut DryRun<'_>) -> Result<(), Status> {
        run.execute(self.command.clone())?;
        for ids in run.search.scan(self.entries()) {
            let Err(status) = run.execute(self.for_clusters(ids)) else { continue };
            for id in ids {
                run.execute(self.for_clusters(std::slice::from_ref(id)))
                    .map_err(|status| with_cluster_id(&status, id))?;
            }
            return Err(status);
        }
        Ok(())
    }

    pub(super) async fn apply(
        &self,
        server: &'static ServerContext,
        call: &Call,
    ) -> Result<(), Status> {
        let mut changed = 0;
        for ids in self.entries() {
            // The request counts as executed only with its last entry.
            let is_last = changed + ids.len() == self.ids.len();
            let call = if is_last { call.clone() } else { call.without_request_id() };
            let executed = server.monitor.send(call, self.for_clusters(ids)).await;
            executed.map_err(|error| partial_failure(error.into(), changed, self.ids.len()))?;
            changed += ids.len();
        }
        Ok(())
    }
}

fn with_cluster_id(status: &Status, id: &str) -> Status {
    // Clients match the whole text of a denial.
    if status.code() == Code::PermissionDenied {
        return status.clone();
    }
    let problem = status.message();
    let id = id_without_spaces(id);
    Status::new(status.code(), format!("{problem} for the cluster with {id}, nothing was changed"))
}

/// The error of a log entry, after earlier ones have changed some of the clusters.
fn partial_failure(status: Status, changed: usize, total: usize) -> Status {
    if changed == 0 {
        return status;
    }
    let text = format!(
        "the first {changed} of {total} clusters, in the order of their IDs, were changed; repeat \
         the request for the others, which failed with: {}",
        status.message()
    );
    partly_done(&status, text)
}

pub(super) fn milliseconds(field: &str, duration: &Duration) -> Result<u64, Status> {
    let duration = std::time::Duration::try_from(*duration).map_err(|_| {
        Status::invalid_argument(format!("{field} must not be negative, and its nanos below 1e9"))
    })?;
    Ok(saturating_cast::<u64>(duration.as_nanos().div_ceil(1_000_000)))
}

pub(super) fn log_time(field: &str, time: Option<&Timestamp>) -> Result<Option<LogTime>, Status> {
    check_time(field, time)?;
    Ok(time.copied().map(muster_views::silences::message::log_time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_after_the_first_entry_says_what_was_changed() {
        let no_leader = || Status::unavailable("no leader");
        assert_eq!(partial_failure(no_leader(), 0, 1500).code(), Code::Unavailable);
        let partial = partial_failure(no_leader(), 1000, 1500);
        assert_eq!(partial.code(), Code::DeadlineExceeded);
        assert!(partial.message().starts_with("the first 1000 of 1500 clusters"), "{partial:?}");
        assert!(partial.message().ends_with("no leader"), "{partial:?}");
    }
}
