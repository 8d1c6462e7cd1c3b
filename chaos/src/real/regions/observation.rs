//! What the clients of one system, Muster or etcd, observe during a scenario.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::groups::{leadership, retry_for};
use super::network::Layout;
use super::store::Store;
use super::workload::{RegionResult, Workload};

/// The time with clients before and after a fault.
pub(super) const MARGIN: Duration = Duration::from_secs(1);

pub(super) struct SystemResult {
    /// By how much the Raft term increased.
    pub(super) elections: u64,
    pub(super) regions: Vec<RegionResult>,
}

impl SystemResult {
    pub(super) fn has_recovered(&self) -> bool {
        self.regions.iter().all(|region| region.has_recovered)
    }
}

pub(super) struct Observation {
    stores: Vec<Store>,
    /// How long the system may take for each step.
    timeout: Duration,
    first_term: u64,
    workload: Workload,
}

impl Observation {
    pub(super) async fn start(
        layout: &Layout,
        stores: Vec<Store>,
        timeout: Duration,
    ) -> Result<Observation, String> {
        let (first_term, _) =
            retry_for(timeout, "a leader", async || leadership(&stores).await).await?;
        let workload = Workload::start(layout, &stores);
        Ok(Observation { stores, timeout, first_term, workload })
    }

    /// Waits until all regions are served again after the fault has `ended`, and stops the clients.
    pub(super) async fn finish(self, ended: Instant) -> Result<SystemResult, String> {
        let Observation { stores, timeout, first_term, mut workload } = self;
        let deadline = Instant::now() + timeout;
        while !workload.is_served_since(ended) && Instant::now() < deadline {
            sleep(Duration::from_millis(100)).await;
        }
        sleep(MARGIN).await;
        let stopped = workload.stop().await;

        // A replica that has not recovered cannot read.
        let mut in_turn = stores.iter().cycle();
        let read_keys = async || in_turn.next()?.clone().keys().await.ok();
        let keys = retry_for(timeout, "all keys", read_keys).await?;
        let (term, _) = retry_for(timeout, "a leader", async || leadership(&stores).await).await?;
        let regions = workload.results(ended, stopped, &keys);
        Ok(SystemResult { elections: term - first_term, regions })
    }
}
