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
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Groups {
    pub(super) network: Network,
    pub(super) replicas: Replicas,
    etcd: Option<Etcd>,
    /// The replicas run the previous release, which has no regions.
    is_previous_release: bool,
}

/// Repeats `attempt` until it returns a value.
pub(super) async fn retry<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Option<T>,
) -> Result<T, String> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    while let Ok(result) = timeout_at(deadline, attempt()).await {
        match result {
            Some(value) => return Ok(value),
            None if Instant::now() >= deadline => break,
            None => sleep(Duration::from_millis(100)).await,
        }
    }
    Err(format!("timeout after {RECOVERY_TIMEOUT:?}, waiting for {what}"))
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

        for (_, stores) in groups.systems() {
            retry("the first write", async || {
                let store = stores.first()?;
                let key = HEARTBEAT_KEY.to_owned();
                // It may exist from an attempt without a response.
                let _inserted = store.clone().insert(key.clone()).await;
                store.clone().heartbeat(key).await.ok()
            })
            .await?;
        }
        Ok(groups)
    }

    /// The name of each system, and its replicas.
    pub(super) fn systems(&self) -> Vec<(&'static str, Vec<Store>)> {
        let muster = (0..self.replicas.len()).filter_map(|at| self.replicas.connection(at));
        let etcd = self.etcd.iter().map(|etcd| etcd.clients.iter().cloned().map(Store::Etcd));
        let etcd = etcd.map(|stores| ("etcd", stores.collect()));
        [("Muster", muster.map(Store::Muster).collect())].into_iter().chain(etcd).collect()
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
            self.await_replicas().await?;
        }
        self.is_previous_release = false;
        Ok(())
    }

    /// Waits until each replica of each system accepts a write.
    async fn await_replicas(&self) -> Result<(), String> {
        for (name, stores) in self.systems() {
            for (at, store) in stores.iter().enumerate() {
                let write = async || store.clone().heartbeat(HEARTBEAT_KEY.to_owned()).await.ok();
                retry(&format!("r{at} of {name}"), write).await?;
            }
        }
        Ok(())
    }

    /// Waits until all replicas work and the leaders are in the preferred region. Muster moves its
    /// leader by itself.
    pub(super) async fn settle(&self) -> Result<(), String> {
        self.await_replicas().await?;
        if self.is_previous_release {
            return Ok(());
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

        let is_home = |leader: &(u64, usize)| Layout::region_of(leader.1) == HOME;
        let mut home_leader = None;
        for (name, stores) in self.systems() {
            let (_, leader) = retry(&format!("the leader of {name} in its region"), async || {
                // On the same host as Muster's, so that a fault hits both leaders.
                if let Some((etcd, host)) = self.etcd.as_ref().zip(home_leader) {
                    etcd.move_leader(host).await.ok()?;
                }
                let leader = leadership(&stores).await.filter(is_home)?;
                home_leader.is_none_or(|host| host == leader.1).then_some(leader)
            })
            .await?;
            home_leader = Some(leader);
        }
        self.await_replicas().await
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
