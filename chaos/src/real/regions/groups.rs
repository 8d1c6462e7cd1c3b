//! The groups of Muster and etcd. Each host has a replica of both, and faults hit both at once.

use std::path::Path;
use std::time::Duration;

use muster_pachyderm::license_v2::ActivateRequest;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_proto::v1::membership_client::MembershipClient;
use muster_proto::v1::{ConfigureMembershipRequest, LeaderPreference};
use tokio::time::{Instant, sleep, timeout_at};

use super::RegionArgs;
use super::etcd::Etcd;
use super::network::{Layout, Network, REGIONS};
use super::store::Store;
use super::workload::HEARTBEAT_KEY;
use crate::real::capabilities::Capabilities;
use crate::real::environment::Environment;
use crate::real::replicas::Replicas;
use crate::real::subprocess::run_program;
use crate::real::test_run::issue_activation_code;
use crate::report::print_line;

/// The preferred region.
pub(super) const HOME: usize = 0;
/// Leadership returns to it at most once in this time.
const MOVE_INTERVAL_SECONDS: u64 = 30;
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// A failure of etcd is a result of the comparison, so the test does not wait as long for it.
pub(super) const ETCD_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Groups {
    pub(super) network: Network,
    pub(super) replicas: Replicas,
    etcd: Option<Etcd>,
    /// The replicas run the previous release, which has no regions.
    is_previous_release: bool,
}

/// Repeats `attempt` until it returns a value.
async fn retry<T>(what: &str, attempt: impl AsyncFnMut() -> Option<T>) -> Result<T, String> {
    retry_for(RECOVERY_TIMEOUT, what, attempt).await
}

pub(super) async fn retry_for<T>(
    timeout: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Option<T>,
) -> Result<T, String> {
    let deadline = Instant::now() + timeout;
    while let Ok(result) = timeout_at(deadline, attempt()).await {
        match result {
            Some(value) => return Ok(value),
            None if Instant::now() >= deadline => break,
            None => sleep(Duration::from_millis(100)).await,
        }
    }
    Err(format!("timeout after {timeout:?}, waiting for {what}"))
}

/// The term and the leader of a system, if all of its replicas respond.
pub(super) async fn leadership(stores: &[Store]) -> Option<(u64, usize)> {
    let mut leader = None;
    for (at, store) in stores.iter().enumerate() {
        let (term, leads) = store.clone().leadership().await.ok()?;
        leader = leader.max(leads.then_some((term, at)));
    }
    leader
}

/// Waits until each replica accepts a write.
async fn await_writes(stores: &[Store], timeout: Duration) -> Result<(), String> {
    for (at, store) in stores.iter().enumerate() {
        let write = async || store.clone().heartbeat(HEARTBEAT_KEY.to_owned()).await.ok();
        retry_for(timeout, &format!("a write at r{at}"), write).await?;
    }
    Ok(())
}

impl Groups {
    pub(super) async fn start(
        stage: Environment,
        binary: &Path,
        network: Network,
        options: &RegionArgs,
    ) -> Result<Groups, String> {
        let has_etcd = !options.no_etcd && run_program(&["etcd", "--version"]).is_ok();
        if !has_etcd && !options.no_etcd {
            print_line("etcd is not installed, so there is no comparison: chaos/real/install");
        }
        let etcd = has_etcd.then(|| Etcd::new(stage.clone(), network.layout)).transpose()?;

        let replicas = Replicas::prepare(stage, binary, &Capabilities::default())?;
        let is_previous_release = options.previous.is_some();
        let mut groups = Groups { network, replicas, etcd, is_previous_release };
        for at in 0..groups.replicas.len() {
            match &options.previous {
                Some(previous) => groups.replicas.configure(at, Some(previous.clone()), Vec::new()),
                None => groups.use_current_release(at),
            }
            groups.start_host(at)?;
        }

        let activation_code = issue_activation_code(&groups.replicas)?;
        retry("the license", async || {
            let request =
                ActivateRequest { activation_code: activation_code.clone(), expires: None };
            ApiClient::new(groups.replicas.connection(0)?).activate(request).await.ok()
        })
        .await?;

        let stores = groups.muster_stores();
        retry("the first write", async || {
            let store = stores.first()?;
            let key = HEARTBEAT_KEY.to_owned();
            // It may exist from an attempt without a response.
            let _inserted = store.clone().insert(key.clone()).await;
            store.clone().heartbeat(key).await.ok()
        })
        .await?;
        Ok(groups)
    }

    pub(super) fn muster_stores(&self) -> Vec<Store> {
        let connections = (0..self.replicas.len()).filter_map(|at| self.replicas.connection(at));
        connections.map(Store::Muster).collect()
    }

    /// `None` without a comparison.
    pub(super) fn etcd_stores(&self) -> Option<Vec<Store>> {
        Some(self.etcd.as_ref()?.clients.iter().cloned().map(Store::Etcd).collect())
    }

