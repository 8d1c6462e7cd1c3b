//! `muster fleet …`: the registered clusters, their health, attributes and events.

pub(crate) mod access;
mod ca;
mod change;
pub(crate) mod cluster;
mod delete;
mod describe;
pub(crate) mod effects;
pub mod enroll;
mod enrollment_token;
pub mod event;
mod events;
mod filter;
mod follow;
mod format;
mod label;
mod list;
mod maintenance;
mod maintenance_format;
pub(crate) mod maintenance_times;
mod management;
pub(crate) mod no_match;
mod outage;
pub(crate) mod overview;
pub(crate) mod policy;
mod policy_format;
mod report;
mod report_format;
pub(crate) mod review;
mod rotate;
pub(crate) mod sample;
mod screen;
mod set;
pub(crate) mod side_effects;
pub(crate) mod single_replica;
mod watch;

use clap::Subcommand;
use tonic::{Code, Status};

use super::output::{Exit, Failure};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::request_failure;

/// Enroll, monitor and administer the clusters.
#[derive(Debug, Subcommand)]
pub(crate) enum Fleet {
    /// List the registered clusters with their health.
    List(Box<list::List>),
    /// Print the health of a cluster with its reason, its recent heartbeats and events, and all
    /// properties.
    Describe(describe::Describe),
    /// Print the availability and downtime of each cluster in a period, the versions, and the use
    /// of the license.
    ///
    /// A cluster is down from its first missing heartbeat until the next one arrives, if it becomes
    /// MISSING in between. Downtime in a maintenance is planned, and counts as neither up nor down.
    Report(Box<report::Report>),
    /// Set region, tier, heartbeat interval or notifications of clusters.
    Set(Box<set::Set>),
    /// Set and remove labels of clusters.
    Label(Box<label::Label>),
    /// Suppress notifications about clusters for a limited time.
    #[command(subcommand)]
    Maintenance(maintenance::Maintenance),
    /// Declare a time in which clusters could not reach Muster: heartbeats missed in this period do
    /// not count against them. Muster detects its own outages; declare those of the network.
    Outage(outage::Outage),
    /// List the events of the fleet, the newest last.
    Events(Box<events::Events>),
    /// Register a new or existing cluster, activate its auth and login, and prepare its agent.
    ///
    /// It shows a plan first, deletes nothing, and can be repeated after any failure.
    Enroll(Box<enroll::Enroll>),
    /// Delete a cluster with its OIDC clients, after showing a plan.
    Delete(Box<delete::Delete>),
    /// Manage short-lived tokens that allow only enrolling clusters.
    #[command(subcommand)]
    EnrollmentToken(enrollment_token::EnrollmentTokens),
    /// Manage access policies, which give roles in all managed clusters that a selector matches.
    #[command(subcommand)]
    Policy(policy::Policy),
    /// Print who has which role in which cluster, and why.
    ///
    /// With `--all`, the exit code is 7 if the report lacks a cluster or is outdated for one.
    Access(Box<access::Access>),
    /// Replace the secrets of managed clusters and of their OIDC clients, without an interruption.
    ///
    /// The exit code is 7 if the rotation is requested, but some agents have not finished it.
    RotateSecrets(Box<rotate::RotateSecrets>),
    /// Move the agents to another CA of Muster's certificates.
    #[command(subcommand)]
    Ca(ca::Ca),
}

pub(crate) async fn run(command: Fleet, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Fleet::List(command) => command.run(invocation).await,
        Fleet::Describe(command) => command.run(invocation).await,
        Fleet::Report(command) => command.run(invocation).await,
        Fleet::Set(command) => command.run(invocation).await,
        Fleet::Label(command) => command.run(invocation).await,
        Fleet::Maintenance(command) => command.run(invocation).await,
        Fleet::Outage(command) => command.run(invocation).await,
        Fleet::Events(command) => command.run(invocation).await,
        Fleet::Enroll(command) => Box::pin(command.run(invocation)).await,
        Fleet::Delete(command) => Box::pin(command.run(invocation)).await,
        Fleet::EnrollmentToken(command) => Box::pin(command.run(invocation)).await,
        Fleet::Policy(command) => Box::pin(command.run(invocation)).await,
        Fleet::Access(command) => Box::pin(command.run(invocation)).await,
        Fleet::Ca(command) => Box::pin(command.run(invocation)).await,
        Fleet::RotateSecrets(command) => Box::pin(command.run(invocation)).await,
    }
}

/// Like [`request_failure`], with the exit code for invalid arguments if the server rejects them.
pub(crate) fn fleet_failure(server: &Server, what: &str, status: &Status) -> Failure {
    let failure = request_failure(server, what, status);
    if status.code() == Code::InvalidArgument { failure.exit(Exit::Usage) } else { failure }
}
