//! `muster restore confirm`: shows what changes when the restored group becomes production, and confirms
//! its policies and the restore.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    AccessPolicy, ConfirmPoliciesRequest, ConfirmRestoreRequest, Effects, ListPoliciesRequest,
    ListPoliciesResponse, RestoreStatus,
};
use muster_text::escape::escape_line;
use serde::Serialize;
use tonic::Code;

use super::fetch_status;
use crate::arguments::confirm::ConfirmOptions;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, request_failure};
use crate::cluster::effects::{self, EffectJson};
use crate::cluster::sample::{self, SampleJson};
use crate::output::{self, Failure};
use crate::policy::format::confirmation_plan;

const FAILED: &str = "cannot confirm the restore of";

struct Plan {
    status: RestoreStatus,
    policies: ListPoliciesResponse,
    effects: Effects,
}

impl Plan {
    async fn fetch(server: &Server) -> Result<Plan, Failure> {
        let status = fetch_status(server).await?;
        let policies =
            server.call(server.management().list_policies(ListPoliciesRequest::default())).await;
        let policies = policies.map_err(|status| request_failure(server, FAILED, &status))?;
        let mut plan = Plan { status, policies, effects: Effects::default() };
        if plan.confirms_policies() {
            plan.effects = fetch_effects(server).await?;
        }
        Ok(plan)
    }

    /// Agents can also keep newer policies without a restore.
    fn confirms_policies(&self) -> bool {
        self.policies.unconfirmed || sample::total(self.policies.newer_state.as_ref()) > 0
    }

    fn tokens(&self) -> Vec<String> {
        let enrollment = self.status.suspended_enrollment_tokens.iter();
        let enrollment = enrollment.map(|id| format!("enrollment token {id}"));
        self.status.suspended_robots.iter().cloned().chain(enrollment).collect()
    }

    fn definitions(&self) -> Vec<Option<&AccessPolicy>> {
        self.policies.policies.iter().map(|status| status.policy.as_ref()).collect()
    }

    fn text(&self) -> String {
        let mut text = String::new();
        if self.confirms_policies() {
            text = confirmation_plan(&self.policies) + &effects::text(&self.effects);
        }
        let tokens = self.tokens();
        if !tokens.is_empty() {
            text.extend([
                "plan: these tokens work again: ",
                &escape_line(&tokens.join(", ")),
                "\n",
            ]);
        }
        text
    }

    fn changes_access(&self) -> bool {
        !self.tokens().is_empty()
            || !effects::text(&self.effects).is_empty()
            || sample::total(self.policies.newer_state.as_ref()) > 0
    }

    fn is_same(&self, other: &Plan) -> bool {
        self.definitions() == other.definitions()
            && self.tokens() == other.tokens()
            && effects::are_same(&self.effects, &other.effects)
    }
}

async fn fetch_effects(server: &Server) -> Result<Effects, Failure> {
    match effects::plan(server, Step::ConfirmPolicies(ConfirmPoliciesRequest {})).await {
        Ok(plan) => Ok(plan.effects.unwrap_or_default()),
        // A viewer may see the list with `--dry-run`.
        Err(status) if status.code() == Code::PermissionDenied => {
            output::write_stderr_line(
                "warning: you lack permission to confirm the policies, so no effects are shown",
            );
            Ok(Effects::default())
        }
        Err(status) => Err(request_failure(server, FAILED, &status)),
    }
}

#[derive(Serialize)]
struct ConfirmationJson<'a> {
    quarantined: bool,
    was: bool,
    newer_state: SampleJson,
    dry_run: bool,
    effects: Vec<EffectJson<'a>>,
}

pub(super) async fn run(options: &ConfirmOptions, invocation: &Invocation) -> Result<(), Failure> {
    let server = options.remote.connect_for_plan(invocation).await?;
    let plan = Box::pin(Plan::fetch(&server)).await?;
    let shown = plan.text();
    options.show_plan(&shown)?;

    if !options.dry_run {
        if plan.changes_access() {
            let question = "This group becomes production, with the restored policies and tokens";
            let current = Box::pin(Plan::fetch(&server));
            options.confirm(question, &shown, current, |current| plan.is_same(current)).await?;
        }
        if plan.confirms_policies() {
            let confirmed =
                server.call(server.management().confirm_policies(ConfirmPoliciesRequest {})).await;
            confirmed.map_err(|status| request_failure(&server, FAILED, &status))?;
        }
        let confirmed = server.call(server.restore().confirm(ConfirmRestoreRequest {})).await;
        confirmed.map_err(|status| request_failure(&server, FAILED, &status))?;
    }

    let was = plan.status.quarantined;
    output::data(&match options.remote.output {
        Format::Json => output::json_text(ConfirmationJson {
            quarantined: was && options.dry_run,
            was,
            newer_state: sample::json(plan.policies.newer_state.as_ref()),
            dry_run: options.dry_run,
            effects: effects::json(&plan.effects),
        }),
        Format::Table if !was && !plan.confirms_policies() => "nothing to confirm\n".to_owned(),
        Format::Table if options.dry_run => String::new(),
        Format::Table if !was => "confirmed: all agents follow Muster's policies\n".to_owned(),
        Format::Table => "confirmed: this group is production\n".to_owned(),
    })
}
