//! Changes of access policies. Each one shows its plan before it is confirmed.

use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    AccessPolicy, ConfirmPoliciesRequest, ListPoliciesRequest, PolicyPlan, RemovePolicyRequest,
    SetPolicyRequest,
};
use muster_state::rpcs;
use prost::Message;
use tonic::Status;

use super::Style;
use super::policies::{EDIT_PATH, PATH, find, policy_facts, policy_url};
use super::policy_form::{
    back, command, default_name, entered, entered_fields, entered_request, form,
};
use super::{Confirmation, Link, Page, api, facts, total};
use crate::console::Outcome;
use crate::console::command::{Command, muster};
use crate::console::form::Form;
use crate::console::inputs::clusters::emptied_choice;
use crate::console::inputs::times::shown_zone;
use crate::console::plan::Plan;
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Tone, count, or_dash};

/// Creates a policy, or changes the one in the parameter `policy`. Sending the form shows the plan,
/// which sends the fields again with `confirmed`.
pub(in crate::console) async fn edit(context: &RequestContext) -> Outcome {
    if !context.is_post() {
        let (policy, version) = shown(context).await?;
        return form(context, &policy, &version)
            .await
            .run("Show the plan", async { Ok(String::new()) })
            .await;
    }

    let objection = emptied_choice(context).await;
    let form = form(context, &entered(context), context.get("version"))
        .await
        .objection(objection)
        .with_fresh_url(url(EDIT_PATH, &[("policy", context.get("policy"))]));
    if form.open_objection().is_some() {
        return form.run("Show the plan", async { Ok(String::new()) }).await;
    }
    let plan = match rehearse(context).await {
        Ok(plan) => plan,
        Err(status) => return form.run("Show the plan", async { Err(status) }).await,
    };
    if effects(&plan).is_confirmed(context) {
        let name = present(plan.current)?.name;
        return form.run_then("Show the plan", &policy_url(&name), save(context)).await;
    }
    show_plan(context, &plan)
}

fn show_plan(context: &RequestContext, plan: &PolicyPlan) -> Outcome {
    let policy = present(plan.current.clone())?;
    let verb = if plan.previous.is_some() { "Change" } else { "Create" };
    let title = format!("{verb} the policy {}", policy.name);
    let mut page = plan_page(context, &title, command(&policy), plan);

    if let Some(end) = policy.end {
        let end = shown_zone(context).describe(end.seconds);
        page.banner(Tone::Info, format!("The roles are removed on {end}."));
    }

    let fields = entered_fields(context);
    let mut query: Vec<_> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
    query.push(("policy", context.get("policy")));
    let links = vec![
        Link { text: "Edit again", url: url(EDIT_PATH, &query) },
        Link { text: "Cancel", url: back(context) },
    ];
    page.confirmation = Some(Confirmation {
        fields,
        plan: effects(plan),
        button: "Save the policy",
        style: Style::Primary,
        links,
    });
    Ok(context.show(&page))
}

/// The stored policy with its version, unless the address has the fields.
async fn shown(context: &RequestContext) -> Result<(AccessPolicy, String), Status> {
    let name = context.get("policy");
    if name.is_empty() || !context.get("name").is_empty() {
        return Ok((entered(context), context.get("version").to_owned()));
    }
    let stored = find(context, name).await?;
    Ok((present(stored.policy)?, stored.version))
}

/// The entered policy, with a default name if it has none.
async fn named_request(context: &RequestContext) -> Result<SetPolicyRequest, Status> {
    let mut request = entered_request(context)?;
    if let Some(policy) = &mut request.policy
        && policy.name.is_empty()
    {
        let all = ListPoliciesRequest { name: String::new(), definitions_only: true };
        let stored = api(context).list_policies(all).await?.into_inner().policies;
        let names: Vec<_> = stored.into_iter().filter_map(|it| Some(it.policy?.name)).collect();
        policy.name = default_name(policy, |name| names.iter().any(|taken| taken == name));
    }
    Ok(request)
}

