//! The server's side of `muster apply`, `diff` and `export`.
//!
//! The [planner](planner) compares each entry with the state, and runs the commands for the differences on
//! a copy. It runs them as the server itself, so a plan does not depend on who asks. Those commands are the
//! steps that are then [written](write) in the name of the caller.

mod change;
mod client;
mod cluster;
mod connector;
mod leavers;
mod maintenance;
mod planner;
mod policy;
mod receiver;
mod role_binding;
mod section;
pub(super) mod write;

use std::collections::BTreeMap;

use muster_proto::v1::{
    ApplyConfigurationRequest, ApplyConfigurationResponse, Configuration, ConfigurationPlan,
    ConfigurationSection, ExportConfigurationRequest, ExportConfigurationResponse,
    PlanConfigurationRequest,
};
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::State;
use muster_views::configuration::{
    Client, Cluster, Connector, Maintenance, Policy, Receiver, RoleBinding, SECTIONS,
};
use tonic::Status;

use self::planner::{Mode, Planned, Planner};
use self::section::Section;
use super::ManagementService;
use crate::dry_run::DryRun;
use crate::repetition;
use crate::services::identity::IdentityService;

pub(super) async fn plan(
    service: &ManagementService,
    call: Call,
    state: State,
    request: PlanConfigurationRequest,
) -> Result<ConfigurationPlan, Status> {
    let mode = if request.preview { Mode::Preview } else { Mode::Apply };
    let mut planned = service.plan_files(&call, &state, request.configuration, mode).await?;
    // A plan confirms a guessed secret, and makes the server contact a provider.
    if planned.uses_secrets {
        call.origin.set_action("configuration".to_owned());
    } else {
        call.origin.set_plain_read();
    }
    Box::pin(connector::test_at_providers(service.server, &state, &mut planned)).await;
    Ok(planned.plan)
}

pub(super) async fn apply(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: ApplyConfigurationRequest,
) -> Result<ApplyConfigurationResponse, Status> {
    let ApplyConfigurationRequest { configuration, digest } = request;
    if digest.is_empty() {
        return Err(required("ApplyConfigurationRequest", "digest"));
    }
    // The digest stands for the request, whose own digest would allow guessing its secrets.
    if let Some(response) = repetition::first_response(&mut call, &state, &digest) {
        return Ok(response);
    }

    let call = repetition::with_response(call, &ApplyConfigurationResponse {});
    let plan = async |state: &State| {
        let mut planned =
            service.plan_files(&call, state, configuration.clone(), Mode::Apply).await?;
        if planned.plan.digest != digest || !planned.plan.problems.is_empty() {
            return Err(Status::aborted(
                "the plan is no longer the one shown, nothing was changed",
            ));
        }
        if !planned.is_forced {
            Box::pin(connector::test_at_providers(service.server, state, &mut planned)).await;
        }
        if !planned.plan.refusals.is_empty() {
            return Err(Status::failed_precondition(planned.plan.refusals.join("; ")));
        }
        Ok(planned.command)
    };

    let mut attempts = write::Attempts::new(state);
    loop {
        let command = Box::pin(plan(&attempts.state)).await?;
        if Box::pin(attempts.write(service, call.clone(), command)).await? {
            return Ok(ApplyConfigurationResponse {});
        }
    }
}

pub(super) async fn export(
    service: &ManagementService,
    call: Call,
    state: State,
    request: ExportConfigurationRequest,
) -> Result<ExportConfigurationResponse, Status> {
    let names = request.sections;
    check_names(names.iter())?;
    let identity = service.identity();
    let export = move |run: &mut DryRun<'_>| {
        let mut response = ExportConfigurationResponse::default();
        export_section::<Cluster>(run, &identity, &names, &mut response)?;
        export_section::<Policy>(run, &identity, &names, &mut response)?;
        export_section::<Receiver>(run, &identity, &names, &mut response)?;
        export_section::<Maintenance>(run, &identity, &names, &mut response)?;
        export_section::<RoleBinding>(run, &identity, &names, &mut response)?;
        export_section::<Connector>(run, &identity, &names, &mut response)?;
        export_section::<Client>(run, &identity, &names, &mut response)?;
        Ok(response)
    };
    service.admission.dry_run(&call, &state, export).await
}

fn export_section<K: Section>(
    run: &DryRun<'_>,
    identity: &IdentityService,
    names: &[String],
    response: &mut ExportConfigurationResponse,
) -> Result<(), Status> {
    let is_named = names.iter().any(|name| name == K::SECTION);
    if !is_named && !names.is_empty() {
        return Ok(());
    }
    match run.check_access(K::READ) {
        Ok(()) => (),
        // Without auth, the server cannot have such entries.
        Err(_) if !is_named && !run.before.auth().is_on() => return Ok(()),
        Err(denial) => return Err(CallError::Rejected(denial).into()),
    }

    let all = K::list(run, identity, None)?;
    let own = all.iter().filter(|(_, stored)| K::is_declarable(stored));
    let entries: BTreeMap<_, _> = own.map(|(name, stored)| (name, K::exported(stored))).collect();
    let json = serde_json::to_string(&entries).map_err(|it| Status::internal(it.to_string()))?;
    response.sections.push(ConfigurationSection { name: K::SECTION.to_owned(), json });
    let declared = entries.keys().filter(|name| K::is_declared(run.before, name));
    response.declared.extend(declared.map(|name| K::declaration_key(name)));
    Ok(())
}

fn check_names<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Status> {
    if names.all(|name| SECTIONS.contains(&name.as_str())) {
        return Ok(());
    }
    Err(Status::invalid_argument(format!("a section must be one of {}", SECTIONS.join(", "))))
}

impl ManagementService {
    pub(super) fn identity(&self) -> IdentityService {
        IdentityService { server: self.server, admission: self.admission.clone() }
    }

    async fn plan_files(
        &self,
        call: &Call,
        state: &State,
        files: Option<Configuration>,
        mode: Mode,
    ) -> Result<Planned, Status> {
        let files = files.ok_or_else(|| required("the request", "configuration"))?;
        check_names(files.sections.iter().map(|section| &section.name))?;
        let identity = self.identity();
        let plan = move |run: &mut DryRun<'_>| Planner::new(run, &identity, &files, mode).plan();
        self.admission.dry_run(call, state, plan).await
    }
}
