//! The effects that a dry run has returned, for people and for scripts.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{Effects, PlanRequest, PlanResponse, PlanStep};
use muster_text::escape::escape_line;
pub(crate) use muster_views::effects::are_same;
use serde::Serialize;
use tonic::{Code, Status};

use crate::arguments::confirm;
use crate::client::connect::Server;
use crate::client::failures::failure_without_code;
use crate::output::{self, Failure};

/// The dry run of one request.
pub(crate) async fn plan(server: &Server, step: Step) -> Result<PlanResponse, Status> {
    let request =
        PlanRequest { steps: vec![PlanStep { request: Some(step) }], ..PlanRequest::default() };
    Box::pin(server.call(server.management().plan(request))).await
}

/// The flag with which a script accepts an effect that locks people out.
#[derive(Clone, Copy)]
pub(crate) struct Consent {
    flag: &'static str,
    is_given: bool,
}

impl Consent {
    pub(crate) fn yes(is_given: bool) -> Consent {
        Consent { flag: "--yes", is_given }
    }

    pub(crate) fn force(is_given: bool) -> Consent {
        Consent { flag: "--force", is_given }
    }

    /// Prints the warnings. About a danger, it asks a person at a terminal, unless the flag is given.
    pub(crate) fn require_for(self, effects: &Effects) -> Result<(), Failure> {
        for warning in &effects.warnings {
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        let dangers = muster_views::effects::danger_lines(effects).join(". ");
        if dangers.is_empty() {
            return Ok(());
        }
        if !self.is_given {
            return confirm::require_yes(&dangers, self.flag);
        }
        output::write_stderr_line(&format!("warning: {dangers}"));
        Ok(())
    }
}

/// Asks if the step would lock people out. pachd makes no plans, and the change itself reports any other error.
pub(crate) async fn require_consent(
    server: &Server,
    step: Step,
    consent: Consent,
) -> Result<(), Failure> {
    match plan(server, step).await {
        Ok(plan) => consent.require_for(&plan.effects.unwrap_or_default()),
        Err(status) if [Code::Unavailable, Code::DeadlineExceeded].contains(&status.code()) => {
            Err(failure_without_code(&status))
        }
        Err(_) => Ok(()),
    }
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
