//! An argument that names an incident, or the open incidents of a cluster.

use std::str::FromStr;

use muster_proto::v1::ListIncidentsRequest;

use super::fetch_all;
use crate::client::connect::Server;
use crate::output::Failure;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reference {
    Incident(u64),
    Cluster(String),
}

impl FromStr for Reference {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Reference, Self::Err> {
        if let Ok(id) = text.parse() {
            return Ok(Reference::Incident(id));
        }
        let id = text.strip_prefix("cluster:").unwrap_or(text);
        // The server would take an empty ID for all clusters.
        if id.is_empty() {
            return Err("give the ID of an incident or of a cluster");
        }
        Ok(Reference::Cluster(id.to_owned()))
    }
}

impl Reference {
    /// The IDs of the incidents, the most severe first. Fails if a cluster has no open incident.
    pub(super) async fn resolve(&self, server: &Server) -> Result<Vec<u64>, Failure> {
        let cluster = match self {
            Reference::Incident(id) => return Ok(vec![*id]),
            Reference::Cluster(id) => id,
        };

        let request = ListIncidentsRequest { cluster: cluster.clone(), ..Default::default() };
        let open = fetch_all(server, request).await?.incidents;
        if open.is_empty() {
            return Err(Failure::new(format!(
                "no cluster with the ID {cluster:?} has an open incident"
            ))
            .hint("muster incident list --all"));
        }
        Ok(open.iter().map(|incident| incident.id).collect())
    }
}
