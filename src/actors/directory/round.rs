//! One round of questions to an LDAP directory. It asks about all users first, and then has their known groups
//! confirmed. Reading the groups of the remaining users costs more, so that can take several rounds.
//!
//! The module `scan` explains *finding* and *news*. A round only records findings; the actor
//! removes access later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_identity::connectors::ConnectorError;
use muster_identity::connectors::directory::LookupScope;
use muster_log::{Absence, Account, AccountSample, Finding, Internal, RecordFindings, RoundResult};
use muster_replica::CallError;
use muster_state::directory::brake::ALWAYS_ALLOWED;
use muster_state::directory::findings::{ends_access, is_certain};
use muster_state::{LogTime, State, limits};
use muster_system::saturating_cast;
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::scan::{DirectoryScan, GROUP_STEP};
use super::{COMMAND_BYTES_TARGET, FollowedConnector};
use crate::context::ServerContext;
use crate::own_call;

/// A round reads the groups of this many accounts, for at most this time, unless it finds a mass
/// change.
const GROUP_LISTS_PER_ROUND: usize = 2000;
const GROUP_TIME_PER_ROUND: Duration = Duration::from_secs(12);

/// How far the rounds have got with the groups of all accounts.
#[derive(Clone, Default)]
pub(super) struct GroupProgress {
    /// The ID of the last account that is done; empty = none.
    last_done_id: String,
    /// When the rounds last began with the first account.
    started: LogTime,
}

#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Directory(#[from] ConnectorError),
    #[error(transparent)]
    Log(#[from] CallError),
}

pub(super) struct Round {
    server: &'static ServerContext,
    followed: FollowedConnector,
    /// The wait before the directory is asked again about an unconfirmed finding.
    second_look_delay: Duration,
    progress: GroupProgress,
    result: RoundResult,
    /// The user IDs of the accounts whose findings wait, because the server may lag.
    possibly_stale: BTreeSet<String>,
}

impl Round {
    pub(super) fn new(
        server: &'static ServerContext,
        followed: FollowedConnector,
        interval: Duration,
        progress: GroupProgress,
    ) -> Round {
        let second_look_delay = interval / 4;
        Round {
            server,
            followed,
            second_look_delay,
            progress,
            result: RoundResult::default(),
            possibly_stale: BTreeSet::new(),
        }
    }

    pub(super) async fn run(mut self) -> GroupProgress {
        let started = Instant::now();
        let asked_at = self.server.now();
        if let Err(error) = self.check_all().await {
            self.result.error = error.to_string();
        }

        let id = &self.followed.record.id;
        if self.result.error.is_empty() {
            tracing::debug!(id, duration = ?started.elapsed(), "checked the directory");
        } else {
            tracing::warn!(id, error = self.result.error, "cannot check the directory");
            // Like a failed login, a failed round brings the next check of the connector forward.
            self.server.connector_states.note_failed_login(id);
        }

        let result = Some(self.result.clone());
        let summary = RecordFindings { result, asked_us: asked_at.as_micros(), ..self.command() };
        if let Err(error) = self.propose(summary).await {
            tracing::debug!(id, %error, "cannot store the result of the LDAP directory check");
        }
        self.progress
    }

    async fn check_all(&mut self) -> Result<(), RoundError> {
        self.check_users().await?;
        self.check_groups().await?;

        if !self.possibly_stale.is_empty() && self.result.error.is_empty() {
            let server = self.result.server.clone().unwrap_or_default().name;
            self.result.error = format!(
                "the changes of {} account(s) are postponed, because the server {server} may lag \
                 behind the one that answered before",
                self.possibly_stale.len()
            );
        }
        Ok(())
    }

    async fn record_replicated(
        &self,
        user_ids: &[String],
        asked_at: LogTime,
    ) -> Result<(), CallError> {
        for batch in user_ids.chunks(limits::FINDINGS_PER_COMMAND_MAX) {
            let replicated = batch.to_vec();
            self.propose(RecordFindings {
                replicated,
                asked_us: asked_at.as_micros(),
                ..self.command()
            })
            .await?;
        }
        Ok(())
    }

    async fn check_users(&mut self) -> Result<(), RoundError> {
        let asked_at = self.server.now();
        let state = self.server.reader.local();
        let scan = scan(&self.followed, &state, asked_at);

        let answers = scan.ask(&scan.accounts(), LookupScope::Users).await?;
        self.result.unreadable = Some(sample(answers.unreadable));
        self.result.unchecked = Some(sample(answers.unchecked));
        self.result.server = answers.server;
        self.possibly_stale
            .extend(answers.possibly_stale.into_iter().map(|finding| finding.user_id));

        for changes in answers.entry_changes.chunks(limits::ENTRY_CHANGES_PER_COMMAND_MAX) {
            let entry_changes = changes.to_vec();
            self.propose(RecordFindings {
                entry_changes,
                asked_us: asked_at.as_micros(),
                ..self.command()
            })
            .await?;
        }

        self.record_replicated(&answers.replicated, asked_at).await?;

        let mut findings = answers.findings;
        findings.retain(|finding| scan.is_news(finding));
        self.confirm_and_record(&scan, findings, LookupScope::Users, asked_at).await?;
        self.result.users_checked_us = asked_at.as_micros();
        Ok(())
    }

