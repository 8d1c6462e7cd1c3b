//! The dry run of a form. A change that affects access or alerts is made only after its effects were shown.

use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{EffectKind, Effects, PlanRequest, PlanStep};
use muster_state::level::Feature;
use muster_views::effects::to_confirm;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::visit::Visit;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) lines: Vec<String>,
    /// The form sends it as `confirmed`, so that other effects need another confirmation.
    pub(super) version: String,
}

impl Plan {
    pub(super) async fn request(visit: &Visit, step: Step) -> Result<Plan, Status> {
        if !visit.state.has(Feature::CentralManagement) {
            return Ok(Plan::default());
        }
        let is_window = matches!(step, Step::StartMaintenance(_));
        let own_maintenance = if let Step::SetAttributes(request) = &step {
            request.maintenance_until.map(|_| request.maintenance_name.clone())
        } else {
            None
        };
        let request =
            PlanRequest { steps: vec![PlanStep { request: Some(step) }], ..PlanRequest::default() };
        let mut response = ManagementClient::new(visit.channel()).plan(request).await?.into_inner();
        if let Some(failure) = response.failures.pop() {
            return Err(Status::new(failure.code.into(), failure.message));
        }
        // The title of the form says that already.
        if let Some((all, name)) = response.effects.as_mut().zip(own_maintenance) {
            all.effects.retain(|effect| {
                effect.kind() != EffectKind::MaintenanceBegins || effect.name != name
            });
        }
        let mut plan = Plan::of(response.effects.as_ref(), &[]);
        if is_window && plan.lines.is_empty() {
            plan.lines
                .push("The maintenance covers no further cluster: check the selector".to_owned());
        }
        Ok(plan)
    }

    /// For a request that `Plan` does not know.
    pub(super) fn of_lines(lines: Vec<String>) -> Plan {
        Plan { version: hex::encode(Sha256::digest(lines.join("\n"))), lines }
    }

    /// `base` is what else must not change before the confirmation.
    pub(super) fn of(effects: Option<&Effects>, base: &[u8]) -> Plan {
        let mut digest = Sha256::new_with_prefix(base);
        digest.update(effects.map(to_confirm).unwrap_or_default().encode_to_vec());
        let lines = effects.map(muster_views::effects::lines).unwrap_or_default();
        Plan { lines, version: hex::encode(digest.finalize()) }
    }

    pub(super) fn is_confirmed(&self, visit: &Visit) -> bool {
        visit.is_post() && visit.get("confirmed") == self.version
    }
}
