//! The groups of the principals at this server. A membership comes from an administrator, or from a
//! *claim*, which is the list of groups that the identity provider gave at a login. A claim
//! replaces only the memberships from earlier claims.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use muster_log::{GroupsClaim, ModifyMembers, Rejection, RejectionKind, SetGroups};
use muster_pachyderm::auth_v2::Permission;

use super::principal::{self, Principal};
use super::visible_names::check_group_visible;
use crate::access::AccessRule;
use crate::command::ReplicatedCommand;
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner, rejection};

/// Memberships, indexed by principal and by group.
#[derive(Clone, Debug, Default)]
pub struct GroupMemberships {
    /// Principals stay after they have left all groups.
    by_principal: OrdMap<Arc<str>, OrdMap<Arc<str>, MembershipSource>>,
    members: OrdMap<Arc<str>, OrdSet<Arc<str>>>,
    memberships: usize,
    /// For each principal, the time before which a claim is outdated. From feature level 4, every
    /// applied claim sets this time. At level 3, only a claim that removes a group does.
    pub(crate) claim_times: OrdMap<Arc<str>, LogTime>,
}

/// Why a principal is in a group. A stored membership has at least one of both sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MembershipSource {
    /// An administrator has added the member.
    pub by_hand: bool,
    /// The claim of the last login has the group.
    pub by_claim: bool,
}

impl GroupMemberships {
    /// The groups of a principal, ordered by name.
    pub fn of(&self, principal: &str) -> impl Iterator<Item = &Arc<str>> {
        self.by_principal.get(principal).into_iter().flat_map(OrdMap::keys)
    }

    /// The groups to which an administrator has added the principal. No claim removes these.
    pub(super) fn given_by_hand(&self, principal: &str) -> impl Iterator<Item = &Arc<str>> {
        self.of(principal).filter(move |group| self.source(principal, group).by_hand)
    }

    /// The members of a group, ordered by name; empty for an unknown group.
    pub fn members(&self, group: &str) -> impl Iterator<Item = &Arc<str>> {
        self.members.get(group).into_iter().flatten()
    }

    /// All principals that were ever in a group, ordered by name.
    pub fn principals(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_principal.keys()
    }

    pub(crate) fn iter(
        &self,
    ) -> impl Iterator<Item = (&Arc<str>, &OrdMap<Arc<str>, MembershipSource>)> {
        self.by_principal.iter()
    }

    /// Number of principals plus memberships, which [`limits::MEMBERSHIPS_MAX`] limits.
    pub fn size(&self) -> usize {
        self.by_principal.len() + self.memberships
    }

    pub(crate) fn add_principal(&mut self, principal: &str) {
        if !self.by_principal.contains_key(principal) {
            self.by_principal.insert(Arc::from(principal), OrdMap::new());
        }
    }

    /// Replaces the sources of a membership; without a source, it is deleted.
    pub(crate) fn set(&mut self, principal: &str, group: &str, source: MembershipSource) {
        self.add_principal(principal);
        let Some(groups) = self.by_principal.get_mut(principal) else {
            return;
        };
        if source == MembershipSource::default() {
            if groups.remove(group).is_some() {
                self.memberships -= 1;
                self.remove_member(principal, group);
            }
        } else if groups.insert(Arc::from(group), source).is_none() {
            self.memberships += 1;
            self.members.entry(Arc::from(group)).or_default().insert(Arc::from(principal));
        }
    }

    /// Ends the memberships that come from a claim and are not in `kept`. No claim from before
    /// `now` brings them back.
    pub(crate) fn keep_claimed(&mut self, principal: &str, kept: &BTreeSet<String>, now: LogTime) {
        for group in self.copy_groups_of(principal) {
            let source = self.source(principal, &group);
            if source.by_claim && !kept.contains(&*group) {
                self.set(principal, &group, MembershipSource { by_claim: false, ..source });
                self.claim_times.insert(Arc::from(principal), now);
            }
        }
    }

    fn remove_member(&mut self, principal: &str, group: &str) {
        if let Some(members) = self.members.get_mut(group) {
            members.remove(principal);
            if members.is_empty() {
                self.members.remove(group);
            }
        }
    }

    pub(crate) fn source(&self, principal: &str, group: &str) -> MembershipSource {
        let groups = self.by_principal.get(principal);
        groups.and_then(|groups| groups.get(group)).copied().unwrap_or_default()
    }

    fn copy_groups_of(&self, principal: &str) -> Vec<Arc<str>> {
        self.of(principal).map(Arc::clone).collect()
    }

    fn check_capacity(&self, more: usize) -> Result<(), Rejection> {
        if self.size() + more > limits::MEMBERSHIPS_MAX {
            return Err(rejection::too_many("memberships", limits::MEMBERSHIPS_MAX));
        }
        Ok(())
    }

    pub(crate) fn is_consistent(&self) -> bool {
        let by_principal: usize = self.by_principal.values().map(OrdMap::len).sum();
        let by_group: usize = self.members.values().map(OrdSet::len).sum();
        by_principal == self.memberships && by_group == self.memberships
    }
}

fn check_group(group: &str) -> Result<(), Rejection> {
    if group.is_empty() {
        return Err(rejection::with_subject(RejectionKind::FieldEmpty, "group"));
    }
    limits::check_text("group", group, limits::PRINCIPAL_BYTES_MAX)
}

