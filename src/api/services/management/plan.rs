//! One dry run of several requests.

use muster_base::secrets::data_key::DataKey;
use muster_identity::validation::CheckedConnector;
use muster_log::{
    ConfirmPolicies, CreateConnector, DeleteClient, DeleteConnector, RemoveReceiver, Texts,
    UpdateClient, UpdateConnector,
};
use muster_pachyderm::identity_v2::IdpConnector;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    ClientUpdate, ConnectorUpdate, EndSilenceRequest, PlanFailure, PlanRequest, PlanResponse,
    PlanStep, SetSilenceRequest, StartMaintenanceRequest, WarningKind,
};
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::State;
use muster_state::access::INCIDENT_RESPONSE;
use muster_state::command::ReplicatedCommand as _;
use muster_views::configuration::Client;
use tonic::{Code, Status};

use super::{ManagementService, policies};
use crate::declarations::warning_if_declared;
use crate::dry_run::DryRun;
use crate::plan_warnings::{about, all_gaps};
use crate::services::fleet::{attributes, silences};
use crate::services::identity::IdentityService;
use crate::services::notification;
use crate::{connector_trial, guards};

pub(super) async fn plan(
    service: &ManagementService,
    call: Call,
    state: State,
    request: PlanRequest,
) -> Result<PlanResponse, Status> {
    let PlanRequest { steps, after_id, last_id, all_warnings } = request;
    let server = service.server;
    let key = server.data_key();
    let identity = service.identity();
    let plan = move |run: &mut DryRun<'_>| {
        // The effects on the fleet need a role that may change it. Other steps are checked by their commands.
        if all_warnings || steps.is_empty() || !steps.iter().all(is_about_logins) {
            run.check_access(INCIDENT_RESPONSE).map_err(CallError::Rejected)?;
        }

        let mut failures = Vec::new();
        let mut rehearsed = Rehearsed::default();
        for (step, request) in run.search.scan((0..).zip(steps)) {
            let Err(status) = rehearse(run, request, key, &identity, &mut rehearsed) else {
                continue;
            };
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
        Ok((effects, failures, rehearsed, run.after.clone()))
    };
    let (mut effects, failures, rehearsed, after) =
        service.admission.dry_run(&call, &state, plan).await?;

    for new in &rehearsed.connectors {
        let trial = Box::pin(connector_trial::run(server, &state, &after, new)).await;
        effects.effects.extend(trial.regression);
        for note in trial.notes {
            effects.warnings.push(note.clone());
            effects.warning_details.push(about(
                WarningKind::ConnectorSetting,
                "connector",
                &new.record.id,
                note,
            ));
        }
    }
    Ok(PlanResponse { effects: Some(effects), failures, ..rehearsed.results })
}

#[derive(Default)]
struct Rehearsed {
    results: PlanResponse,
    /// They must still be tested at their providers.
    connectors: Vec<CheckedConnector>,
}

fn create_connector(
    run: &mut DryRun<'_>,
    identity: &IdentityService,
    new: ConnectorUpdate,
) -> Result<CheckedConnector, Status> {
    run.check_access(CreateConnector::ACCESS).map_err(CallError::Rejected)?;
    let checked = identity.validate(IdpConnector { name: new.id.clone(), ..connector_of(new) })?;
    identity.require_no_faults(&run.after, &checked)?;
    run.execute(CreateConnector { connector: Some(checked.record.clone()) })?;
    Ok(checked)
}

fn connector_of(ConnectorUpdate { id, r#type, config }: ConnectorUpdate) -> IdpConnector {
    IdpConnector { id, r#type, json_config: config, ..IdpConnector::default() }
}

fn update_connector(
    run: &mut DryRun<'_>,
    identity: &IdentityService,
    update: ConnectorUpdate,
) -> Result<CheckedConnector, Status> {
    run.check_access(UpdateConnector::ACCESS).map_err(CallError::Rejected)?;
    let stored =
        run.after.identity().connectors().require(&update.id).map_err(CallError::Rejected)?;
    let config_version = stored.version.saturating_add(1);
    let given = IdpConnector { config_version, ..connector_of(update) };
    let checked = identity.validate(identity.merge(given, stored)?)?;
    identity.require_no_faults(&run.after, &checked)?;
    run.execute(UpdateConnector { connector: Some(checked.record.clone()) })?;
    Ok(checked)
}

fn is_about_logins(step: &PlanStep) -> bool {
    matches!(
        step.request,
        Some(
            Step::DeleteClient(_)
                | Step::DeleteConnector(_)
                | Step::UpdateClient(_)
                | Step::CreateConnector(_)
                | Step::UpdateConnector(_)
        )
    )
}

/// A step with `dry_run` would compute effects of its own, which nobody reads.
fn rehearse(
    run: &mut DryRun<'_>,
    step: PlanStep,
    key: Option<&DataKey>,
    identity: &IdentityService,
    rehearsed: &mut Rehearsed,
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
            rehearsed.results.role_changes.push(super::role_changes::rehearse(run, request)?);
            Ok(())
        }
        Step::SetReceiver(request) => {
            let (command, _) = notification::command(request, &run.after, key)?;
            let name = command.settings.as_ref().map_or_default(|it| it.name.clone());
            run.execute(command)?;
            let planned = run.after.receivers().get(&name);
            let masked = planned.and_then(|it| notification::masked_message(it, key));
            rehearsed.results.receivers.extend(masked);
            Ok(())
        }
        Step::RemoveReceiver(request) => run.execute(RemoveReceiver { name: request.name }),
        Step::DeleteClient(id) => run.execute(DeleteClient { id }),
        Step::DeleteConnector(id) => {
            run.execute(DeleteConnector { id: id.clone() })?;
            rehearsed.results.connector_users.push(guards::count_users(run, &id));
            Ok(())
        }
        Step::CreateConnector(new) => {
            rehearsed.connectors.push(create_connector(run, identity, new)?);
            Ok(())
        }
        Step::UpdateConnector(update) => {
            rehearsed.connectors.push(update_connector(run, identity, update)?);
            Ok(())
        }
        Step::UpdateClient(ClientUpdate { id, redirect_uris }) => {
            // The step lacks the other fields of the update.
            run.warnings.extend(warning_if_declared::<Client>(run.before, &id));
            let redirect_uris = Some(Texts { texts: redirect_uris });
            run.execute(UpdateClient { id, redirect_uris, ..UpdateClient::default() })
        }
    }
}
