//! Locks of users, at Muster and in all managed clusters.

use std::time::Duration;

use clap::{Args, Subcommand};
use muster_proto::v1::{
    ClusterLock, DescribeLockRequest, DescribeLockResponse, DescribeUserRequest,
    DescribeUserResponse, ListLocksRequest, ListUsersRequest, LockState, LockStatus,
    LockUserRequest, UnlockUserRequest, UserLock,
};
use muster_text::go_duration;
use muster_views::enrollment::{ended_tokens_text, token_names};
use muster_views::management::lock_state;
use muster_views::urgency;
use muster_views::users::LAST_ADMINISTRATOR;
use muster_views::users::{absence_text, account_name};
use serde::Serialize;
use tokio::time::Instant;
use tonic::Code;

use crate::arguments::listing::{ListOptions, Listing};
use crate::arguments::user::UserArgument;
use crate::client::connect::{Invocation, Server};
use crate::client::poll::Poll;
use crate::client::remote::Remote;
use crate::cluster::{fleet_failure, no_match};
use crate::format::go_format::time_json;
use crate::format::relative_time::{ago, whole_seconds};
use crate::format::table::{Table, or_dash, properties};
use crate::output::{self, Exit, Failure};
use crate::user::all_accounts;
use crate::user::checklist::{Checklist, ChecklistJson};

/// Clusters of each state in the table.
const SHOWN_MAX: usize = 20;

/// How long a change also waits for unreachable clusters. Their agents may confirm all the same, for
/// example just after a restart of pachd.
const UNREACHABLE_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub(crate) enum LockCommand {
    /// Block the logins of a user, and revoke the user's tokens in all managed clusters.
    ///
    /// The exit code is 0 if all clusters have confirmed, and 7 if the lock is stored but some have
    /// not, or if it matches nobody.
    ///
    /// A cluster stays confirmed once its agent has applied the lock, unless it reports that its auth is off,
    /// or that it has another deployment or identity provider.
    Lock {
        #[command(flatten)]
        user: UserArgs,
        /// A reason for other administrators.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        reason: String,
        /// Only show whom the lock would affect.
        #[arg(long)]
        dry_run: bool,
    },
    /// Let a locked user log in again. Revoked tokens stay revoked.
    ///
    /// If the email address belongs to another person now, use `muster user release` instead.
    ///
    /// The exit code is 7 if the unlock is stored, but some managed clusters have not confirmed it.
    Unlock(UserArgs),
    /// Print a lock, when each cluster has confirmed it, and what remains to do, with the exit codes of `lock`.
    ///
    /// The tokens of robots that the user has created, and the user's own roles, are listed with the commands that
    /// end them.
    DescribeLock(UserArgs),
    /// List the locked users.
    ListLocks {
        /// Also list users who were unlocked in the last 90 days.
        #[arg(long)]
        all: bool,
        /// Has no effect: locks exist only at the enterprise server.
        #[arg(long)]
        enterprise: bool,
        #[command(flatten)]
        remote: ListOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    #[command(flatten)]
    user: UserArgument,
    /// How long to wait for reachable clusters that have not confirmed yet.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = go_duration::parse)]
    wait: Duration,
    /// Exit with 0 although there are clusters without an agent.
    #[arg(long)]
    ignore_unmanaged: bool,
    /// Has no effect: locks exist only at the enterprise server.
    #[arg(long)]
    enterprise: bool,
    #[command(flatten)]
    remote: Remote,
}

impl LockCommand {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            LockCommand::Lock { user, dry_run: true, .. } => user.preview_lock(invocation).await,
            LockCommand::Lock { user, reason, dry_run: false } => {
                user.lock(reason, invocation).await
            }
            LockCommand::Unlock(user) => user.unlock(invocation).await,
            LockCommand::DescribeLock(user) => {
                let server = user.remote.connect(invocation).await?;
                let failure = "cannot get the lock from";
                let found = user.wait(&server, failure, Duration::ZERO, invocation).await?;
                user.report(&server, &found, invocation).await
            }
            LockCommand::ListLocks { all, enterprise: _, remote } => {
                list(all, &remote, invocation).await
            }
        }
    }
}

#[derive(Serialize)]
struct PreviewJson<'a> {
    user: &'a str,
    accounts: &'a [String],
    dry_run: bool,
}

