//! `muster user release`.

use clap::Args;
use muster_proto::v1::DescribeUserRequest;
use muster_proto::v1::{
    ReleaseFromLockRequest, UserLock, WithdrawRolesRequest, WithdrawRolesResponse,
};
use muster_state::auth::user_name::UserName;
use muster_views::review::source_text;
use muster_views::shell::quote;
use muster_views::users::role_fate;
use serde::Serialize;

use super::locks::{LockJson, lock_json};
use crate::access::withdrawal::{self, Options, Outcome, Withdrawal};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote};
use crate::cluster::{effects, fleet_failure};
use crate::format::table::Table;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct Release {
    /// The email address of a locked user, or a user's former address.
    user: String,
    /// Give the roles that were granted directly to this user: a successor, or the same user's new address,
    /// which then also replaces the old one in policies.
    #[arg(long, value_name = "PERSON", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// Release this account instead of the address, if the directory has reused its ID. No role changes.
    #[arg(long, value_name = "CONNECTOR:ID", conflicts_with_all = ["to", "dry_run"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    account: Option<String>,
    /// Keep the roles, so that the next owner of the address gets them: for somebody who has returned.
    #[arg(long, conflicts_with_all = ["to", "dry_run"])]
    force: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Serialize)]
struct ReleasedJson<'a> {
    released: &'a str,
    lock: LockJson<'a>,
    dry_run: bool,
    clusters: &'a [Outcome],
}

impl Release {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        if self.force || self.account.is_some() {
            return self.keep_roles(&server).await;
        }

        let successor = self.to.clone().unwrap_or_default();
        let request = WithdrawRolesRequest {
            user: self.user.clone(),
            successor,
            ..WithdrawRolesRequest::default()
        };
        let change = Withdrawal { server: &server, invocation, options: &self.options, request };
        let (plan, mut gaps) = Box::pin(change.plan()).await?;
        match self.remote.output {
            Format::Table => output::data(&plan_text(&plan))?,
            Format::Json => output::write_stderr(&plan_text(&plan)),
        }

        let mut text = String::new();
        if !self.options.dry_run {
            if !plan.rows.is_empty()
                || plan.effects.as_ref().is_some_and(|it| !it.effects.is_empty())
            {
                change.confirm("This cannot be undone")?;
            }
            gaps = Box::pin(change.carry_out()).await?;
            text = offboarded_text(&self.user, &plan.lock)
                + &withdrawal::table(&withdrawal::outcomes(&plan, &gaps));
        }

        let clusters = withdrawal::outcomes(&plan, &gaps);
        let lock = UserLock { user: plan.lock.clone(), ..UserLock::default() };
        let json = ReleasedJson {
            released: &self.user,
            lock: lock_json(&lock),
            dry_run: self.options.dry_run,
            clusters: &clusters,
        };
        self.remote.output.print(|| text, || json)?;
        withdrawal::require_done("the address may still have roles", &plan, &clusters)
    }

    async fn keep_roles(&self, server: &Server) -> Result<(), Failure> {
        let released = self.account.as_ref().unwrap_or(&self.user);
        let account = self.account.clone().unwrap_or_default();
        let request = DescribeUserRequest { user: self.user.clone() };
        let described = server.call(server.management().describe_user(request)).await;
        let accounts = described.unwrap_or_default().accounts;
        let has_one_time_codes = accounts.iter().any(|it| it.totp_enrolled_at.is_some());
        let request =
            ReleaseFromLockRequest { user: self.user.clone(), account, force: self.force };
        let done = server.call(server.management().release_from_lock(request)).await;
        let done = done.map_err(|status| fleet_failure(server, "cannot release it at", &status))?;
        let lock = done.lock.unwrap_or_default();

        if lock.accounts.len() > 1 {
            output::write_stderr_line(&format!(
                "the accounts {} stay locked; if one belongs to the new owner of the address, \
                 also run: muster user release {} --account ACCOUNT",
                lock.accounts.join(", "),
                quote(&lock.user)
            ));
        }
        output::write_stderr_line(
            "the next owner of the address gets its roles: check them with muster access describe",
        );
        if has_one_time_codes {
            self.mention_one_time_codes();
        }
        let json = ReleasedJson { released, lock: lock_json(&lock), dry_run: false, clusters: &[] };
        self.remote.output.print(|| released_text(released, &lock.user), || json)
    }

    fn mention_one_time_codes(&self) {
        output::write_stderr_line(&format!(
            "if the next owner is asked for a one-time code of the earlier one, run: muster user reset-totp {}",
            quote(UserName::without_prefix(&self.user))
        ));
    }
}

fn offboarded_text(name: &str, lock: &str) -> String {
    let state = if lock.is_empty() { "without roles" } else { "locked" };
    format!("{name} is released, and stays {state} until its next owner signs in\n")
}

fn released_text(name: &str, lock: &str) -> String {
    if lock.is_empty() {
        return format!("{name} is released\n");
    }
    format!("{name} is released; its earlier owner stays locked as {lock}\n")
}

fn plan_text(plan: &WithdrawRolesResponse) -> String {
    let table = Table::of(&plan.rows)
        .column("ROLE", |it| &it.role)
        .column("ON", |it| &it.resource)
        .column("CLUSTER", |it| &it.cluster)
        .column("GIVEN BY", source_text)
        .column("CHANGE", |it| role_fate(plan, it))
        .text_or("Muster knows of no role of this address.");
    table + &plan.effects.as_ref().map_or_default(effects::text)
}
