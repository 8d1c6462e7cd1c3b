//! Changes of access policies. Each one shows its plan before it is confirmed.

use muster_base::calendar::{Direction, TimeContext, TimeInput, Zone};
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    AccessPolicy, ConfirmPoliciesRequest, ListPoliciesRequest, PolicyPlan, RemovePolicyRequest,
    SetPolicyRequest,
};
use muster_views::fleet::rfc3339;
use muster_views::management::{old_agents_text, policy_fields};
use prost::Message;
use prost_types::Timestamp;
use tonic::Status;

use super::policies::{EDIT_PATH, PATH, find, policy_url};
use super::{Confirmation, Link, Page, api, facts, total};
use crate::console::Outcome;
use crate::console::command::{Command, muster};
use crate::console::form::{Field, Form};
use crate::console::plan::Plan;
use crate::console::problem::present;
use crate::console::text::{Tone, count, or_dash};
use crate::console::visit::{Visit, url};

/// The fields of the form, which the plan sends again.
const FIELDS: [&str; 9] = [
    "name",
    "scope",
    "selector",
    "principals",
    "roles",
    "project",
    "by_hand",
    "end",
    "description",
];
const BY_HAND: [(&str, &str); 2] =
    [("stay", "They stay when the policy ends"), ("take-over", "The policy takes them over")];
const SCOPES: [(&str, &str); 2] =
    [("selector", "Those that match the selector"), ("all", "All clusters")];

/// Creates a policy, or changes the one in the parameter `policy`. Sending the form shows the plan,
/// which sends the fields again with `confirmed`.
pub(in crate::console) async fn edit(visit: &Visit) -> Outcome {
    if !visit.is_post() {
        return form(visit, &shown(visit).await?).run("Show the plan", save(visit)).await;
    }

    let form = form(visit, &entered(visit));
    let plan = match rehearse(visit).await {
        Ok(plan) => plan,
        Err(status) => return form.run("Show the plan", async { Err(status) }).await,
    };
    if effects(&plan).is_confirmed(visit) {
        let next = policy_url(visit.get("name").trim());
        return form.run_then("Show the plan", &next, save(visit)).await;
    }
    show_plan(visit, &plan)
}

fn show_plan(visit: &Visit, plan: &PolicyPlan) -> Outcome {
    let policy = present(plan.current.clone())?;
    let verb = if plan.previous.is_some() { "Change" } else { "Create" };
    let title = format!("{verb} the policy {}", policy.name);
    let mut page = plan_page(visit, &title, command(&policy), plan);

    let fields: Vec<_> =
        FIELDS.into_iter().map(|name| (name, visit.get(name).to_owned())).collect();
    let mut query: Vec<_> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
    query.push(("policy", visit.get("policy")));
    let links = vec![
        Link { text: "Edit again", url: url(EDIT_PATH, &query) },
        Link { text: "Cancel", url: back(visit) },
    ];
    page.confirmation = Some(Confirmation {
        fields,
        plan: effects(plan),
        button: "Save the policy",
        class: "primary",
        links,
    });
    Ok(visit.show(&page))
}

fn back(visit: &Visit) -> String {
    if visit.get("policy").is_empty() { PATH.to_owned() } else { policy_url(visit.get("policy")) }
}

/// The stored policy, unless the address has the fields.
async fn shown(visit: &Visit) -> Result<AccessPolicy, Status> {
    let name = visit.get("policy");
    if name.is_empty() || !visit.get("name").is_empty() {
        return Ok(entered(visit));
    }
    present(find(visit, name).await?.policy)
}

