//! Stores one SCIM request, completely or not at all.
//!
//! A *resource* is a user or a group, and its *revision* is the log index of the last change of its
//! content. A command names the revision from which it was computed, or 0 for a new resource. A
//! command without content deletes its resource, if that exists.

use muster_log::{
    Absence, ChangeScimResource, MemberChanges, Rejection, RejectionKind, ScimContent, ScimKind,
    ScimResource,
};
use prost::Message as _;

use super::members::GroupChange;
use super::{ScimKey, ScimTable, content_of};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::directory::DirectoryView;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::{LogTime, State, limits, owner, rejection};

impl ReplicatedCommand for ChangeScimResource {
    type Owner = owner::Directory;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// The command must work when a disk is nearly full, because providers do not repeat a refused
    /// deactivation. The SCIM tables have size limits of their own.
    const GROWS_STATE: bool = false;

    /// Requests are not audited, because an import would displace the whole audit log. Each effect
    /// on an account gets its own audit record.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::Directories)?;
        state.identity.connectors.require(&self.connector_id)?;
        if self.is_refused {
            state.require(Feature::DirectoryCoverage)?;
            state.directories.of_mut(&self.connector_id).status.set_scim_refused(state.time);
            return Ok(());
        }
        let stored = check(self, &state.directory_view().scim_table(&self.connector_id))?;

        state.directories.of_mut(&self.connector_id).status.set_scim_request(state.time);
        match (&self.content, stored) {
            (Some(content), stored) => store(self, state, content, stored),
            (None, Some(stored)) => delete(self, state, &stored),
            // A request that has only read leaves nothing but its time.
            (None, None) => (),
        }
        Ok(())
    }
}

impl DirectoryView<'_> {
    /// A copy of the connector's table, which is cheap because both share their data. The table is
    /// empty before the first request.
    pub fn scim_table(self, connector: &str) -> ScimTable {
        self.directory(connector).map_or_default(|directory| directory.scim.clone())
    }
}

/// Checks that the resource is unchanged since the command was computed from it, that its name is
/// unique, and that the limits hold. Returns the stored resource, if there is one.
fn check(
    command: &ChangeScimResource,
    table: &ScimTable,
) -> Result<Option<ScimResource>, Rejection> {
    let id = command.id;
    let stored = table.get(ScimKind::User, id).or(table.get(ScimKind::Group, id));
    let is_expected = match stored {
        Some(stored) => stored.revision == command.revision && stored.kind() == command.kind(),
        None => command.revision == 0,
    };
    if !is_expected {
        return Err(rejection::new(RejectionKind::ScimResourceChanged));
    }

    if let Some(content) = &command.content {
        if table.find(command.kind(), ScimKey::name(&content.name)).any(|other| other.id != id) {
            return Err(rejection::new(RejectionKind::ScimNameTaken));
        }
        check_room(table, content, stored)?;
    }

    let added_users = command.members.iter().flat_map(|members| &members.added);
    let new_memberships = added_users.filter(|user| !table.is_member(id, **user)).count();
    if table.by_group.len() + new_memberships > limits::SCIM_MEMBERSHIPS_MAX {
        return Err(rejection::too_many("memberships", limits::SCIM_MEMBERSHIPS_MAX));
    }
    Ok(stored.cloned())
}

fn check_room(
    table: &ScimTable,
    content: &ScimContent,
    stored: Option<&ScimResource>,
) -> Result<(), Rejection> {
    limits::check_size("resource", content.encoded_len(), limits::SCIM_RESOURCE_BYTES_MAX)?;
    if stored.is_none() && table.users.len() + table.groups.len() >= limits::SCIM_RESOURCES_MAX {
        return Err(rejection::too_many("users and groups", limits::SCIM_RESOURCES_MAX));
    }

    // The limit is doubled for changes of stored resources, so that a full table still accepts
    // deactivations.
    let bytes_max =
        if stored.is_some() { 2 * limits::SCIM_BYTES_MAX } else { limits::SCIM_BYTES_MAX };
    if table.bytes > bytes_max {
        return Err(rejection::too_many("bytes of users and groups", limits::SCIM_BYTES_MAX));
    }
    Ok(())
}

/// Creates a resource, or replaces the content of the `stored` one.
fn store(
    command: &ChangeScimResource,
    state: &mut State,
    content: &ScimContent,
    stored: Option<ScimResource>,
) {
    let mut resource = stored.unwrap_or_else(|| new_resource(command, state.time));
    let connector = command.connector_id.as_str();

    // A rename is found by comparing with the stored content, so it is handled first.
    if command.kind() == ScimKind::Group {
        remember_names(&mut resource, content);
    } else {
        state.account_handler().follow_scim_rename(connector, &resource, content);
    }
    store_content(state, connector, &mut resource, content);
    update_accounts(command, state, &resource);
}

fn new_resource(command: &ChangeScimResource, now: LogTime) -> ScimResource {
    ScimResource { id: command.id, kind: command.kind().into(), ..ScimResource::default() }
        .with_created(now)
}

/// Stores the resource with this content. Unchanged content keeps its revision.
fn store_content(
    state: &mut State,
    connector: &str,
    resource: &mut ScimResource,
    content: &ScimContent,
) {
    if resource.content.as_ref() != Some(content) {
        resource.content = Some(content.clone());
        resource.revision = state.index;
    }
    resource.set_modified(state.time);
    state.directories.of_mut(connector).scim.set(resource.clone());
}

/// Passes a user's activation or deactivation, or a group's changed members, on to the accounts.
fn update_accounts(command: &ChangeScimResource, state: &mut State, resource: &ScimResource) {
    if command.kind() == ScimKind::User {
        state.account_handler().follow_scim_user(&command.connector_id, resource);
    } else if let Some(members) = &command.members {
        GroupChange::new(command, resource).apply(state, members);
    }
}

/// Keeps the names that a change replaces. A member who has signed in before a rename still has the
/// group under its earlier name.
fn remember_names(group: &mut ScimResource, new: &ScimContent) {
    let old = content_of(group).clone();
    for name in [old.name, old.external_id] {
        let is_kept = name == new.name || name == new.external_id;
        if !name.is_empty() && !is_kept && !group.earlier_names.contains(&name) {
            group.earlier_names.insert(0, name);
        }
    }
    group.earlier_names.truncate(limits::SCIM_EARLIER_NAMES_MAX);
}

/// Deletes a resource with its memberships, and queues the removals for the affected accounts.
fn delete(command: &ChangeScimResource, state: &mut State, stored: &ScimResource) {
    if stored.kind() == ScimKind::Group {
        let remove_all = MemberChanges { replaces_all: true, ..MemberChanges::default() };
        GroupChange::new(command, stored).apply(state, &remove_all);
    }
    for user_id in &stored.accounts {
        state.account_handler().set_scim_absence(
            &command.connector_id,
            user_id,
            Absence::ScimDeleted,
        );
    }

    let table = &mut state.directories.of_mut(&command.connector_id).scim;
    for group in table.clone().groups_of(stored.id) {
        table.remove_member(group, stored.id);
    }
    table.remove(stored.id);
}
