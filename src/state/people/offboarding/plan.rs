//! The commands that begin an offboarding, and those that keep it up. None of this is a replicated rule.

use std::collections::BTreeSet;

use muster_hooks::mutant;
use muster_log::command::Kind;
use muster_log::{
    ChangeOffboarding, LockUser, ModifyRoleBinding, Offboarding, ReleaseFromLock,
    RemoveAccessPolicy, RoleWithdrawal, SetAccessPolicy, WithdrawRoles,
};

use super::files::{ROLE_BINDINGS, policy_entry};
use super::is_lasting;
use crate::auth::bindings::Resource;
use crate::auth::user_name::UserName;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{has_given_up, last_login};
use crate::level::Feature;
use crate::{LogTime, State};

#[derive(Clone, Copy, Debug)]
pub enum Successor<'a> {
    Nobody,
    /// Gets the direct roles.
    Colleague(&'a str),
    /// Of the same person. It also takes the place of the old one in policies.
    NewAddress(&'a str),
}

impl Successor<'_> {
    fn name(&self) -> &str {
        match self {
            Successor::Nobody => "",
            Successor::Colleague(name) | Successor::NewAddress(name) => name,
        }
    }
}

impl State {
    /// Whether somebody who is not locked signs in with the address. A denied heir shows that they have gone.
    pub fn has_active_owner(&self, user: &str, now: LogTime) -> bool {
        !self.management.locks.is_locked(user)
            && self.is_in_use(UserName::without_prefix(user))
            && !self.people().has_denied_heir(user, now)
    }

    /// After a change of the provider, the person's earlier account keeps an address that they have given up since.
    fn is_in_use(&self, email: &str) -> bool {
        let holders = self.accounts().holders_of(email);
        let newest = holders.iter().map(|holder| holder.account).max_by_key(|it| last_login(it));
        newest.is_some_and(|account| !has_given_up(account, email))
    }

    /// The steps of `muster user release`, for an address without an active owner.
    pub fn release_steps(&self, user: &str, successor: Successor<'_>, now: LogTime) -> Vec<Kind> {
        let email = UserName::without_prefix(user);
        let locks = &self.management.locks;
        let person = self.people().find_user(user);
        let has_left = locks.is_locked(user) || self.is_in_use(email);

        let mut steps = Vec::new();
        // A directory locks only its own account.
        let is_locked = |id| locks.is_account_locked(AccountRef::of_id(id));
        if has_left && !person.accounts.iter().all(is_locked) {
            steps.push(LockUser { user: user.to_owned(), reason: "released".to_owned() }.into());
        }
        if self.accounts().is_held(email) && (!has_left || !is_lasting()) {
            steps.push(ReleaseFromLock { user: user.to_owned(), account: String::new() }.into());
        }

        if self.has(Feature::Offboardings) && is_lasting() {
            let earlier = self.management.offboardings.active(user).cloned().unwrap_or_default();
            let accounts =
                if person.accounts.is_empty() { earlier.accounts } else { person.accounts };
            let unclear_entries = match self.management.offboardings.get(user) {
                Some(ended) if ended.is_ended => ended.entries.clone(),
                Some(_) | None => earlier.unclear_entries,
            };
            let begun = Offboarding {
                accounts,
                unclear_entries,
                is_move: earlier.is_move || matches!(successor, Successor::NewAddress(_)),
                awaits_heir: earlier.awaits_heir || self.people().has_denied_heir(user, now),
                ..Offboarding::default()
            };
            let change = self.change_for_entries(user);
            steps.push(ChangeOffboarding { begun: Some(begun.with_begun(now)), ..change }.into());
        }

        steps.extend(self.policy_steps(user, |_| successor));
        let handed_to = if mutant!(SuccessorIgnored) { "" } else { successor.name() };
        steps.push(withdrawal(user, handed_to, Vec::new()));
        // The caller may need these roles for the other steps.
        steps.extend(self.binding_steps(user, successor.name()));
        steps
    }

    /// Takes the roles that have returned in policies, and at Muster unless a setting owns those.
    pub fn returned_role_steps(&self, may_change_bindings: bool) -> Vec<Kind> {
        let in_policies = self.management.policies.iter().flat_map(|it| &it.definition.principals);
        let mut named: BTreeSet<&str> = in_policies.map(String::as_str).collect();
        if may_change_bindings {
            named.extend(
                self.auth.bindings().iter().flat_map(|(_, it)| it.keys()).map(AsRef::<str>::as_ref),
            );
        }

        // Steps replace a whole policy, so the next call takes the next address.
        let offboardings = &self.management.offboardings;
        let Some(user) = named.into_iter().find(|name| offboardings.active(name).is_some()) else {
            return Vec::new();
        };
        let mut steps = vec![self.change_for_entries(user).into()];
        steps.extend(self.policy_steps(user, |_| Successor::Nobody));
        if may_change_bindings {
            steps.extend(self.binding_steps(user, ""));
        }
        steps
    }