fn entered(visit: &Visit) -> AccessPolicy {
    let text = |name| visit.get(name).trim().to_owned();
    let list = |name, separators: &[char]| {
        let items = visit.get(name).split(separators).map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    AccessPolicy {
        name: text("name"),
        selector: text("selector"),
        // The names of groups may contain commas and spaces.
        principals: list("principals", &['\n']),
        roles: list("roles", &[',', ' ']),
        project: text("project"),
        description: text("description"),
        take_over: text("by_hand") == "take-over",
        end: entered_end(visit).unwrap_or_default(),
    }
}

fn entered_end(visit: &Visit) -> Result<Option<Timestamp>, Status> {
    let text = visit.get("end").trim();
    if text.is_empty() {
        return Ok(None);
    }

    let now = visit.server.now().to_proto().unwrap_or_default();
    let utc = Zone::default();
    let context =
        TimeContext { now, direction: Direction::Future, local_zone: utc, date_zone: utc };
    let seconds = text.parse::<TimeInput>().map_or(now, |input| input.end(context)).seconds;
    if seconds <= now.seconds {
        return Err(Status::invalid_argument(
            "the end must be a duration such as 4h, or a future time such as 2030-01-31T18:00:00Z",
        ));
    }
    Ok(Some(Timestamp { seconds, nanos: 0 }))
}

fn is_for_all(policy: &AccessPolicy) -> bool {
    !policy.name.is_empty() && policy.selector.is_empty()
}

fn form<'a>(visit: &'a Visit, policy: &AccessPolicy) -> Form<'a> {
    let (title, name) = match visit.get("policy") {
        "" => {
            let name = Field::new("name", "Name", &policy.name).hint("Such as data-readers.");
            ("Create a policy".to_owned(), name.required())
        }
        stored => (format!("Edit the policy {stored}"), Field::hidden("name", stored)),
    };
    let scope = if is_for_all(policy) { "all" } else { "selector" };
    let by_hand = if policy.take_over { "take-over" } else { "stay" };
    let principals = Field::new("principals", "Principals", &policy.principals.join("\n"))
        .hint("One in each line: user:EMAIL, group:NAME, robot:NAME or allClusterUsers.");
    let roles = Field::new("roles", "Roles", &policy.roles.join(", "))
        .hint("Roles of Pachyderm, such as repoReader, projectViewer.");
    let project = Field::new("project", "Project", &policy.project)
        .hint("Leave it empty to bind the roles on the whole cluster.");
    let typed_end = visit.get("end");
    let end = if typed_end.is_empty() { rfc3339(policy.end) } else { typed_end.to_owned() };
    let end = Field::new("end", "End", &end)
        .hint("Such as 4h or 2030-01-31T18:00:00Z. Leave it empty for a policy without an end.");

    Form::new(visit, &title, command(policy), &back(visit))
        .effect(
            "Agents bind the roles in the selected clusters and keep them in force. The next page \
             shows the affected clusters before anything changes.",
        )
        .field(name)
        .field(Field::new("scope", "Clusters", scope).options(&SCOPES))
        .field(
            Field::new("selector", "Selector", &policy.selector)
                .hint("Such as region=eu,team=data."),
        )
        .field(principals.multiline().required())
        .field(roles.required())
        .field(project)
        .field(end)
        .field(
            Field::new("by_hand", "Equal roles that were given by hand", by_hand).options(&BY_HAND),
        )
        .field(
            Field::new("description", "Description", &policy.description)
                .hint("For other administrators; optional."),
        )
}

fn command(policy: &AccessPolicy) -> Command {
    if policy.name.is_empty() {
        return muster(
            "fleet policy set --selector SELECTOR --principal PRINCIPAL --role ROLE NAME",
        );
    }
    let start = if is_for_all(policy) { "fleet policy set --all" } else { "fleet policy set" };
    let take_over = if policy.take_over { " --take-over" } else { "" };
    let start = muster(&format!("{start}{take_over}")).flag("--selector", &policy.selector);
    let command =
        policy.principals.iter().fold(start, |line, principal| line.flag("--principal", principal));
    command
        .flag("--role", &policy.roles.join(","))
        .flag("--project", &policy.project)
        .flag("--until", &rfc3339(policy.end))
        .flag("--description", &policy.description)
        .argument(&policy.name)
}

