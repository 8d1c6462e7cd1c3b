//! What `user release` and `cluster close` share: the server's plan, its confirmation, and the wait for the agents.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use muster_proto::v1::{
    ListAccessRequest, ListAccessResponse, WithdrawRolesRequest, WithdrawRolesResponse,
};
use muster_state::auth::principal::ALL_CLUSTER_USERS;
use muster_text::go_duration;
use muster_views::review::{MUSTER, gap_name};
use serde::Serialize;

use super::review;
use crate::arguments::confirm::require_yes;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::request_failure;
use crate::format::table::Table;
use crate::output::{Exit, Failure};

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How long to wait for the agents.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = go_duration::parse)]
    wait: Duration,
    /// Print the plan, without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(crate) struct Withdrawal<'a> {
    pub(crate) server: &'a Server,
    pub(crate) invocation: &'a Invocation,
    pub(crate) options: &'a Options,
    pub(crate) request: WithdrawRolesRequest,
}

/// What has happened in one cluster.
#[derive(Serialize)]
pub(crate) struct Outcome {
    cluster: String,
    /// The number of roles in the plan.
    roles: usize,
    state: &'static str,
    detail: String,
}

const DONE: &str = "done";

impl Withdrawal<'_> {
    /// Returns the plan, and the clusters' gaps.
    pub(crate) async fn plan(
        &self,
    ) -> Result<(WithdrawRolesResponse, ListAccessResponse), Failure> {
        // A mistake is found before any agent reads its cluster.
        self.send(true).await?;
        // The last reports can be an hour old.
        let gaps =
            review::refresh(self.server, &self.gaps_request(), self.options.wait, self.invocation)
                .await?;
        Ok((self.send(true).await?, gaps))
    }

    pub(crate) fn confirm(&self, question: &str) -> Result<(), Failure> {
        if self.options.yes { Ok(()) } else { require_yes(question, "--yes") }
    }

    /// Returns the gaps that remain after the wait.
    pub(crate) async fn carry_out(&self) -> Result<ListAccessResponse, Failure> {
        self.send(false).await?;
        let waited =
            review::wait(self.server, &self.gaps_request(), self.options.wait, self.invocation)
                .await;
        waited.map_err(|failure| failure.cause("the change is stored").exit(Exit::Degraded))
    }

    fn gaps_request(&self) -> ListAccessRequest {
        let principals = vec![ALL_CLUSTER_USERS.to_owned()];
        ListAccessRequest {
            filter: self.request.close.clone(),
            principals,
            page_size: 1,
            ..ListAccessRequest::default()
        }
    }

    async fn send(&self, dry_run: bool) -> Result<WithdrawRolesResponse, Failure> {
        let request = WithdrawRolesRequest { dry_run, ..self.request.clone() };
        let response =
            Box::pin(self.server.call(self.server.management().withdraw_roles(request))).await;
        response.map_err(|status| {
            request_failure(self.server, "cannot take the roles away at", &status)
        })
    }
}

/// One for each cluster that has roles in the plan, or a gap.
pub(crate) fn outcomes(plan: &WithdrawRolesResponse, gaps: &ListAccessResponse) -> Vec<Outcome> {
    let gaps: BTreeMap<_, _> = gaps.gaps.iter().map(|gap| (gap.cluster.as_str(), gap)).collect();
    let with_roles = plan.rows.iter().map(|row| row.cluster.as_str()).filter(|id| *id != MUSTER);
    let ids: BTreeSet<&str> = with_roles.chain(gaps.keys().copied()).collect();
    let outcome = |id: &str| Outcome {
        cluster: id.to_owned(),
        roles: plan.rows.iter().filter(|row| row.cluster == id).count(),
        state: gaps.get(id).map_or(DONE, |gap| gap_name(gap)),
        detail: gaps.get(id).map_or_default(|gap| gap.detail.clone()),
    };
    ids.into_iter().map(outcome).collect()
}

pub(crate) fn table(outcomes: &[Outcome]) -> String {
    Table::of(outcomes)
        .column("CLUSTER", |it| &it.cluster)
        .column("ROLES", |it| it.roles.to_string())
        .column("STATE", |it| it.state)
        .column("REASON", |it| &it.detail)
        .section("")
}

/// Fails with `problem` if roles may remain.
pub(crate) fn require_done(
    problem: &str,
    plan: &WithdrawRolesResponse,
    outcomes: &[Outcome],
) -> Result<(), Failure> {
    let unfinished = outcomes.iter().filter(|it| it.state != DONE);
    let mut causes: Vec<String> =
        unfinished.map(|it| format!("{}: {}", it.cluster, it.detail)).collect();
    causes.extend_from_slice(&plan.shortfalls);
    if causes.is_empty() {
        return Ok(());
    }
    let failure =
        causes.into_iter().fold(Failure::new(problem).exit(Exit::Degraded), Failure::cause);
    Err(failure.hint(
        "an agent that is away catches up when it returns; muster access list shows the result",
    ))
}
