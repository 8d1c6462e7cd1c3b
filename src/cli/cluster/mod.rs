//! `muster cluster …`: the registered clusters, their health, attributes and events.

pub(crate) mod ca;
pub(crate) mod change;
pub(crate) mod close;
pub(crate) mod condition;
pub(crate) mod delete;
pub(crate) mod describe;
pub(crate) mod effects;
pub mod enroll;
mod enrollment_files;
pub(crate) mod enrollment_token;
pub mod event;
pub(crate) mod events;
#[cfg(test)]
pub(crate) mod examples;
pub(crate) mod filter;
mod follow;
mod format;
pub(crate) mod ids;
pub(crate) mod label;
pub(crate) mod list;
mod management;
pub(crate) mod no_match;
pub(crate) mod outage;
pub(crate) mod overview;
pub(crate) mod report;
mod report_format;
pub(crate) mod rotate;
pub(crate) mod sample;
pub(crate) mod scope;
mod screen;
pub(crate) mod side_effects;
pub(crate) mod single_replica;
pub(crate) mod update;
mod watch;

use clap::Subcommand;
use tonic::{Code, Status};

use super::output::{Exit, Failure};
use crate::client::connect::{Invocation, Server};
use crate::client::remote::request_failure;

/// Enroll and monitor clusters.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// List the registered clusters with their health.
    List(Box<list::List>),
    /// Print the health of a cluster with its reason, its recent heartbeats and events, and all
    /// properties.
    Describe(describe::Describe),
    /// Write the files with which a cluster enrolls itself, and print the commands that apply them.
    ///
    /// They have a new reusable enrollment token. Repeat the command to give an agent another one.
    Enroll(Box<enrollment_files::WriteFiles>),
    /// Enroll a cluster by hand: register it, activate its auth and login, and prepare its agent.
    ///
    /// It shows a plan first, deletes nothing, and can be repeated after any failure.
    Create(Box<enroll::Enroll>),
    /// Change the region, tier or heartbeat interval of clusters. Other settings stay.
    Update(Box<update::Update>),
    /// Delete a cluster with its OIDC clients, after showing a plan.
    Delete(Box<delete::Delete>),
    /// Take Pachyderm's default roles from all users, so that they have only those that somebody grants.
    Close(Box<close::Close>),
    /// Set and remove labels of clusters.
    Label(Box<label::Label>),
    /// List the events of the fleet, the newest last.
    Events(Box<events::Events>),
    /// Print the availability and downtime of each cluster in a period, the versions, and the use
    /// of the license.
    ///
    /// Downtime counts from the first failed or missing heartbeat. In a maintenance it is planned, and
    /// counts as neither up nor down.
    Report(Box<report::Report>),
    /// Declare a time in which clusters could not reach Muster: heartbeats missed in this period do
    /// not count against them. Muster detects its own outages; declare those of the network.
    Outage(outage::Outage),
    /// Manage short-lived tokens that allow only enrolling clusters.
    #[command(subcommand)]
    EnrollmentToken(enrollment_token::EnrollmentTokens),
    /// Replace the secrets of managed clusters and of their OIDC clients, without an interruption.
    ///
    /// The exit code is 7 if the rotation is requested, but some agents have not finished it.
    RotateSecrets(Box<rotate::RotateSecrets>),
    /// Move the agents to another CA of Muster's certificates.
    #[command(subcommand)]
    Ca(ca::Ca),
}

pub(crate) async fn run(command: Cluster, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Cluster::List(command) => command.run(invocation).await,
        Cluster::Describe(command) => command.run(invocation).await,
        Cluster::Enroll(command) => Box::pin(command.run(invocation)).await,
        Cluster::Create(command) => Box::pin(command.run(invocation)).await,
        Cluster::Update(command) => {
            Box::pin(command.run(invocation)).await.map_err(|it| it.of_change_by("licenseAdmin"))
        }
        Cluster::Delete(command) => {
            Box::pin(command.run(invocation)).await.map_err(|it| it.of_change_by("licenseAdmin"))
        }
        Cluster::Label(command) => {
            command.run(invocation).await.map_err(|it| it.of_change_by("licenseAdmin"))
        }
        Cluster::Events(command) => command.run(invocation).await,
        Cluster::Report(command) => command.run(invocation).await,
        Cluster::Outage(command) => command.run(invocation).await,
        Cluster::EnrollmentToken(command) => Box::pin(command.run(invocation)).await,
        Cluster::Close(command) => Box::pin(command.run(invocation)).await,
        Cluster::RotateSecrets(command) => Box::pin(command.run(invocation)).await,
        Cluster::Ca(command) => Box::pin(command.run(invocation)).await,
    }
}

/// Like [`request_failure`], with the exit code for invalid arguments if the server rejects them.
pub(crate) fn fleet_failure(server: &Server, what: &str, status: &Status) -> Failure {
    let failure = request_failure(server, what, status);
    if status.code() == Code::InvalidArgument { failure.exit(Exit::Usage) } else { failure }
}
