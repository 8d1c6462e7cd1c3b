//! Ends the access that a directory has withdrawn, and readmits a user who has returned.
//!
//! A pending removal can have several *reasons*, such as one for each lost group. The command lists
//! those that the brake *holds*; the others are *due*.

use muster_log::{Absence, Account, AuditRecord, Finding, PastRemoval, Rejection, RemoveAccess};
use muster_text::escape::escape;

use super::AccountHandler;
use super::brake::{kept_reasons, waiting_reasons};
use super::findings::{ends_access, is_absent, reason};
use super::locks::connector_principal;
use super::reason::{Reason, Reasons, part_of};
use crate::access::AccessRule;
use crate::audit::command_records::RecordPolicy;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::current_address;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::texts::sanitized;
use crate::{LogTime, State, limits, owner, rejection};

impl ReplicatedCommand for RemoveAccess {
    type Owner = owner::Directory;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// Revoking access must also work when a disk is nearly full.
    const GROWS_STATE: bool = false;

    /// The command is not audited, because each removal gets its own audit record.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::Directories)?;
        if self.user_ids.len() > limits::REMOVALS_PER_COMMAND_MAX {
            return Err(rejection::too_many("removals", limits::REMOVALS_PER_COMMAND_MAX));
        }

        if !self.held.is_empty() {
            state.require(Feature::DirectoryCoverage)?;
        }

        let held: Reasons = self.held.iter().map(Reason::from_message).collect();
        for user_id in &self.user_ids {
            let key = AccountRef { connector: &self.connector_id, user_id };
            remove_due_access(state, key, &held, self.reviewed_index);
        }
        Ok(())
    }
}

/// Carries out the part of an account's pending removal that is due. The rest stays pending.
fn remove_due_access(state: &mut State, key: AccountRef<'_>, held: &Reasons, reviewed_index: u64) {
    let Some(removal) = state.directory_view().pending_removal(key) else { return };
    // A removal that has changed since the leader's review has not passed the brake.
    if removal.index > reviewed_index {
        return;
    }

    let finding = state.directory_view().pending_finding(key);
    let kept = kept_reasons(removal, &finding, held);
    let due = part_of(&finding, &(&Reason::all_of(&finding) - &kept));
    let past_removal = PastRemoval {
        counts_for_brake: !waiting_reasons(removal, &due).is_empty(),
        finding: Some(due.clone()),
        ..PastRemoval::default()
    }
    .with_removed(state.time);

    let pending = &mut state.directories.of_mut(key.connector).pending;
    if kept.is_empty() {
        pending.remove(key.user_id);
    } else if let Some(removal) = pending.get_mut(key.user_id) {
        removal.finding = Some(part_of(&finding, &kept));
        removal.approved.clear();
    }
    if ends_access(&due) {
        state.account_handler().carry_out_removal(key, &due, past_removal);
    }
}

impl AccountHandler<'_> {
    /// Takes the groups in the finding from the account, and locks the account if its user is
    /// absent.
    fn carry_out_removal(
        &mut self,
        key: AccountRef<'_>,
        finding: &Finding,
        past_removal: PastRemoval,
    ) {
        let Some(mut account) = self.accounts().stored_account(key).cloned() else { return };
        account.last_removal = Some(past_removal);
        self.identity.sign_ins.accounts.set(account.clone());

        let explanation = reason(finding);
        self.audit_account(key, "RemoveAccess", &explanation);
        if !finding.lost_groups.is_empty() {
            self.take_groups_of_person(account, &finding.lost_groups);
        }
        if finding.absence() != Absence::None {
            self.lock_for_connector(key, &explanation);
        }
    }

    /// Takes the groups from all linked accounts. A cluster has one list of groups for a person, so
    /// an account at another connector would otherwise give them back.
    fn take_groups_of_person(&mut self, account: Account, groups: &[String]) {
        if !self.entry.has(Feature::DirectoryCoverage) {
            return self.take_groups_at_level_5(account, groups);
        }
        for id in self.accounts().linked_accounts(vec![&account]) {
            self.take_groups(AccountRef::of_id(&id), groups);
        }
    }

    fn take_groups(&mut self, key: AccountRef<'_>, groups: &[String]) {
        let Some(mut account) = self.accounts().stored_account(key).cloned() else { return };
        let had_any = account.groups.iter().any(|group| groups.contains(group));
        if !had_any {
            return;
        }

        account.groups.retain(|group| !groups.contains(group));
        if account.is_reported {
            self.take_groups_of_reported(account);
            return;
        }

        // A removal that waits for approval is dropped when the account gets newer claims, as from a
        // login. The claims below come from no login, so any such removal must be kept.
        self.keep_lost_groups(key, LogTime::NEVER);
        // If the group returns, the next login must ask the identity provider for it.
        self.people_handler().expire_sessions_of(&account);
        account.set_groups_removed(self.entry.time);

        // Sessions and refresh tokens with older claims then take the groups of the account.
        account.set_claimed(self.entry.time);
        self.identity.sign_ins.accounts.set(account);

        // Agents usually replace a user's groups, which could add one that a cluster has lacked.
        // These updates are marked, so that the agents only remove groups.
        let revision_before = self.management.revision();
        self.people_handler().derive_groups(key, &groups.iter().cloned().collect());
        self.people_handler().mark_as_removals(revision_before);
    }

    /// Runs when the directory has the user of an account. A removed user can then sign in again,
    /// unless an administrator has locked them or another directory has removed them.
    pub(super) fn readmit(&mut self, key: AccountRef<'_>) {
        if let Some(account) = self.accounts().stored_account(key)
            && is_absent(account)
        {
            let mut account = account.clone();
            account.last_removal = None;
            if self.entry.has(Feature::DirectoryCoverage) {
                account.set_gained(self.entry.time);
                account.gained_at_server.clear();
            }
            self.note_repair(key.connector);
            self.identity.sign_ins.accounts.set(account);
            self.audit_account(key, "ReadmitUser", "back in the directory");
        }
        self.unlock_for_connector(key);
    }

    fn audit_account(&mut self, key: AccountRef<'_>, action: &str, change: &str) {
        let address = self.accounts().stored_account(key).and_then(current_address);
        let user = address.map_or_else(|| key.name(), |address| address.email.clone());
        let resource = format!("{}: {change}", UserName::of_address(&user).principal());

        let record = AuditRecord {
            principal: connector_principal(key.connector).name().to_owned(),
            rpc: action.to_owned(),
            resource: sanitized(&escape(&resource), limits::AUDIT_RESOURCE_BYTES_MAX),
            count: 1,
            ..AuditRecord::default()
        };
        self.audit.record_success(self.entry, record, RecordPolicy::Always);
    }
}
