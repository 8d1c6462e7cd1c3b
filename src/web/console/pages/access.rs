//! The roles of principals on the server, and the tokens of robots.

use std::collections::BTreeMap;

use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{
    ExtractAuthTokensRequest, GetRoleBindingRequest, ModifyRoleBindingRequest, Resource,
    ResourceType, RevokeAuthTokensForUserRequest,
};
use muster_state::auth::roles::ROLES;
use prost_types::Timestamp;
use tonic::Status;

use super::section::{Cell, Filter, Section, Sections, column, optional};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::form::{Field, Form};
use crate::console::text::{count, number};
use crate::console::visit::{Visit, url};

const PATH: &str = "/console/access";
const ROLES_PATH: &str = "/console/access/roles";
const REVOKE_PATH: &str = "/console/access/revoke";
/// Only clusterAdmin may call it. That role also changes roles and revokes tokens.
const EXTRACT_TOKENS: &str = "/auth_v2.API/ExtractAuthTokens";
const FILTERS: &[Filter] =
    &[Filter { name: "text", label: "Principal", example: "Part of the name" }];
const PRINCIPAL_HINT: &str = "Such as user:ada@example.com, group:operators or robot:ci.";

pub(in crate::console) async fn page(visit: &Visit) -> Outcome {
    // Reading the tokens is audited.
    let frame = visit.frame("Roles and tokens", muster("auth get enterprise")).without_updates();
    if !visit.state.auth().is_on() {
        return Ok(visit.show(&Sections::while_auth_is_off(frame)));
    }
    let is_admin = visit.may(EXTRACT_TOKENS);
    let mut roles = Section {
        title: "Roles",
        columns: vec![column("Principal"), column("Roles")],
        empty: "No one has a role. Start with the read-only role:".to_owned(),
        first_step: "muster auth set enterprise fleetViewer allClusterUsers",
        ..Section::default()
    };
    roles.columns.extend(is_admin.then(|| column("Action")));
    let roles =
        roles.paged(visit, "after-principal", bindings(visit).await?, |principal, names| {
            let action = if ["pach:", "internal:"].iter().any(|it| principal.starts_with(it)) {
                Cell::text("")
            } else {
                Cell::Action("Edit roles", url(ROLES_PATH, &[("principal", principal)]))
            };
            vec![Cell::text(&names.join(", ")), action]
        });
    let sections = vec![roles, tokens(visit).await?];
    let action = is_admin.then_some(("Set roles", ROLES_PATH));
    Ok(visit.show(&Sections { frame, action, filters: FILTERS, sections }))
}

fn server() -> Resource {
    Resource { r#type: ResourceType::Cluster.into(), name: String::new() }
}

/// The roles of each principal.
async fn bindings(visit: &Visit) -> Result<BTreeMap<String, Vec<String>>, Status> {
    let mut auth = AuthClient::new(visit.channel()).max_decoding_message_size(usize::MAX);
    let response =
        auth.get_role_binding(GetRoleBindingRequest { resource: Some(server()) }).await?;
    let entries = response.into_inner().binding.unwrap_or_default().entries.into_iter();
    Ok(entries.map(|(principal, it)| (principal, it.roles.into_keys().collect())).collect())
}

async fn tokens(visit: &Visit) -> Result<Section, Status> {
    let title = "Robot tokens";
    if !visit.may(EXTRACT_TOKENS) {
        return Ok(Section::needs_role(title, "clusterAdmin"));
    }
    let mut auth = AuthClient::new(visit.channel()).max_decoding_message_size(usize::MAX);
    let mut owners: BTreeMap<String, Vec<Option<Timestamp>>> = BTreeMap::new();
    for token in auth.extract_auth_tokens(ExtractAuthTokensRequest {}).await?.into_inner().tokens {
        owners.entry(token.subject).or_default().push(token.expiration);
    }
    let section = Section {
        title,
        columns: vec![column("Owner"), optional("Tokens"), column("Next expiry"), column("Action")],
        empty: "Programs use the token of a robot. Create one:".to_owned(),
        first_step: "muster auth get-robot-token --enterprise NAME",
        ..Section::default()
    };
    Ok(section.paged(visit, "after-owner", owners, |owner, ends| {
        let next = ends.iter().flatten().min_by_key(|it| it.seconds).copied();
        vec![
            Cell::Text(number(u64::try_from(ends.len()).unwrap_or_default())),
            if next.is_some() { Cell::Time(visit.relative(next)) } else { Cell::text("Never") },
            Cell::Action("Revoke tokens", url(REVOKE_PATH, &[("principal", owner)])),
        ]
    }))
}

pub(in crate::console) async fn set_roles(visit: &Visit) -> Outcome {
    let principal = visit.get("principal").trim();
    let current = bindings(visit).await?.remove(principal);
    let roles = current.map_or_else(|| "fleetViewer".to_owned(), |names| names.join(","));
    let subject = if principal.is_empty() { "PRINCIPAL" } else { principal };
    let command = muster("auth set enterprise").argument(&roles).argument(subject);
    let known = ROLES.into_iter().filter(|it| it.bindable.contains(&ResourceType::Cluster));
    let known: Vec<&str> = known.map(|it| it.name).collect();
    let hint = "Separated by commas. The word none removes all roles.";
    Form::new(visit, "Set roles", command, PATH)
        .effect("This replaces all roles that the principal has on this server. The role fleetViewer can look at the fleet but change nothing; clusterAdmin can do everything.")
        .effect(format!("The roles are {}.", known.join(", ")))
        .field(Field::new("principal", "Principal", principal).hint(PRINCIPAL_HINT).required())
        .field(Field::new("roles", "Roles", &roles).hint(hint).required())
        .run("Set the roles", async {
            let names = visit.get("roles").split([',', ' ']).filter(|it| !it.is_empty());
            let roles = match names.map(str::to_owned).collect::<Vec<_>>() {
                names if names.is_empty() => return Err(Status::invalid_argument("enter a role, or the word none")),
                names if names == ["none"] => Vec::new(),
                names => names,
            };
            if principal.ends_with(':') {
                return Err(Status::invalid_argument("the principal has no name after the colon"));
            }
            let now = if roles.is_empty() { "no role".to_owned() } else { roles.join(", ") };
            let request =
                ModifyRoleBindingRequest { resource: Some(server()), principal: principal.to_owned(), roles };
            let changed = AuthClient::new(visit.channel()).modify_role_binding(request).await;
            changed.map(|_| format!("{principal} now has {now}."))
        })
        .await
}

pub(in crate::console) async fn revoke(visit: &Visit) -> Outcome {
    let principal = visit.get("principal").trim();
    if principal.is_empty() {
        return Err(Status::invalid_argument("the address names no principal"));
    }
    let command = muster("auth revoke --enterprise").flag("--user", principal);
    Form::new(visit, &format!("Revoke the tokens of {principal}"), command, PATH)
        .effect("All its tokens at this server stop working immediately, and cannot be restored. Programs that use them fail until they get a new one. Its roles remain.")
        .confirm_name(principal)
        .run("Revoke the tokens", async {
            let request = RevokeAuthTokensForUserRequest { username: principal.to_owned() };
            let revoked = AuthClient::new(visit.channel()).revoke_auth_tokens_for_user(request).await;
            let tokens = revoked.map(|it| count(it.into_inner().number.unsigned_abs(), "token"));
            tokens.map(|tokens| format!("You have revoked {tokens} of {principal}."))
        })
        .await
}
