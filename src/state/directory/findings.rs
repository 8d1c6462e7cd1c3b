//! Turns what a directory says about an account into a pending removal, or into the user's return.
//!
//! A *finding* says that an account is *absent* from its directory, or has lost groups. It is
//! stored as a *pending removal* until the leader carries it out, which the `brake` may delay. A
//! *round* is one check of a directory by the leader, and can take several commands.

use muster_log::{
    Absence, Account, AccountSample, DirectoryServer, DirectoryStatus, Finding, PastRemoval,
    PendingRemoval, RecordFindings, Rejection, RoundResult,
};

use super::lag::note_server;
use super::reason::Reason;
use super::{AccountHandler, DirectoryView};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::last_login;
use crate::level::{AppliedEntry, Feature};
use crate::rejection::{self, invalid};
use crate::rpcs::Rpc;
use crate::texts::sanitized;
use crate::{LogTime, State, limits, owner};

/// Why the directory has removed an account; `Absence::None` if it has not.
pub fn absence_of(account: &Account) -> Absence {
    let finding = account.last_removal.as_ref().and_then(|removal| removal.finding.as_ref());
    finding.map_or(Absence::None, Finding::absence)
}

pub fn is_absent(account: &Account) -> bool {
    absence_of(account) != Absence::None
}

/// When the directory last took anything from the account.
pub(super) fn last_removed(account: &Account) -> LogTime {
    account.last_removal.as_ref().map_or(LogTime::NEVER, PastRemoval::removed)
}

pub fn ends_access(finding: &Finding) -> bool {
    finding.absence() != Absence::None || !finding.lost_groups.is_empty()
}

/// Whether the user's own directory entry states the absence. Any other finding may come from a
/// wrong setting, and so must pass the brake.
pub fn is_certain(finding: &Finding) -> bool {
    matches!(finding.absence(), Absence::Disabled | Absence::Expired)
}

/// The reason for a removal. Locks and audit records store this text, so rewording it changes a
/// replicated rule.
pub fn reason(finding: &Finding) -> String {
    let text = match finding.absence() {
        Absence::Disabled => "disabled in the directory",
        Absence::Expired => "expired in the directory",
        Absence::NotFound => "no longer found in the directory",
        Absence::NoAllowedDomain => "no longer in the allowedEmailDomains",
        Absence::NoAllowedGroup => "no longer in the allowedGroups",
        Absence::ScimDeactivated => "deactivated through SCIM",
        Absence::ScimDeleted => "deleted through SCIM",
        Absence::None => {
            let noun = if finding.lost_groups.len() == 1 { "group" } else { "groups" };
            &format!("removed from the {noun} {}", finding.lost_groups.join(", "))
        }
    };
    sanitized(text, limits::NOTE_BYTES_MAX)
}

/// Where a finding comes from.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Search { asked: LogTime, connector_version: i64 },
    Scim,
}

impl<'a> DirectoryView<'a> {
    /// The part of an account's pending removal that still applies. The finding is empty if no
    /// removal is pending, or if the removal is outdated.
    pub fn pending_finding(self, key: AccountRef<'_>) -> Finding {
        let empty_finding = Finding { user_id: key.user_id.to_owned(), ..Finding::default() };
        let Some(removal) = self.pending_removal(key) else { return empty_finding };
        let Some(account) = self.accounts().stored_account(key) else { return empty_finding };

        // A change of the connector voids the findings of its searches, because the change may
        // correct the setting that has caused them.
        let version =
            self.identity.connectors.get(key.connector).map(|connector| connector.version);
        if removal.connector_version.is_some() && removal.connector_version != version {
            return empty_finding;
        }

        let mut finding = removal.finding.clone().unwrap_or(empty_finding);
        // The account has got newer groups since the finding.
        if account.claimed() > Some(removal.found()) {
            finding.lost_groups.clear();
        }
        finding
    }

