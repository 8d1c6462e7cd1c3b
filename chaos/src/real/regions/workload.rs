//! The clients of each region, which use only the replicas of their region.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep};
use tonic::Status;

use super::network::{Layout, REGIONS};
use super::store::Store;

/// The key or cluster of all heartbeats.
pub(super) const HEARTBEAT_KEY: &str = "heartbeats";
/// Heartbeats start at this interval, whether or not the previous ones have a response.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
const PAUSE: Duration = Duration::from_millis(200);

/// Makes the keys of all workloads different.
static NEXT_KEY: AtomicU64 = AtomicU64::new(0);

/// What the clients of one region observed.
#[derive(Clone, Debug, Default)]
pub(super) struct RegionResult {
    /// The longest time without an acknowledged heartbeat.
    pub(super) unavailable: Duration,
    /// Otherwise, the time without a heartbeat had not ended when the clients stopped.
    pub(super) has_recovered: bool,
    pub(super) median_latency: Duration,
    pub(super) heartbeats: usize,
    pub(super) writes: usize,
    /// Acknowledged keys that do not exist afterwards.
    pub(super) lost_writes: usize,
    pub(super) reads: usize,
    /// Reads that miss a key which was acknowledged before they started, in any region.
    pub(super) stale_reads: usize,
}

#[derive(Default)]
struct Observations {
    /// The time of each acknowledgement, and the latency.
    heartbeats: Vec<(Instant, Duration)>,
    keys: Vec<String>,
    reads: usize,
    stale_reads: usize,
}

impl Observations {
    fn is_served_since(&self, time: Instant) -> bool {
        self.heartbeats.last().is_some_and(|(at, took)| *at - *took > time)
    }
}

struct RegionClient {
    stores: Vec<Store>,
    /// The store in use; it changes after a failure.
    current: AtomicUsize,
    observed: Mutex<Observations>,
    /// The last acknowledged key of all regions.
    newest_key: Arc<Mutex<String>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RegionClient {
    async fn call<T, F>(&self, operation: impl FnOnce(Store) -> F) -> Option<T>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let current = self.current.load(Ordering::Relaxed);
        let result = operation(self.stores.get(current % self.stores.len())?.clone()).await;
        if result.is_err() {
            self.current.fetch_max(current + 1, Ordering::Relaxed);
        }
        result.ok()
    }

    async fn send_heartbeats(self: Arc<Self>) -> ! {
        let mut interval = tokio::time::interval(HEARTBEAT_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut requests = JoinSet::new();
        loop {
            interval.tick().await;
            while requests.try_join_next().is_some() {}
            let client = Arc::clone(&self);
            requests.spawn(async move {
                let started = Instant::now();
                if client.call(|store| store.heartbeat(HEARTBEAT_KEY.to_owned())).await.is_some() {
                    lock(&client.observed).heartbeats.push((Instant::now(), started.elapsed()));
                }
            });
        }
    }

    async fn write_keys(self: Arc<Self>) -> ! {
        loop {
            let key = format!("key-{}", NEXT_KEY.fetch_add(1, Ordering::Relaxed));
            if self.call(|store| store.insert(key.clone())).await.is_some() {
                lock(&self.newest_key).clone_from(&key);
                lock(&self.observed).keys.push(key);
            }
            sleep(PAUSE).await;
        }
    }

    async fn read_keys(self: Arc<Self>) -> ! {
        loop {
            let key = lock(&self.newest_key).clone();
            if let Some(is_found) = self.call(|store| store.contains(key)).await {
                let mut observed = lock(&self.observed);
                observed.reads += 1;
                observed.stale_reads += usize::from(!is_found);
            }
            sleep(PAUSE / 2).await;
        }
    }
}

/// The running clients of one system.
pub(super) struct Workload {
    clients: Vec<Arc<RegionClient>>,
    started: Instant,
    tasks: JoinSet<()>,
}

impl Workload {
    /// Heartbeats, writes and reads.
    pub(super) fn start(layout: &Layout, stores: &[Store]) -> Workload {
        let mut workload = Workload::start_heartbeats(layout, stores);
        for client in &workload.clients {
            let writer = Arc::clone(client);
            let reader = Arc::clone(client);
            workload.tasks.spawn(async { writer.write_keys().await });
            workload.tasks.spawn(async { reader.read_keys().await });
        }
        workload
    }

    pub(super) fn start_heartbeats(layout: &Layout, stores: &[Store]) -> Workload {
        let newest_key = Arc::new(Mutex::new(HEARTBEAT_KEY.to_owned()));
        let mut clients = Vec::new();
        let mut tasks = JoinSet::new();
        for region in 0..REGIONS.len() {
            let client = Arc::new(RegionClient {
                stores: layout
                    .replicas_in(region)
                    .filter_map(|at| stores.get(at).cloned())
                    .collect(),
                current: AtomicUsize::new(0),
                observed: Mutex::default(),
                newest_key: Arc::clone(&newest_key),
            });
            let sender = Arc::clone(&client);
            tasks.spawn(async { sender.send_heartbeats().await });
            clients.push(client);
        }
        Workload { clients, started: Instant::now(), tasks }
    }

    /// Whether each region has had an acknowledged heartbeat after `time`.
    pub(super) fn is_served_since(&self, time: Instant) -> bool {
        self.clients.iter().all(|client| lock(&client.observed).is_served_since(time))
    }

    /// Stops the clients; returns when that was.
    pub(super) async fn stop(&mut self) -> Instant {
        self.tasks.shutdown().await;
        Instant::now()
    }

    /// The result of each region, after a fault that has `ended`. `keys` were read after the clients had `stopped`.
    pub(super) fn results(
        &self,
        ended: Instant,
        stopped: Instant,
        keys: &BTreeSet<String>,
    ) -> Vec<RegionResult> {
        let result = |client: &Arc<RegionClient>| {
            let observed = lock(&client.observed);
            let times = observed.heartbeats.iter().map(|(at, _)| *at);
            let times: Vec<Instant> =
                [self.started].into_iter().chain(times).chain([stopped]).collect();
            let gaps = times.iter().zip(times.iter().skip(1)).map(|(from, to)| *to - *from);
            let mut latencies: Vec<_> = observed.heartbeats.iter().map(|(_, took)| *took).collect();
            latencies.sort_unstable();
            RegionResult {
                unavailable: gaps.max().unwrap_or_default(),
                has_recovered: observed.is_served_since(ended),
                median_latency: latencies.get(latencies.len() / 2).copied().unwrap_or_default(),
                heartbeats: latencies.len(),
                writes: observed.keys.len(),
                lost_writes: observed.keys.iter().filter(|key| !keys.contains(*key)).count(),
                reads: observed.reads,
                stale_reads: observed.stale_reads,
            }
        };
        self.clients.iter().map(result).collect()
    }
}
