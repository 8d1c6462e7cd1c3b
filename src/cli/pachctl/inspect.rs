//! `muster inspect`: information about a server.

use clap::Subcommand;
use muster_pachyderm::admin_v2::ClusterInfo;

use super::raw::{Raw, flag, text};
use crate::client::config::ContextKind;
use crate::client::config::document::Node;
use crate::client::connect::{Invocation, Server};
use crate::output::{self, Failure};

/// Print information about a server.
#[derive(Debug, Subcommand)]
pub(crate) enum Inspect {
    /// Print the cluster ID of the active context's server.
    Cluster(Raw),
}

/// Needs no request of its own: connecting already inspects the cluster.
pub(crate) async fn run(command: Inspect, invocation: &Invocation) -> Result<(), Failure> {
    let Inspect::Cluster(raw) = command;
    raw.check()?;
    let info = Server::open(invocation, ContextKind::Active).await?.info;
    output::data(&if raw.raw || raw.is_plain_json() {
        raw.print(fields(&info))
    } else {
        format!("{}\n", info.id)
    })
}

fn fields(info: &ClusterInfo) -> Vec<(String, Node)> {
    let warnings: Vec<Node> = info.warnings.iter().cloned().map(Node::Text).collect();
    [
        text("id", &info.id),
        text("deployment_id", &info.deployment_id),
        flag("warnings_ok", info.warnings_ok),
        (!warnings.is_empty()).then(|| ("warnings".to_owned(), Node::List(warnings))),
        text("proxy_host", &info.proxy_host),
        flag("proxy_tls", info.proxy_tls),
        flag("paused", info.paused),
    ]
    .into_iter()
    .flatten()
    .collect()
}
