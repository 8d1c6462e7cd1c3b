//! The form of a policy, and the policy that was entered in it.

use muster_base::calendar::TimeInput;
use muster_proto::v1::{AccessPolicy, SetPolicyRequest};
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_state::selector::named_clusters::ClusterChoice;
use muster_text::shorten;
use muster_views::fleet::rfc3339;
use muster_views::users::principal_of;
use prost_types::Timestamp;
use tonic::Status;

use super::policies::{PATH, policy_url};
use crate::console::command::{Command, muster};
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::{
    KnownClusters, all_clusters_field, check_scope, entered_selector, is_for_all_clusters,
};
use crate::console::inputs::principals::{force_field, is_forced, known_principals};
use crate::console::inputs::times::{entered_time, picker_value, shown_zone, zone_field};
use crate::console::request_context::RequestContext;

const USUAL_ROLES: [(&str, &str); 4] = [
    ("repoReader", "Reads the data of all repos."),
    ("repoWriter", "Reads and writes data, and runs pipelines."),
    ("repoOwner", "Reads, writes, deletes and shares repos."),
    ("clusterAdmin", "Can do everything."),
];
const FURTHER_ROLES: [(&str, &str); 10] = [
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
];
const DURATIONS: [(&str, &str); 6] = [
    ("", "Permanently, or until the end under More options"),
    ("1h", "1 hour"),
    ("4h", "4 hours"),
    ("1d", "1 day"),
    ("7d", "7 days"),
    ("30d", "30 days"),
];
/// A default name leaves room for a number within the 63 characters of a name.
const DEFAULT_NAME_CHARS_MAX: usize = 56;
const EXISTING_ROLES: [(&str, &str); 2] = [
    ("stay", "Keep it when the policy is deleted"),
    ("take-over", "Remove it together with the policy"),
];

/// Asks who gets which role, where and for how long. Everything else is folded away.
pub(super) async fn form<'a>(
    context: &'a RequestContext,
    policy: &AccessPolicy,
    version: &str,
) -> Form<'a> {
    let (title, name) = match context.get("policy") {
        "" => {
            let name = Field::new("name", "Name of the policy", &policy.name)
                .hint("By default, it is made of the user and the role.");
            ("Grant a role".to_owned(), name)
        }
        stored => (format!("Edit the policy {stored}"), Field::hidden("name", stored)),
    };
    let [principal, principals] = principal_fields(context, policy).await;
    let [usual_roles, further_roles] = role_fields(policy);
    let clusters = KnownClusters::fetch(context).await.fields(&policy.selector);
    let is_unfolded = clusters.has_typed_terms || uses_further_fields(context, policy);
    let is_stored = !context.get("policy").is_empty() && context.get("name").is_empty();
    let is_for_all = if is_stored { is_for_all(policy) } else { is_for_all_clusters(context) };

    let mut further = vec![name, principals, further_roles, clusters.selector];
    further.extend(rare_fields(context, policy));
    Form::new(context, &title, command(policy), &back(context))
        .effect("The next page shows the affected clusters before anything changes.")
        .fields([Field::hidden("version", version), clusters.shown, principal, usual_roles])
        .fields([clusters.ids.label("Where"), clusters.labels, all_clusters_field(is_for_all)])
        .field(Field::new("duration", "For how long", context.get("duration")).options(&DURATIONS))
        .further_fields(further, is_unfolded)
}

fn uses_further_fields(context: &RequestContext, policy: &AccessPolicy) -> bool {
    let has_further_role = policy.roles.iter().any(|role| !is_among(&USUAL_ROLES, role));
    let texts = [
        context.get("policy"),
        context.get("end"),
        &policy.name,
        &policy.project,
        &policy.description,
    ];
    has_further_role
        || policy.take_over
        || policy.principals.len() > 1
        || texts.iter().any(|text| !text.is_empty())
}

async fn principal_fields(context: &RequestContext, policy: &AccessPolicy) -> [Field; 2] {
    let (single, list) = match policy.principals.as_slice() {
        [single] => (single.as_str(), String::new()),
        all => ("", all.join("\n")),
    };
    let known = known_principals(context).await.into_iter().chain([ALL_CLUSTER_USERS.to_owned()]);
    [
        Field::new("principal", "Who", single)
            .hint("Choose a known user or group, or enter an e-mail address.")
            .suggest(known),
        Field::new("principals", "Further users, groups and robots", &list)
            .hint("One in each line: user:EMAIL, group:NAME, robot:NAME or allClusterUsers.")
            .multiline(),
    ]
}