async fn rehearse(context: &RequestContext) -> Result<PolicyPlan, Status> {
    let request = SetPolicyRequest { dry_run: true, ..named_request(context).await? };
    let plan = api(context).set_policy(request).await?.into_inner();

    let is_creation = context.get("policy").is_empty();
    if is_creation && plan.previous.is_some() {
        return Err(Status::already_exists(
            "a policy with this name exists: edit it, or choose another name",
        ));
    }
    Ok(plan)
}

async fn save(context: &RequestContext) -> Result<String, Status> {
    let request = named_request(context).await?;
    let is_changed = api(context).set_policy(request).await?.into_inner().changed;
    Ok(if is_changed { "The policy is saved." } else { "Nothing was changed." }.to_owned())
}

pub(in crate::console) async fn remove(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    let request = RemovePolicyRequest { name: name.to_owned(), dry_run: false, keep_newer: false };
    let rehearsal = RemovePolicyRequest { dry_run: true, ..request.clone() };
    let plan = api(context).remove_policy(rehearsal).await?.into_inner();
    if effects(&plan).is_confirmed(context) {
        api(context).remove_policy(request).await?;
        return Ok(context.done(PATH, &format!("The policy {name} is removed.")));
    }

    let command = muster("policy delete").argument(name);
    let mut page = plan_page(context, &format!("Remove the policy {name}"), command, &plan);
    page.confirmation = Some(Confirmation {
        fields: Vec::new(),
        plan: effects(&plan),
        button: "Remove the policy",
        style: Style::Danger,
        links: vec![Link { text: "Cancel", url: policy_url(name) }],
    });
    Ok(context.show(&page))
}

/// The result includes the stored policy, so a change by another user needs a new confirmation.
fn effects(plan: &PolicyPlan) -> Plan {
    let stored = plan.previous.as_ref().map_or_default(Message::encode_to_vec);
    Plan::of(plan.effects.as_ref(), &stored)
}

fn plan_page<'a>(
    context: &'a RequestContext,
    title: &str,
    command: Command,
    plan: &PolicyPlan,
) -> Page<'a> {
    let mut page = Page::new(context.frame(title, command).without_updates());
    if !context.get("confirmed").is_empty() {
        let text = "The policy or its clusters have changed meanwhile. Check this new plan.";
        page.banner(Tone::Warn, text.to_owned());
    }

    let previous = plan.previous.as_ref().map(policy_facts);
    let current = plan.current.as_ref().map(policy_facts);
    page.facts = match (previous, current) {
        (Some(previous), Some(current)) => {
            facts(previous.into_iter().zip(current).map(|((name, old), (_, new))| {
                let change = format!("{} → {}", or_dash(&old), or_dash(&new));
                (name, if old == new { new } else { change })
            }))
        }
        (previous, current) => facts(previous.or(current).into_iter().flatten()),
    };
    page
}

pub(in crate::console) async fn confirm(context: &RequestContext) -> Outcome {
    let found = api(context).list_policies(ListPoliciesRequest::default()).await?.into_inner();
    let clusters = count(total(found.newer_state.as_ref()), "cluster");
    let mut form = Form::new(context, "Confirm the policies", muster("restore confirm"), PATH);
    if context.may(rpcs::MANAGEMENT_CONFIRM_POLICIES) {
        form = form.planned(Ok(Step::ConfirmPolicies(ConfirmPoliciesRequest {})));
    }
    form.effect(format!(
        "In {clusters}, agents discard the policies set after the backup and apply the restored \
         ones. That can revoke roles, and bring back roles that were removed."
    ))
    .destructive()
    .run("Confirm the policies", async {
        let confirmed = api(context).confirm_policies(ConfirmPoliciesRequest {}).await;
        confirmed.map(|_| "The policies are confirmed.".to_owned())
    })
    .await
}
