//! Simulated clusters that send heartbeats through any replica that responds.

use std::sync::Arc;
use std::time::Duration;

use muster_cli::output::Failure;
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_pachyderm::license_v2::{AddClusterRequest, HeartbeatRequest, ListClustersRequest};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::replicas::RootChannel;
use super::setup::retry_on_replicas;

const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Part of the error for an ID that is registered already. Clients match this text, not the code.
pub(super) const ID_NOT_UNIQUE: &str = "is not unique";

pub(super) struct SimulatedClusters {
    /// Identifies the heartbeats of this run.
    run: String,
    secret: String,
    apis: Vec<ApiClient<RootChannel>>,
    clusters: Vec<Arc<Mutex<SimulatedCluster>>>,
    heartbeat_tasks: JoinSet<()>,
}

#[derive(Clone, Debug)]
struct SimulatedCluster {
    id: String,
    /// The number of the last acknowledged heartbeat, from 1; also their count.
    acknowledged: u64,
    /// The time of [`SimulatedClusters::mark`], and when the first heartbeat that started later was
    /// acknowledged.
    mark: Option<Instant>,
    first_after_mark: Option<Instant>,
    /// Sends no heartbeats.
    is_paused: bool,
}

impl SimulatedClusters {
    /// `secret` is the shared secret of all clusters; `apis` are the replicas.
    pub(super) fn new(
        run: String,
        secret: String,
        apis: Vec<ApiClient<RootChannel>>,
    ) -> SimulatedClusters {
        SimulatedClusters {
            run,
            secret,
            apis,
            clusters: Vec::new(),
            heartbeat_tasks: JoinSet::new(),
        }
    }

    /// Registers `count` clusters, through the replicas in turn. Clusters of an earlier run are
    /// reused.
    pub(super) async fn register(&mut self, count: usize) -> Result<(), Failure> {
        for number in self.clusters.len()..self.clusters.len() + count {
            let id = format!("demo-{number}");
            self.register_one(&id, number).await?;
            self.clusters.push(Arc::new(Mutex::new(SimulatedCluster {
                id,
                acknowledged: 0,
                first_after_mark: None,
                mark: None,
                is_paused: false,
            })));
        }
        Ok(())
    }

    /// Retries at the next replica after a transient error.
    async fn register_one(&self, id: &str, number: usize) -> Result<(), Failure> {
        let request = AddClusterRequest {
            id: id.to_owned(),
            address: format!("grpc://member-{number}.example:30650"),
            secret: self.secret.clone(),
            ..AddClusterRequest::default()
        };

        let mut apis = self.apis.clone();
        apis.rotate_left(number % self.apis.len().max(1));
        // The ID is taken by an earlier run, or by an attempt whose response was lost.
        retry_on_replicas(&format!("register {id}"), Some(ID_NOT_UNIQUE), apis, async |mut api| {
            api.add_cluster(request.clone()).await.map(drop)
        })
        .await
    }

    /// Starts sending heartbeats every `interval` for each cluster that sends none yet.
    pub(super) fn start_heartbeats(&mut self, interval: Duration) {
        for (number, member) in self.clusters.iter().enumerate().skip(self.heartbeat_tasks.len()) {
            let apis = self.apis.clone();
            let member = Arc::clone(member);
            let run = self.run.clone();
            let secret = self.secret.clone();
            self.heartbeat_tasks.spawn(async move {
                let mut turn = number;
                loop {
                    if lock(&member).is_paused {
                        sleep(RETRY_PAUSE).await;
                        continue;
                    }
                    send_heartbeat(&apis, &mut turn, &member, &run, &secret).await;
                    sleep(interval.mul_f64(rand::random_range(0.9..1.1))).await;
                }
            });
        }
    }

    pub(super) fn first_id(&self) -> Option<String> {
        self.clusters.first().map(|cluster| lock(cluster).id.clone())
    }

