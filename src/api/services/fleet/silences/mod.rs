//! Requests about silences. Each is rehearsed on a copy of the state, which yields its commands.

pub(crate) mod stored;
pub(crate) mod whole;

use std::collections::BTreeSet;

use muster_log::{ChangeSilences, EndMaintenance, SilenceChange, StartMaintenance};
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_monitoring::silences::{Change, Sender, SilencePlan};
use muster_proto::v1::set_silence_request::Length;
use muster_proto::v1::{EndSilenceRequest, SetSilenceRequest, SilenceResult, Warning, WarningKind};
use muster_replica::status::{id_without_spaces, partly_done, required};
use muster_replica::{Call, CallError};
use muster_state::fleet::silence::Silence;
use muster_state::selector::Selector;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_views::silences::message::{to_edit, to_ending, to_result};
use muster_views::silences::remaining_warning;
use prost::Message;
use tonic::{Request, Response, Status};

use super::FleetService;
use crate::dry_run::DryRun;
use crate::plan_warnings::{about, about_request, dropped_choices, no_longer_limited};
use crate::repetition;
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
    Start(Box<StartMaintenance>),
    End(Box<EndMaintenance>),
}

impl FleetService {
    /// Rehearses a request, and then proposes its commands unless it is a dry run.
    pub(super) async fn change_silence<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        is_dry_run: bool,
        request: Request<Q>,
        rehearse: fn(&mut DryRun<'_>, &Q) -> Result<Rehearsed<R>, Status>,
    ) -> Result<Response<R>, Status> {
        let (_permit, mut call) = self.admission.admit(&request)?;
        let request = request.into_inner();
        let (state, _) = self.admission.current_state(&call).await?;
        if let Some(response) = repetition::first_response(&mut call, &state, &request) {
            return Ok(Response::new(response));
        }

        if is_dry_run {
            call.origin.set_plain_read();
        }
        let rehearsal = self.admission.dry_run(&call, &state, move |run| rehearse(run, &request));
        let Rehearsed { mut writes, response } = rehearsal.await?;
        // Without a record, the repetition could end a silence that has started since.
        if writes.is_empty() && call.planned_request.is_some() {
            writes.push(Write::Changes(ChangeSilences::default()));
        }
        if is_dry_run || writes.is_empty() {
            call.origin.set_plain_read();
            return Ok(Response::new(response));
        }

        let call = repetition::with_response(call, &response);
        let last = writes.len() - 1;
        for (position, write) in writes.into_iter().enumerate() {
            let call = if position == last { call.clone() } else { call.without_request_id() };
            if let Err(status) = Box::pin(self.send_to_monitor(write, call)).await {
                let text =
                    format!("the silence was changed for only some clusters: {}", status.message());
                return Err(if position == 0 { status } else { partly_done(&status, text) });
            }
        }
        Ok(Response::new(response))
    }

    async fn send_to_monitor(&self, write: Write, call: Call) -> Result<(), Status> {
        match write {
            Write::Changes(command) => Ok(self.server.monitor.send(call, command).await?),
            Write::Start(command) => Ok(self.server.monitor.send(call, *command).await?),
            Write::End(command) => Ok(self.server.monitor.send(call, *command).await?),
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
    let edit = to_edit(request)?;
    let named = named(run, &edit.name);
    // A planned silence can still be changed after one of its clusters was deleted.
    let listed = named.iter().find(|it| !it.is_immediate()).map_or_default(Silence::ids);
    let ids = request.clusters.iter().chain(&request.add_clusters);
    check_registered(run, ids.filter(|id| !listed.contains(id)))?;

    let sender = Sender { name: &run.author()?, now: run.now };
    let plan = edit.plan(&named, sender).map_err(CallError::Rejected)?;
    let writes = rehearse_changes(run, &plan.changes)?;

    let is_kept =
        |it: &Silence| !it.is_immediate() || (!request.update && !it.may_belong_to(sender.name));
    let starts_beside = plan.stored().any(Silence::is_immediate);
    if starts_beside && named.iter().any(is_kept) {
        let text = "another silence has the same name, and stays unchanged";
        run.warnings.push(about(WarningKind::OtherSilence, "silence", &edit.name, text.to_owned()));
    }
    run.warnings.extend(dropped_restrictions(&plan));
    warn_of_remaining(run, request.remove_clusters.iter().map(String::as_str));
    let mut response = to_result(&plan, &concerned_ids(run, &plan)?, run.now);
    response.effects = request.dry_run.then(|| run.effects());
    Ok(Rehearsed { writes, response })
}

pub(crate) fn end(
    run: &mut DryRun<'_>,
    request: &EndSilenceRequest,
) -> Result<Rehearsed<SilenceResult>, Status> {
    if request.name.is_empty() {
        return Err(required("EndSilenceRequest", "name"));
    }
    // The silence of a deleted cluster is over, and that of the others must still end.
    if let Err(status) = check_registered(run, request.clusters.iter()) {
        let text = status.message().to_owned();
        run.warnings.push(about(WarningKind::MissingClusters, "silence", &request.name, text));
    }

    let fleet = run.after.fleet();
    let of_cluster =
        |id: &str| fleet.get(id).map_or_default(|it| stored::covering(&run.after, id, it, run.now));
    let sender = Sender { name: &run.author()?, now: run.now };
    let plan = to_ending(request).plan(&named(run, &request.name), of_cluster, sender);
    let plan = plan.map_err(CallError::Rejected)?;
    let writes = rehearse_changes(run, &plan.changes)?;

    let mut ids = concerned_ids(run, &plan)?;
    if !request.clusters.is_empty() {
        let before: BTreeSet<_> = plan.previous.iter().flat_map(Silence::ids).collect();
        ids =
            request.clusters.iter().filter(|id| before.contains(id)).map(String::as_str).collect();
    }
    let mut response = to_result(&plan, &ids, run.now);
    ids.extend(request.clusters.iter().map(String::as_str));
    warn_of_remaining(run, ids.into_iter());
    response.effects = request.dry_run.then(|| run.effects());
    Ok(Rehearsed { writes, response })
}

fn dropped_restrictions(plan: &SilencePlan) -> Option<Warning> {
    let old = plan.previous.first()?;
    let old_choice = ClusterChoice {
        ids: old.ids().to_vec(),
        labels: old.selector().unwrap_or_default().to_owned(),
    };
    let new_choice = ClusterChoice { ids: Vec::new(), labels: plan.selector()?.to_owned() };
    no_longer_limited("silence", &old.name, &dropped_choices(&old_choice, &new_choice))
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
fn rehearse_changes(run: &mut DryRun<'_>, changes: &[Change]) -> Result<Vec<Write>, Status> {
    let mut commands: Vec<ChangeSilences> = Vec::new();
    let mut bytes = 0;
    for Change { old, new } in changes {
        let [old, new] = [old, new].map(|it| it.as_ref().map(Silence::record));
        let change = SilenceChange { old, new };
        bytes += change.encoded_len();
        match commands.last_mut() {
            Some(last) if bytes <= COMMAND_BYTES => last.changes.push(change),
            Some(_) | None => {
                bytes = change.encoded_len();
                commands.push(ChangeSilences { changes: vec![change] });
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
            .map(|it| remaining_warning(id, &it, state.time()))
            .map(|text| about(WarningKind::OtherSilence, "cluster", id, text))
    });

    run.warnings.extend(warnings.by_ref().take(REMAINING_MAX));
    if warnings.next().is_some() {
        let text = "further silences remain. To see them, run: muster silence list";
        run.warnings.push(about_request(WarningKind::OtherSilence, text));
    }
}
