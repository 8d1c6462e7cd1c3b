//! What the replica on this host says about itself and its group. None of the requests needs a token.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use muster_base::net::address::Address;
use muster_base::net::failover::Discovery;
use muster_base::net::failover::probe::{self, Outcome};
use muster_base::release::Release;
use muster_replica::health::UNUSED_KEY_LINE;
use tokio::time::{Instant, sleep};
use toml::Table;

use super::settings::{self, API_PORT, OPS_PORT};
use super::site::Host;
use super::target::DataKeyUse;
use crate::health::{self, ProbeResult};
use crate::output::{self, Failure};
use crate::upgrade::skipping::{self, RunningReplica};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(1);
/// For the other voters before a restart, and for this replica afterwards.
const WAIT_MAX: Duration = Duration::from_mins(1);
const METRICS_BYTES_MAX: u64 = 16 << 20;

pub(super) struct LocalReplica {
    ops: SocketAddr,
    api: SocketAddr,
    scheme: &'static str,
}

impl LocalReplica {
    pub(super) fn of(settings: &Table) -> LocalReplica {
        let listener = |name| settings::text(settings, name).parse::<SocketAddr>().ok();
        let api = listener("grpc-listen").unwrap_or(SocketAddr::from(([0, 0, 0, 0], API_PORT)));
        let ops = listener("ops-listen").unwrap_or(SocketAddr::new(api.ip(), OPS_PORT));
        LocalReplica {
            ops: health::reachable(ops),
            api: health::reachable(api),
            scheme: if settings.contains_key("tls-cert") { "grpcs" } else { "grpc" },
        }
    }

    pub(super) async fn unready_reason(&self) -> Option<String> {
        match health::probe(self.ops, "/readyz", PROBE_TIMEOUT).await {
            Ok(ProbeResult::Passed(_)) => None,
            Ok(ProbeResult::Failed(reason)) => {
                Some(format!("the replica is not ready: {}", reason.trim()))
            }
            Ok(ProbeResult::NoReplica) => Some(format!("another program answers at {}", self.ops)),
            Err(error) => Some(format!("the replica does not answer at {}: {error}", self.ops)),
        }
    }

    pub(super) async fn wait_until_ready(&self) -> Result<(), String> {
        let deadline = Instant::now() + WAIT_MAX;
        while let Some(reason) = self.unready_reason().await {
            if Instant::now() >= deadline {
                return Err(reason);
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Fails if this release cannot run beside the replicas that run on the `others`.
    /// `stored_level` is the feature level in the data folder of this host.
    pub(super) async fn check_release_of(
        &self,
        others: &[Host],
        stored_level: Option<u32>,
    ) -> Result<(), Failure> {
        // A replica that is not ready may have missed the finalization.
        let feature_level = if self.unready_reason().await.is_none() { stored_level } else { None };

        let answers = others.iter().map(|host| async move {
            let release = self.release_of(host).await?;
            Some(RunningReplica { name: host.name.clone(), release, feature_level })
        });
        let running: Vec<_> = join_all(answers).await.into_iter().flatten().collect();
        skipping::check(&running)
    }

    /// `None` if no replica runs there. A firewall may hide the metrics. A replica that tells no release
    /// counts as a distant one.
    async fn release_of(&self, host: &Host) -> Option<Release> {
        if let Some(release) = release_at(&host.with_port(self.ops.port())).await {
            return Some(release);
        }
        let discovery = self.discover(&host.with_port(self.api.port())).await?;
        Some(Release::parse(&discovery.version).unwrap_or_default())
    }

    /// Waits until the group would keep its quorum without this replica.
    pub(super) async fn wait_until_dispensable(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_MAX;
        let mut has_explained = false;
        loop {
            let Some(reason) = self.stop_obstacle().await else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(Failure::new(
                    "nothing was installed, because a restart would stop the group",
                )
                .cause(reason)
                .hint("repair the other hosts first, or accept the outage with --force"));
            }
            if !std::mem::replace(&mut has_explained, true) {
                output::write_stderr_line(&format!("waiting, because {reason}"));
            }
            sleep(PAUSE).await;
        }
    }

    /// The replica decides that, by the same rule as a pod that stops.
    async fn stop_obstacle(&self) -> Option<String> {
        match health::probe(self.ops, "/quorumz", PROBE_TIMEOUT).await {
            Ok(ProbeResult::Failed(reason)) => Some(reason.trim().to_owned()),
            // A replica that does not run is no part of a quorum.
            Ok(ProbeResult::Passed(_) | ProbeResult::NoReplica) | Err(_) => None,
        }
    }

    async fn discover(&self, host_and_port: &str) -> Option<Discovery> {
        let address: Address = format!("{}://{host_and_port}", self.scheme).parse().ok()?;
        probe::all(&address).await.into_iter().find_map(|probe| match probe.outcome {
            Outcome::Replica { discovery, .. } => Some(discovery),
            Outcome::NoReplica(_) | Outcome::Silence(_) => None,
        })
    }
}

/// From the metrics, in which every release tells its version without a token.
async fn release_at(ops: &str) -> Option<Release> {
    let request = health::get(ops, "/metrics", METRICS_BYTES_MAX);
    let metrics = tokio::time::timeout(PROBE_TIMEOUT, request).await.ok()?.ok()?;
    let info = metrics.lines().find_map(|line| line.strip_prefix("muster_build_info{"))?;
    Release::parse(info.split_once("version=\"")?.1)
}

/// Asks only a replica that the settings name, and not whatever has the default port.
pub(super) async fn data_key_use(settings: &Table) -> DataKeyUse {
    if !settings.contains_key("ops-listen") {
        return DataKeyUse::Possible;
    }
    match health::probe(LocalReplica::of(settings).ops, "/healthz", PROBE_TIMEOUT).await {
        Ok(ProbeResult::Passed(text)) if text.lines().any(|line| line == UNUSED_KEY_LINE) => {
            DataKeyUse::None
        }
        Ok(_) | Err(_) => DataKeyUse::Possible,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_running_replica_of_a_distant_release_prevents_the_installation() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ops = listener.local_addr().unwrap();
        let other = tokio::spawn(async move {
            let response = b"HTTP/1.0 200 OK\r\n\r\nmuster_build_info{version=\"0.10.0\"} 1\n";
            while let Ok((mut stream, _)) = listener.accept().await {
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(response).await.unwrap();
            }
        });
        let replica = LocalReplica { ops, api: ops, scheme: "grpc" };
        let hosts = ["b=127.0.0.1".parse::<Host>().unwrap()];

        let refusal = replica.check_release_of(&hosts, None).await.unwrap_err();
        assert!(refusal.summary().contains("b runs 0.10"), "{refusal:?}");
        replica.check_release_of(&[], Some(10)).await.unwrap();

        other.abort();
        other.await.unwrap_err();
        replica.check_release_of(&hosts, Some(10)).await.unwrap();
    }
}