    /// Stops the heartbeats of the first cluster.
    pub(super) fn pause_first(&self) {
        if let Some(cluster) = self.clusters.first() {
            lock(cluster).is_paused = true;
        }
    }

    pub(super) fn resume_first(&self) {
        if let Some(cluster) = self.clusters.first() {
            lock(cluster).is_paused = false;
        }
    }

    /// Stops sending. Heartbeats in flight count as not acknowledged.
    pub(super) async fn stop(&mut self) {
        self.heartbeat_tasks.shutdown().await;
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.clusters.iter().map(|member| lock(member).acknowledged).sum()
    }

    pub(super) fn len(&self) -> usize {
        self.clusters.len()
    }

    pub(super) fn mark(&self, moment: Instant) {
        for member in &self.clusters {
            let mut member = lock(member);
            member.mark = Some(moment);
            member.first_after_mark = None;
        }
    }

    /// When the first heartbeat that started after the mark was acknowledged, and when every
    /// cluster that was registered at the mark had one. None until then.
    pub(super) fn recovery_times(&self) -> Option<(Instant, Instant)> {
        let marked = self.clusters.iter().map(|member| lock(member).clone());
        let marked = marked.filter(|member| member.mark.is_some());
        let firsts: Option<Vec<_>> = marked.map(|member| member.first_after_mark).collect();
        let firsts = firsts?;
        Some((*firsts.iter().min()?, *firsts.iter().max()?))
    }

    /// Counts the acknowledged heartbeats and registrations that are missing in the state of a
    /// replica.
    pub(super) async fn count_lost(&self, replica: usize) -> Result<LostWrites, Failure> {
        let api = self.apis.get(replica).ok_or_else(|| Failure::new("no replica"))?;
        let listed =
            retry_on_replicas("list the fleet", None, vec![api.clone()], async |mut api| {
                Ok(api.list_clusters(ListClustersRequest {}).await?.into_inner().clusters)
            })
            .await?;

        let mut lost = LostWrites::default();
        for member in &self.clusters {
            let member = lock(member).clone();
            let Some(found) = listed.iter().find(|cluster| cluster.id == member.id) else {
                lost.registrations += 1;
                lost.heartbeats += member.acknowledged;
                continue;
            };
            let recorded = found.client_id.strip_prefix(&self.run);
            let recorded = recorded.and_then(|rest| rest.strip_prefix('-')?.parse().ok());
            lost.heartbeats += member.acknowledged.saturating_sub(recorded.unwrap_or(0));
        }
        Ok(lost)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LostWrites {
    pub(super) registrations: u64,
    pub(super) heartbeats: u64,
}

/// Sends one heartbeat, and retries at the next replica after an error. There is no timeout, so
/// that an older heartbeat never arrives after a newer one.
async fn send_heartbeat(
    apis: &[ApiClient<RootChannel>],
    turn: &mut usize,
    member: &Mutex<SimulatedCluster>,
    run: &str,
    secret: &str,
) {
    let started = Instant::now();
    let (id, number) = {
        let member = lock(member);
        (member.id.clone(), member.acknowledged + 1)
    };
    let request = HeartbeatRequest {
        id,
        secret: secret.to_owned(),
        version: "2.11.6".to_owned(),
        auth_enabled: true,
        client_id: format!("{run}-{number}"),
    };

    while let Some(mut api) = apis.get(*turn % apis.len()).cloned() {
        if api.heartbeat(request.clone()).await.is_ok() {
            let mut member = lock(member);
            let now = Instant::now();
            member.acknowledged = number;
            if member.mark.is_some_and(|moment| started >= moment) {
                member.first_after_mark.get_or_insert(now);
            }
            return;
        }
        *turn += 1;
        sleep(RETRY_PAUSE).await;
    }
}

fn lock(member: &Mutex<SimulatedCluster>) -> parking_lot::MutexGuard<'_, SimulatedCluster> {
    member.lock()
}
