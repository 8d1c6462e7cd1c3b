//! Pachyderm binds roles to an address, so its next owner would inherit them.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_log::{Account, Person};

use super::claims::other_names;
use crate::LogTime;
use crate::auth::user_name::UserName;
use crate::directory::findings::is_absent;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::has_given_up;
use crate::people::People;

/// A directory is rebuilt, and an account recreated, within this time.
const RETURN_TIME_MAX: Duration = Duration::from_hours(24);

impl People<'_> {
    /// Whether this login is the first one of another person with an address that has roles.
    pub fn would_inherit_roles(self, connector: &str, person: &Person, now: LogTime) -> bool {
        let account = AccountRef::new(connector, Some(person));
        let holders = self.accounts().holders_of(&person.email);
        if holders.iter().any(|holder| AccountRef::of_row(holder.account) == account) {
            return false;
        }

        // At another connector, it is the same person who has moved to another provider.
        let mut earlier = holders.iter().map(|holder| holder.account);
        earlier.any(|it| {
            AccountRef::of_row(it).connector == connector && is_other_person(it, person, now)
        }) && self.has_roles(&person.email)
    }

    /// Whether Muster, a policy or a managed cluster gives a role to this address, in any spelling.
    fn has_roles(self, email: &str) -> bool {
        let user = UserName::of_address(email).into_principal();
        let is_user = |principal: &str| UserName::are_same(principal, &user);
        let mut at_muster = self.auth.bindings().iter().flat_map(|(_, binding)| binding.keys());
        let policies = self.management.policies().iter();
        let mut in_policies = policies.flat_map(|policy| &policy.definition.principals);
        if at_muster.any(|it| is_user(it)) || in_policies.any(|it| is_user(it)) {
            return true;
        }

        let names = BTreeSet::from([UserName::folded(&user)]);
        let clusters = self.management.clusters().iter();
        let reports = clusters.filter_map(|it| self.management.access_reports().get(&it.id));
        let bindings = reports.flat_map(|report| report.excerpt(&names, &[]).bindings);
        bindings.flat_map(|it| it.entries).any(|it| is_user(&it.principal) && !it.direct.is_empty())
    }
}

fn is_other_person(earlier: &Account, person: &Person, now: LogTime) -> bool {
    let removal = earlier.last_removal.as_ref().filter(|_| is_absent(earlier));
    if removal.is_some_and(|removal| now - removal.removed() > RETURN_TIME_MAX) {
        return true;
    }
    // Only a cluster knows such an account, so it has no login name.
    if earlier.is_reported {
        return false;
    }

    let names = other_names(person);
    let is_shared = |old: &String| names.iter().any(|new| UserName::are_same(old, new));
    let has_other_name = !names.is_empty()
        && !earlier.other_names.is_empty()
        && !earlier.other_names.iter().any(is_shared);
    has_given_up(earlier, &person.email) || has_other_name
}
