//! How earlier levels give a user the groups of a login.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_log::{GroupsClaim, IssueUserToken};

use crate::auth::groups::{GroupMemberships, apply_claim, replace_claimed};
use crate::level::Feature;
use crate::{LogTime, State};

/// The rule of feature level 3: an ID token from before the last removal of a group adds no group, so
/// that it cannot undo the removal.
fn apply_claim_keeping_removals(
    groups: &mut GroupMemberships,
    principal: &str,
    claim: &GroupsClaim,
    issued: LogTime,
) {
    let mut claimed: BTreeSet<&str> = claim.groups.iter().map(String::as_str).collect();
    let was_claimed = |group: &str| groups.source(principal, group).by_claim;
    let last_removal = groups.claim_times.get(principal).copied().unwrap_or(LogTime::NEVER);

    // The time of an ID token has only whole seconds.
    let is_outdated = issued.as_seconds() < last_removal.as_seconds();
    if is_outdated {
        claimed.retain(|group| was_claimed(group));
    }

    let removes_group =
        groups.of(principal).any(|group| was_claimed(group) && !claimed.contains(&**group));
    if removes_group {
        groups.claim_times.insert(Arc::from(principal), last_removal.max(issued));
    }
    replace_claimed(groups, principal, claimed);
}

pub(crate) fn update_groups_at_level_3(
    command: &IssueUserToken,
    state: &mut State,
    claim: &GroupsClaim,
) {
    if !state.has(Feature::RevokedGrants) {
        return apply_claim(&mut state.auth.groups, &command.subject, claim);
    }
    let issued = command.id_token_issued().unwrap_or(state.time).min(state.time);
    apply_claim_keeping_removals(&mut state.auth.groups, &command.subject, claim, issued);
}
