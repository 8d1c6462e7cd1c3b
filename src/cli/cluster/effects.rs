//! The effects that a dry run has returned, for people and for scripts.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{Effects, PlanRequest, PlanResponse, PlanStep};
use muster_text::escape::escape_line;
pub(crate) use muster_views::effects::are_same;
use serde::Serialize;
use tonic::Status;

use crate::client::connect::Server;
use crate::output;

/// The dry run of one request.
pub(crate) async fn plan(server: &Server, step: Step) -> Result<PlanResponse, Status> {
    let request =
        PlanRequest { steps: vec![PlanStep { request: Some(step) }], ..PlanRequest::default() };
    Box::pin(server.call(server.management().plan(request))).await
}

pub(crate) fn text(effects: &Effects) -> String {
    output::lines(
        muster_views::effects::lines(effects).iter().map(|line| format!("* {}", escape_line(line))),
    )
}

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum EffectJson<'a> {
    Known(KnownEffectJson<'a>),
    Incomplete { kind: &'static str },
}

#[derive(Serialize)]
pub(crate) struct KnownEffectJson<'a> {
    kind: String,
    name: &'a str,
    principals: &'a [String],
    roles: &'a [String],
    project: &'a str,
    severity: &'a str,
    clusters: u64,
    ids: &'a [String],
    unmanaged: u64,
}

pub(crate) fn json(effects: &Effects) -> Vec<EffectJson<'_>> {
    let items = effects.effects.iter().map(|effect| KnownEffectJson {
        kind: effect.kind().as_str_name().trim_start_matches("EFFECT_KIND_").to_ascii_lowercase(),
        name: &effect.name,
        principals: &effect.principals,
        roles: &effect.roles,
        project: &effect.project,
        severity: &effect.severity,
        clusters: effect.clusters,
        ids: &effect.ids,
        unmanaged: effect.unmanaged,
    });
    let incomplete = effects.incomplete.then_some(EffectJson::Incomplete { kind: "incomplete" });
    items.map(EffectJson::Known).chain(incomplete).collect()
}
