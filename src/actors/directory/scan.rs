//! Compares the accounts of a connector with its LDAP directory, and changes nothing.
//!
//! A *status* is the directory's answer about one user. A *finding* says how the account differs
//! from that answer: it has an *absence*, which is the reason why the user is not admitted, or it
//! lists the groups that the user has left. A finding with neither means that nothing differs. A
//! finding is *news* if recording it would change the state.

use futures::future::try_join_all;
use muster_identity::connectors::directory::{
    AccountStatus, AccountStatuses, EntryFacts, KnownAccount, LookupScope,
};
use muster_identity::connectors::{Connector, ConnectorError};
use muster_log::{Absence, Account, DirectoryServer, EntryChange, Finding};
use muster_state::auth::user_name::UserName;
use muster_state::directory::findings::{absence_of, ends_access, is_absent};
use muster_state::directory::lag::{LagGuard, may_predate_gain};
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::addresses::current_address;
use muster_state::level::Feature;
use muster_state::provider::inheritance::{AddressClaim, Claimant};
use muster_state::{LogTime, State, limits};
use tokio::time::{Instant, timeout_at};

use super::unstored_dns;

const PARALLEL_CONNECTIONS: usize = 4;
/// The accounts are spread over connections, because each has a limit on its time and its bytes.
const USERS_PER_CONNECTION: usize = 500;
const GROUP_LISTS_PER_CONNECTION: usize = 50;

/// The accounts whose groups are read at the same time.
pub(super) const GROUP_STEP: usize = PARALLEL_CONNECTIONS * GROUP_LISTS_PER_CONNECTION;

pub struct DirectoryScan<'a> {
    pub state: &'a State,
    /// The ID of the connector.
    pub id: &'a str,
    pub connector: &'a Connector,
    pub now: LogTime,
}

#[derive(Default)]
pub(super) struct Answers {
    /// One for each account about which the directory has said enough.
    pub(super) findings: Vec<Finding>,
    /// News that may only show that the server lags.
    pub(super) possibly_stale: Vec<Finding>,
    /// The user IDs of the accounts whose last gain has now arrived from another server.
    pub(super) replicated: Vec<String>,
    pub(super) entry_changes: Vec<EntryChange>,
    /// The addresses of the accounts whose entries hide whether they are disabled.
    pub(super) unreadable: Vec<String>,
    /// The addresses of the accounts that were skipped.
    pub(super) unchecked: Vec<String>,
    /// The last one that has answered.
    pub(super) server: Option<DirectoryServer>,
    /// Why an account was skipped.
    pub(super) error: Option<ConnectorError>,
}

impl Answers {
    /// Adds a finding about an account whose last gain came from another server. Replication takes a while
    /// after every change, so waiting for it is no failure of the round.
    fn add_unreplicated(
        &mut self,
        account: &Account,
        finding: Finding,
        entry: &EntryFacts,
        scope: LookupScope,
    ) {
        if may_predate_gain(account, &finding, entry.changed) {
            tracing::info!(
                user_id = finding.user_id,
                login_server = account.gained_at_server,
                "not removing access yet, because the LDAP server may lag behind the one that the \
                 user signed in through"
            );
            return;
        }

        let is_complete = matches!(scope, LookupScope::Groups) || account.groups.is_empty();
        if is_complete && !ends_access(&finding) {
            self.replicated.push(finding.user_id.clone());
        }
        self.findings.push(finding);
    }
}

/// Whom following the directory would remove.
#[derive(Default)]
pub struct Preview {
    pub findings: Vec<Finding>,
    /// The number of accounts whose entries hide whether they are disabled.
    pub unreadable: usize,
    /// Why there may be further findings.
    pub error: Option<ConnectorError>,
}