fn check_groups(groups: &[String]) -> Result<(), Rejection> {
    if groups.len() > limits::GROUPS_PER_PRINCIPAL_MAX {
        return Err(rejection::too_many("groups", limits::GROUPS_PER_PRINCIPAL_MAX));
    }
    groups.iter().try_for_each(|group| check_group(group))
}

impl ReplicatedCommand for SetGroups {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthModifyGroupMembers);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_SET_GROUPS_FOR_USER);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("groups of {}: {}", self.principal, self.groups.join(", ")))
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        self.groups.iter().try_for_each(|name| check_group_visible(state, name))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        groups_changed(before, after, [&self.principal])
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.auth.require_on()?;
        let groups = &mut state.auth.groups;
        principal::check(&self.principal)?;
        check_groups(&self.groups)?;
        groups.check_capacity(self.groups.len() + 1)?;

        groups.add_principal(&self.principal);
        for group in groups.copy_groups_of(&self.principal) {
            groups.set(&self.principal, &group, MembershipSource::default());
        }
        for group in &self.groups {
            groups.set(&self.principal, group, MembershipSource { by_hand: true, by_claim: false });
        }
        Ok(())
    }
}

/// Adds members to a group, then removes members from it.
impl ReplicatedCommand for ModifyMembers {
    type Owner = owner::Session;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Permission(Permission::ClusterAuthModifyGroupMembers);
    const RPC: Option<Rpc> = Some(rpcs::AUTH_MODIFY_MEMBERS);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let add = self.add.join(", ");
        let remove = self.remove.join(", ");
        Some(format!("{}: +[{add}] -[{remove}]", self.group))
    }

    fn check_names(&self, state: &State) -> Result<(), Rejection> {
        if self.add.is_empty() { Ok(()) } else { check_group_visible(state, &self.group) }
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        groups_changed(before, after, self.add.iter().chain(&self.remove))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.auth.require_on()?;
        let groups = &mut state.auth.groups;
        check_members(self, groups)?;

        for name in &self.add {
            let source = groups.source(name, &self.group);
            groups.set(name, &self.group, MembershipSource { by_hand: true, ..source });
        }
        for name in &self.remove {
            groups.set(name, &self.group, MembershipSource::default());
        }
        Ok(())
    }
}

/// Checks the names in the command, and that its memberships fit the limits.
fn check_members(command: &ModifyMembers, groups: &GroupMemberships) -> Result<(), Rejection> {
    check_group(&command.group)?;
    let member_count = command.add.len() + command.remove.len();
    if member_count > limits::MEMBERS_PER_COMMAND_MAX {
        return Err(rejection::too_many("members", limits::MEMBERS_PER_COMMAND_MAX));
    }
    for name in command.add.iter().chain(&command.remove) {
        principal::check(name)?;
    }

    for name in &command.add {
        if groups.of(name).count() >= limits::GROUPS_PER_PRINCIPAL_MAX {
            return Err(rejection::too_many("groups", limits::GROUPS_PER_PRINCIPAL_MAX));
        }
    }
    // Each member can add one principal and one membership.
    groups.check_capacity(member_count * 2)
}

fn groups_changed<'a>(
    before: &State,
    after: &State,
    principals: impl IntoIterator<Item = &'a String>,
) -> bool {
    let groups_in = |state: &State, name: &str| state.auth.groups.copy_groups_of(name);
    principals.into_iter().any(|name| groups_in(before, name) != groups_in(after, name))
}

pub(crate) fn check_claim(groups: &GroupMemberships, claim: &GroupsClaim) -> Result<(), Rejection> {
    check_groups(&claim.groups)?;
    limits::check_size("session", claim.session_id.len(), limits::PRINCIPAL_BYTES_MAX)?;
    groups.check_capacity(claim.groups.len() + 1)
}

/// Applies a claim that the provider gave at `time`, unless a newer one was applied.
pub(crate) fn apply_newest_claim(
    groups: &mut GroupMemberships,
    principal: &str,
    claim: &GroupsClaim,
    time: LogTime,
) {
    if groups.claim_times.get(principal).is_none_or(|newest| *newest <= time) {
        groups.add_principal(principal);
        groups.claim_times.insert(Arc::from(principal), time);
        apply_claim(groups, principal, claim);
    }
}

/// Applies a claim, however old it is.
pub(crate) fn apply_claim(groups: &mut GroupMemberships, principal: &str, claim: &GroupsClaim) {
    replace_claimed(groups, principal, claim.groups.iter().map(String::as_str).collect());
}

/// Replaces the memberships from the previous claim. Memberships from administrators stay.
pub(crate) fn replace_claimed(
    groups: &mut GroupMemberships,
    principal: &str,
    claimed: BTreeSet<&str>,
) {
    for group in groups.copy_groups_of(principal) {
        let source = groups.source(principal, &group);
        let by_claim = claimed.contains(group.as_ref());
        groups.set(principal, &group, MembershipSource { by_claim, ..source });
    }
    for group in claimed {
        let source = groups.source(principal, group);
        groups.set(principal, group, MembershipSource { by_claim: true, ..source });
    }
}