fn entered_request(visit: &Visit) -> Result<SetPolicyRequest, Status> {
    let policy = AccessPolicy { end: entered_end(visit)?, ..entered(visit) };
    let is_empty = policy.selector.split(',').all(|term| term.trim().is_empty());
    if is_empty != (visit.get("scope") == "all") {
        return Err(Status::invalid_argument("either enter a selector, or choose all clusters"));
    }
    Ok(SetPolicyRequest { policy: Some(policy), dry_run: false, keep_newer: false })
}

async fn rehearse(visit: &Visit) -> Result<PolicyPlan, Status> {
    let request = SetPolicyRequest { dry_run: true, ..entered_request(visit)? };
    let plan = api(visit).set_policy(request).await?.into_inner();

    let is_creation = visit.get("policy").is_empty();
    if is_creation && plan.previous.is_some() {
        return Err(Status::already_exists(
            "a policy with this name exists: edit it, or choose another name",
        ));
    }
    Ok(plan)
}

async fn save(visit: &Visit) -> Result<String, Status> {
    let request = entered_request(visit)?;
    let is_changed = api(visit).set_policy(request).await?.into_inner().changed;
    Ok(if is_changed { "The policy is saved." } else { "Nothing was changed." }.to_owned())
}

pub(in crate::console) async fn remove(visit: &Visit) -> Outcome {
    let name = visit.get("name");
    let request = RemovePolicyRequest { name: name.to_owned(), dry_run: false, keep_newer: false };
    let rehearsal = RemovePolicyRequest { dry_run: true, ..request.clone() };
    let plan = api(visit).remove_policy(rehearsal).await?.into_inner();
    if effects(&plan).is_confirmed(visit) {
        api(visit).remove_policy(request).await?;
        return Ok(visit.done(PATH, &format!("The policy {name} is removed.")));
    }

    let command = muster("policy delete").argument(name);
    let mut page = plan_page(visit, &format!("Remove the policy {name}"), command, &plan);
    page.confirmation = Some(Confirmation {
        fields: Vec::new(),
        plan: effects(&plan),
        button: "Remove the policy",
        class: "danger",
        links: vec![Link { text: "Cancel", url: policy_url(name) }],
    });
    Ok(visit.show(&page))
}

/// The result includes the stored policy, so a change by another user needs a new confirmation.
fn effects(plan: &PolicyPlan) -> Plan {
    let stored = plan.previous.as_ref().map(Message::encode_to_vec).unwrap_or_default();
    Plan::of(plan.effects.as_ref(), &stored)
}

fn plan_page<'a>(visit: &'a Visit, title: &str, command: Command, plan: &PolicyPlan) -> Page<'a> {
    let mut page = Page::new(visit.frame(title, command).without_updates());
    if !visit.get("confirmed").is_empty() {
        let text = "The policy or its clusters have changed meanwhile. Check this new plan.";
        page.banner(Tone::Warn, text.to_owned());
    }

    if let Some(text) = old_agents_text(plan) {
        page.banner(Tone::Warn, format!("Note that {text}."));
    }

    let previous = plan.previous.as_ref().map(policy_fields);
    let current = plan.current.as_ref().map(policy_fields);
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

pub(in crate::console) async fn confirm(visit: &Visit) -> Outcome {
    let found = api(visit).list_policies(ListPoliciesRequest::default()).await?.into_inner();
    let clusters = count(total(found.newer_state.as_ref()), "cluster");
    let mut form = Form::new(visit, "Confirm the policies", muster("policy confirm"), PATH);
    if visit.may("/muster.v1.Management/ConfirmPolicies") {
        form = form.planned(Ok(Step::ConfirmPolicies(ConfirmPoliciesRequest {})));
    }
    form.effect(format!(
        "In {clusters}, agents give up the policies from after the backup and apply the \
             restored ones. That can end roles, and bring back roles that were removed."
    ))
    .destructive()
    .run("Confirm the policies", async {
        let confirmed = api(visit).confirm_policies(ConfirmPoliciesRequest {}).await;
        confirmed.map(|_| "The policies are confirmed.".to_owned())
    })
    .await
}
