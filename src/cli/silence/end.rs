//! `muster silence end` and `muster silence delete`.

use std::collections::BTreeSet;

use clap::Args;
use muster_proto::v1::{EndSilenceRequest, MaintenanceWindow, SilenceResult};
use muster_views::silences::{by_author, shown_name};
use serde::Serialize;
use tonic::{Code, Status};

use super::plan::plan_of;
use super::{check_registered, fetch, scripts, unknown_silence};
use crate::client::connect::{Invocation, Server};
use crate::cluster::change::{ChangeOptions, Plan};
use crate::cluster::effects::EffectJson;
use crate::cluster::ids::split_ids;
use crate::cluster::{effects, fleet_failure};
use crate::output::{self, Exit, Failure};

#[derive(Debug, Args)]
pub(crate) struct End {
    #[command(flatten)]
    target: Target,
    /// Also delete the schedule, so that the silence does not start again.
    #[arg(long, conflicts_with = "cluster")]
    delete: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Name of the silence, or the ID of a silenced cluster.
    #[arg(required_unless_present = "cluster")]
    name: Option<String>,
    /// End the named silence only for these clusters, and succeed if it is already over. Without a
    /// name, end all your silences that were started at once for them and have an end. If a cluster
    /// has none of yours, somebody else's maintenance ends, after a question at a terminal.
    #[arg(long, value_name = "ID")]
    cluster: Vec<String>,
    #[command(flatten)]
    options: ChangeOptions,
}

impl End {
    /// `muster silence delete` is the same command with `--delete`.
    pub(super) fn with_schedule(target: Target) -> End {
        End { target, delete: true }
    }

    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let Target { name, mut cluster, options } = self.target;
        let server = options.remote.connect_for_plan(invocation).await?;
        split_ids(&server, &mut cluster).await;
        match name.as_deref() {
            None => check_registered(&server, &cluster).await?,
            // An unset variable of a script must not end the silence of a colleague.
            Some("") if !cluster.is_empty() => {
                return Err(Failure::new("the name of the silence is empty").exit(Exit::Usage));
            }
            Some(_) => {}
        }

        let request = EndSilenceRequest {
            name: name.unwrap_or_default(),
            clusters: cluster,
            delete_schedule: self.delete,
            ..EndSilenceRequest::default()
        };
        if request.clusters.is_empty() {
            end_by_name(&server, request, &options).await
        } else {
            end_for_clusters(&server, request, &options).await
        }
    }
}

#[derive(Serialize)]
struct EndedJson<'a> {
    name: &'a str,
    clusters: u64,
    ids: &'a [String],
    dry_run: bool,
    recurs: bool,
    effects: Vec<EffectJson<'a>>,
}

async fn end_by_name(
    server: &Server,
    request: EndSilenceRequest,
    options: &ChangeOptions,
) -> Result<(), Failure> {
    let mut result = dry_run(server, &request).await?;
    let plan = plan_of(&result);
    let caller = fetch(server, &request.name).await?.caller;
    let authors: BTreeSet<_> = result.previous.iter().map(|it| it.author.as_str()).collect();
    for author in authors.into_iter().filter(|it| !it.is_empty() && *it != caller) {
        output::write_stderr_line(&format!(
            "note: you have no such silence, so this concerns that of {author}"
        ));
    }
    if !options.dry_run {
        output::write_stderr(&effects::text(&plan.effects));
        result = send(server, request).await?;
    }

    let recurs = !result.current.is_empty();
    let texts: BTreeSet<_> =
        result.previous.iter().map(|it| ended_text(it, recurs, options)).collect();
    let ended = result.previous.first().cloned().unwrap_or_default();
    options.remote.output.print(
        || texts.into_iter().chain([options.effects_of_dry_run(&plan)]).collect(),
        || EndedJson {
            name: shown_name(&ended),
            clusters: plan.clusters,
            ids: &plan.ids,
            dry_run: options.dry_run,
            recurs,
            effects: effects::json(&plan.effects),
        },
    )
}

