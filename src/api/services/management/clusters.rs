//! The managed state of clusters, the delivery of the license, and requests to rotate secrets.

use muster_log::{self as log, RequestRotation};
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_proto::v1::{
    ClusterCondition, ClusterManagement, ClusterSample, GetLicenseDeliveryRequest,
    GetLicenseDeliveryResponse, PolicyDrift, RotateSecretsRequest, RotateSecretsResponse,
    SampledCluster,
};
use muster_replica::Call;
use muster_replica::status::{partly_done, required};
use muster_state::fleet::Cluster;
use muster_state::fleet::health::conditions;
use muster_state::management::conditions::{Condition, ConditionOutcome, Conditions};
use muster_state::{LogTime, State, limits};
use prost_types::Timestamp;
use tonic::Status;

use super::{ManagementService, View};
use crate::repetition;
use crate::services::fleet::Query;

/// IDs in a sample.
const SAMPLE_MAX: usize = 100;

impl<'a> View<'a> {
    /// All clusters except enterprise servers, ordered by ID.
    pub(super) fn members(&self) -> impl Iterator<Item = (&'a str, &'a Cluster)> {
        self.search.scan(self.state.fleet().iter()).filter(|(_, it)| !it.enterprise_server)
    }

    pub(super) fn report(&self, id: &str) -> Option<&'a log::SyncReport> {
        self.state.management().clusters().report(id)
    }

    pub(super) fn add_to(&self, sample: &mut ClusterSample, id: &str) {
        let managed = self.report(id).is_some();
        sample.total += 1;
        sample.unmanaged += u64::from(!managed);
        if sample.clusters.len() < SAMPLE_MAX {
            sample.clusters.push(SampledCluster { id: id.to_owned(), managed });
        }
    }

    pub(super) fn sample(&self, includes: impl Fn(&str, &Cluster) -> bool) -> ClusterSample {
        let mut sample = ClusterSample::default();
        for (id, _) in self.members().filter(|(id, cluster)| includes(id, cluster)) {
            self.add_to(&mut sample, id);
        }
        sample
    }
}

/// None for a cluster that was never enrolled and has no synchronizing agent.
pub(crate) fn management_message(
    state: &State,
    id: &str,
    cluster: &Cluster,
    now: LogTime,
) -> Option<ClusterManagement> {
    let management = state.management();
    let row = management.clusters().get(id)?;
    let report = row.report.as_ref();
    let selecting = management.policies().of(id, cluster);
    let conditions = state.agents().conditions(id, now);
    let clients =
        row.clients.iter().filter(|client| state.identity().clients().get(client).is_some());
    let rotation = row.rotation.as_ref();

    Some(ClusterManagement {
        managed: report.is_some(),
        enrolled_at: row.enrolled().and_then(LogTime::to_proto),
        clients: clients.cloned().collect(),
        policies: selecting.iter().map(|it| it.definition.name.clone()).collect(),
        policies_applied: conditions.as_ref().is_some_and(Conditions::are_policies_applied),
        locks_applied: conditions.as_ref().is_some_and(Conditions::are_locks_applied),
        conditions: conditions
            .iter()
            .flat_map(|conditions| &conditions.all)
            .map(condition_message)
            .collect(),
        problem: report.map(|it| it.problem.clone()).unwrap_or_default(),
        drift: report.iter().flat_map(|it| &it.drift).map(drift_message).collect(),
        has_newer_state: report.is_some_and(|it| it.has_newer_state),
        reported_at: row.reported().to_proto(),
        rotation_requested_at: rotation.and_then(|it| it.requested().to_proto()),
        rotated_at: row.rotated().to_proto(),
    })
}

