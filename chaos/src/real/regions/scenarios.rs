//! The failures of regions. Each starts with all replicas running and the leader in region a.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use tokio::time::{Instant, sleep};

use super::groups::{ETCD_TIMEOUT, Groups, HOME, RECOVERY_TIMEOUT};
use super::network::Condition;
use super::observation::{MARGIN, Observation, SystemResult};
use super::workload::Workload;

const FAULT: Duration = Duration::from_secs(8);
const IDLE: Duration = Duration::from_secs(5);
/// The time within which a replica behind a silent relay must serve again.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Scenario {
    Upgrade,
    None,
    KillLeader,
    LoseRegion,
    Partition,
    SlowRegion,
    FailRepeatedly,
    SilentFollower,
    SilentLeader,
}

pub(super) struct ScenarioResult {
    pub(super) scenario: Scenario,
    pub(super) muster: SystemResult,
    /// `None` without a comparison. An error says why etcd has no figures, and does not fail the test.
    pub(super) etcd: Option<Result<SystemResult, String>>,
    pub(super) traffic: Option<Traffic>,
}

/// The bytes per second that each replica of Muster sends to other regions.
pub(super) struct Traffic {
    pub(super) idle: Vec<u64>,
    pub(super) with_heartbeats: Vec<u64>,
    pub(super) heartbeats_per_second: u64,
    /// The median time of a synced write on a replica's disk, which each latency includes.
    pub(super) disk_write: Duration,
}

impl ScenarioResult {
    /// Whether Muster has kept its guarantees, and each region has tested them.
    pub(super) fn is_correct(&self) -> bool {
        self.muster.has_recovered()
            && self.muster.regions.iter().all(|it| {
                let is_in_time =
                    !self.scenario.needs_relays() || it.unavailable <= RECONNECT_TIME_MAX;
                is_in_time && it.lost_writes + it.stale_reads == 0 && it.writes.min(it.reads) > 0
            })
    }
}

impl Scenario {
    pub(super) fn description(self) -> &'static str {
        match self {
            Scenario::Upgrade => "rolling upgrade",
            Scenario::None => "no fault",
            Scenario::KillLeader => "leader killed for 8 s",
            Scenario::LoseRegion => "region a lost for 8 s",
            Scenario::Partition => "region a cut off for 8 s",
            Scenario::SlowRegion => "region b 300 ms slower",
            Scenario::FailRepeatedly => "region a cut off 3 times for 4 s",
            Scenario::SilentFollower => "the relay of a follower in region b goes silent",
            Scenario::SilentLeader => "the relay of the leader goes silent",
        }
    }

    pub(super) fn needs_relays(self) -> bool {
        matches!(self, Scenario::SilentFollower | Scenario::SilentLeader)
    }

    pub(super) async fn play(self, groups: &mut Groups) -> Result<ScenarioResult, String> {
        let leader = groups.settle_muster().await?;
        let traffic =
            if self == Scenario::None { Some(measure_traffic(groups).await) } else { None };

        let layout = groups.network.layout;
        let mut etcd = None;
        if let Some(stores) = groups.etcd_stores() {
            etcd = Some(match groups.settle_etcd(leader).await {
                Ok(()) => Observation::start(&layout, stores, ETCD_TIMEOUT).await,
                Err(why) => Err(why),
            });
        }
        let muster = Observation::start(&layout, groups.muster_stores(), RECOVERY_TIMEOUT).await?;
        sleep(MARGIN).await;

        self.inject(groups, leader).await?;
        let ended = Instant::now();
        let finish_etcd = async {
            Some(match etcd? {
                Ok(observation) => observation.finish(ended).await,
                Err(why) => Err(why),
            })
        };
        let (muster, etcd) = tokio::join!(muster.finish(ended), finish_etcd);

        if etcd.as_ref().is_some_and(|etcd| !etcd.as_ref().is_ok_and(SystemResult::has_recovered)) {
            groups.restart_etcd().await?;
        }
        Ok(ScenarioResult { scenario: self, muster: muster?, etcd, traffic })
    }

    async fn inject(self, groups: &mut Groups, leader: usize) -> Result<(), String> {
        match self {
            Scenario::Upgrade => groups.upgrade().await?,
            Scenario::None => sleep(3 * FAULT).await,
            Scenario::KillLeader => {
                groups.kill_host(leader).await;
                sleep(FAULT).await;
                groups.start_host(leader)?;
            }
            Scenario::LoseRegion => {
                // First, so that no peer learns of the exits.
                groups.network.set(Condition::Cut(HOME));
                for at in groups.network.layout.replicas_in(HOME) {
                    groups.kill_host(at).await;
                }
                during(groups, Condition::Cut(HOME), FAULT).await;
                for at in groups.network.layout.replicas_in(HOME) {
                    groups.start_host(at)?;
                }
            }
            Scenario::Partition => during(groups, Condition::Cut(HOME), FAULT).await,
            Scenario::SlowRegion => during(groups, Condition::Slow(1), 2 * FAULT).await,
            Scenario::FailRepeatedly => {
                for _ in 0..3 {
                    during(groups, Condition::Cut(HOME), FAULT / 2).await;
                    sleep(FAULT).await;
                }
            }
            Scenario::SilentFollower | Scenario::SilentLeader => {
                let relays = groups.network.relays.as_ref().ok_or("it requires --relays")?;
                relays.silence(if self == Scenario::SilentLeader { leader } else { 1 });
                sleep(FAULT).await;
            }
        }
        Ok(())
    }
}

async fn during(groups: &Groups, condition: Condition, time: Duration) {
    groups.network.set(condition);
    sleep(time).await;
    groups.network.set(Condition::Normal);
}

async fn measure_traffic(groups: &Groups) -> Traffic {
    let rates = async || {
        let before = groups.remote_bytes();
        sleep(IDLE).await;
        let bytes = groups.remote_bytes().into_iter().zip(before);
        bytes.map(|(after, before)| after.saturating_sub(before) / IDLE.as_secs()).collect()
    };
    let idle = rates().await;
    let stores = groups.muster_stores();
    let mut workload = Workload::start_heartbeats(&groups.network.layout, &stores);
    let with_heartbeats = rates().await;
    let stopped = workload.stop().await;
    let results = workload.results(stopped, stopped, &BTreeSet::new());
    let heartbeats = results.iter().map(|region| region.heartbeats as u64).sum::<u64>();
    let disk_write = measure_disk(&groups.replicas.environment.disk(0)).unwrap_or_default();
    Traffic {
        idle,
        with_heartbeats,
        heartbeats_per_second: heartbeats / IDLE.as_secs(),
        disk_write,
    }
}

fn measure_disk(folder: &Path) -> std::io::Result<Duration> {
    let file = File::create(folder.join("sync-test"))?;
    let mut times = Vec::new();
    for number in 0..21 {
        let started = Instant::now();
        file.write_all_at(&[number; 512], 0)?;
        file.sync_data()?;
        times.push(started.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or_default())
}
