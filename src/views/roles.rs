//! What a change of somebody's roles does, in the same words for the command line and the console.

use std::collections::BTreeMap;

use muster_proto::v1::RoleChange;
use muster_text::case;

use crate::users::principal_of;

/// `holders` are the roles of all principals before the change. `aliases` are further names that the
/// principal may stand for.
pub fn change(
    holders: &BTreeMap<String, Vec<String>>,
    principal: &str,
    roles: &[String],
    aliases: &[String],
) -> RoleChange {
    let old = holders.get(principal).cloned().unwrap_or_default();
    let mut added: Vec<String> = roles.iter().filter(|role| !old.contains(role)).cloned().collect();
    added.sort();
    added.dedup();

    let mut names: Vec<String> =
        principal.split(',').map(|part| principal_of(part.trim())).collect();
    names.extend(aliases.iter().cloned().chain([principal.to_owned()]));
    let is_meant = |holder: &&String| {
        *holder != principal && names.iter().any(|name| case::is_same(name, holder))
    };
    let meant = holders.keys().filter(is_meant).cloned().collect();

    let (kept, removed) = old.into_iter().partition(|role| roles.contains(role));
    RoleChange {
        principal: principal.to_owned(),
        added,
        removed,
        kept,
        inherited: Vec::new(),
        meant,
    }
}

/// Whether a removal has missed those for whom it was evidently meant.
pub fn has_missed(change: &RoleChange) -> bool {
    [&change.added, &change.removed, &change.kept].iter().all(|roles| roles.is_empty())
        && !change.meant.is_empty()
}

/// Such as `user:ann@example.com has lost debugger, and keeps onCall`.
pub fn result(change: &RoleChange) -> String {
    let RoleChange { principal, added, removed, kept, .. } = change;
    if added.is_empty() && removed.is_empty() {
        let roles = if kept.is_empty() { "no role of its own".to_owned() } else { kept.join(", ") };
        return format!("Nothing was changed: {principal} has {roles}");
    }

    let parts = [("has got", added), ("has lost", removed), ("keeps", kept)].into_iter();
    let parts = parts.filter(|(_, roles)| !roles.is_empty());
    let parts: Vec<String> =
        parts.map(|(verb, roles)| format!("{verb} {}", roles.join(", "))).collect();
    format!("{principal} {}", parts.join(", and "))
}

/// The roles that the reader may believe to be gone. A change that only adds roles has none.
pub fn remaining(change: &RoleChange) -> Vec<String> {
    if change.removed.is_empty() && !change.added.is_empty() {
        return Vec::new();
    }
    let principal = &change.principal;
    let inherited = change.inherited.iter();
    let inherited =
        inherited.map(|it| format!("{principal} still has {} through {}", it.role, it.through));
    let others =
        change.meant.iter().map(|other| format!("{other} is another name, and keeps its roles"));
    inherited.chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_describes_the_roles_and_not_the_request() {
        let holders =
            [("user:ann@x".to_owned(), vec!["debugger".to_owned(), "onCall".to_owned()])].into();
        let set = |principal, roles: &[&str]| {
            let roles: Vec<String> = roles.iter().map(ToString::to_string).collect();
            let change = change(&holders, principal, &roles, &[]);
            (result(&change), has_missed(&change))
        };

        let changed = "user:ann@x has got idpAdmin, and has lost debugger, and keeps onCall";
        assert_eq!(set("user:ann@x", &["onCall", "idpAdmin"]), (changed.to_owned(), false));
        for (principal, is_missed) in
            [("user:Ann@x", true), ("user:bo@x,ann@x", true), ("user:bo@x", false)]
        {
            let unchanged = format!("Nothing was changed: {principal} has no role of its own");
            assert_eq!(set(principal, &[]), (unchanged, is_missed));
        }
    }
}