impl<'a> DirectoryScan<'a> {
    pub(super) fn accounts(&self) -> Vec<&'a Account> {
        // An address is no reason for a lock, but a user whom it has locked earlier can return.
        let is_ignored = |it: &Account| it.is_reported && !is_absent(it);
        let accounts = self.state.accounts().accounts_at(self.id);
        accounts.filter(|account| !account.addresses.is_empty() && !is_ignored(account)).collect()
    }

    pub(super) fn account_of(&self, finding: &Finding) -> Option<&'a Account> {
        self.state
            .accounts()
            .stored_account(AccountRef { connector: self.id, user_id: &finding.user_id })
    }

    /// The accounts whose access depends on their groups.
    pub(super) fn accounts_with_groups(&self) -> Vec<&'a Account> {
        let mut accounts = self.accounts();
        accounts.retain(|account| !account.is_reported);
        accounts.retain(|account| {
            let absence = self.stored_finding(account).absence();
            let depends_on_groups = !account.groups.is_empty() || self.connector.admits_by_group();
            absence == Absence::NoAllowedGroup || (absence == Absence::None && depends_on_groups)
        });
        accounts
    }

    /// Leaves out the accounts whose groups the directory confirms together, which is all that most rounds need.
    pub(super) async fn with_doubtful_groups(
        &self,
        accounts: Vec<&'a Account>,
    ) -> Result<Vec<&'a Account>, ConnectorError> {
        let known: Vec<_> = accounts.iter().copied().map(unstored_dns::known_account).collect();
        let answers = self.look_up(&known, LookupScope::KnownGroups).await?;
        let directory_status = self.state.directory_view().directory_status(self.id);

        let mut accounts = accounts.into_iter();
        let mut doubtful = Vec::new();
        for AccountStatuses { server, accounts: statuses } in answers {
            let lag_guard = LagGuard::new(directory_status.clone(), &server, self.now);
            for ((status, _), account) in statuses.into_iter().zip(accounts.by_ref()) {
                let has_groups = matches!(status, AccountStatus::Present { groups: Some(groups), .. }
                    if account.groups.iter().all(|group| groups.contains(group)));
                if !has_groups
                    || ends_access(&self.stored_finding(account))
                    || lag_guard.awaits_replication(account)
                {
                    doubtful.push(account);
                }
            }
        }
        Ok(doubtful)
    }

    pub(super) async fn ask(
        &self,
        accounts: &[&Account],
        scope: LookupScope,
    ) -> Result<Answers, ConnectorError> {
        let known: Vec<_> = accounts.iter().copied().map(unstored_dns::known_account).collect();
        let directory_status = self.state.directory_view().directory_status(self.id);
        let mut found = self.look_up(&known, scope).await?;
        spare_those_without_dn(accounts, &known, &mut found);
        let mut accounts = accounts.iter();

        let mut answers = Answers::default();
        for AccountStatuses { server, accounts: statuses } in found {
            let lag_guard = LagGuard::new(directory_status.clone(), &server, self.now);
            for ((status, entry), account) in statuses.into_iter().zip(accounts.by_ref()) {
                self.add_entry(&mut answers, account, &status, &entry, &lag_guard);
                match self.finding(account, status) {
                    Ok(Some(finding))
                        if self.may_be_stale(account, &finding, &entry, &lag_guard) =>
                    {
                        answers.possibly_stale.push(finding);
                    }
                    Ok(Some(finding)) if lag_guard.awaits_replication(account) => {
                        answers.add_unreplicated(account, finding, &entry, scope);
                    }
                    Ok(finding) => answers.findings.extend(finding),
                    Err(error) => {
                        answers
                            .unchecked
                            .extend(current_address(account).map(|it| it.email.clone()));
                        answers.error = Some(error);
                    }
                }
            }
            answers.server = Some(server);
        }
        Ok(answers)
    }

    /// The answers of each connection, in the order of the accounts.
    async fn look_up(
        &self,
        accounts: &[KnownAccount],
        scope: LookupScope,
    ) -> Result<Vec<AccountStatuses>, ConnectorError> {
        let per_connection = match scope {
            LookupScope::Users | LookupScope::KnownGroups => USERS_PER_CONNECTION,
            LookupScope::Groups => GROUP_LISTS_PER_CONNECTION,
        };

        let mut all = Vec::new();
        for step in accounts.chunks(PARALLEL_CONNECTIONS * per_connection) {
            let chunks = step.chunks(per_connection);
            let lookups = chunks.map(|chunk| self.connector.look_up(chunk.to_vec(), scope));
            all.extend(try_join_all(lookups).await?);
        }
        Ok(all)
    }

    fn may_be_stale(
        &self,
        account: &Account,
        finding: &Finding,
        entry: &EntryFacts,
        lag_guard: &LagGuard,
    ) -> bool {
        self.is_news(finding) && lag_guard.may_be_stale(account, finding, entry.changed)
    }

    /// Notes what the entry of a present user says about the account itself.
    fn add_entry(
        &self,
        answers: &mut Answers,
        account: &Account,
        status: &AccountStatus,
        entry: &EntryFacts,
        lag_guard: &LagGuard,
    ) {
        let AccountStatus::Present { email, .. } = status else { return };
        if entry.hides_state {
            answers.unreadable.push(email.clone());
        }

        let user_id = AccountRef::of_row(account).user_id;
        let entry_id = entry.stable_id.clone().filter(|id| id != user_id).unwrap_or_default();
        let has_moved =
            current_address(account).is_some_and(|it| !UserName::are_same(&it.email, email));
        if !self.state.has(Feature::EntryPlaces) {
            unstored_dns::remember(account, &entry.dn);
        }
        let has_new_dn = self.state.has(Feature::EntryPlaces)
            && entry.dn != account.entry_dn
            && entry.dn.len() <= limits::TEXT_BYTES_MAX;
        let is_changed = has_moved || has_new_dn || entry_id != account.entry_id;
        // The account keeps its previous address, so that its next login is denied or takes the address over.
        let would_inherit = || {
            let claimant = Claimant {
                account: AccountRef::of_row(account),
                email,
                names: account.other_names.clone(),
                id_source: self.connector.id_source(),
            };
            self.state.people().judge_claim(&claimant, self.now) != AddressClaim::Undisputed
        };
        if is_changed
            && (!has_moved || !would_inherit())
            && !lag_guard.awaits_replication(account)
            && !lag_guard.may_lack(account.gained())
        {
            let dn = if has_new_dn { entry.dn.clone() } else { String::new() };
            let change =
                EntryChange { user_id: user_id.to_owned(), address: email.clone(), entry_id, dn };
            answers.entry_changes.push(change);
        }
    }

    /// None if the answer says too little.
    fn finding(
        &self,
        account: &Account,
        status: AccountStatus,
    ) -> Result<Option<Finding>, ConnectorError> {
        let stored = self.stored_finding(account);
        let mut finding = Finding { user_id: stored.user_id.clone(), ..Finding::default() };
        match status {
            AccountStatus::Absent(absence) if self.is_admitted_elsewhere(account, absence) => {
                finding.lost_groups.clone_from(&account.groups);
            }
            AccountStatus::Absent(absence) => finding.set_absence(absence),
            AccountStatus::Present { groups: Some(groups), .. } => {
                finding.lost_groups.clone_from(&account.groups);
                finding.lost_groups.retain(|group| !groups.contains(group));
            }
            // This answer says nothing about groups, so it must not undo a finding about them.
            AccountStatus::Present { groups: None, .. } => {
                if stored.absence() == Absence::NoAllowedGroup && self.connector.admits_by_group() {
                    return Ok(None);
                }
                finding.lost_groups = stored.lost_groups;
            }
            AccountStatus::Unknown(error) => return Err(error),
        }
        Ok(Some(finding))
    }

    /// A lock covers all accounts of a person. So unless an administrator has asked for it, a user who is still in
    /// the directory, and only fails the restrictions of this connector, keeps the account at another one.
    fn is_admitted_elsewhere(&self, account: &Account, absence: Absence) -> bool {
        matches!(absence, Absence::NoAllowedDomain | Absence::NoAllowedGroup)
            && self.connector.directory().is_polled_by_default
            && self.state.people().has_other_account(account)
    }

    /// The finding that the state has for an account, whether its removal is pending or done.
    fn stored_finding(&self, account: &Account) -> Finding {
        let mut finding = self.state.directory_view().pending_finding(AccountRef::of_row(account));
        if is_absent(account) {
            finding.set_absence(absence_of(account));
        }
        finding
    }

    /// Whether recording the finding would change the state.
    pub(super) fn is_news(&self, finding: &Finding) -> bool {
        let Some(account) = self.account_of(finding) else { return false };
        if is_absent(account) {
            // Access is already removed, so only the user's return is news.
            return finding.absence() == Absence::None;
        }
        *finding != self.stored_finding(account)
    }

    pub async fn preview(&self, deadline: Instant) -> Preview {
        let mut preview = Preview::default();
        let outcome = timeout_at(deadline, self.fill_preview(&mut preview)).await;
        if let Err(error) = outcome.unwrap_or(Err(ConnectorError::Unavailable("timed out"))) {
            preview.error = Some(error);
        }
        preview
    }

    async fn fill_preview(&self, preview: &mut Preview) -> Result<(), ConnectorError> {
        let mut accounts = self.accounts();
        accounts.retain(|account| !is_absent(account) && !account.is_reported);
        let users = self.ask(&accounts, LookupScope::Users).await?;
        preview.findings = [users.findings, users.possibly_stale].concat();
        preview.unreadable = users.unreadable.len();
        preview.findings.retain(|finding| finding.absence() != Absence::None);

        for step in accounts.chunks(GROUP_STEP) {
            let answers = self.ask(step, LookupScope::Groups).await?;
            let findings = answers.findings.into_iter().chain(answers.possibly_stale);
            preview.findings.extend(findings.filter(is_loss_of_groups));
            if answers.error.is_some() {
                preview.error = answers.error;
            }
        }
        Ok(())
    }
}

