//! Requests about silences. Each is rehearsed on a copy of the state, which yields its commands.

pub(crate) mod compat;
pub(crate) mod stored;

use std::collections::BTreeSet;

use muster_log::{ChangeSilences, Silence, SilenceChange};
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{EndSilenceRequest, SetSilenceRequest, SilenceResult};
use muster_replica::status::{id_without_spaces, partly_done};
use muster_replica::{Call, CallError};
use muster_state::level::Feature;
use muster_state::selector::Selector;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_views::silences::compat::requests_to_end;
use muster_views::silences::{Sender, SilencePlan, plan_end, plan_set, remaining_warning};
use prost::Message as _;
use tonic::Status;

use self::compat::OlderCommand;
use super::FleetService;
use crate::coverage::{dropped_choices, no_longer_limited};
use crate::dry_run::DryRun;
use crate::times::check_time;

/// Remaining silences that a plan names.
const REMAINING_MAX: usize = 10;

/// A request that has succeeded on a copy of the state.
pub(crate) struct Rehearsed<R> {
    writes: Vec<Write>,
    pub(crate) response: R,
}

enum Write {
    Changes(ChangeSilences),
    Older(Box<OlderCommand>),
}

impl FleetService {
    /// Rehearses a request, and then proposes its commands unless it is a dry run.
    pub(super) async fn change_silence<R: Send + 'static>(
        &self,
        call: Call,
        is_dry_run: bool,
        rehearse: impl FnOnce(&mut DryRun<'_>) -> Result<Rehearsed<R>, Status> + Send + 'static,
    ) -> Result<R, Status> {
        let state = self.monitored_state(&call).await?;
        let Rehearsed { writes, response } =
            self.admission.dry_run(&call, &state, rehearse).await?;
        if is_dry_run || writes.is_empty() {
            call.origin.set_plain_read();
            return Ok(response);
        }

        let mut writes = writes.into_iter();
        if let Some(first) = writes.next() {
            Box::pin(self.send_to_monitor(first, call.clone())).await?;
        }
        for write in writes {
            Box::pin(self.send_to_monitor(write, call.without_request_id())).await.map_err(
                |status| {
                    let text = format!(
                        "the silence was changed for only some clusters: {}",
                        status.message()
                    );
                    partly_done(&status, text)
                },
            )?;
        }
        Ok(response)
    }

    async fn send_to_monitor(&self, write: Write, call: Call) -> Result<(), Status> {
        match write {
            Write::Changes(command) => Ok(self.server.monitor.send(call, command).await?),
            Write::Older(command) => command.send_to_monitor(self.server, call).await,
        }
    }
}

pub(crate) fn set(
    run: &mut DryRun<'_>,
    request: &SetSilenceRequest,
) -> Result<Rehearsed<SilenceResult>, Status> {
    check_time("start", request.start.as_ref())?;
    if let Some(Length::End(end)) = &request.length {
        check_time("end", Some(end))?;
    }
    check_registered(run, request.clusters.iter().chain(&request.add_clusters))?;

    let named = named(run, &request.name);
    let plan = plan_set(request, &named, Sender { name: &run.author()?, now: run.now })?;
    let writes = if run.after.has(Feature::IndependentSilences) {
        rehearse_changes(run, &plan.changes)?
    } else {
        compat::rehearse_set(run, request, &plan)?
    };

    let starts_beside = plan.changes.iter().flat_map(|it| &it.new).any(|it| it.is_immediate);
    if starts_beside && named.iter().any(|it| !it.is_immediate) {
        let text = "another silence has the same name, and stays unchanged";
        run.warnings.push(text.to_owned());
    }
    run.warnings.extend(dropped_restrictions(&plan));
    warn_of_remaining(run, request.remove_clusters.iter().map(String::as_str));
    let mut response = plan.result(&concerned_ids(run, &plan)?, run.now);
    response.effects = request.dry_run.then(|| run.effects());
    Ok(Rehearsed { writes, response })
}

