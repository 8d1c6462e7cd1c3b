//! Membership changes: join tokens, promotion, removal.

use std::time::Duration;

use clap::Args;
use muster_proto::v1::{
    AbandonRequest, AcceptClockRequest, ConfigureMembershipRequest, GroupStatus,
    MintJoinTokenRequest, MintJoinTokenResponse, PromoteRequest, RemoveRequest, ReplaceRequest,
    Report,
};
use muster_text::go_duration;
use serde::Serialize;
use time::OffsetDateTime;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{fetch_group, find_replica};
use crate::arguments::confirm;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Format, Remote, request_failure};
use crate::format::go_format;
use crate::license_authority::{parse_time, to_message};
use crate::output::{self, Failure};
use crate::tls::replica_name;

/// How long and how often to check whether a removal succeeded, if its response was lost.
const REMOVAL_CHECK_TIMEOUT: Duration = Duration::from_secs(20);
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
pub(crate) struct Token {
    /// Validity of the token, such as `30m`.
    #[arg(long, value_name = "SPAN", default_value = "1h", value_parser = go_duration::parse)]
    ttl: Duration,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Name of the new replica.
    #[arg(value_parser = replica_name)]
    name: String,
    #[command(flatten)]
    token: Token,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Name or ID of a learner. Two are promoted in one membership change.
    #[arg(required = true, num_args = 1..=2, value_name = "REPLICA")]
    replicas: Vec<String>,
    #[command(flatten)]
    force: ForceArgs,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name or ID of a replica. Two are removed in one membership change.
    #[arg(required = true, num_args = 1..=2, value_name = "REPLICA")]
    replicas: Vec<String>,
    #[command(flatten)]
    force: ForceArgs,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// Name or ID of the voter to remove.
    old: String,
    /// Name or ID of the learner to promote.
    new: String,
    #[command(flatten)]
    force: ForceArgs,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(crate) struct Abandon {
    /// Skip the confirmation that a partly applied change requires.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(crate) struct Configure {
    /// Promote learners automatically up to this number of voters; 0: the maximum of a group.
    #[arg(long, value_name = "COUNT")]
    voters: Option<u32>,
    /// Replace a voter with a learner automatically after it was unreachable for this time, such
    /// as `24h`; `off`: never. This requires three voters or more, a majority of them reachable,
    /// and a learner that is up to date. At most one voter is replaced per hour.
    #[arg(long, value_name = "SPAN", value_parser = parse_dead_after)]
    dead_after: Option<Duration>,
    /// Accept a jump of the group's time to the clocks of the voters, up to this time, such as
    /// `2030-01-31`. Only needed after the whole group was down for more than a week: see
    /// `replica list`.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    accept_clock: Option<OffsetDateTime>,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
struct ForceArgs {
    /// Skip the safety checks: the group may lose its quorum or get an even number of voters.
    #[arg(long)]
    force: bool,
    /// With --force: skip the confirmation.
    #[arg(short, long, requires = "force")]
    yes: bool,
}

impl ForceArgs {
    /// With `--force`, requires the user to type `name`.
    fn confirm(&self, what: &str, name: &str) -> Result<(), Failure> {
        if !self.force || self.yes {
            return Ok(());
        }
        let question = format!(
            "{what} with --force: if too few voters remain reachable, the group loses its quorum."
        );
        confirm::require_typed(&question, name, "--force --yes")
    }
}

fn parse_dead_after(text: &str) -> Result<Duration, String> {
    if text == "off" { Ok(Duration::ZERO) } else { go_duration::parse(text) }
}

async fn create_join_token(
    server: &Server,
    ttl: Duration,
) -> Result<MintJoinTokenResponse, Failure> {
    let request = MintJoinTokenRequest { ttl_seconds: ttl.as_secs().max(1) };
    let response = server.call(server.membership().mint_join_token(request)).await;
    response.map_err(|status| request_failure(server, "cannot create a join token at", &status))
}

#[derive(Serialize)]
struct TokenJson<'a> {
    token: &'a str,
    expires: &'a str,
}

impl Token {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let token = create_join_token(&server, self.ttl).await?;
        let expires = go_format::rfc3339_or_nil(token.expires.as_ref());
        match self.remote.output {
            Format::Table => {
                output::write_stderr_line(&format!(
                    "join token for one replica, valid until {expires}"
                ));
                output::secret(&format!("{}\n", token.token))
            }
            Format::Json => {
                let value = TokenJson { token: &token.token, expires: &expires };
                output::secret(&output::json_text(value))
            }
        }
    }
}

#[derive(Serialize)]
struct JoinJson<'a> {
    name: &'a str,
    token: &'a str,
    expires: &'a str,
    start: &'a str,
}

impl Add {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let Token { ttl, remote } = self.token;
        let server = remote.connect(invocation).await?;
        let token = create_join_token(&server, ttl).await?;

        let expires = go_format::rfc3339_or_nil(token.expires.as_ref());
        let command = format!(
            "muster serve --data DIR --name {} --join {} --join-token-file FILE",
            self.name, server.address
        );
        output::secret(&match remote.output {
            Format::Table => format!(
                "token:   {}\n\
                 expires: {expires}\n\
                 start:   {command}\n\
                 Add the settings of the other replicas: certificates, data key, addresses.\n\
                 The replica joins as a learner. It becomes a voter when it is up to date and\n\
                 the number of voters stays odd: see muster replica list\n",
                token.token
            ),
            Format::Json => {
                let value = JoinJson {
                    name: &self.name,
                    token: &token.token,
                    expires: &expires,
                    start: &command,
                };
                output::json_text(value)
            }
        })
    }
}

