//! `muster upgrade …`: replaces the replicas one by one, the leader last, each only while the group
//! can do without it.

pub(crate) mod check;
mod finalize;
pub(crate) mod losses;
mod presence;
mod rolling;
pub(crate) mod skipping;
mod statefulset;
pub(crate) mod update_check;

use clap::Subcommand;
use muster_proto::v1::{GroupStatus, Report};
use muster_views::group_health::Redundancy;

use super::output::{Exit, Failure};
use super::replica::health::health_of;
use crate::client::connect::Invocation;

/// Upgrade or restart the replicas without an outage.
#[derive(Debug, Subcommand)]
pub(crate) enum Upgrade {
    Check(check::Check),
    Run(rolling::Run),
    Finalize(finalize::Finalize),
    Prepare(statefulset::Prepare),
}

pub(crate) async fn run(command: Upgrade, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Upgrade::Check(command) => Box::pin(command.run(invocation)).await,
        Upgrade::Run(command) => command.run(invocation).await,
        Upgrade::Finalize(command) => command.run(invocation).await,
        Upgrade::Prepare(command) => command.run(invocation).await,
    }
}

/// Why no replica should be stopped now; the state of the replica `except` does not count. Other
/// problems, such as an expired license, are no obstacle: the upgrade may be their solution.
fn obstacles(group: &GroupStatus, except: Option<&str>) -> Vec<String> {
    let Some(leader) = health_of(group).leader else {
        return vec!["the group has no leader".to_owned()];
    };
    let redundancy = Redundancy::of(group);
    let others = group.replicas.iter().filter(|it| Some(it.name.as_str()) != except);
    let mut found: Vec<String> =
        others.filter_map(|it| unavailability(it, &redundancy, &leader)).collect();
    if !group.change.is_empty() {
        found.push(format!("a membership change is in progress: {}", group.change));
    }
    found
}

fn unavailability(replica: &Report, redundancy: &Redundancy<'_>, leader: &str) -> Option<String> {
    let name = &replica.name;
    match &replica.status {
        None => Some(format!("{name} does not respond: {}", replica.silence)),
        Some(status) if status.unready || status.draining => {
            Some(format!("{name} is not ready: {}", status.problems.join("; ")))
        }
        Some(status) if status.leader != leader => {
            Some(format!("{name} does not follow the leader"))
        }
        Some(_) => redundancy.shortfall(replica),
    }
}

fn not_healthy(obstacles: Vec<String>) -> Failure {
    let failure = Failure::new("the group is not healthy, so no replica should be stopped");
    obstacles.into_iter().fold(failure.exit(Exit::Degraded), Failure::cause)
}
