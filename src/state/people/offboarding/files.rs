//! A file that has named a leaver gives nothing to the next owner of the address. So an offboarding lists the
//! *entries* that have named the address, until the files have once been applied without it.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{ChangeOffboarding, Offboarding};

use crate::auth::user_name::UserName;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::people::People;

/// All roles at Muster count as one entry.
pub const ROLE_BINDINGS: &str = "role_bindings";
const POLICY_PREFIX: &str = "policy:";

pub fn policy_entry(name: &str) -> String {
    format!("{POLICY_PREFIX}{name}")
}

pub fn policy_of(entry: &str) -> Option<&str> {
    entry.strip_prefix(POLICY_PREFIX)
}

/// Whom a principal in a file stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meaning {
    Itself,
    Leaver,
    /// The principal with which its earlier owner signs in now.
    Moved(String),
}

impl People<'_> {
    /// `changes` are those of [`People::changes_for_files`].
    pub fn meaning_in_file(
        self,
        entry: &str,
        principal: &str,
        changes: &[ChangeOffboarding],
    ) -> Meaning {
        let Some(offboarding) = self.management.offboardings.get(principal) else {
            return Meaning::Itself;
        };
        let is_entry = |other: &String| other == entry;
        if offboarding.is_ended && !offboarding.entries.iter().any(is_entry) {
            let own_changes = changes.iter().filter(|change| change.user == offboarding.user);
            let is_added = own_changes.flat_map(|change| &change.added_entries).any(is_entry);
            return if is_added { Meaning::Leaver } else { Meaning::Itself };
        }
        if offboarding.unclear_entries.iter().any(is_entry) {
            return Meaning::Leaver;
        }
        match self.present_name(offboarding) {
            Some(name) if UserName::are_same(&name, principal) => Meaning::Itself,
            Some(name) => Meaning::Moved(name),
            None => Meaning::Leaver,
        }
    }

    /// None if the earlier owner has left, also after a move.
    pub(crate) fn present_name(self, offboarding: &Offboarding) -> Option<String> {
        if !offboarding.is_move {
            return None;
        }
        let keys = offboarding.accounts.iter().map(AccountRef::of_id);
        let accounts = keys.filter_map(|key| self.accounts().stored_account(key));
        let address = accounts.filter_map(current_address).max_by_key(|it| it.seen())?;
        let name = UserName::of_address(&address.email).into_principal();
        let has_left = address.is_passed_on || self.management.offboardings.active(&name).is_some();
        (!has_left).then_some(name)
    }

    /// The commands that record which entries still name an earlier owner. `named` has the principals of
    /// each entry in the files. `is_gone` says whether no other files can have an entry.
    pub fn changes_for_files(
        self,
        named: &BTreeMap<String, Vec<String>>,
        is_gone: impl Fn(&str) -> bool,
    ) -> Vec<ChangeOffboarding> {
        let mut naming = BTreeMap::<String, BTreeSet<&String>>::new();
        for (entry, principals) in named {
            for principal in principals {
                naming.entry(UserName::folded(principal)).or_default().insert(entry);
            }
        }

        let mut changes = Vec::new();
        for offboarding in self.management.offboardings.iter() {
            let user = &offboarding.user;
            let entries = naming.remove(&UserName::folded(user)).unwrap_or_default();
            let mut change =
                ChangeOffboarding { user: user.clone(), ..ChangeOffboarding::default() };
            // A policy may have been renamed or copied. Only one that exists beside other files is the new owner's.
            let inherits = |entry: &str| {
                let Some(policy) = policy_of(entry) else { return false };
                let is_new = self.management.policies().get(policy).is_none();
                let mut earlier = offboarding.entries.iter().filter(|it| policy_of(it).is_some());
                earlier.any(|it| is_new || is_gone(it))
            };
            let added = entries.iter().filter(|entry| !offboarding.entries.contains(entry));
            let added = added.filter(|entry| !offboarding.is_ended || inherits(entry));
            change.added_entries.extend(added.map(|entry| (*entry).clone()));
            let removed =
                offboarding.entries.iter().filter(|it| !entries.contains(it) && is_gone(it));
            change.removed_entries.extend(removed.cloned());

            if !change.added_entries.is_empty() || !change.removed_entries.is_empty() {
                changes.push(change);
            }
        }
        changes
    }
}