impl UserArgs {
    async fn preview_lock(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = DescribeUserRequest { user: self.user.get().to_owned() };
        let person = match server.call(server.management().describe_user(request)).await {
            Ok(person) => person,
            Err(status) if status.code() == Code::NotFound => DescribeUserResponse::default(),
            Err(status) => return Err(fleet_failure(&server, "cannot find the user at", &status)),
        };

        let accounts: Vec<String> = person.accounts.iter().map(account_name).collect();
        if accounts.is_empty() {
            output::write_stderr_line(
                "warning: Muster knows no login of this user: check the spelling, or search with muster user list",
            );
            suggest_address(&server, self.user.get()).await;
        }
        if person.is_last_administrator {
            output::write_stderr_line(&format!("warning: {LAST_ADMINISTRATOR}"));
        }
        let user = self.user.get();
        self.remote.output.print(
            || {
                let details = properties(&[
                    ("accounts", or_dash(&accounts.join(", "))),
                    ("browser sessions", person.sessions.to_string()),
                    ("tokens at Muster", person.tokens.to_string()),
                    ("enrollment tokens", or_dash(&token_names(&person.enrollment_tokens))),
                ]);
                format!("would lock {user}, and revoke the user's tokens in all managed clusters\n{details}")
            },
            || PreviewJson { user, accounts: &accounts, dry_run: true },
        )
    }

    async fn lock(mut self, reason: String, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = LockUserRequest { user: self.user.get().to_owned(), reason };
        let response = server.call(server.management().lock_user(request)).await;
        let done = response.map_err(|it| fleet_failure(&server, "cannot lock the user at", &it))?;

        let UserLock { user, .. } = done.lock.unwrap_or_default();
        output::write_stderr_line(&format!(
            "{user} is locked; revoked at Muster: {} token(s), {} refresh token(s), {} session(s)",
            done.tokens, done.refresh_tokens, done.sessions
        ));
        if done.was_locked {
            output::write_stderr_line("the user was locked already; the audit log has your reason");
        }
        if let Some(ended) = ended_tokens_text(&done.ended_enrollment_tokens) {
            output::write_stderr_line(&format!("warning: {ended}"));
        }
        if done.was_last_administrator {
            output::write_stderr_line(&format!("warning: {LAST_ADMINISTRATOR}"));
        }
        if done.keys_withdrawn {
            output::write_stderr_line(
                "the clusters' signing key was replaced, so the clusters reject all earlier ID \
                 tokens; other users stay signed in",
            );
            output::write_stderr_line(
                "ID tokens for other applications stay valid until they expire; muster idp \
                 rotate-key invalidates those of all users",
            );
        }
        output::write_stderr_line(
            "a lock does not affect the user's pipelines, robot tokens that the user has created, \
             or open streams",
        );
        if !done.known {
            output::write_stderr_line(
                "warning: the lock matched nobody, as Muster knows no login of this user: check the spelling, or search with muster user list",
            );
            suggest_address(&server, &user).await;
            if !user.contains('@') {
                output::write_stderr_line(
                    "warning: locking an unknown login name blocks no login: lock the user's \
                     e-mail address instead",
                );
            }
        }

        self.user.set(user);
        self.follow_change(&server, invocation).await
    }

    async fn unlock(mut self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = UnlockUserRequest { user: self.user.get().to_owned() };
        let response = server.call(server.management().unlock_user(request)).await;
        let done =
            response.map_err(|it| fleet_failure(&server, "cannot unlock the user at", &it))?;
        if done.was_locked {
            if !done.lock.is_empty() {
                self.user.set(done.lock);
            }
            return self.follow_change(&server, invocation).await;
        }
        self.remote
            .output
            .print(|| format!("{} is not locked\n", self.user.get()), DescriptionJson::default)
    }

    async fn follow_change(&self, server: &Server, invocation: &Invocation) -> Result<(), Failure> {
        let failure = "the change is stored, but the confirmations cannot be read from";
        let found = self.wait(server, failure, UNREACHABLE_WAIT, invocation).await;
        self.report(server, &found.map_err(|failure| failure.exit(Exit::Degraded))?, invocation)
            .await
    }

    async fn wait(
        &self,
        server: &Server,
        failure: &str,
        unreachable_wait: Duration,
        invocation: &Invocation,
    ) -> Result<DescribeLockResponse, Failure> {
        let fetch = async |server: &Server| {
            let request = DescribeLockRequest { user: self.user.get().to_owned() };
            server.call(server.management().describe_lock(request)).await
        };
        let poll = Poll { invocation, limit: self.wait, failure };
        let started = Instant::now();
        let is_done = |it: &LockStatus| {
            it.pending == 0 && (it.unreachable == 0 || started.elapsed() >= unreachable_wait)
        };
        poll.until(server, fetch, |it| it.status.as_ref().is_none_or(is_done)).await
    }