pub(crate) fn end(
    run: &mut DryRun<'_>,
    request: &EndSilenceRequest,
) -> Result<Rehearsed<SilenceResult>, Status> {
    check_registered(run, request.clusters.iter())?;

    let fleet = run.after.fleet();
    let of_cluster = |id: &str| {
        fleet
            .get(id)
            .map(|it| run.after.evaluator().immediate_silences(it, run.now))
            .unwrap_or_default()
    };
    let sender = Sender { name: &run.author()?, now: run.now };
    let plan = plan_end(request, &named(run, &request.name), of_cluster, sender)?;
    let writes = if run.after.has(Feature::IndependentSilences) {
        rehearse_changes(run, &plan.changes)?
    } else {
        compat::rehearse_all(run, requests_to_end(request, &plan))?
    };

    let mut ids = concerned_ids(run, &plan)?;
    let mut response = plan.result(&ids, run.now);
    ids.extend(request.clusters.iter().map(String::as_str));
    warn_of_remaining(run, ids.into_iter());
    response.effects = request.dry_run.then(|| run.effects());
    Ok(Rehearsed { writes, response })
}

fn dropped_restrictions(plan: &SilencePlan) -> Option<String> {
    let old = plan.previous.first()?;
    let old_choice = ClusterChoice { ids: old.clusters.clone(), labels: old.selector.clone() };
    let new_choice = ClusterChoice { ids: Vec::new(), labels: plan.selector()?.to_owned() };
    no_longer_limited(
        &format!("the silence {}", old.name),
        &dropped_choices(&old_choice, &new_choice),
    )
}

fn named(run: &DryRun<'_>, name: &str) -> Vec<Silence> {
    if name.is_empty() {
        return Vec::new();
    }
    stored::entries(&run.after, run.search.scan(run.after.fleet().iter()), Some(name), run.now)
}

fn check_registered<'a>(
    run: &DryRun<'_>,
    mut ids: impl Iterator<Item = &'a String>,
) -> Result<(), Status> {
    match ids.find(|id| run.after.fleet().get(id).is_none()) {
        Some(id) => Err(Status::not_found(format!(
            "no cluster is registered with {}",
            id_without_spaces(id)
        ))),
        None => Ok(()),
    }
}

/// All changes share one command, unless thousands of clusters make them too large for a log entry.
fn rehearse_changes(run: &mut DryRun<'_>, changes: &[SilenceChange]) -> Result<Vec<Write>, Status> {
    let mut commands: Vec<ChangeSilences> = Vec::new();
    let mut bytes = 0;
    for change in changes {
        bytes += change.encoded_len();
        match commands.last_mut() {
            Some(last) if bytes <= COMMAND_BYTES => last.changes.push(change.clone()),
            Some(_) | None => {
                bytes = change.encoded_len();
                commands.push(ChangeSilences { changes: vec![change.clone()] });
            }
        }
    }

    for command in &commands {
        run.execute(command.clone())?;
    }
    Ok(commands.into_iter().map(Write::Changes).collect())
}

fn concerned_ids<'a>(run: &DryRun<'a>, plan: &'a SilencePlan) -> Result<BTreeSet<&'a str>, Status> {
    let Some(selector) = plan.selector() else { return Ok(plan.ids()) };
    let selector = Selector::parse(selector).map_err(CallError::Rejected)?;
    let all = run.search.scan(run.before.fleet().iter());
    let matching = all.filter(|(id, it)| !it.is_own_registration(id) && it.matches(id, &selector));
    Ok(matching.map(|(id, _)| id).collect())
}

/// Names whatever still silences these clusters.
pub(super) fn warn_of_remaining<'a>(run: &mut DryRun<'_>, ids: impl Iterator<Item = &'a str>) {
    let state = &run.after;
    let clusters = run.search.scan(ids).filter_map(|id| Some((id, state.fleet().get(id)?)));
    let mut warnings = clusters.flat_map(|(id, cluster)| {
        stored::covering(state, id, cluster, run.now)
            .into_iter()
            .map(|it| remaining_warning(id, &it))
    });

    run.warnings.extend(warnings.by_ref().take(REMAINING_MAX));
    if warnings.next().is_some() {
        run.warnings
            .push("further silences remain. To see them, run: muster silence list".to_owned());
    }
}
