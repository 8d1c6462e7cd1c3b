//! The page for every user: their clusters, their roles, and how to connect.

use askama::Template;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{GetOwnAccessRequest, GetOwnAccessResponse, Liveness};
use muster_views::own_access;

use crate::console::Outcome;
use crate::console::command::Command;
use crate::console::frame::Frame;
use crate::console::request_context::{RequestContext, redirect};
use crate::console::text::{Badge, Time};

pub(in crate::console) const PATH: &str = "/console/your-clusters";

#[derive(Template)]
#[template(path = "console/own_clusters.html")]
struct OwnClusters<'a> {
    frame: Frame<'a>,
    access: GetOwnAccessResponse,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    // Without auth there are no users, and everybody sees everything.
    if !context.state.auth().is_on() {
        return Ok(redirect("/console/clusters"));
    }
    let mut api = ManagementClient::new(context.channel());
    let mut access = api.get_own_access(GetOwnAccessRequest {}).await?.into_inner();
    access.clusters.sort_by_key(|cluster| cluster.liveness() == Liveness::Up);

    // These users have pachctl, whose active context would send a muster command to a cluster.
    let frame = context.frame("Your clusters", Command::default());
    Ok(context.show(&OwnClusters { frame, access }))
}