    fn use_current_release(&mut self, at: usize) {
        let region = REGIONS.get(Layout::region_of(at)).copied().unwrap_or_default();
        self.replicas.configure(at, None, vec![("MUSTER_REGION", region.to_owned())]);
    }

    pub(super) fn start_host(&mut self, at: usize) -> Result<(), String> {
        self.replicas.start(at)?;
        self.etcd.as_mut().map_or(Ok(()), |etcd| etcd.start(at))
    }

    pub(super) async fn kill_host(&mut self, at: usize) {
        self.replicas.kill(at);
        if let Some(etcd) = &mut self.etcd {
            etcd.stop(at, "KILL").await;
        }
    }

    /// Restarts the hosts one after the other, the preferred region last.
    pub(super) async fn upgrade(&mut self) -> Result<(), String> {
        let mut hosts: Vec<usize> = (0..self.replicas.len()).collect();
        hosts.sort_by_key(|at| std::cmp::Reverse((Layout::region_of(*at), *at)));
        for at in hosts {
            self.use_current_release(at);
            let replicas = &mut self.replicas;
            let etcd = &mut self.etcd;
            let muster = async { replicas.terminate(at).await.and_then(|_| replicas.start(at)) };
            let etcd = async {
                let Some(etcd) = etcd else { return Ok(()) };
                etcd.stop(at, "TERM").await;
                etcd.start(at)
            };
            tokio::try_join!(muster, etcd)?;
            await_writes(&self.muster_stores(), RECOVERY_TIMEOUT).await?;
            if let Some(stores) = self.etcd_stores() {
                // If a member does not return, its clients will show that.
                let _is_back = await_writes(&stores, ETCD_TIMEOUT).await;
            }
        }
        self.is_previous_release = false;
        Ok(())
    }

    /// Waits until all replicas of Muster work, and Muster has moved its leader to the preferred region.
    /// Returns the leader's host.
    pub(super) async fn settle_muster(&self) -> Result<usize, String> {
        let stores = self.muster_stores();
        await_writes(&stores, RECOVERY_TIMEOUT).await?;
        if self.is_previous_release {
            return retry("a leader", async || Some(leadership(&stores).await?.1)).await;
        }

        retry("the preference for a region", async || {
            let regions = vec![(*REGIONS.get(HOME)?).to_owned()];
            let preference = LeaderPreference { regions, interval_seconds: MOVE_INTERVAL_SECONDS };
            let request = ConfigureMembershipRequest {
                leader_preference: Some(preference),
                ..Default::default()
            };
            MembershipClient::new(self.replicas.connection(0)?).configure(request).await.ok()
        })
        .await?;

        let leader = retry("the leader in its region", async || {
            let (_, leader) = leadership(&stores).await?;
            (Layout::region_of(leader) == HOME).then_some(leader)
        })
        .await?;
        await_writes(&stores, RECOVERY_TIMEOUT).await?;
        Ok(leader)
    }

    /// Waits until all members of etcd work, with the leader on this host, so that a fault hits the leaders
    /// of both systems.
    pub(super) async fn settle_etcd(&self, host: usize) -> Result<(), String> {
        let Some((etcd, stores)) = self.etcd.as_ref().zip(self.etcd_stores()) else {
            return Ok(());
        };
        await_writes(&stores, ETCD_TIMEOUT).await?;
        retry_for(ETCD_TIMEOUT, "the leader in its region", async || {
            etcd.move_leader(host).await.ok()?;
            leadership(&stores).await.filter(|(_, leader)| *leader == host)
        })
        .await?;
        await_writes(&stores, ETCD_TIMEOUT).await
    }

    /// Lets etcd take part in the next scenario after it has failed in one.
    pub(super) async fn restart_etcd(&mut self) -> Result<(), String> {
        let Some(etcd) = &mut self.etcd else { return Ok(()) };
        for at in 0..self.replicas.len() {
            etcd.stop(at, "KILL").await;
            etcd.start(at)?;
        }
        Ok(())
    }

    /// The bytes of all messages that each replica of Muster has sent to other regions.
    pub(super) fn remote_bytes(&self) -> Vec<u64> {
        let of_replica = |at: usize| {
            let url = format!("http://{}/metrics", self.replicas.environment.address(at, 1));
            let metrics = run_program(&["curl", "-s", "--noproxy", "*", "-m", "5", &url]).ok()?;
            let own = format!("peer_region=\"{}\"", REGIONS.get(Layout::region_of(at))?);
            let lines = metrics.lines().filter(|line| {
                line.starts_with("muster_peer_traffic_bytes_total{") && !line.contains(&own)
            });
            lines.map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).sum::<Option<u64>>()
        };
        (0..self.replicas.len()).map(|at| of_replica(at).unwrap_or(0)).collect()
    }
}
