//! What people read about the gaps of a directory.

use muster_replica::health::ProblemKind;
use muster_state::directory::coverage::{Gap, GapKind, SILENT_DAYS};

pub struct GapWording {
    /// Programs read it.
    pub name: &'static str,
    pub text: String,
    pub remedy: &'static str,
}

/// The problem that a gap causes; none if it is only advice.
pub fn problem_of(kind: GapKind) -> Option<ProblemKind> {
    match kind {
        GapKind::ScimRefused => Some(ProblemKind::ScimRefused),
        GapKind::StateUnreadable => Some(ProblemKind::AccountStateUnreadable),
        GapKind::AccountsDisplaced => Some(ProblemKind::AccountsDisplaced),
        GapKind::UncheckedAccounts
        | GapKind::UnmatchedAccounts
        | GapKind::UnlockedLeavers
        | GapKind::OutstandingSignOuts
        | GapKind::UnknownMemberships
        | GapKind::UnmatchedGroups
        | GapKind::UnlistedMembers
        | GapKind::ProviderSilent => None,
    }
}

pub fn wording(gap: &Gap) -> GapWording {
    let total = gap.total;
    let of_problem = problem_of(gap.kind).map_or("", |kind| kind.wording().remedy);
    let (name, text, remedy) = match gap.kind {
        GapKind::ScimRefused => (
            "scim_refused",
            "The last SCIM request was refused, because its token is wrong.".to_owned(),
            of_problem,
        ),
        GapKind::StateUnreadable => (
            "state_unreadable",
            "The search account cannot read userAccountControl, so disabling a user does not \
             revoke their access."
                .to_owned(),
            of_problem,
        ),
        GapKind::UncheckedAccounts => (
            "unchecked_accounts",
            format!("The directory cannot say whether {total} account(s) still exist, so they keep their access."),
            "If the server is a proxy, check the directories behind it. Until then, lock those who leave.",
        ),
        GapKind::AccountsDisplaced => (
            "accounts_displaced",
            "The account limit was reached, and Muster has evicted the accounts of users who may still have tokens.".to_owned(),
            of_problem,
        ),
        GapKind::UnmatchedAccounts => (
            "unmatched_accounts",
            format!("{total} account(s) match no active SCIM user."),
            "Provision them through SCIM, or lock the users who have left.",
        ),
        GapKind::UnlockedLeavers => (
            "unlocked_leavers",
            format!("{total} user(s) are not locked, although the directory has removed them."),
            "Lock them again, unless they are meant to sign in through another connector.",
        ),
        GapKind::OutstandingSignOuts => (
            "outstanding_sign_outs",
            format!(
                "{total} user(s) of clusters have no account in Muster and are not signed out yet, so they would keep their access after leaving."
            ),
            "Remove the cause that is listed with each user. Until then, lock those who leave.",
        ),
        GapKind::UnknownMemberships => (
            "unknown_memberships",
            format!(
                "Clusters have {total} group membership(s) that grant roles, but that do not come from any login known to Muster."
            ),
            "These memberships are removed at the user's next login to that cluster. To revoke \
             access sooner, lock the user.",
        ),
        GapKind::UnmatchedGroups => (
            "unmatched_groups",
            format!("{total} group(s) with roles match no SCIM group, so SCIM cannot remove their members."),
            "Provision these groups. If SCIM names them differently, list both names in the \
             connector's scimGroups.",
        ),
        GapKind::UnlistedMembers => (
            "unlisted_members",
            format!(
                "{total} group membership(s) that grant roles are missing from the SCIM groups, so SCIM cannot revoke them."
            ),
            "Providers leave out the members of nested groups. Give the roles to groups with direct \
             members.",
        ),
        GapKind::ProviderSilent => (
            "provider_silent",
            format!("No SCIM request has arrived for more than {SILENT_DAYS} days."),
            "Check that the provisioning still runs, and test its connection at the provider.",
        ),
    };
    GapWording { name, text, remedy }
}
