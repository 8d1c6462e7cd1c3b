//! The form of a policy, and the policy that was entered in it.

use muster_base::calendar::TimeInput;
use muster_proto::v1::{AccessPolicy, SetPolicyRequest};
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_views::fleet::rfc3339;
use muster_views::users::principal_of;
use prost_types::Timestamp;
use tonic::Status;

use super::policies::{PATH, policy_url};
use crate::console::command::{Command, muster};
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::{KnownLabels, check_scope, entered_selector, scope_field};
use crate::console::inputs::principals::known_principals;
use crate::console::inputs::times::{entered_time, entered_zone, picker_value, zone_field};
use crate::console::request_context::RequestContext;

const ROLES: [(&str, &str); 14] = [
    ("repoReader", "Reads the data of all repos."),
    ("repoWriter", "Reads and writes data, and runs pipelines."),
    ("repoOwner", "Reads, writes, deletes and shares repos."),
    ("projectViewer", "Lists the repos of projects."),
    ("projectWriter", "Lists and creates repos."),
    ("projectOwner", "Deletes projects and shares them."),
    ("projectCreator", "Creates projects."),
    ("secretAdmin", "Manages the secrets of pipelines."),
    ("pachdLogReader", "Reads the logs of pachd."),
    ("lokiLogReader", "Reads the logs in Loki."),
    ("debugger", "Collects debug dumps."),
    ("licenseAdmin", "Manages the license."),
    ("robotUser", "Creates tokens for any robot."),
    ("clusterAdmin", "Can do everything."),
];
const DURATIONS: [(&str, &str); 6] = [
    ("", "Permanent, or until the time below"),
    ("1h", "1 hour"),
    ("4h", "4 hours"),
    ("1d", "1 day"),
    ("7d", "7 days"),
    ("30d", "30 days"),
];
const EXISTING_ROLES: [(&str, &str); 2] = [
    ("stay", "Keep it when the policy is deleted"),
    ("take-over", "Remove it together with the policy"),
];

pub(super) async fn form<'a>(context: &'a RequestContext, policy: &AccessPolicy) -> Form<'a> {
    let (title, name) = match context.get("policy") {
        "" => {
            let name = Field::new("name", "Name", &policy.name).hint("Such as data-readers.");
            ("Create a policy".to_owned(), name.required())
        }
        stored => (format!("Edit the policy {stored}"), Field::hidden("name", stored)),
    };
    let project = Field::new("project", "Project", &policy.project)
        .hint("Leave it empty to grant the roles in the whole cluster.");
    let existing = if policy.take_over { "take-over" } else { "stay" };
    let existing = Field::new("by_hand", "If a cluster already grants the same role", existing);
    let description = Field::new("description", "Description", &policy.description)
        .hint("For other administrators; optional.");

    Form::new(context, &title, command(policy), &back(context))
        .effect("The next page shows the affected clusters before anything changes.")
        .field(name)
        .fields(principal_fields(context, policy).await)
        .field(roles_field(policy))
        .field(scope_field(if is_for_all(policy) { "all" } else { "selector" }))
        .fields(KnownLabels::fetch(context).await.selector_fields(&policy.selector))
        .fields(end_fields(context, policy))
        .fields([project, existing.options(&EXISTING_ROLES), description])
}

async fn principal_fields(context: &RequestContext, policy: &AccessPolicy) -> [Field; 2] {
    let (single, list) = match policy.principals.as_slice() {
        [single] if context.get("policy").is_empty() => (single.as_str(), String::new()),
        all => ("", all.join("\n")),
    };
    let known = known_principals(context).await.into_iter().chain([ALL_CLUSTER_USERS.to_owned()]);
    [
        Field::new("principal", "Add a user or group", single)
            .hint("Choose a known user or group, or enter an e-mail address.")
            .suggest(known),
        Field::new("principals", "Other users, groups and robots", &list)
            .hint("One in each line: user:EMAIL, group:NAME, robot:NAME or allClusterUsers.")
            .multiline(),
    ]
}

fn roles_field(policy: &AccessPolicy) -> Field {
    let rare = policy.roles.iter().filter(|role| ROLES.iter().all(|(usual, _)| usual != role));
    let options: Vec<_> = ROLES.into_iter().chain(rare.map(|role| (role.as_str(), ""))).collect();
    Field::new("roles", "Roles", &policy.roles.join(",")).checkboxes(&options).required()
}

fn end_fields(context: &RequestContext, policy: &AccessPolicy) -> [Field; 3] {
    let zone = entered_zone(context).unwrap_or_default();
    [
        Field::new("duration", "Duration", "").options(&DURATIONS),
        Field::new("end", "End", &picker_value(policy.end, zone))
            .hint("Ignored if you have chosen a duration above.")
            .date_and_time(),
        zone_field(policy.end.map(|_| zone)),
    ]
}

pub(super) fn entered(context: &RequestContext) -> AccessPolicy {
    let text = |name| context.get(name).trim().to_owned();
    // The names of groups may contain commas and spaces.
    let principals =
        context.get("principals").lines().chain([context.get("principal")]).map(str::trim);
    let roles = context.checked("roles").join(" ").replace(',', " ");
    AccessPolicy {
        name: text("name"),
        selector: entered_selector(context),
        principals: principals.filter(|line| !line.is_empty()).map(principal_of).collect(),
        roles: roles.split_whitespace().map(str::to_owned).collect(),
        project: text("project"),
        description: text("description"),
        take_over: text("by_hand") == "take-over",
        end: entered_end(context).unwrap_or_default(),
    }
}

/// What was entered, with one value for each field, so that the plan can send it again.
pub(super) fn entered_fields(context: &RequestContext) -> Vec<(&'static str, String)> {
    let policy = entered(context);
    let mut fields = vec![
        ("selector", policy.selector),
        ("principals", policy.principals.join("\n")),
        // This overrides the user in the URL, who may have been replaced in the form.
        ("principal", String::new()),
        ("roles", policy.roles.join(",")),
    ];
    let plain = ["name", "scope", "project", "by_hand", "duration", "end", "zone", "description"];
    fields.extend(plain.map(|name| (name, context.get(name).to_owned())));
    fields
}

fn entered_end(context: &RequestContext) -> Result<Option<Timestamp>, Status> {
    let field = if context.get("duration").is_empty() { "end" } else { "duration" };
    entered_time(context, field, TimeInput::end)
}

pub(super) fn entered_request(context: &RequestContext) -> Result<SetPolicyRequest, Status> {
    let policy = AccessPolicy { end: entered_end(context)?, ..entered(context) };
    if policy.principals.is_empty() {
        return Err(Status::invalid_argument("add a user or a group"));
    }
    check_scope(context)?;
    Ok(SetPolicyRequest {
        policy: Some(policy),
        dry_run: false,
        keep_newer: false,
        if_version: String::new(),
    })
}

pub(super) fn back(context: &RequestContext) -> String {
    if context.get("policy").is_empty() {
        PATH.to_owned()
    } else {
        policy_url(context.get("policy"))
    }
}

fn is_for_all(policy: &AccessPolicy) -> bool {
    !policy.name.is_empty() && policy.selector.is_empty()
}

pub(super) fn command(policy: &AccessPolicy) -> Command {
    if policy.name.is_empty() {
        return muster("policy create --selector SELECTOR --principal PRINCIPAL --role ROLE NAME");
    }
    let start = if is_for_all(policy) { "policy create --all" } else { "policy create" };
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