    pub(super) fn pending_removal(self, key: AccountRef<'_>) -> Option<&'a PendingRemoval> {
        self.directory(key.connector)?.pending.get(key.user_id)
    }

    pub(super) fn require_connector_version(self, id: &str, version: i64) -> Result<(), Rejection> {
        if self.identity.connectors.require(id)?.version == version {
            return Ok(());
        }
        Err(invalid("connector", "it has changed during the check"))
    }
}

impl AccountHandler<'_> {
    /// Replaces the pending removal of an account, or deletes it if the finding takes nothing away.
    /// Only groups that the account has can be removed.
    pub(super) fn set_pending(&mut self, connector: &str, mut finding: Finding, source: Source) {
        let user_id = finding.user_id.clone();
        let key = AccountRef { connector, user_id: &user_id };
        let Some(account) = self.accounts().stored_account(key) else { return };
        let removed_groups =
            account.groups.iter().filter(|group| finding.lost_groups.contains(group));
        finding.lost_groups = removed_groups.cloned().collect();

        let is_void = is_absent(account) || !ends_access(&finding);
        let pending = self.directory_view().pending_finding(key);
        let keeps_all_reasons = Reason::all_of(&pending).is_subset(&Reason::all_of(&finding));
        if !keeps_all_reasons {
            self.note_repair(connector);
        }
        if is_void {
            self.directories.of_mut(connector).pending.remove(&user_id);
            return;
        }
        // A repeated finding keeps the approval and the log index of its removal.
        if finding == self.directory_view().pending_finding(key) {
            return;
        }

        let since = self
            .directory_view()
            .pending_removal(key)
            .map_or(self.entry.time, PendingRemoval::since);
        let mut removal = PendingRemoval {
            finding: Some(finding),
            index: self.entry.index,
            ..PendingRemoval::default()
        };
        removal.set_since(since);
        removal.set_found(self.entry.time);
        if let Source::Search { asked, connector_version } = source {
            removal.set_found(asked);
            removal.connector_version = Some(connector_version);
        }
        self.directories.of_mut(connector).pending.insert(user_id, removal);
    }

    /// Runs when the directory takes a removal back.
    pub(super) fn note_repair(&mut self, connector: &str) {
        let directory = self.directory_view().directory(connector);
        let has_holds = directory.is_some_and(|directory| !directory.status.holds.is_empty());
        if has_holds {
            self.directories.of_mut(connector).status.set_repaired(self.entry.time);
        }
    }

    /// Keeps the groups in an account's pending removal, although the account is about to get
    /// claims of this time. That is right if the claims were `requested` before the removal was
    /// found.
    pub(crate) fn keep_lost_groups(&mut self, key: AccountRef<'_>, requested: LogTime) {
        if !self.entry.has(Feature::DirectoryCoverage) {
            return;
        }

        let now = self.entry.time;
        let is_newer =
            self.directory_view().pending_removal(key).is_some_and(|it| it.found() > requested);
        if is_newer
            && !self.directory_view().pending_finding(key).lost_groups.is_empty()
            && let Some(removal) =
                self.directories.of_mut(key.connector).pending.get_mut(key.user_id)
        {
            removal.set_found(now);
        }
    }
}

impl ReplicatedCommand for RecordFindings {
    type Owner = owner::Directory;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    /// Leavers must be removed when a disk is nearly full, and each account has one finding.
    const GROWS_STATE: bool = false;

    /// The command is not audited, because each effect on an account gets its own audit record.
    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        check_findings(self, state)?;

        let connector = self.connector_id.as_str();
        let asked = self.asked();
        for finding in &self.findings {
            record_finding(self, state, finding);
        }
        for change in &self.entry_changes {
            let key = AccountRef { connector, user_id: &change.user_id };
            if state.directory_view().account_unchanged_since(key, asked).is_some() {
                state.account_handler().follow_entry(connector, change);
            }
        }
        for user_id in &self.replicated {
            mark_replicated(state, AccountRef { connector, user_id }, asked);
        }

        let entry = state.entry();
        let status = &mut state.directories.of_mut(connector).status;
        status.expects_more = self.has_more;
        if let Some(result) = &self.result {
            finish_round(status, result);
            note_coverage(status, result, asked, entry);
        }
        Ok(())
    }
}

