//! What the agents of managed clusters have applied, including the license.

use muster_log::{self as log};
use muster_proto::v1::{
    ClusterCondition, ClusterManagement, GetLicenseDeliveryRequest, GetLicenseDeliveryResponse,
    PolicyDrift,
};
use muster_state::fleet::Cluster;
use muster_state::fleet::health::conditions;
use muster_state::management::conditions::{Condition, ConditionOutcome, Conditions};
use muster_state::{LogTime, State};
use prost_types::Timestamp;
use tonic::Status;

use super::View;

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
        problem: report.map_or_default(|it| it.problem.clone()),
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