/// An account gets its DN from its first poll. Until then, nothing tells whether it belongs to a directory that is
/// down behind a proxy, so it is unknown while any is.
fn spare_those_without_dn(
    accounts: &[&Account],
    known: &[KnownAccount],
    found: &mut [AccountStatuses],
) {
    let outage = found.iter().flat_map(|it| &it.accounts).find_map(|(status, _)| match status {
        AccountStatus::Unknown(error @ ConnectorError::Unavailable(_)) => Some(error.clone()),
        _ => None,
    });
    let Some(outage) = outage else { return };
    let statuses = found.iter_mut().flat_map(|it| &mut it.accounts);
    for ((status, _), (account, known)) in statuses.zip(accounts.iter().zip(known)) {
        let is_missing = *status == AccountStatus::Absent(Absence::NotFound);
        if is_missing && known.dn.is_empty() && !is_absent(account) {
            *status = AccountStatus::Unknown(outage.clone());
        }
    }
}

fn is_loss_of_groups(finding: &Finding) -> bool {
    ends_access(finding) && matches!(finding.absence(), Absence::None | Absence::NoAllowedGroup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_account_without_a_dn_is_unknown_only_during_an_outage() {
        let gone = AccountStatus::Absent(Absence::NotFound);
        let down = AccountStatus::Unknown(ConnectorError::Unavailable("down"));
        let placed = Account { entry_dn: "uid=a".to_owned(), ..Account::default() };
        let accounts = [&placed, &placed, &Account::default()];
        for first in [&gone, &down] {
            let statuses = [first, &gone, &gone].map(|it| (it.clone(), EntryFacts::default()));
            let server = DirectoryServer::default();
            let mut found = [AccountStatuses { server, accounts: statuses.into() }];
            spare_those_without_dn(&accounts, &accounts.map(KnownAccount::of), &mut found);
            let judged: Vec<_> = found[0].accounts.iter().map(|it| &it.0).collect();
            assert_eq!(judged, [first, &gone, first]);
        }
    }
}