    async fn check_groups(&mut self) -> Result<(), RoundError> {
        let asked_at = self.server.now();
        let state = self.server.reader.local();
        let scan = scan(&self.followed, &state, asked_at);
        let accounts = scan.with_doubtful_groups(scan.accounts_with_groups()).await?;
        // The accounts are ordered by ID.
        let done = accounts.partition_point(|account| account.id <= self.progress.last_done_id);
        if done == 0 {
            self.progress.started = asked_at;
        }

        let reading = read_groups(&scan, &accounts, done).await?;
        self.confirm_and_record(&scan, reading.news, LookupScope::Groups, asked_at).await?;
        self.record_replicated(&reading.replicated, asked_at).await?;
        self.possibly_stale
            .extend(reading.possibly_stale.into_iter().map(|finding| finding.user_id));

        if let Some(error) = reading.error {
            self.result.error = format!("cannot read the groups of some users: {error}");
        }
        self.progress.last_done_id = reading.stopped_after.unwrap_or_default();
        if self.progress.last_done_id.is_empty() && self.result.error.is_empty() {
            self.result.groups_checked_us = self.progress.started.as_micros();
        }
        Ok(())
    }

    /// Tools often delete an entry or a membership just before they add it again. So a loss of
    /// access counts only if a second look agrees, or if the user's entry is disabled or expired.
    async fn confirm_and_record(
        &self,
        scan: &DirectoryScan<'_>,
        findings: Vec<Finding>,
        scope: LookupScope,
        asked_at: LogTime,
    ) -> Result<(), RoundError> {
        let (mut unconfirmed, certain): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(|finding| ends_access(finding) && !is_certain(finding));
        self.record(certain, asked_at).await?;
        if unconfirmed.is_empty() {
            return Ok(());
        }

        sleep(self.second_look_delay).await;
        let accounts: Vec<_> = unconfirmed.iter().filter_map(|it| scan.account_of(it)).collect();
        let second = scan.ask(&accounts, scope).await?.findings;
        let by_user: BTreeMap<_, _> = second.iter().map(|it| (&it.user_id, it)).collect();
        unconfirmed.retain(|first| by_user.get(&first.user_id) == Some(&first));
        Ok(self.record(unconfirmed, asked_at).await?)
    }

    async fn record(&self, findings: Vec<Finding>, asked_at: LogTime) -> Result<(), CallError> {
        let mut findings = findings.into_iter().peekable();
        while findings.peek().is_some() {
            let mut command = RecordFindings { asked_us: asked_at.as_micros(), ..self.command() };
            let mut bytes = 0;
            while bytes < COMMAND_BYTES_TARGET
                && command.findings.len() < limits::FINDINGS_PER_COMMAND_MAX
                && let Some(finding) = findings.next()
            {
                bytes += finding.encoded_len();
                command.findings.push(finding);
            }
            command.has_more = findings.peek().is_some();
            self.propose(command).await?;
        }
        Ok(())
    }

    fn command(&self) -> RecordFindings {
        RecordFindings {
            connector_id: self.followed.record.id.clone(),
            connector_version: self.followed.record.version,
            ..RecordFindings::default()
        }
    }

    async fn propose(&self, command: RecordFindings) -> Result<(), CallError> {
        // A former leader drops its findings, because the next leader's round has newer ones.
        if !self.server.replica.is_leader() {
            return Ok(());
        }
        self.server.proposer().execute(own_call(Internal::AuthServer), command).await
    }
}

fn sample(mut addresses: Vec<String>) -> AccountSample {
    let total = saturating_cast::<u64>(addresses.len());
    addresses.truncate(limits::SAMPLED_ACCOUNTS_MAX);
    AccountSample { total, addresses }
}

fn scan<'a>(followed: &'a FollowedConnector, state: &'a State, now: LogTime) -> DirectoryScan<'a> {
    DirectoryScan { state, id: &followed.record.id, connector: &followed.connector, now }
}

#[derive(Default)]
struct GroupReading {
    news: Vec<Finding>,
    possibly_stale: Vec<Finding>,
    replicated: Vec<String>,
    error: Option<ConnectorError>,
    /// The ID of the last account that was read, unless that is the last one of all.
    stopped_after: Option<String>,
}

impl GroupReading {
    async fn add(
        &mut self,
        scan: &DirectoryScan<'_>,
        accounts: &[&Account],
    ) -> Result<(), ConnectorError> {
        let mut answers = scan.ask(accounts, LookupScope::Groups).await?;
        // Users who have vanished meanwhile are left to the next round, which asks about all users.
        answers.findings.retain(|it| it.absence() != Absence::NotFound && scan.is_news(it));
        self.news.extend(answers.findings);
        self.possibly_stale.extend(answers.possibly_stale);
        self.replicated.extend(answers.replicated);
        if answers.error.is_some() {
            self.error = answers.error;
        }
        Ok(())
    }

    /// The brake must see a mass removal, and also its repair, as a whole. So after this many
    /// changes, the round reads the groups of all accounts.
    fn is_mass_change(&self) -> bool {
        self.news.len() > ALWAYS_ALLOWED
    }
}

/// Reads the groups of the accounts after the first `done`, up to the limits of a round. A mass
/// change lifts the limits, and has the first accounts read again.
async fn read_groups(
    scan: &DirectoryScan<'_>,
    accounts: &[&Account],
    done: usize,
) -> Result<GroupReading, ConnectorError> {
    let (earlier, remaining) = accounts.split_at(done);
    let deadline = Instant::now() + GROUP_TIME_PER_ROUND;
    let mut reading = GroupReading::default();
    let mut count = 0;

    for step in remaining.chunks(GROUP_STEP) {
        reading.add(scan, step).await?;
        count += step.len();
        let is_enough = count >= GROUP_LISTS_PER_ROUND || Instant::now() > deadline;
        if is_enough && count < remaining.len() && !reading.is_mass_change() {
            reading.stopped_after = step.last().map(|account| account.id.clone());
            break;
        }
    }
    if reading.is_mass_change() {
        reading.add(scan, earlier).await?;
    }
    Ok(reading)
}