fn is_among(options: &[(&str, &str)], role: &str) -> bool {
    options.iter().any(|(name, _)| *name == role)
}

fn role_fields(policy: &AccessPolicy) -> [Field; 2] {
    let is_unlisted =
        |role: &&String| !is_among(&USUAL_ROLES, role) && !is_among(&FURTHER_ROLES, role);
    let unlisted = policy.roles.iter().filter(is_unlisted).map(|role| (role.as_str(), ""));
    let further: Vec<_> = FURTHER_ROLES.into_iter().chain(unlisted).collect();
    let checked = policy.roles.join(",");
    [
        Field::new("roles", "Which role", &checked).checkboxes(&USUAL_ROLES).required(),
        Field::new("roles", "Further roles", &checked).checkboxes(&further),
    ]
}

fn rare_fields(context: &RequestContext, policy: &AccessPolicy) -> [Field; 6] {
    let zone = shown_zone(context);
    let end = if context.get("duration").is_empty() { policy.end } else { None };
    let existing = if policy.take_over { "take-over" } else { "stay" };
    [
        Field::new("end", "End", &picker_value(end, zone))
            .hint("Ignored if you have chosen a duration above.")
            .date_and_time(),
        zone_field(zone),
        Field::new("project", "Project", &policy.project)
            .hint("Leave it empty to grant the roles in the whole cluster."),
        Field::new("by_hand", "If a cluster already grants the same role", existing)
            .options(&EXISTING_ROLES),
        Field::new("description", "Description", &policy.description)
            .hint("For other administrators; optional."),
        force_field(context),
    ]
}

/// Such as `ada-repoReader`. A number is appended while the name `is_taken`.
pub(super) fn default_name(policy: &AccessPolicy, is_taken: impl Fn(&str) -> bool) -> String {
    let principal = policy.principals.first().map_or("", String::as_str);
    let without_prefix = principal.split_once(':').map_or(principal, |(_, name)| name);
    let who = without_prefix.split('@').next().unwrap_or_default();
    let role = policy.roles.first().map_or("", String::as_str);

    let words = who.split(|letter: char| !letter.is_ascii_alphanumeric()).chain([role]);
    let joined = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    let base = shorten::first_chars(&joined, DEFAULT_NAME_CHARS_MAX).trim_end_matches('-');

    let mut name = base.to_owned();
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("{base}-{number}");
    }
    name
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
        declared: false,
    }
}

/// What was entered, with one value for each field, so that the plan can send it again.
pub(super) fn entered_fields(context: &RequestContext) -> Vec<(&'static str, String)> {
    let policy = entered(context);
    let mut fields = vec![
        ("scope", context.checked("scope").concat()),
        ("selector", policy.selector),
        ("clusters", String::new()),
        ("principals", policy.principals.join("\n")),
        // This overrides the user in the URL, who may have been replaced in the form.
        ("principal", String::new()),
        ("roles", policy.roles.join(",")),
    ];
    let plain = [
        "name",
        "version",
        "project",
        "by_hand",
        "duration",
        "end",
        "zone",
        "description",
        "force",
    ];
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
        if_version: context.get("version").to_owned(),
        force: is_forced(context),
        ..SetPolicyRequest::default()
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
    let ClusterChoice { ids, labels } = ClusterChoice::of(&policy.selector);
    let start = muster(&format!("{start}{take_over}")).flag("--selector", &labels);
    let start = ids.iter().fold(start, |line, id| line.flag("--cluster", id));
    let command =
        policy.principals.iter().fold(start, |line, principal| line.flag("--principal", principal));
    command
        .flag("--role", &policy.roles.join(","))
        .flag("--project", &policy.project)
        .flag("--until", &rfc3339(policy.end))
        .flag("--description", &policy.description)
        .argument(&policy.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_name_is_valid_and_not_taken() {
        let name = |principal: &str, taken: &str| {
            let (principals, roles) = (vec![principal.to_owned()], vec!["repoReader".to_owned()]);
            default_name(&AccessPolicy { principals, roles, ..<_>::default() }, |it| it == taken)
        };
        assert_eq!(name("user:ada.l@example.com", ""), "ada-l-repoReader");
        assert_eq!(name("group:R, D", "R-D-repoReader"), "R-D-repoReader-2");
        assert_eq!(name("group:研究", ""), "repoReader");
        assert_eq!(name(&"a".repeat(55), ""), "a".repeat(55));
    }
}
