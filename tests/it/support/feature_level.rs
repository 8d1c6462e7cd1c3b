//! A new group starts at the oldest feature level.

use muster::state::level::NEWEST;
use muster_proto::muster::v1::StatusRequest;

use super::auth::{ROOT_TOKEN, with_token};
use super::client::Client;
use super::wait;

pub(crate) async fn wait_newest_level(client: &Client) {
    wait::until_ok("the newest feature level", || async {
        let status = client.replica.clone().status(with_token(StatusRequest {}, ROOT_TOKEN)).await;
        let level = status.map_err(|error| error.to_string())?.into_inner().feature_level;
        if level == NEWEST { Ok(()) } else { Err(format!("level {level}")) }
    })
    .await;
}
