//! The first request to an address: which server is this, can it serve, and who are its peers?
//!
//! The request carries no credential. It extends `InspectCluster`, which every server answers.

use std::collections::BTreeMap;
use std::error::Error as _;

use muster_pachyderm::admin_v2::InspectClusterRequest;
use muster_pachyderm::admin_v2::api_client::ApiClient;
use serde::{Deserialize, Serialize};
use tonic::codegen::http::StatusCode;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::{ProxyAnswer, ServerChannel};

/// The metadata key with which a request asks for a [`Discovery`].
pub const DISCOVER: &str = "muster-discover";
const DISCOVERY: &str = "muster-discovery-bin";

/// What a replica tells a client that looks for one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Discovery {
    /// The ID of the Raft group. A restored copy has another one.
    pub group: String,
    /// The name of the replica that answers.
    pub name: String,
    /// A majority has just confirmed this replica's state.
    pub has_quorum: bool,
    pub is_ready: bool,
    /// It is a learner or an observer.
    pub has_no_vote: bool,
    /// `HOST:PORT` of the API of each member, by its ID.
    pub replicas: BTreeMap<String, String>,
    /// The issuer of the built-in identity provider, as users reach it.
    pub issuer: Option<String>,
    /// Of the replica that answers.
    pub version: String,
}

impl Discovery {
    pub fn insert_into(&self, metadata: &mut MetadataMap) {
        if let Ok(json) = serde_json::to_vec(self) {
            metadata.insert_bin(DISCOVERY, MetadataValue::from_bytes(&json));
        }
    }

    pub fn read(metadata: &MetadataMap) -> Option<Discovery> {
        let json = metadata.get_bin(DISCOVERY)?.to_bytes().ok()?;
        serde_json::from_slice(&json).ok()
    }
}

#[derive(Default)]
pub(super) struct Answer {
    pub(super) server_id: String,
    pub(super) discovery: Option<Discovery>,
}

/// Fails if no server has answered. The kernel also accepts connections for a frozen process, and a
/// proxy for a dead one. `is_muster` says that the address is known to lead to Muster.
pub(super) async fn ask(channel: Channel, is_muster: bool) -> Result<Answer, Status> {
    let mut request = Request::new(InspectClusterRequest::default());
    request.metadata_mut().insert(DISCOVER, MetadataValue::from_static("true"));

    match ApiClient::new(ServerChannel::fixed(channel)).inspect_cluster(request).await {
        Ok(response) => {
            let discovery = Discovery::read(response.metadata());
            Ok(Answer { server_id: response.into_inner().id, discovery })
        }
        Err(status) if status.code() == Code::Unavailable || status.source().is_some() => {
            Err(status)
        }
        // Proxies that speak gRPC translate their 404 in this way.
        Err(status) if is_muster && status.code() == Code::Unimplemented => {
            Err(ProxyAnswer(StatusCode::NOT_FOUND).into())
        }
        // A refusal, such as by a rate limit, need not apply to the caller's own request.
        Err(_) => Ok(Answer::default()),
    }
}
