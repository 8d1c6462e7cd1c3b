//! Changes the members of a SCIM group. An account loses the group only when its user is removed
//! from it. That a user is not listed proves nothing, because providers omit some members, such as
//! the members of nested groups.

use std::collections::BTreeSet;

use muster_log::{ChangeScimResource, MemberChanges, ScimKind, ScimResource};
use muster_text::case;

use super::names::current_names;
use super::{GroupNames, ScimTable};
use crate::State;
use crate::directory::findings::Source;
use crate::identity::accounts::AccountRef;
use crate::level::Feature;

pub(super) struct GroupChange<'a> {
    command: &'a ChangeScimResource,
    names: GroupNames,
    /// All names under which an account may have the group, case-folded.
    claims: BTreeSet<String>,
}

impl<'a> GroupChange<'a> {
    pub(super) fn new(command: &'a ChangeScimResource, group: &ScimResource) -> GroupChange<'a> {
        let names = GroupNames {
            prefix: command.group_prefix.clone(),
            suffix: command.group_suffix.clone(),
            login_names: Vec::new(),
        };
        let mut claims = names.claims_of(group);
        claims.extend(command.login_names.iter().map(|name| case::fold(name)));
        GroupChange { command, names, claims }
    }

    /// Removes and adds members. An ID that belongs to no user is ignored, because it names a
    /// nested group or a deleted user.
    pub(super) fn apply(&self, state: &mut State, changes: &MemberChanges) {
        let connector = &self.command.connector_id;
        let group = self.command.id;
        let before = state.directory_view().scim_table(connector);

        let added: BTreeSet<u64> = changes.added.iter().copied().collect();
        let mut removed: BTreeSet<u64> = changes.removed.iter().copied().collect();
        if changes.replaces_all {
            removed.extend(before.members(group));
        }

        for user in removed.difference(&added).filter_map(|id| before.get(ScimKind::User, *id)) {
            state.directories.of_mut(connector).scim.remove_member(group, user.id);
            self.queue_removal(state, &before, user);
        }
        for user in added.iter().filter_map(|id| before.get(ScimKind::User, *id)) {
            if !before.is_member(group, user.id) {
                state.directories.of_mut(connector).scim.add_member(group, user.id);
                self.cancel_removal(state, user);
                self.expire_outdated_sessions(state, user);
            }
        }
    }

    /// Adds this group to the pending removals of the user's accounts.
    fn queue_removal(&self, state: &mut State, table: &ScimTable, user: &ScimResource) {
        let connector = &self.command.connector_id;
        for user_id in &user.accounts {
            let key = AccountRef { connector, user_id };
            let Some(account) = state.accounts().stored_account(key) else { continue };
            let removed_claims = self.claims_to_remove(table, user);

            let mut finding = state.directory_view().pending_finding(key);
            let groups =
                account.groups.iter().filter(|group| removed_claims.contains(&case::fold(group)));
            finding.lost_groups.extend(groups.cloned());
            state.account_handler().set_pending(connector, finding, Source::Scim);
        }
    }

    /// The names of this group, except any name that another group of the user has now. That other
    /// group may have taken over an earlier name of this one.
    fn claims_to_remove(&self, table: &ScimTable, user: &ScimResource) -> BTreeSet<String> {
        let other_groups = table.groups_of(user.id).filter(|id| *id != self.command.id);
        let other_groups = other_groups.filter_map(|id| table.get(ScimKind::Group, id));
        &self.claims - &self.names.with_affixes(other_groups.flat_map(current_names))
    }

    /// A browser session answers logins without the identity provider, and so would withhold the group.
    fn expire_outdated_sessions(&self, state: &mut State, user: &ScimResource) {
        if !state.has(Feature::DirectoryCoverage) {
            return;
        }

        let connector = &self.command.connector_id;
        for user_id in &user.accounts {
            let Some(account) = state.accounts().stored_account(AccountRef { connector, user_id })
            else {
                continue;
            };
            if !account.groups.iter().any(|group| self.claims.contains(&case::fold(group))) {
                let account = account.clone();
                state.people_handler().expire_sessions_of(&account);
            }
        }
    }

    /// Takes this group out of the user's pending removals, because the provider has added the user
    /// again.
    fn cancel_removal(&self, state: &mut State, user: &ScimResource) {
        let connector = &self.command.connector_id;
        for user_id in &user.accounts {
            let mut finding =
                state.directory_view().pending_finding(AccountRef { connector, user_id });
            if !finding.lost_groups.is_empty() {
                finding.lost_groups.retain(|group| !self.claims.contains(&case::fold(group)));
                state.account_handler().set_pending(connector, finding, Source::Scim);
            }
        }
    }
}
