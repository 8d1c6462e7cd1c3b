//! Whose access a directory would not end. `muster directory describe`, the console, `doctor` and
//! the incidents all show this one list.
//!
//! Each item of the list is a *gap*. A *fault* is a gap that opens an incident. A *leaver* is a
//! user whom the directory has removed. A *reported* account belongs to a user whom only a cluster
//! has reported, and who has never signed in through Muster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_log::{Absence, Account, ScimKind, ScimResource};
use muster_system::saturating_cast;
use muster_text::case;

use super::findings::is_absent;
use super::reported::Reported;
use super::scim::{GroupNames, ScimTable, content_of};
use super::{AccountHandler, DirectoryView};
use crate::auth::user_name::UserName;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{current_address, held_addresses, last_login};
use crate::{LogTime, limits};

/// Days without a SCIM request before that is a gap. Some providers send only changes, and a small
/// team may have none for weeks.
pub const SILENT_DAYS: u64 = 30;

/// For this time after a change of a user's groups, the report of a cluster may have the earlier
/// ones.
const REPORT_AGE_MAX: Duration = Duration::from_mins(65);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapKind {
    /// The last SCIM request had a wrong token.
    ScimRefused,
    /// Entries do not show whether they are disabled.
    StateUnreadable,
    /// The directory cannot say whether entries exist.
    UncheckedAccounts,
    /// A limit has displaced accounts whose users may still have tokens.
    AccountsDisplaced,
    /// Accounts match no active SCIM user.
    UnmatchedAccounts,
    /// The directory has removed users whom an administrator has unlocked since.
    UnlockedLeavers,
    /// Clusters report users without an account, whose sign-out is not confirmed.
    OutstandingSignOuts,
    /// Clusters report users in groups that their accounts lack, as after a restore.
    UnknownMemberships,
    /// Logins give groups with roles that match no SCIM group.
    UnmatchedGroups,
    /// Logins give a group with roles to somebody whom its SCIM group does not list.
    UnlistedMembers,
    /// No SCIM request has come for [`SILENT_DAYS`].
    ProviderSilent,
}

#[derive(Clone, Debug)]
pub struct Gap {
    pub kind: GapKind,
    /// The number of people or groups that it concerns; 0 if it concerns the whole directory.
    pub total: u64,
    /// Their addresses or names, as far as they are known.
    pub subjects: Vec<String>,
}

impl Gap {
    fn of_directory(kind: GapKind) -> Gap {
        Gap { kind, total: 0, subjects: Vec::new() }
    }

    pub fn about(kind: GapKind, subjects: impl IntoIterator<Item = String>) -> Option<Gap> {
        let subjects: Vec<String> = subjects.into_iter().collect();
        let total = saturating_cast::<u64>(subjects.len());
        if total == 0 { None } else { Some(Gap { kind, total, subjects }) }
    }
}

/// How a connector follows its directory.
#[derive(Clone, Debug)]
pub enum Protocol {
    Ldap,
    Scim(GroupNames),
}