fn ended_text(ended: &MaintenanceWindow, recurs: bool, options: &ChangeOptions) -> String {
    let (done, planned, detail) = if recurs {
        ("ended", "would end", " until its next start; --delete removes it permanently")
    } else if !ended.schedule.is_empty() {
        ("deleted", "would delete", " with its schedule")
    } else if ended.waiting {
        ("cancelled", "would cancel", " before its start")
    } else if ended.end.is_none() {
        ("ended", "would end", ", which had no end")
    } else {
        ("ended", "would end", "")
    };
    let verb = if options.dry_run { planned } else { done };
    format!("{verb} the silence {}{detail}\n", shown_name(ended))
}

async fn end_for_clusters(
    server: &Server,
    request: EndSilenceRequest,
    options: &ChangeOptions,
) -> Result<(), Failure> {
    let preview = dry_run(server, &request).await?;
    let plan = plan_of(&preview);
    if plan.clusters == 0 {
        if request.name.is_empty() {
            scripts::check_nothing_planned(server, &request.clusters).await?;
        }
        output::write_stderr_line("note: no silence was ended");
    }
    if options.dry_run {
        name_ended("would end", &preview);
        return options.print("would change", &plan);
    }

    let caller = fetch(server, "").await?.caller;
    if let Some(other) =
        preview.previous.iter().find(|it| !it.author.is_empty() && it.author != caller)
    {
        let ids = other.clusters.join(", ");
        let name = shown_name(other);
        let author = by_author(&other.author);
        options.ask_or_warn(&format!(
            "you have no such silence of {ids}, so this ends the silence {name:?}{author}"
        ))?;
    }

    let action = format!("end a silence of {}", plan.text());
    let current = async { Ok((plan_of(&dry_run(server, &request).await?), ())) };
    let (plan, ()) = options.confirm(&action, plan, (), current).await?;
    let done = send(server, request).await?;
    name_ended("ended", &done);
    options.print("changed", &Plan { effects: plan.effects, ..plan_of(&done) })
}

fn name_ended(verb: &str, result: &SilenceResult) {
    let ended = result.previous.iter().map(|it| (shown_name(it), by_author(&it.author)));
    for (name, author) in ended.collect::<BTreeSet<_>>() {
        output::write_stderr_line(&format!("{verb} the silence {name:?}{author}"));
    }
}

async fn call(server: &Server, request: &EndSilenceRequest) -> Result<SilenceResult, Status> {
    server.call(server.fleet().end_silence(request.clone())).await
}

async fn dry_run(server: &Server, request: &EndSilenceRequest) -> Result<SilenceResult, Failure> {
    send(server, EndSilenceRequest { dry_run: true, ..request.clone() }).await
}

async fn send(server: &Server, request: EndSilenceRequest) -> Result<SilenceResult, Failure> {
    let status = match call(server, &request).await {
        Ok(result) => return Ok(result),
        Err(status) => status,
    };
    let failure = fleet_failure(server, "cannot end a silence at", &status);
    if status.code() == Code::NotFound && request.clusters.is_empty() {
        // The name may be that of a cluster, which a selector or a schedule covers.
        let by_id = EndSilenceRequest {
            clusters: vec![request.name.clone()],
            dry_run: true,
            ..<_>::default()
        };
        let remaining = plan_of(&call(server, &by_id).await.unwrap_or_default()).effects.warnings;
        Err(remaining
            .into_iter()
            .fold(unknown_silence(server, &request.name).await, Failure::cause))
    } else if status.message().contains("only for all its clusters") {
        Err(failure.hint("to end it for all of them, omit --cluster"))
    } else if status.code() == Code::InvalidArgument && request.clusters.is_empty() {
        Err(failure.hint("to skip one occurrence, repeat this command after its start; to delete the schedule, add --delete"))
    } else {
        Err(failure)
    }
}
