//! Connects the agent to any replica of its enterprise server.

use std::path::PathBuf;
use std::time::Duration;

use muster_base::net::address::{Address, AddressError};
use muster_base::net::dial::TrustedCertificates;
use muster_base::net::failover::{KnownReplicas, ReplicaCache, ServerChannel, Servers};
use tonic::Status;

use super::AgentOptions;

/// These methods only report the present state, so a repetition changes nothing.
const REPEATABLE_METHODS: [&str; 2] = ["/license_v2.API/Heartbeat", "/muster.v1.Agent/Sync"];

#[derive(Clone, Debug)]
pub(super) struct ServerDialer {
    roots: TrustedCertificates,
    /// Where the agent stores the addresses of the replicas that it learns from the server.
    cache_folder: PathBuf,
    /// Further addresses that the administrator has given at the enrollment.
    other_servers: Vec<String>,
    /// The replicas at the time of the enrollment.
    enrolled_replicas: KnownReplicas,
}

impl ServerDialer {
    pub(super) fn new(options: &AgentOptions) -> ServerDialer {
        let credentials = options.credentials.clone().unwrap_or_default();
        ServerDialer {
            roots: options.trust.roots(),
            cache_folder: options.record.with_extension("replicas"),
            other_servers: credentials.other_servers,
            enrolled_replicas: credentials.replicas,
        }
    }

    pub(super) fn with_roots(&self, roots: TrustedCertificates) -> ServerDialer {
        ServerDialer { roots, ..self.clone() }
    }

    /// `addresses` are separated by commas.
    pub(super) async fn connect(
        &self,
        addresses: &str,
        timeout: Duration,
    ) -> Result<ServerChannel, Status> {
        let given = self.parse_with_other_servers(addresses).map_err(|error| {
            let reason = error.reason();
            // The address is the enterprise server's. Pachyderm calls it a "pachd address", because
            // its enterprise server is a pachd, and Muster keeps that wording.
            Status::invalid_argument(format!("could not parse the pachd address: {reason}"))
        })?;
        let servers = Servers {
            cache: Some(ReplicaCache::new(&self.cache_folder, &given)),
            given,
            roots: self.roots.clone(),
            known: self.enrolled_replicas.clone(),
            ..Servers::default()
        };

        let is_repeatable = |path: &str| REPEATABLE_METHODS.contains(&path);
        match ServerChannel::connect(servers, is_repeatable, timeout, |_| ()).await {
            Ok((channel, _)) => Ok(channel),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    fn parse_with_other_servers(&self, addresses: &str) -> Result<Vec<Address>, AddressError> {
        let others = self.other_servers.iter().map(String::as_str);
        addresses.split(',').chain(others).map(|text| text.trim().parse()).collect()
    }
}
