//! The roles of principals on the server. Their page also lists the tokens.

use muster_views::configuration::{Kind as _, RoleBinding};
use std::collections::BTreeMap;

use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{
    GetRoleBindingRequest, ModifyRoleBindingRequest, Resource, ResourceType,
};
use muster_proto::v1::ServerRoles;
use muster_proto::v1::plan_step::Request as Step;
use muster_state::rpcs;
use muster_views::roles::{has_missed, remaining, result};
use muster_views::users::principal_of;
use tonic::{Code, Status};

use super::section::{Cell, Filter, IN_FILES, Section, Sections, column};
use super::tokens;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::principals::{force_field, is_forced, known_principals};
use crate::console::plan::Plan;
use crate::console::request_context::{RequestContext, url};

pub(super) const PATH: &str = "/console/access";
pub(super) const ROLES_PATH: &str = "/console/access/roles";
/// Only clusterAdmin may call this RPC. That role also changes roles and revokes tokens.
pub(super) const EXTRACT_TOKENS: rpcs::Rpc = rpcs::AUTH_EXTRACT_AUTH_TOKENS;
const FILTERS: &[Filter] = &[Filter {
    name: "text",
    label: "User, group, robot or token",
    example: "Part of the name or ID",
}];
const PRINCIPAL_HINT: &str = "Such as user:ada@example.com, group:operators or robot:ci.";

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    // The list of tokens can be long.
    let frame = context.frame("Roles and tokens", muster("auth get enterprise")).without_updates();
    if !context.state.auth().is_on() {
        return Ok(context.show(&Sections::while_auth_is_off(frame)));
    }

    let is_admin = context.may(EXTRACT_TOKENS);
    let mut roles = Section {
        title: "Roles at Muster",
        columns: vec![column("Who"), column("Roles"), IN_FILES],
        empty: "No one has a role. Start with the read-only role:".to_owned(),
        first_step: "muster auth set enterprise fleetViewer allClusterUsers",
        ..Section::default()
    };
    if is_admin {
        roles.columns.push(column("Action"));
    }
    let roles =
        roles.paged(context, "after-principal", bindings(context).await?, |principal, names| {
            let is_declared = RoleBinding::is_declared(&context.state, principal);
            vec![Cell::text(&names.join(", ")), Cell::in_files(is_declared), edit_action(principal)]
        });

    let sections = vec![roles, tokens::section(context).await?];
    let action = is_admin.then_some(("Set roles", ROLES_PATH));
    Ok(context.show(&Sections { frame, action, filters: FILTERS, sections }))
}

fn edit_action(principal: &str) -> Cell {
    let is_built_in = principal.starts_with("pach:") || principal.starts_with("internal:");
    if is_built_in {
        return Cell::text("");
    }
    Cell::Action("Edit roles", url(ROLES_PATH, &[("principal", principal)]))
}