    /// Takes the direct roles that have returned in a cluster. They were handed over before, so nobody gets them.
    pub fn returned_role_withdrawals(&self, cluster: &str) -> Vec<Kind> {
        let management = &self.management;
        let (Some(row), Some(report)) =
            (management.clusters.get(cluster), management.access_reports().get(cluster))
        else {
            return Vec::new();
        };
        let mut names: BTreeSet<String> =
            management.offboardings.all_active().map(|it| UserName::folded(&it.user)).collect();
        for pending in &row.withdrawals {
            names.remove(&UserName::folded(&pending.principal));
        }
        if names.is_empty() {
            return Vec::new();
        }

        let entries = report.excerpt(&names, &[]).bindings.into_iter().flat_map(|it| it.entries);
        let holders: BTreeSet<String> =
            entries.filter(|it| !it.direct.is_empty()).map(|it| it.principal).collect();
        let returned = holders.iter().filter(|name| names.contains(&UserName::folded(name)));
        returned.map(|name| withdrawal(name, "", vec![cluster.to_owned()])).collect()
    }

    /// Any entry that names the address may be in a file, such as an earlier export.
    fn change_for_entries(&self, user: &str) -> ChangeOffboarding {
        let is_user = |name: &str| UserName::are_same(name, user);
        let policies = self.management.policies.iter().map(|it| &it.definition);
        let naming = policies.filter(|policy| policy.principals.iter().any(|it| is_user(it)));
        let mut added_entries: Vec<String> = naming.map(|it| policy_entry(&it.name)).collect();
        if self.auth.bindings().iter().flat_map(|(_, it)| it.keys()).any(|it| is_user(it)) {
            added_entries.push(ROLE_BINDINGS.to_owned());
        }
        ChangeOffboarding { user: user.to_owned(), added_entries, ..ChangeOffboarding::default() }
    }

    /// `successor_in` gets the name of a policy.
    pub(crate) fn policy_steps<'a>(
        &self,
        user: &str,
        successor_in: impl Fn(&str) -> Successor<'a>,
    ) -> Vec<Kind> {
        // After a restore, an offboarding must not confirm the restored policies.
        let keep_newer = self.management.unconfirmed_restore().is_some();
        let mut steps = Vec::new();
        for stored in self.management.policies.iter() {
            if !stored.definition.principals.iter().any(|it| UserName::are_same(it, user)) {
                continue;
            }
            let mut policy = stored.definition.clone();
            policy.principals.retain(|it| !UserName::are_same(it, user));
            if let Successor::NewAddress(name) = successor_in(&policy.name) {
                policy.principals.push(name.to_owned());
            }
            steps.push(if policy.principals.is_empty() {
                RemoveAccessPolicy { name: policy.name, keep_newer }.into()
            } else {
                SetAccessPolicy { policy: Some(policy), keep_newer, if_version: String::new() }
                    .into()
            });
        }
        steps
    }

    fn binding_steps(&self, user: &str, successor: &str) -> Vec<Kind> {
        let mut steps = Vec::new();
        for (resource, binding) in self.auth.bindings().iter() {
            let own: Vec<_> =
                binding.iter().filter(|(it, _)| UserName::are_same(it, user)).collect();
            if !own.is_empty() && !successor.is_empty() {
                let lists = own.iter().map(|(_, roles)| *roles).chain(binding.get(successor));
                let roles: BTreeSet<&str> =
                    lists.flat_map(|it| it.iter()).map(|role| role.name).collect();
                steps.push(set_roles(resource, successor, roles));
            }
            steps.extend(own.iter().map(|(spelling, _)| set_roles(resource, spelling, [])));
        }
        steps
    }
}

pub(crate) fn set_roles<'a>(
    resource: &Resource,
    principal: &str,
    roles: impl IntoIterator<Item = &'a str>,
) -> Kind {
    let roles = roles.into_iter().map(str::to_owned).collect();
    ModifyRoleBinding {
        resource: Some(resource.to_proto()),
        principal: principal.to_owned(),
        roles,
    }
    .into()
}

/// Without `clusters`, in all of them.
fn withdrawal(principal: &str, successor: &str, clusters: Vec<String>) -> Kind {
    let withdrawal = RoleWithdrawal {
        principal: principal.to_owned(),
        successor: successor.to_owned(),
        ..RoleWithdrawal::default()
    };
    WithdrawRoles { clusters, withdrawal: Some(withdrawal) }.into()
}