impl Promote {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect_for_plan(invocation).await?;
        let found = find_all(&fetch_group(&server).await?, &self.replicas)?;
        let names = names(&found);
        self.force.confirm(&format!("Promoting {names}"), &names)?;

        let request = PromoteRequest { ids: ids(&found), force: self.force.force };
        let response = server.call(server.membership().promote(request)).await;
        response.map_err(|status| {
            request_failure(&server, &format!("cannot promote {names} at"), &status)
        })?;
        print_result(&self.remote, &format!("promoted: {names}"), &found)
    }
}

impl Remove {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect_for_plan(invocation).await?;
        let found = find_all(&fetch_group(&server).await?, &self.replicas)?;
        let names = names(&found);
        self.force.confirm(&format!("Removing {names}"), &names)?;

        let request = RemoveRequest { ids: ids(&found), force: self.force.force };
        if let Err(status) = server.call(server.membership().remove(request)).await
            && !(is_response_lost(&status) && are_removed(&self.remote, invocation, &found).await)
        {
            let what = format!("cannot remove {names} at");
            return Err(with_removal_hint(&status, request_failure(&server, &what, &status)));
        }
        print_result(&self.remote, &format!("removed permanently: {names}"), &found)
    }
}

/// Waits until none of these replicas is a member. The replica that received the request may be one
/// of them and exit before it responds.
async fn are_removed(remote: &Remote, invocation: &Invocation, removed: &[Report]) -> bool {
    let deadline = Instant::now() + REMOVAL_CHECK_TIMEOUT;
    while Instant::now() < deadline {
        if let Ok(server) = remote.connect(invocation).await
            && let Ok(current) = fetch_group(&server).await
            && current.replicas.iter().all(|it| removed.iter().all(|old| old.id != it.id))
        {
            return true;
        }
        tokio::time::sleep(REMOVAL_CHECK_INTERVAL).await;
    }
    false
}

/// Adds a hint if the response was lost and no other replica confirmed the removal.
fn with_removal_hint(status: &Status, failure: Failure) -> Failure {
    if !is_response_lost(status) {
        return failure;
    }
    failure.hint(
        "the change may have succeeded, and the replica that received the request may have left: \
         check with `muster replica list --address` of another replica",
    )
}

fn is_response_lost(status: &Status) -> bool {
    matches!(status.code(), Code::Unknown | Code::Unavailable | Code::Cancelled)
}

impl Replace {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect_for_plan(invocation).await?;
        let all = fetch_group(&server).await?;
        let old = find_replica(&all, &self.old)?.clone();
        let new = find_replica(&all, &self.new)?.clone();
        self.force.confirm(&format!("Replacing {}", old.name), &old.name)?;

        let request =
            ReplaceRequest { old: old.id.clone(), new: new.id.clone(), force: self.force.force };
        if let Err(status) = server.call(server.membership().replace(request)).await
            && !(is_response_lost(&status)
                && are_removed(&self.remote, invocation, std::slice::from_ref(&old)).await)
        {
            let what = format!("cannot replace {} at", old.name);
            return Err(with_removal_hint(&status, request_failure(&server, &what, &status)));
        }

        let text = format!("replaced {} with {}", old.name, new.name);
        print_result(&self.remote, &text, &[old, new])
    }
}

impl Abandon {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect_for_plan(invocation).await?;
        let group = fetch_group(&server).await?;
        let change = &group.change;
        if group.change_id == 0 {
            return Err(Failure::new("no membership change is in progress"));
        }

        // Without `force` the group rejects the request if the change is partly applied by now.
        let force = group.change_half_done;
        if force && !self.yes {
            let question = format!(
                "The change ({change}) is partly applied, which is not undone: the number of \
                 voters may be even until a replica is promoted or removed."
            );
            confirm::require_typed(&question, &group.change_id.to_string(), "--yes")?;
        }

        let request = AbandonRequest { change: group.change_id, force };
        let response = server.call(server.membership().abandon(request)).await;
        response.map_err(|status| {
            request_failure(&server, "cannot abort the membership change at", &status)
        })?;
        print_result(&self.remote, &format!("aborted: {change}"), &[])
    }
}

impl Configure {
    pub(super) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let failed = |status| super::regions::configure_failure(&server, &status);
        if let Some(until) = self.accept_clock {
            let request = AcceptClockRequest { until: Some(to_message(until)) };
            server.call(server.membership().accept_clock(request)).await.map_err(failed)?;
        }
        if self.voters.is_some() || self.dead_after.is_some() {
            let request = ConfigureMembershipRequest {
                voters: self.voters,
                dead_after_seconds: self.dead_after.map(|time| time.as_secs()),
                ..ConfigureMembershipRequest::default()
            };
            server.call(server.membership().configure(request)).await.map_err(failed)?;
        }
        print_result(&self.remote, "configured", &[])
    }
}

fn find_all(group: &GroupStatus, wanted: &[String]) -> Result<Vec<Report>, Failure> {
    wanted.iter().map(|wanted| find_replica(group, wanted).cloned()).collect()
}

fn names(replicas: &[Report]) -> String {
    replicas.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn ids(replicas: &[Report]) -> Vec<String> {
    replicas.iter().map(|it| it.id.clone()).collect()
}

#[derive(Serialize)]
struct DoneJson<'a> {
    done: &'a str,
    ids: Vec<String>,
}

pub(super) fn print_result(
    remote: &Remote,
    text: &str,
    replicas: &[Report],
) -> Result<(), Failure> {
    remote.output.print(|| format!("{text}\n"), || DoneJson { done: text, ids: ids(replicas) })
}