impl DirectoryView<'_> {
    /// The gaps that break the coverage, and so open incidents. They cost little to find.
    pub fn directory_faults(self, connector: &str, protocol: &Protocol, now: LogTime) -> Vec<Gap> {
        let status = self.directory_status(connector);
        let mut gaps = Vec::new();
        match protocol {
            Protocol::Scim(_) if status.scim_refused() > status.scim_request() => {
                gaps.push(Gap::of_directory(GapKind::ScimRefused));
            }
            Protocol::Scim(_) => {}
            Protocol::Ldap => {
                let samples = [
                    (GapKind::StateUnreadable, &status.unreadable),
                    (GapKind::UncheckedAccounts, &status.unchecked),
                ];
                for (kind, sample) in samples {
                    if let Some(sample) = sample
                        && sample.total > 0
                    {
                        gaps.push(Gap {
                            kind,
                            total: sample.total,
                            subjects: sample.addresses.clone(),
                        });
                    }
                }
            }
        }

        if let Some(displaced) = status.displaced()
            && now < displaced + limits::CLUSTER_SESSION_LIFETIME
        {
            gaps.push(Gap::of_directory(GapKind::AccountsDisplaced));
        }
        gaps
    }

    /// The gaps that follow from the state, the faults first. The directory actor adds outstanding
    /// sign-outs.
    pub fn directory_gaps(
        self,
        connector: &str,
        protocol: &Protocol,
        reported: &Reported,
        now: LogTime,
    ) -> Vec<Gap> {
        let mut gaps = self.directory_faults(connector, protocol, now);
        gaps.extend(Gap::about(GapKind::UnlockedLeavers, self.unlocked_leavers(connector)));
        let memberships = self.unknown_memberships(connector, reported, now);
        gaps.extend(Gap::about(GapKind::UnknownMemberships, memberships));

        if let Protocol::Scim(names) = protocol {
            gaps.extend(self.scim_gaps(connector, names, reported));
            let last_request = self.directory_status(connector).scim_request();
            let silent_from = last_request + Duration::from_secs(SILENT_DAYS * 24 * 60 * 60);
            if last_request != LogTime::NEVER && silent_from < now {
                gaps.push(Gap::of_directory(GapKind::ProviderSilent));
            }
        }
        gaps
    }

    fn unlocked_leavers(self, connector: &str) -> Vec<String> {
        let locks = self.management.locks();
        let leavers =
            self.accounts().accounts_at(connector).filter(|it| is_absent(it) && !it.is_reported);
        let unlocked =
            leavers.filter(|account| !locks.is_account_locked(AccountRef::of_row(account)));
        let addresses =
            unlocked.filter_map(current_address).filter(|address| !address.is_passed_on);
        addresses.map(|address| address.email.clone()).collect()
    }

    /// The revision of a user is the time of the last change.
    fn last_change_of(self, user: &UserName) -> LogTime {
        let records = self.management.users().spellings(user.principal());
        LogTime::from_micros(records.iter().map(|it| it.revision).max().unwrap_or(0))
    }

    /// The memberships that clusters report and no account has. A directory can take only those
    /// groups from an account that the account has.
    fn unknown_memberships(
        self,
        connector: &str,
        reported: &Reported,
        now: LogTime,
    ) -> BTreeSet<String> {
        let with_access = self.accounts().accounts_at(connector).filter(|it| self.keeps_access(it));
        let mut memberships = BTreeSet::new();
        for email in with_access.flat_map(held_addresses).map(|address| &address.email) {
            let user = UserName::of_address(email);
            // The reports of the clusters may be older than a recent change.
            if now < self.last_change_of(&user) + REPORT_AGE_MAX {
                continue;
            }

            let holders = self.accounts().holders_of(email);
            for group in reported.groups_of(&user) {
                if !holders.iter().any(|holder| holder.account.groups.contains(group)) {
                    memberships.insert(format!("{email} in {group}"));
                }
            }
        }
        memberships
    }

    /// The accounts, groups and memberships that logins have given, and that the SCIM table lacks.
    fn scim_gaps(self, connector: &str, names: &GroupNames, reported: &Reported) -> Vec<Gap> {
        let table = self.scim_table(connector);
        let with_roles = self.groups_with_roles(reported);
        let groups_by_claim = group_ids_by_claim(&table, names);

        let mut unmatched_accounts = Vec::new();
        let mut unmatched_groups = BTreeSet::new();
        let mut unlisted_members = Vec::new();
        for account in
            self.accounts().accounts_at(connector).filter(|account| self.keeps_access(account))
        {
            let address = current_address(account).map_or("", |address| &address.email);
            let Some(user) = active_user(&table, account) else {
                unmatched_accounts.push(address.to_owned());
                continue;
            };

            let leaving = self.pending_finding(AccountRef::of_row(account)).lost_groups;
            for group in &account.groups {
                if !with_roles.contains(group.as_str()) || leaving.contains(group) {
                    continue;
                }
                match groups_by_claim.get(&case::fold(group)) {
                    None => {
                        unmatched_groups.insert(group.clone());
                    }
                    Some(ids) if ids.iter().any(|id| table.is_member(*id, user.id)) => {}
                    Some(_) => unlisted_members.push(format!("{address} in {group}")),
                }
            }
        }

        let gaps = [
            Gap::about(GapKind::UnmatchedAccounts, unmatched_accounts),
            Gap::about(GapKind::UnmatchedGroups, unmatched_groups),
            Gap::about(GapKind::UnlistedMembers, unlisted_members),
        ];
        gaps.into_iter().flatten().collect()
    }

    /// Whether the account is neither locked nor about to be.
    fn keeps_access(self, account: &Account) -> bool {
        let key = AccountRef::of_row(account);
        !is_absent(account)
            && !account.is_reported
            && self.pending_finding(key).absence() == Absence::None
            && !self.management.locks().is_account_locked(key)
    }
}

impl AccountHandler<'_> {
    /// Records that a limit has deleted an account, if its user may still have tokens.
    pub(crate) fn note_displaced(&mut self, account: &Account) {
        let connector = AccountRef::of_row(account).connector;
        let last_login = last_login(account).max(account.cluster_login().unwrap_or(LogTime::NEVER));
        let may_have_tokens = self.entry.time < last_login + limits::CLUSTER_SESSION_LIFETIME;
        if may_have_tokens
            && !is_absent(account)
            && self.directory_view().directory(connector).is_some()
        {
            self.directories.of_mut(connector).status.set_displaced(self.entry.time);
        }
    }
}

/// The IDs of the SCIM groups, by each case-folded name under which a login may give them.
fn group_ids_by_claim(table: &ScimTable, names: &GroupNames) -> BTreeMap<String, Vec<u64>> {
    let mut groups_by_claim: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for group in table.all(ScimKind::Group) {
        for claim in names.claims_of(group) {
            groups_by_claim.entry(claim).or_default().push(group.id);
        }
    }
    groups_by_claim
}

fn active_user<'t>(table: &'t ScimTable, account: &Account) -> Option<&'t ScimResource> {
    let user = table.user_of_account(AccountRef::of_row(account).user_id)?;
    if content_of(user).is_inactive { None } else { Some(user) }
}