fn server() -> Resource {
    Resource { r#type: ResourceType::Cluster.into(), name: String::new() }
}

/// The roles of each principal.
async fn bindings(context: &RequestContext) -> Result<BTreeMap<String, Vec<String>>, Status> {
    let mut auth = AuthClient::new(context.channel()).max_decoding_message_size(usize::MAX);
    let response =
        auth.get_role_binding(GetRoleBindingRequest { resource: Some(server()) }).await?;
    let entries = response.into_inner().binding.unwrap_or_default().entries.into_iter();
    Ok(entries.map(|(principal, bound)| (principal, bound.roles.into_keys().collect())).collect())
}

/// Pachyderm's other roles allow nothing at Muster.
const ROLES: [(&str, &str); 11] = [
    ("fleetViewer", "Has read-only access to the fleet and the replicas."),
    ("onCall", "Reads the fleet and the replicas, acknowledges incidents, and manages silences."),
    ("accessViewer", "Reads who has access, users, locks, directories and the audit log."),
    ("licenseAdmin", "Activates licenses, and registers, changes and deletes clusters."),
    ("pachdLogReader", "Reads the audit log."),
    ("debugger", "Reads the state of the replicas, and the audit log."),
    ("oidcAppAdmin", "Manages OIDC clients."),
    ("idpAdmin", "Manages connectors, and can therefore allow anyone to sign in as any user."),
    ("identityAdmin", "Configures the built-in identity provider."),
    ("robotUser", "Creates tokens for any robot, with that robot's roles."),
    ("clusterAdmin", "Can do everything."),
];

pub(in crate::console) async fn set_roles(context: &RequestContext) -> Outcome {
    let principal = principal_of(context.get("principal").trim());
    let principal = principal.as_str();
    let current = bindings(context).await?.remove(principal).unwrap_or_default();
    let checked = current.join(",");
    let subject = if principal.is_empty() { "PRINCIPAL" } else { principal };
    let others = current.iter().filter(|role| ROLES.iter().all(|(known, _)| known != role));
    let options: Vec<_> = ROLES.into_iter().chain(others.map(|role| (role.as_str(), ""))).collect();

    let entered = context.checked("roles").join(",");
    let roles = entered.split([',', ' ']).filter(|role| !["", "none"].contains(role));
    let roles: Vec<String> = roles.map(str::to_owned).collect();
    let wanted = if context.is_post() { roles.join(",") } else { checked.clone() };
    let wanted = if wanted.is_empty() { "none" } else { &wanted };
    let command = muster("auth set enterprise").argument(wanted).argument(subject);
    let is_outdated = context.get("shown-principal") == principal
        && context.get("shown-roles") != current.join(",");
    let check = if is_outdated {
        Err(crate::console::problem::simultaneous_change())
    } else if context.is_post() {
        check_roles(context, principal, &roles).await
    } else {
        Ok(Plan::default())
    };
    let plan = check.as_ref().map_or_default(plan_roles);
    let change = check.as_ref().ok().and_then(|plan| plan.role_change.clone()).unwrap_or_default();

    let save = async {
        // The denial of the change itself is audited, and names the right role.
        if let Err(status) = check
            && status.code() != Code::PermissionDenied
        {
            return Err(status);
        }
        if has_missed(&change) {
            let text =
                format!("{principal} has no role; did you mean {}?", change.meant.join(" or "));
            return Err(Status::invalid_argument(text));
        }
        let request = ModifyRoleBindingRequest {
            resource: Some(server()),
            principal: principal.to_owned(),
            roles,
        };
        AuthClient::new(context.channel()).modify_role_binding(request).await?;
        let sentences: Vec<String> =
            [result(&change)].into_iter().chain(remaining(&change)).collect();
        Ok(format!("{}.", sentences.join(". ")))
    };
    Form::new(context, "Set roles", command, PATH)
        .effect("This replaces the own roles of the user, group or robot at Muster. Roles of their groups stay, and roles in clusters come from policies.")
        .field(Field::new("principal", "User, group or robot", principal).hint(PRINCIPAL_HINT).suggest(known_principals(context).await).required())
        .field(Field::new("roles", "Roles", &checked).checkboxes(&options))
        .fields([Field::hidden("shown-principal", principal), Field::hidden("shown-roles", &current.join(","))])
        .further_fields(vec![force_field(context)], is_forced(context))
        .with_plan(plan)
        .run("Set the roles", save)
        .await
}

async fn check_roles(
    context: &RequestContext,
    principal: &str,
    roles: &[String],
) -> Result<Plan, Status> {
    if principal.ends_with(':') {
        return Err(Status::invalid_argument("there is no name after the colon"));
    }
    let roles = ServerRoles {
        principal: principal.to_owned(),
        roles: roles.to_vec(),
        force: is_forced(context),
    };
    Box::pin(Plan::request(context, Step::SetRoles(roles))).await
}

fn plan_roles(plan: &Plan) -> Plan {
    let Some(change) = &plan.role_change else { return Plan::default() };
    let principal = &change.principal;
    let mut lines = Vec::new();
    for (verb, roles) in [("gets", &change.added), ("loses", &change.removed)] {
        lines.extend(roles.iter().map(|role| format!("{principal} {verb} the role {role}")));
    }
    if !lines.is_empty() {
        lines.extend(remaining(change));
    }
    let mut shown = Plan::of_lines([lines, plan.lines.clone()].concat());
    shown.dangers.clone_from(&plan.dangers);
    shown
}