fn condition_message(condition: &Condition) -> ClusterCondition {
    let name = conditions::name(condition.kind);
    let (status, detail, remedy) = match &condition.outcome {
        ConditionOutcome::Ok => ("ok", "", None),
        ConditionOutcome::Pending(detail) => ("pending", *detail, None),
        ConditionOutcome::Failed(detail) => {
            ("failed", detail.as_str(), conditions::remedy(condition.kind))
        }
        ConditionOutcome::Unknown(detail) => ("unknown", *detail, None),
    };
    ClusterCondition {
        name: name.to_owned(),
        status: status.to_owned(),
        detail: detail.to_owned(),
        remedy: remedy.unwrap_or_default().to_owned(),
    }
}

fn drift_message(drift: &log::PolicyDrift) -> PolicyDrift {
    let log::PolicyDrift { kind, policy, project, principal, role, detail, since_seconds } =
        drift.clone();
    let since = (since_seconds > 0).then(|| Timestamp { seconds: since_seconds.into(), nanos: 0 });
    PolicyDrift { kind, policy, project, principal, role, detail, since }
}

#[expect(
    clippy::unnecessary_wraps,
    clippy::trivially_copy_pass_by_ref,
    reason = "all reads of the service have one signature"
)]
pub(super) fn license_delivery(
    view: &View<'_>,
    &GetLicenseDeliveryRequest {}: &GetLicenseDeliveryRequest,
) -> Result<GetLicenseDeliveryResponse, Status> {
    let management = view.state.management();
    Ok(GetLicenseDeliveryResponse {
        changed_at: management.license_changed().to_proto(),
        pending: Some(
            view.sample(|id, cluster| {
                management.is_license_pending(view.state.fleet(), id, cluster)
            }),
        ),
        time: view.now.to_proto(),
    })
}

pub(super) async fn rotate_secrets(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: RotateSecretsRequest,
) -> Result<RotateSecretsResponse, Status> {
    if let Some(response) = repetition::first_response(&mut call, &state, &request) {
        return Ok(response);
    }
    let query = Query::new(request.filter.as_ref(), "")?;
    if query.is_unrestricted() && !request.all {
        return Err(required("RotateSecretsRequest", "filter"));
    }

    let select = move |view: &View<'_>| {
        let mut ids = Vec::new();
        let mut requested = ClusterSample::default();
        let mut skipped = ClusterSample::default();
        for (id, _) in
            view.members().filter(|(id, it)| query.matches(view.state.fleet(), id, it, view.now))
        {
            if view.report(id).is_some() {
                view.add_to(&mut requested, id);
                ids.push(id.to_owned());
            } else {
                view.add_to(&mut skipped, id);
            }
        }
        let response = RotateSecretsResponse {
            requested: Some(requested),
            skipped: Some(skipped),
            time: view.now.to_proto(),
        };
        Ok((ids, response))
    };
    let (ids, response) = service.search(&call, state, select).await?;

    if request.dry_run {
        call.origin.set_plain_read();
    } else {
        request_rotations(service, &repetition::with_response(call, &response), &ids).await?;
    }
    Ok(response)
}

/// Sends as many commands as the IDs need.
async fn request_rotations(
    service: &ManagementService,
    call: &Call,
    ids: &[String],
) -> Result<(), Status> {
    let longest = ids.iter().map(String::len).max().unwrap_or(0).max(1);
    let size = (COMMAND_BYTES / longest).clamp(1, limits::CLUSTERS_PER_COMMAND_MAX);
    for (number, clusters) in ids.chunks(size).enumerate() {
        let is_last = (number + 1) * size >= ids.len();
        let call = if is_last { call.clone() } else { call.without_request_id() };
        let command = RequestRotation { clusters: clusters.to_vec() };
        let sent = service.server.management.send(call, command).await;
        sent.map_err(|error| partial_failure(error.into(), number * size))?;
    }
    Ok(())
}

fn partial_failure(status: Status, requested: usize) -> Status {
    if requested == 0 {
        return status;
    }
    let text = format!(
        "the rotation was requested for the first {requested} clusters, in the order of their IDs; \
         the others failed with: {}",
        status.message()
    );
    partly_done(&status, text)
}
