//! `muster silence end` and `muster silence delete`.

use std::collections::BTreeSet;

use clap::Args;
use muster_proto::v1::{DescribeRequest, EndSilenceRequest, MaintenanceWindow, SilenceResult};
use muster_state::auth::user_name::UserName;
use muster_views::silences::{by_author, shown_name};
use serde::Serialize;
use tonic::{Code, Status};

use super::plan::plan_of;
use super::unknown_silence;
use crate::client::connect::{Invocation, Server};
use crate::cluster::change::{ChangeOptions, Plan};
use crate::cluster::effects::EffectJson;
use crate::cluster::ids::split_ids;
use crate::cluster::{effects, fleet_failure};
use crate::output::{self, Exit, Failure};

#[derive(Debug, Args)]
pub(crate) struct End {
    /// Name of the silence.
    name: String,
    /// End the silence only for these clusters, and succeed if it is already over.
    #[arg(long, value_name = "ID")]
    cluster: Vec<String>,
    /// End the silence of this colleague, as `muster silence list` names them, instead of your own.
    #[arg(long, value_name = "PRINCIPAL")]
    author: Option<String>,
    #[command(flatten)]
    options: ChangeOptions,
}

/// An address alone means a user.
fn principal(author: String) -> String {
    if author.contains('@') && !author.contains(':') {
        return UserName::of_address(&author).into_principal();
    }
    author
}

impl End {
    pub(super) async fn end(self, invocation: &Invocation) -> Result<(), Failure> {
        self.run(invocation, EndSilenceRequest::default()).await
    }

    pub(super) async fn delete(self, invocation: &Invocation) -> Result<(), Failure> {
        self.run(
            invocation,
            EndSilenceRequest { delete_schedule: true, ..EndSilenceRequest::default() },
        )
        .await
    }

    async fn run(self, invocation: &Invocation, request: EndSilenceRequest) -> Result<(), Failure> {
        let End { name, mut cluster, author, options } = self;
        if name.is_empty() {
            return Err(Failure::new("the name of the silence is empty").exit(Exit::Usage));
        }
        let server = options.remote.connect_for_plan(invocation).await?;
        split_ids(&server, &mut cluster).await;

        let request = EndSilenceRequest {
            name,
            clusters: cluster,
            author: author.map_or_default(principal),
            ..request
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
        (
            "ended",
            "would end",
            " until its next start; muster silence delete removes it permanently",
        )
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
        output::write_stderr_line("note: no silence was ended");
    }
    if options.dry_run {
        name_ended("would end", &preview);
        return options.print("would change", &plan);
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

/// The name of an unknown silence may be the ID of a cluster that has other silences.
async fn silences_of_namesake(server: &Server, request: &EndSilenceRequest) -> Vec<String> {
    let id = request.name.clone();
    let cluster = DescribeRequest { id: id.clone() };
    if server.call(server.fleet().describe(cluster)).await.is_err() {
        return Vec::new();
    }

    let by_id = EndSilenceRequest { clusters: vec![id], dry_run: true, ..request.clone() };
    plan_of(&call(server, &by_id).await.unwrap_or_default()).effects.warnings
}

async fn send(server: &Server, request: EndSilenceRequest) -> Result<SilenceResult, Failure> {
    let status = match call(server, &request).await {
        Ok(result) => return Ok(result),
        Err(status) => status,
    };
    let failure = fleet_failure(server, "cannot end a silence at", &status);
    if status.code() == Code::NotFound && request.clusters.is_empty() {
        let remaining = silences_of_namesake(server, &request).await;
        Err(remaining
            .into_iter()
            .fold(unknown_silence(server, &request.name).await, Failure::cause))
    } else if status.code() == Code::InvalidArgument && !request.clusters.is_empty() {
        Err(failure.hint("to end it for all of them, omit --cluster"))
    } else if status.code() == Code::InvalidArgument {
        Err(failure.hint("to skip one occurrence, repeat this command after its start; to delete the schedule, use muster silence delete"))
    } else {
        Err(failure)
    }
}
