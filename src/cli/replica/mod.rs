//! `muster replica …`: status and membership of the Raft group.

mod format;
pub mod health;
mod membership;
mod regions;

use clap::{Args, Subcommand};
use muster_proto::v1::{GroupStatus, GroupStatusRequest, Report, TransferLeaderRequest};
use serde::Serialize;

use self::health::{health_of, require_healthy};
use super::output::{Exit, Failure};
use crate::arguments::listing::{ListOptions, Listing};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::{Remote, request_failure};

/// Show and change the replicas of the group.
#[derive(Debug, Subcommand)]
pub(crate) enum Replica {
    /// List the replicas of the group, including unreachable ones. The exit code is 0 if the group
    /// is healthy, 7 if it is degraded and 8 if it is down.
    List(ListOptions),
    /// Print the status of the group and of each replica. The exit codes are those of `list`.
    Describe(Remote),
    /// Create a join token and print the command that starts the new replica.
    Add(membership::Add),
    /// Create a join token for one replica and print only the token.
    Token(membership::Token),
    /// Promote a learner to a voter without waiting for the automatic promotion.
    Promote(membership::Promote),
    /// Remove a replica from the group permanently. Its ID is never reused.
    Remove(membership::Remove),
    /// Replace a voter with a learner.
    Replace(membership::Replace),
    /// Abort a membership change that is in progress and does not complete.
    Abandon(membership::Abandon),
    /// Configure automatic membership changes and the group's time.
    Configure(membership::Configure),
    /// Keep the leader in preferred regions: leadership moves to a healthy voter there
    /// automatically.
    Prefer(regions::Prefer),
    /// Print the round-trip times and the Raft timeouts, or set the timeouts of all replicas.
    Timeouts(regions::Timeouts),
    /// Transfer leadership to another replica. Any replica accepts the request.
    TransferLeader(TransferLeader),
}

#[derive(Debug, Args)]
pub(crate) struct TransferLeader {
    /// Name or ID of the new leader. Default: the replica with the most recent log.
    #[arg(long, value_name = "REPLICA")]
    to: Option<String>,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: Replica, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Replica::List(options) => list(&options, invocation).await,
        Replica::Describe(remote) => describe(&remote, invocation).await,
        Replica::Add(command) => command.run(invocation).await,
        Replica::Token(command) => command.run(invocation).await,
        Replica::Promote(command) => command.run(invocation).await,
        Replica::Remove(command) => command.run(invocation).await,
        Replica::Replace(command) => command.run(invocation).await,
        Replica::Abandon(command) => command.run(invocation).await,
        Replica::Configure(command) => command.run(invocation).await,
        Replica::Prefer(command) => command.run(invocation).await,
        Replica::Timeouts(command) => command.run(invocation).await,
        Replica::TransferLeader(command) => command.run(invocation).await,
    }
}

/// The status of all replicas, which the server requests from its peers.
pub async fn fetch_group(server: &Server) -> Result<GroupStatus, Failure> {
    let response = server.call(server.replica().group(GroupStatusRequest {})).await;
    response
        .map_err(|status| request_failure(server, "cannot get the status of the group of", &status))
}

async fn list(options: &ListOptions, invocation: &Invocation) -> Result<(), Failure> {
    print_group(&options.connection, invocation, |group| {
        let names = group.replicas.iter().map(|report| report.name.clone()).collect();
        options.print(Listing::of_table(
            names,
            format::members_table(group),
            format::group_json(group),
        ))
    })
    .await
}

async fn describe(remote: &Remote, invocation: &Invocation) -> Result<(), Failure> {
    print_group(&remote.connection, invocation, |group| {
        remote.output.print(|| format::group_properties(group), || format::group_json(group))
    })
    .await
}

/// Prints the group. Fails with the exit code for its health if it is not healthy.
async fn print_group(
    connection: &crate::client::remote::Connection,
    invocation: &Invocation,
    print: impl FnOnce(&GroupStatus) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let server = connection.connect(invocation).await;
    let server = server.map_err(|failure| failure.exit_if_unreached(Exit::Down))?;
    let group = fetch_group(&server).await?;
    print(&group)?;
    let health = health_of(&group);
    require_healthy(&health)
        .map_err(|failure| health.problems.into_iter().fold(failure, Failure::cause))
}

#[derive(Serialize)]
struct TransferJson<'a> {
    leader: LeaderJson<'a>,
}

#[derive(Serialize)]
struct LeaderJson<'a> {
    id: &'a str,
    name: &'a str,
}

impl TransferLeader {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let before = fetch_group(&server).await?;
        let to = match self.to {
            None => String::new(),
            Some(to) => find_replica(&before, &to)?.id.clone(),
        };
        let response =
            server.call(server.replica().transfer_leader(TransferLeaderRequest { to })).await;
        let leader = response
            .map_err(|status| {
                request_failure(&server, "cannot transfer the leadership of", &status)
            })?
            .leader;
        let name = format::name_of(&before, &leader);
        self.remote.output.print(
            || format!("transferred leadership to {name}\n"),
            || TransferJson { leader: LeaderJson { id: &leader, name: &name } },
        )
    }
}

fn find_replica<'a>(group: &'a GroupStatus, wanted: &str) -> Result<&'a Report, Failure> {
    let found = group.replicas.iter().filter(|it| it.name == wanted || it.id == wanted);
    // A name exists twice while a replica that lost its data replaces itself.
    match found.collect::<Vec<_>>().as_slice() {
        [one] => Ok(one),
        [] => {
            let names: Vec<_> = group.replicas.iter().map(|it| it.name.as_str()).collect();
            Err(Failure::new(format!("no replica has the name or ID {wanted:?}"))
                .hint(format!("one of: {}", names.join(", "))))
        }
        several => {
            let ids: Vec<_> = several.iter().map(|it| it.id.as_str()).collect();
            Err(Failure::new(format!("several replicas have the name {wanted:?}"))
                .hint(format!("use an ID: {}", ids.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::health::tests::{group, report};
    use super::*;

    #[test]
    fn replicas_are_found_by_name_or_id() {
        let mut second = report("b", Some("a"));
        second.id = "0b".to_owned();
        let all = group(vec![report("a", Some("a")), second.clone()]);
        assert_eq!(find_replica(&all, "b").unwrap().id, "0b");
        assert_eq!(find_replica(&all, "0b").unwrap().name, "b");
        assert_eq!(
            find_replica(&all, "x").unwrap_err(),
            Failure::new("no replica has the name or ID \"x\"").hint("one of: a, b")
        );
        let twice = group(vec![report("b", Some("a")), second]);
        assert_eq!(
            find_replica(&twice, "b").unwrap_err(),
            Failure::new("several replicas have the name \"b\"").hint("use an ID: b, 0b")
        );
    }
}