    /// Prints the lock, and fails unless all clusters have confirmed it.
    async fn report(
        &self,
        server: &Server,
        found: &DescribeLockResponse,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let status = found.status.clone().unwrap_or_default();
        let checklist = match status.lock.as_ref().filter(|lock| lock.unlocked_at.is_none()) {
            Some(lock) => Some(Checklist::fetch(server, &lock.user, self.wait, invocation).await),
            None => None,
        };
        let checklist = checklist.as_ref();
        if checklist.is_none()
            && let Some(warning) = absence_text(&found.absent_from)
        {
            output::write_stderr_line(&format!("warning: {warning}"));
        }
        self.remote.output.print(
            || description(found) + checklist.map_or_default(Checklist::text).as_str(),
            || description_json(found, checklist),
        )?;
        if found.ends_no_access {
            return Err(Failure::new("the lock is stored, but matches nobody who has signed in")
                .cause("if the name is mistyped, the person still has access")
                .hint("muster user list")
                .exit(Exit::Degraded));
        }
        self.require_confirmed(status)
    }

    fn require_confirmed(&self, status: LockStatus) -> Result<(), Failure> {
        let UserLock { user, unlocked_at, .. } = status.lock.unwrap_or_default();
        let late = status.pending + status.unreachable;
        let unmanaged =
            if self.ignore_unmanaged || unlocked_at.is_some() { 0 } else { status.unmanaged };
        let missing = late + unmanaged;
        if missing == 0 {
            return Ok(());
        }

        let change = if unlocked_at.is_some() { "unlock" } else { "lock" };
        let mut failure = Failure::new(format!(
            "the {change} is stored, but {missing} cluster(s) have not confirmed it"
        ));
        if late > 0 {
            failure = failure
                .cause(
                    "pending clusters will apply the change soon, and unreachable ones once the \
                     listed problem is fixed",
                )
                .hint(format!("muster user describe-lock {user}"));
        }
        if unmanaged > 0 {
            failure = failure
                .cause("the user's tokens stay valid in unmanaged clusters")
                .hint(format!("run pachctl auth revoke --user {user} in each unmanaged cluster"));
        }
        Err(failure.exit(Exit::Degraded))
    }
}

async fn suggest_address(server: &Server, user: &str) {
    let Ok(found) = all_accounts(server, ListUsersRequest::default()).await else { return };
    let addresses = found.accounts.iter().map(|account| &account.address);
    if let Some(address) = no_match::closest(user.trim_start_matches("user:"), addresses) {
        output::write_stderr_line(&format!("warning: the closest known address is {address:?}"));
    }
}

#[derive(Serialize)]
struct LocksJson<'a> {
    locks: Vec<StatusJson<'a>>,
    lost: &'a [String],
}

async fn list(
    include_unlocked: bool,
    remote: &ListOptions,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let server = remote.connect(invocation).await?;
    let mut request = ListLocksRequest { page_token: String::new(), include_unlocked };
    let mut locks = Vec::new();
    let mut orphaned = Vec::new();
    let now = loop {
        let page = server.call(server.management().list_locks(request.clone())).await;
        let page = page.map_err(|it| fleet_failure(&server, "cannot list the locks of", &it))?;
        locks.extend(page.locks);
        orphaned.extend(page.lost);
        if page.next_page_token.is_empty() {
            break page.time;
        }
        request.page_token = page.next_page_token;
    };

    if !orphaned.is_empty() {
        output::write_stderr_line(&format!(
            "warning: agents keep locks of {} that Muster lacks: muster restore status shows how to adopt or drop them",
            orphaned.join(", ")
        ));
    }

    let json = output::to_json(LocksJson {
        locks: locks.iter().map(status_json).collect(),
        lost: &orphaned,
    });
    locks.sort_by_key(urgency::of_lock);
    let rows = locks.iter().filter_map(|status| Some((status.lock.as_ref()?, status)));
    let users = rows.clone().map(|(lock, _)| lock.user.clone()).collect();
    let text = Table::of(rows)
        .column("USER", |(lock, _)| &lock.user)
        .column("STATE", |(lock, _)| lock_state(lock, |time| ago(time.as_ref(), now.as_ref())))
        .column("LOCKED BY", |(lock, _)| &lock.locked_by)
        .column("CLUSTERS", |(_, status)| clusters_text(status))
        .column("REASON", |(lock, _)| &lock.reason)
        .text_or("no locks");
    remote.print(Listing::of_table(users, text, json))
}

fn clusters_text(status: &LockStatus) -> String {
    let LockStatus { confirmed, pending, unreachable, unmanaged, .. } = status;
    format!(
        "{confirmed} confirmed, {pending} pending, {unreachable} unreachable, {unmanaged} unmanaged"
    )
}

