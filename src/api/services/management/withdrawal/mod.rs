//! Takes roles away that no policy has granted: all those of an [address](address), or the [default
//! roles](closing) of clusters. One log entry changes Muster itself, and tells the agents.

mod address;
mod closing;

use muster_log::ApplyChanges;
use muster_log::command::Kind;
use muster_proto::v1::{
    AccessRow, Effects, ListAccessRequest, Warning, WarningKind, WithdrawRolesRequest,
    WithdrawRolesResponse,
};
use muster_replica::Call;
use muster_state::State;
use muster_state::level::Feature;
use tonic::Status;

use super::configuration::write;
use super::{ManagementService, View, review};
use crate::declarations::RESTORED_BY_APPLY;
use crate::dry_run::DryRun;
use crate::{guards, repetition};

const ROWS_MAX: usize = 5000;

#[derive(Default)]
struct Plan {
    steps: Vec<Kind>,
    warnings: Vec<Warning>,
    response: WithdrawRolesResponse,
}

pub(super) async fn withdraw(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: WithdrawRolesRequest,
) -> Result<WithdrawRolesResponse, Status> {
    if let Some(response) = repetition::first_response(&mut call, &state, &request) {
        return Ok(response);
    }
    if request.dry_run {
        call.origin.set_plain_read();
    }

    let mut attempts = write::Attempts::new(state);
    loop {
        let Plan { steps, response, .. } =
            Box::pin(plan(service, &call, &attempts.state, request.clone())).await?;
        if request.dry_run || steps.is_empty() {
            call.origin.set_plain_read();
            return Ok(response);
        }

        // The state stores this response for a repeated request, so it must be small.
        let response = WithdrawRolesResponse { rows: Vec::new(), effects: None, ..response };
        let command = ApplyChanges {
            steps: steps.into_iter().map(write::step).collect(),
            ..ApplyChanges::default()
        };
        if Box::pin(attempts.write(
            service,
            repetition::with_response(call.clone(), &response),
            command,
        ))
        .await?
        {
            return Ok(response);
        }
    }
}

async fn plan(
    service: &ManagementService,
    call: &Call,
    state: &State,
    request: WithdrawRolesRequest,
) -> Result<Plan, Status> {
    let server = service.server;
    let rehearse = move |run: &mut DryRun<'_>| {
        let view = View {
            open_connector: &|it| server.open_connector(it),
            search: run.search,
            state: run.before,
            now: run.now,
        };
        let mut plan = match (&request.close, request.user.is_empty()) {
            (None, false) => address::plan(&view, &request)?,
            (Some(filter), true) if request.successor.is_empty() => closing::plan(&view, filter)?,
            _ => return Err(Status::invalid_argument("give either user or close")),
        };
        for step in &plan.steps {
            run.execute_kind(step.clone())?;
        }

        run.warnings.append(&mut plan.warnings);
        let mut effects = run.effects();
        effects.effects.extend(guards::effects(server, run));
        if request.close.is_none() && run.before.has(Feature::Offboardings) {
            correct_warnings_about_files(&mut effects);
        }
        plan.response.effects = Some(effects);
        plan.response.rows.truncate(ROWS_MAX);
        plan.response.lock = address::remaining_lock(&run.after, &plan.response.user);
        Ok(plan)
    };
    service.admission.dry_run(call, state, rehearse).await
}

/// Unlike other changes, a release is not undone by the next `apply`.
fn correct_warnings_about_files(effects: &mut Effects) {
    for warning in
        effects.warning_details.iter_mut().filter(|it| it.kind() == WarningKind::DeclaredInFile)
    {
        warning.text = warning.text.replace(
            RESTORED_BY_APPLY,
            "remove or replace the address there, or muster apply exits with 7",
        );
    }
    effects.warnings = effects.warning_details.iter().map(|it| it.text.clone()).collect();
}

/// The roles that are bound to the principal itself.
fn own_rows(
    view: &View<'_>,
    mut request: ListAccessRequest,
    is_own: impl Fn(&str) -> bool,
) -> Result<Vec<AccessRow>, Status> {
    let mut rows = Vec::new();
    loop {
        let page = review::list(view, &request)?;
        let is_bound = |row: &AccessRow| {
            is_own(&row.principal) && !row.role.is_empty() && row.through.is_empty()
        };
        rows.extend(page.rows.into_iter().filter(is_bound));
        if page.next_page_token.is_empty() {
            return Ok(rows);
        }
        request.page_token = page.next_page_token;
    }
}
