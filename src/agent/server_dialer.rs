//! Connects the agent to any replica of its enterprise server.

use std::path::PathBuf;
use std::time::Duration;

use muster_base::net::address::{Address, AddressError};
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::failover::{KnownReplicas, ReplicaCache, ServerChannel, Servers};
use tonic::Status;

use super::AgentOptions;

/// These only report the present state, so a repetition changes nothing.
const REPEATABLE: [&str; 2] = ["/license_v2.API/Heartbeat", "/muster.v1.Agent/Sync"];

#[derive(Clone, Debug)]
pub(super) struct ServerDialer {
    roots: TrustedCertificates,
    /// Where the learnt addresses are stored.
    folder: PathBuf,
    other_servers: Vec<String>,
    enrolled_replicas: KnownReplicas,
}

impl ServerDialer {
    pub(super) fn new(options: &AgentOptions) -> ServerDialer {
        let credentials = options.credentials.clone().unwrap_or_default();
        ServerDialer {
            roots: options.roots.clone(),
            folder: options.record.with_extension("replicas"),
            other_servers: credentials.other_servers,
            enrolled_replicas: credentials.replicas,
        }
    }

    /// `addresses` are separated by commas.
    pub(super) async fn connect(
        &self,
        addresses: &str,
        limit: Duration,
    ) -> Result<ServerChannel, Status> {
        let given = self.given(addresses).map_err(|error| {
            let reason = error.reason();
            Status::invalid_argument(format!("could not parse the pachd address: {reason}"))
        })?;
        let servers = Servers {
            cache: Some(ReplicaCache::new(&self.folder, &given)),
            given,
            roots: self.roots.clone(),
            known: self.enrolled_replicas.clone(),
            ..Servers::default()
        };

        match ServerChannel::connect(servers, |path| REPEATABLE.contains(&path), limit, |_| ())
            .await
        {
            Ok((channel, _)) => Ok(channel),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    fn given(&self, addresses: &str) -> Result<Vec<Address>, AddressError> {
        let others = self.other_servers.iter().map(String::as_str);
        addresses.split(',').chain(others).map(|text| text.trim().parse()).collect()
    }
}