fn description(found: &DescribeLockResponse) -> String {
    let status = found.status.clone().unwrap_or_default();
    let lock = status.lock.clone().unwrap_or_default();
    let mut lines = vec![
        ("user", lock.user.clone()),
        ("state", lock_state(&lock, |time| ago(time.as_ref(), found.time.as_ref()))),
        ("locked by", or_dash(&lock.locked_by)),
        ("reason", or_dash(&lock.reason)),
    ];
    if status.lock.is_some() && lock.unlocked_at.is_none() {
        lines.push(("ID tokens expire", whole_seconds(lock.id_tokens_expire_at.as_ref())));
        lines.extend(muster_views::management::lock_fields(&lock));
    }
    if found.released_at.is_some() {
        lines.push(("released", whole_seconds(found.released_at.as_ref())));
    }
    lines.push(("clusters", clusters_text(&status)));

    let rows = cluster_rows(found, &status);
    let table = Table::of(&rows)
        .column("CLUSTER", |it| &it.id)
        .column("STATE", |it| state_name(it.state()))
        .column("REASON", |it| &it.reason);
    properties(&lines) + &table.section("")
}

/// The first clusters of each state that needs attention, each group followed by the number of the omitted ones.
fn cluster_rows(found: &DescribeLockResponse, status: &LockStatus) -> Vec<ClusterLock> {
    let mut rows = Vec::new();
    for (state, total) in [
        (LockState::Pending, status.pending),
        (LockState::Unreachable, status.unreachable),
        (LockState::Unmanaged, status.unmanaged),
    ] {
        let mut more = total;
        for cluster in found.clusters.iter().filter(|it| it.state() == state).take(SHOWN_MAX) {
            rows.push(cluster.clone());
            more = more.saturating_sub(1);
        }
        if more > 0 {
            rows.push(ClusterLock {
                id: format!("and {more} more"),
                state: state.into(),
                ..ClusterLock::default()
            });
        }
    }
    rows
}

fn state_name(state: LockState) -> &'static str {
    match state {
        LockState::Unspecified => "unknown",
        LockState::Pending => "pending",
        LockState::Unreachable => "unreachable",
        LockState::Unmanaged => "unmanaged",
        LockState::Confirmed => "confirmed",
    }
}

#[derive(Serialize)]
pub(crate) struct LockJson<'a> {
    user: &'a str,
    reason: &'a str,
    locked_by: &'a str,
    locked_at: Option<String>,
    unlocked_at: Option<String>,
    id_tokens_expire_at: Option<String>,
    id_tokens_ended: bool,
    accounts: &'a [String],
    other_names: &'a [String],
    matched_nobody: bool,
}

pub(crate) fn lock_json(lock: &UserLock) -> LockJson<'_> {
    LockJson {
        user: &lock.user,
        reason: &lock.reason,
        locked_by: &lock.locked_by,
        locked_at: time_json(lock.locked_at.as_ref()),
        unlocked_at: time_json(lock.unlocked_at.as_ref()),
        id_tokens_expire_at: time_json(lock.id_tokens_expire_at.as_ref()),
        id_tokens_ended: lock.id_tokens_ended,
        accounts: &lock.accounts,
        other_names: &lock.other_names,
        matched_nobody: lock.matched_nobody,
    }
}

#[derive(Default, Serialize)]
struct StatusJson<'a> {
    lock: Option<LockJson<'a>>,
    confirmed: u64,
    pending: u64,
    unreachable: u64,
    unmanaged: u64,
}

fn status_json(status: &LockStatus) -> StatusJson<'_> {
    StatusJson {
        lock: status.lock.as_ref().map(lock_json),
        confirmed: status.confirmed,
        pending: status.pending,
        unreachable: status.unreachable,
        unmanaged: status.unmanaged,
    }
}

#[derive(Serialize)]
struct ClusterJson<'a> {
    id: &'a str,
    state: &'static str,
    reason: &'a str,
    confirmed_at: Option<String>,
}

#[derive(Default, Serialize)]
struct DescriptionJson<'a> {
    #[serde(flatten)]
    status: StatusJson<'a>,
    clusters: Vec<ClusterJson<'a>>,
    remaining: Option<ChecklistJson<'a>>,
}

fn description_json<'a>(
    found: &'a DescribeLockResponse,
    checklist: Option<&'a Checklist>,
) -> DescriptionJson<'a> {
    let status = found.status.as_ref().map_or_default(status_json);
    let clusters = found.clusters.iter();
    let clusters = clusters.map(|it| ClusterJson {
        id: &it.id,
        state: state_name(it.state()),
        reason: &it.reason,
        confirmed_at: time_json(it.confirmed_at.as_ref()),
    });
    DescriptionJson {
        status,
        clusters: clusters.collect(),
        remaining: checklist.and_then(Checklist::json),
    }
}
