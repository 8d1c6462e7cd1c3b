//! Who has gained and lost which roles by a command, for its audit record.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{RoleChange, RoleChanges};
use prost::Message as _;

use crate::limits;
use crate::texts::sanitized;

const PLACE_BYTES_MAX: usize = 400;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Grant {
    pub(crate) place: String,
    pub(crate) principal: String,
    pub(crate) role: String,
}

/// The losses, and then the gains. Principals with the same roles share a change.
pub(crate) fn difference(before: &BTreeSet<Grant>, after: &BTreeSet<Grant>) -> Vec<RoleChange> {
    let mut roles = BTreeMap::<_, Vec<String>>::new();
    let lost = before.difference(after).map(|it| (false, it));
    for (is_gain, grant) in lost.chain(after.difference(before).map(|it| (true, it))) {
        roles
            .entry((is_gain, &grant.place, &grant.principal))
            .or_default()
            .push(grant.role.clone());
    }
    let mut principals = BTreeMap::<_, Vec<String>>::new();
    for ((is_gain, place, principal), roles) in roles {
        principals.entry((is_gain, place, roles)).or_default().push(principal.clone());
    }

    let changes = principals.into_iter().map(|((is_gain, place, roles), principals)| RoleChange {
        is_gain,
        roles,
        principals,
        place: sanitized(place, PLACE_BYTES_MAX),
    });
    changes.collect()
}

/// Divides the changes among as few records as their size allows, and at least one.
pub(crate) fn for_records(changes: Vec<RoleChange>) -> Vec<RoleChanges> {
    let mut records = Vec::new();
    let mut record = RoleChanges::default();
    for mut change in changes {
        let principals = std::mem::take(&mut change.principals);
        let mut is_started = false;
        for principal in principals {
            let added = principal.len() + if is_started { 0 } else { change.encoded_len() };
            if !record.changes.is_empty()
                && record.encoded_len() + added + 8 > limits::AUDIT_ROLES_BYTES_MAX
            {
                records.push(std::mem::take(&mut record));
                is_started = false;
            }
            if !std::mem::replace(&mut is_started, true) {
                record.changes.push(change.clone());
            }
            if let Some(last) = record.changes.last_mut() {
                last.principals.push(principal);
            }
        }
    }
    records.push(record);
    records.truncate(limits::AUDIT_RECORDS_PER_COMMAND_MAX);
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_change_names_every_principal_in_small_records() {
        let grant = |number| Grant {
            place: "here".to_owned(),
            principal: format!("user:{number}@example.com"),
            role: "repoReader".to_owned(),
        };
        let records = for_records(difference(
            &(0..200).map(grant).collect(),
            &(100..400).map(grant).collect(),
        ));
        assert!(records.iter().all(|it| it.encoded_len() <= limits::AUDIT_ROLES_BYTES_MAX));
        let count = |is_gain| -> usize {
            let changes =
                records.iter().flat_map(|it| &it.changes).filter(|it| it.is_gain == is_gain);
            changes.map(|it| it.principals.len()).sum()
        };
        assert_eq!((count(false), count(true)), (100, 200));
    }
}
