//! Changes the members of a SCIM group. An account loses the group only when its user is removed
//! from it. That a user is not listed proves nothing, because providers omit some members, such as
//! the members of nested groups.

use std::collections::BTreeSet;

use muster_log::{ChangeScimResource, MemberChanges, ScimKind, ScimResource};
use muster_text::case;

use super::{ScimTable, content_of};
use crate::State;
use crate::directory::findings::Source;
use crate::identity::accounts::AccountRef;

pub(super) struct GroupChange<'a> {
    command: &'a ChangeScimResource,
    /// All names under which an account may have the group, case-folded.
    claims: BTreeSet<String>,
}

/// The names of a group as a login gives them, case-folded.
fn as_claims<'a>(
    command: &ChangeScimResource,
    names: impl IntoIterator<Item = &'a String>,
) -> BTreeSet<String> {
    let ChangeScimResource { group_prefix, group_suffix, .. } = command;
    let names = names.into_iter().filter(|name| !name.is_empty());
    names.map(|name| case::fold(&format!("{group_prefix}{name}{group_suffix}"))).collect()
}

fn current_names(group: &ScimResource) -> [&String; 2] {
    let content = content_of(group);
    [&content.name, &content.external_id]
}

impl<'a> GroupChange<'a> {
    pub(super) fn new(command: &'a ChangeScimResource, group: &ScimResource) -> GroupChange<'a> {
        let names = current_names(group).into_iter().chain(&group.earlier_names);
        GroupChange { command, claims: as_claims(command, names) }
    }

    /// Removes and adds members. An ID that belongs to no user is ignored, because it names a
    /// nested group or a deleted user.
    pub(super) fn apply(&self, state: &mut State, changes: &MemberChanges) {
        let connector = &self.command.connector_id;
        let group = self.command.id;
        let before = state.scim_table(connector);

        let added: BTreeSet<u64> = changes.added.iter().copied().collect();
        let mut removed: BTreeSet<u64> = changes.removed.iter().copied().collect();
        if changes.replaces_all {
            removed.extend(before.members(group));
        }

        for user in removed.difference(&added).filter_map(|id| before.get(ScimKind::User, *id)) {
            state.directory_mut(connector).scim.remove_member(group, user.id);
            self.queue_removal(state, &before, user);
        }
        for user in added.iter().filter_map(|id| before.get(ScimKind::User, *id)) {
            if !before.is_member(group, user.id) {
                state.directory_mut(connector).scim.add_member(group, user.id);
                self.cancel_removal(state, user);
            }
        }
    }

    /// Adds this group to the pending removals of the user's accounts.
    fn queue_removal(&self, state: &mut State, table: &ScimTable, user: &ScimResource) {
        let connector = &self.command.connector_id;
        for user_id in &user.accounts {
            let key = AccountRef { connector, user_id };
            let Some(account) = state.stored_account(key) else { continue };
            let removed_claims = self.claims_to_remove(table, user);

            let mut finding = state.pending_finding(key);
            let groups =
                account.groups.iter().filter(|group| removed_claims.contains(&case::fold(group)));
            finding.lost_groups.extend(groups.cloned());
            state.set_pending(connector, finding, Source::Scim);
        }
    }

    /// The names of this group, except any name that another group of the user has now. That other
    /// group may have taken over an earlier name of this one.
    fn claims_to_remove(&self, table: &ScimTable, user: &ScimResource) -> BTreeSet<String> {
        let other_groups = table.groups_of(user.id).filter(|id| *id != self.command.id);
        let other_groups = other_groups.filter_map(|id| table.get(ScimKind::Group, id));
        &self.claims - &as_claims(self.command, other_groups.flat_map(current_names))
    }

    /// Takes this group out of the user's pending removals, because the provider has added the user
    /// again.
    fn cancel_removal(&self, state: &mut State, user: &ScimResource) {
        let connector = &self.command.connector_id;
        for user_id in &user.accounts {
            let mut finding = state.pending_finding(AccountRef { connector, user_id });
            if !finding.lost_groups.is_empty() {
                finding.lost_groups.retain(|group| !self.claims.contains(&case::fold(group)));
                state.set_pending(connector, finding, Source::Scim);
            }
        }
    }
}