fn check_findings(command: &RecordFindings, state: &State) -> Result<(), Rejection> {
    state.require(Feature::Directories)?;
    let connector = command.connector_id.as_str();
    state.directory_view().require_connector_version(connector, command.connector_version)?;
    if !command.entry_changes.is_empty() {
        state.require(Feature::DirectoryCoverage)?;
    }
    if command.entry_changes.len() > limits::ENTRY_CHANGES_PER_COMMAND_MAX {
        return Err(rejection::too_many("entries", limits::ENTRY_CHANGES_PER_COMMAND_MAX));
    }
    if command.findings.len() + command.replicated.len() > limits::FINDINGS_PER_COMMAND_MAX {
        return Err(rejection::too_many("findings", limits::FINDINGS_PER_COMMAND_MAX));
    }

    Ok(())
}

/// Applies one finding of a search, unless its account has changed since the search began.
fn record_finding(command: &RecordFindings, state: &mut State, finding: &Finding) {
    let connector = command.connector_id.as_str();
    let asked = command.asked();
    let key = AccountRef { connector, user_id: &finding.user_id };
    let Some(account) = state.directory_view().account_unchanged_since(key, asked) else { return };

    let lacks_evidence = finding.absence() != Absence::None && !is_certain(finding);
    if account.is_reported && !is_absent(account) && lacks_evidence {
        state.account_handler().forget_reported_account(key);
        return;
    }

    if finding.absence() == Absence::None {
        state.account_handler().readmit(key);
    }
    let source = Source::Search { asked, connector_version: command.connector_version };
    state.account_handler().set_pending(connector, finding.clone(), source);
}

/// Records that what the account has gained is no longer known to only one directory server.
fn mark_replicated(state: &mut State, key: AccountRef<'_>, asked: LogTime) {
    if let Some(mut account) = state.directory_view().account_unchanged_since(key, asked).cloned() {
        account.gained_at_server.clear();
        state.identity.sign_ins.accounts.set(account);
    }
}

impl<'a> DirectoryView<'a> {
    /// None if a login or a removal has changed the account since the directory was `asked`, so
    /// that the answer may be outdated. Such a removal can come from the round of another leader.
    fn account_unchanged_since(self, key: AccountRef<'_>, asked: LogTime) -> Option<&'a Account> {
        let account = self.accounts().stored_account(key)?;
        if last_login(account).max(last_removed(account)) > asked { None } else { Some(account) }
    }
}

/// Records which server has answered, and which entries do not show whether they are disabled.
fn note_coverage(
    status: &mut DirectoryStatus,
    result: &RoundResult,
    asked: LogTime,
    entry: AppliedEntry,
) {
    if !entry.has(Feature::DirectoryCoverage) {
        return;
    }

    if let Some(server) = &result.server {
        let name = sanitized(&server.name, limits::NOTE_BYTES_MAX);
        note_server(status, &DirectoryServer { name, is_first: server.is_first }, asked);
    }
    if let Some(sample) = &result.unreadable {
        status.unreadable = Some(bounded(sample));
    }
    if let Some(sample) = &result.unchecked
        && entry.has(Feature::EntryPlaces)
    {
        status.unchecked = Some(bounded(sample));
    }
}

fn bounded(sample: &AccountSample) -> AccountSample {
    let addresses = sample.addresses.iter().take(limits::SAMPLED_ACCOUNTS_MAX);
    let addresses = addresses.map(|it| sanitized(it, limits::PRINCIPAL_BYTES_MAX)).collect();
    AccountSample { total: sample.total, addresses }
}

fn finish_round(status: &mut DirectoryStatus, result: &RoundResult) {
    status.set_users_checked(status.users_checked().max(result.users_checked()));
    status.set_groups_checked(status.groups_checked().max(result.groups_checked()));
    status.error = sanitized(&result.error, limits::NOTE_BYTES_MAX);
    if result.error.is_empty() {
        status.failed_rounds = 0;
    } else {
        status.failed_rounds = status.failed_rounds.saturating_add(1);
    }
}
