//! One dry run of several requests.

use muster_base::secrets::data_key::DataKey;
use muster_log::{
    ConfirmPolicies, DeleteClient, DeleteConnector, RemoveReceiver, Texts, UpdateClient,
};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    ClientUpdate, EndSilenceRequest, PlanFailure, PlanRequest, PlanResponse, PlanStep, RoleChange,
    SetSilenceRequest, StartMaintenanceRequest, WarningKind,
};
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::State;
use muster_state::access::INCIDENT_RESPONSE;
use muster_views::configuration::Client;
use tonic::{Code, Status};

use super::{ManagementService, policies};
use crate::declarations::warning_if_declared;
use crate::dry_run::DryRun;
use crate::guards;
use crate::plan_warnings::{about, all_gaps};
use crate::services::fleet::{attributes, silences};
use crate::services::notification;

pub(super) async fn plan(
    service: &ManagementService,
    call: Call,
    state: State,
    request: PlanRequest,
) -> Result<PlanResponse, Status> {
    let PlanRequest { steps, after_id, last_id, all_warnings } = request;
    let server = service.server;
    let key = server.data_key();
    let plan = move |run: &mut DryRun<'_>| {
        // The effects on the fleet need a role that may change it. Other steps are checked by their commands.
        if all_warnings || steps.is_empty() || !steps.iter().all(is_about_logins) {
            run.check_access(INCIDENT_RESPONSE).map_err(CallError::Rejected)?;
        }

        let mut failures = Vec::new();
        let mut role_changes = Vec::new();
        for (step, request) in run.search.scan((0..).zip(steps)) {
            let Err(status) = rehearse(run, request, key, &mut role_changes) else { continue };
            if status.code() == Code::PermissionDenied {
                return Err(status);
            }
            failures.push(PlanFailure {
                step,
                code: status.code().into(),
                message: status.message().to_owned(),
            });
        }

        if all_warnings {
            run.warnings.extend(run.search.scan(all_gaps(&run.after)));
        }
        let ids = run.before.fleet().iter_after(&after_id, "").map(|(id, _)| id);
        let ids = ids.take_while(|id| last_id.is_empty() || *id <= last_id.as_str());
        let mut effects = run.effects_on(ids);
        effects.effects.extend(guards::effects(server, run));
        Ok(PlanResponse { effects: Some(effects), failures, role_changes })
    };
    service.admission.dry_run(&call, &state, plan).await
}

fn is_about_logins(step: &PlanStep) -> bool {
    matches!(
        step.request,
        Some(Step::DeleteClient(_) | Step::DeleteConnector(_) | Step::UpdateClient(_))
    )
}

/// A step with `dry_run` would compute effects of its own, which nobody reads.
fn rehearse(
    run: &mut DryRun<'_>,
    step: PlanStep,
    key: Option<&DataKey>,
    role_changes: &mut Vec<RoleChange>,
) -> Result<(), Status> {
    match step.request.ok_or_else(|| required("PlanStep", "request"))? {
        Step::SetAttributes(request) => attributes::rehearse(run, &request).map(drop),
        Step::SetSilence(request) => {
            let request = SetSilenceRequest { dry_run: false, ..request };
            if silences::set(run, &request)?.response.removes_time {
                let text = if request.update {
                    "this removes silenced time"
                } else {
                    "this removes silenced time. To keep both silences, create one with another name"
                };
                run.warnings.push(about(
                    WarningKind::ShorterSilence,
                    "silence",
                    &request.name,
                    text.to_owned(),
                ));
            }
            Ok(())
        }
        Step::EndSilence(request) => {
            silences::end(run, &EndSilenceRequest { dry_run: false, ..request }).map(drop)
        }
        Step::StartMaintenance(request) => {
            silences::whole::start(run, &StartMaintenanceRequest { dry_run: false, ..request })
                .map(drop)
        }
        Step::EndMaintenance(request) => silences::whole::end(run, &request).map(drop),
        Step::SetPolicy(request) => run.execute(policies::command(run.before, request)?),
        Step::RemovePolicy(request) => run.execute(policies::removal(request)),
        Step::ConfirmPolicies(_) => run.execute(ConfirmPolicies {}),
        Step::SetRoles(request) => {
            role_changes.push(super::role_changes::rehearse(run, request)?);
            Ok(())
        }
        Step::SetReceiver(request) => {
            let (command, _) = notification::command(request, &run.after, key)?;
            run.execute(command)
        }
        Step::RemoveReceiver(request) => run.execute(RemoveReceiver { name: request.name }),
        Step::DeleteClient(id) => run.execute(DeleteClient { id }),
        Step::DeleteConnector(id) => run.execute(DeleteConnector { id }),
        Step::UpdateClient(ClientUpdate { id, redirect_uris }) => {
            // The step lacks the other fields of the update.
            run.warnings.extend(warning_if_declared::<Client>(run.before, &id));
            let redirect_uris = Some(Texts { texts: redirect_uris });
            run.execute(UpdateClient { id, redirect_uris, ..UpdateClient::default() })
        }
    }
}
