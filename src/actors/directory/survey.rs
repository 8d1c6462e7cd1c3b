//! Compares the accounts of a connector with its LDAP directory, and changes nothing.
//!
//! A *standing* is the directory's answer about one user. A *finding* says how the account differs
//! from that answer: it has an *absence*, which is the reason why the user is not admitted, or it
//! lists the groups that the user has left. A finding with neither means that nothing differs. A
//! finding is *news* if recording it would change the state.

use futures::future::try_join_all;
use muster_identity::connectors::directory::{KnownAccount, Question, Standing};
use muster_identity::connectors::{Connector, ConnectorError};
use muster_log::{Absence, Account, Finding};
use muster_state::State;
use muster_state::directory::findings::{absence_of, ends_access, is_absent};
use muster_state::identity::accounts::AccountRef;
use muster_state::identity::addresses::current_address;
use tokio::time::{Instant, timeout_at};

const PARALLEL_CONNECTIONS: usize = 4;
/// The accounts are spread over connections, because each has a limit on its time and its bytes.
const USERS_PER_CONNECTION: usize = 500;
const GROUP_LISTS_PER_CONNECTION: usize = 50;

/// The accounts whose groups are read at the same time.
pub(super) const GROUP_STEP: usize = PARALLEL_CONNECTIONS * GROUP_LISTS_PER_CONNECTION;

pub struct Survey<'a> {
    pub state: &'a State,
    /// The ID of the connector.
    pub id: &'a str,
    pub connector: &'a Connector,
}

#[derive(Default)]
pub(super) struct Answers {
    /// One for each account about which the directory has said enough.
    pub(super) findings: Vec<Finding>,
    /// Why an account was skipped.
    pub(super) error: Option<ConnectorError>,
}

/// Whom `followDirectory` would remove.
#[derive(Default)]
pub struct Preview {
    pub findings: Vec<Finding>,
    /// Why there may be further findings.
    pub error: Option<ConnectorError>,
}

impl<'a> Survey<'a> {
    pub(super) fn accounts(&self) -> Vec<&'a Account> {
        self.state.accounts_at(self.id).filter(|account| !account.addresses.is_empty()).collect()
    }

    pub(super) fn account_of(&self, finding: &Finding) -> Option<&'a Account> {
        self.state.stored_account(AccountRef { connector: self.id, user_id: &finding.user_id })
    }

    /// The accounts whose access depends on their groups.
    pub(super) fn accounts_with_groups(&self) -> Vec<&'a Account> {
        let mut accounts = self.accounts();
        accounts.retain(|account| {
            let absence = self.stored_finding(account).absence();
            let depends_on_groups = !account.groups.is_empty() || self.connector.admits_by_group();
            absence == Absence::NoAllowedGroup || (absence == Absence::None && depends_on_groups)
        });
        accounts
    }

    pub(super) async fn ask(
        &self,
        accounts: &[&Account],
        question: Question,
    ) -> Result<Answers, ConnectorError> {
        let per_connection = match question {
            Question::Users => USERS_PER_CONNECTION,
            Question::Groups => GROUP_LISTS_PER_CONNECTION,
        };

        let mut answers = Answers::default();
        for step in accounts.chunks(PARALLEL_CONNECTIONS * per_connection) {
            let mut lookups = Vec::new();
            for chunk in step.chunks(per_connection) {
                let known = chunk.iter().copied().map(known_account).collect();
                lookups.push(self.connector.look_up(known, question));
            }
            let standings = try_join_all(lookups).await?;
            for (account, standing) in step.iter().zip(standings.into_iter().flatten()) {
                self.add_answer(&mut answers, account, standing);
            }
        }
        Ok(answers)
    }

    fn add_answer(&self, answers: &mut Answers, account: &Account, standing: Standing) {
        let stored = self.stored_finding(account);
        let mut finding = Finding { user_id: stored.user_id.clone(), ..Finding::default() };
        match standing {
            Standing::Absent(absence) => finding.set_absence(absence),
            Standing::Present { groups: Some(groups), .. } => {
                finding.lost_groups.clone_from(&account.groups);
                finding.lost_groups.retain(|group| !groups.contains(group));
            }
            // This answer says nothing about groups, so it must not undo a finding about them.
            Standing::Present { groups: None, .. } => {
                if stored.absence() == Absence::NoAllowedGroup && self.connector.admits_by_group() {
                    return;
                }
                finding.lost_groups = stored.lost_groups;
            }
            Standing::Unknown(error) => {
                answers.error = Some(error);
                return;
            }
        }
        answers.findings.push(finding);
    }

    /// The finding that the state has for an account, whether its removal is pending or done.
    fn stored_finding(&self, account: &Account) -> Finding {
        let mut finding = self.state.pending_finding(AccountRef::of_row(account));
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
        accounts.retain(|account| !is_absent(account));
        let users = self.ask(&accounts, Question::Users).await?;
        preview.findings = users.findings;
        preview.findings.retain(|finding| finding.absence() != Absence::None);

        for step in accounts.chunks(GROUP_STEP) {
            let answers = self.ask(step, Question::Groups).await?;
            preview.findings.extend(answers.findings.into_iter().filter(is_loss_of_groups));
            if answers.error.is_some() {
                preview.error = answers.error;
            }
        }
        Ok(())
    }
}

fn is_loss_of_groups(finding: &Finding) -> bool {
    ends_access(finding) && matches!(finding.absence(), Absence::None | Absence::NoAllowedGroup)
}

fn known_account(account: &Account) -> KnownAccount {
    KnownAccount {
        other_names: account.other_names.clone(),
        user_id: AccountRef::of_row(account).user_id.to_owned(),
        email: current_address(account).map(|address| address.email.clone()).unwrap_or_default(),
    }
}
