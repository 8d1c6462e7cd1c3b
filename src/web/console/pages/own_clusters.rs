//! The page for every user: their clusters, their roles, and how to connect.

use askama::Template;
use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{GetOwnAccessRequest, GetOwnAccessResponse, Liveness, OwnCluster};
use muster_views::own_access::{self, ClusterRow};
use muster_views::user_address::{UserAddress, is_public};

use crate::console::Outcome;
use crate::console::command::Command;
use crate::console::frame::Frame;
use crate::console::request_context::{RequestContext, redirect};
use crate::console::text::{Badge, Time};

pub(in crate::console) const PATH: &str = "/console/your-clusters";

/// A shorter page needs no filter.
const UNFILTERED_MAX: usize = 6;

#[derive(Template)]
#[template(path = "console/own_clusters.html")]
struct OwnClusters<'a> {
    frame: Frame<'a>,
    access: &'a GetOwnAccessResponse,
    /// The clusters that match the filter, with and without a role of the user's own.
    cards: Vec<&'a OwnCluster>,
    rows: Vec<ClusterRow>,
    has_own_roles: bool,
    has_filter: bool,
    /// The browser runs on the machine of Muster, as in the demo.
    is_local: bool,
}

impl OwnClusters<'_> {
    fn address(&self, text: &str) -> Option<UserAddress> {
        UserAddress::offered(text, self.is_local)
    }
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    // Without auth there are no users, and everybody sees everything.
    if !context.state.auth().is_on() {
        return Ok(redirect("/console/clusters"));
    }
    let mut api = ManagementClient::new(context.channel());
    let mut access = api.get_own_access(GetOwnAccessRequest {}).await?.into_inner();
    access.clusters.sort_by_key(|cluster| cluster.liveness() == Liveness::Up);

    let mut cards: Vec<_> =
        access.clusters.iter().filter(|it| own_access::has_own_role(it)).collect();
    let mut rows = own_access::other_rows(&access);
    let has_own_roles = !cards.is_empty();
    let text = context.get("text").trim().to_lowercase();
    let has_filter = cards.len() + rows.len() > UNFILTERED_MAX || !text.is_empty();
    cards.retain(|it| it.id.to_lowercase().contains(&text));
    rows.retain(|it| it.id.to_lowercase().contains(&text));

    let host = context.request.connection_info().host().to_owned();
    let is_local = UserAddress::parse(&host).is_some() && !is_public(&host);
    // These users have pachctl, whose active context would send a muster command to a cluster.
    let frame = context.frame("Your clusters", Command::default());
    Ok(context.show(&OwnClusters {
        frame,
        access: &access,
        cards,
        rows,
        has_own_roles,
        has_filter,
        is_local,
    }))
}
