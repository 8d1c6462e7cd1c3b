//! Metrics of the fleet that need a look at every cluster. They are computed in the background, so
//! that a scrape does not wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::gauge;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_base::runtime::supervisor;
use muster_base::runtime::telemetry::to_f64;
use muster_replica::Reader;
use muster_state::fleet::Cluster;
use muster_state::fleet::health::status::Status;
use muster_state::monitoring::Evaluator;
use muster_state::{LogTime, State};
use tokio::time::Instant;

use super::conditions::publish_conditions;
use super::group_labels::{Group, GroupLabels};
use super::incidents::publish_incidents;
use super::outages::publish_outages;
use super::replaced_series::{self, Source};
use super::state_label;
use super::version_counts::VersionLabels;

/// The least time between two scans.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause after a scan as a multiple of its duration: scans use at most one percent of a core.
const PAUSE_FACTOR: u32 = 99;

/// The age brackets of last heartbeats, in seconds. A fixed list, which bounds the number of
/// labels.
const AGE_BRACKETS: [u64; 10] = [60, 300, 900, 1800, 3600, 4500, 8100, 11_700, 21_600, 86_400];
/// Two further brackets count older heartbeats, and clusters that never sent one.
const AGES: usize = AGE_BRACKETS.len() + 2;

/// The conditions that a cluster can have in addition to its state.
const OVERLAYS: [&str; 5] = ["maintenance", "muted", "flapping", "suppressed", "rejected"];

/// The states that are notified.
const ALERTED: [Status; 3] = [Status::Lost, Status::Missing, Status::Pending];

/// Cheap to clone.
#[derive(Clone)]
pub struct FleetScanner {
    reader: Reader,
    gauges: Arc<ScannedGauges>,
}

impl FleetScanner {
    pub fn new(reader: Reader) -> FleetScanner {
        FleetScanner { reader, gauges: Arc::default() }
    }

    /// Scans the fleet regularly; never returns.
    pub async fn run(self) -> ! {
        loop {
            let started = Instant::now();
            let is_current = self.reader.has_caught_up();
            let state = self.reader.local();
            let now = LogTime::from_micros(SystemClock.now().0);
            let gauges = Arc::clone(&self.gauges);
            supervisor::blocking(move || gauges.update(&state, now, is_current)).await;
            let pause = started.elapsed().saturating_mul(PAUSE_FACTOR);
            tokio::time::sleep(pause.max(PAUSE_MIN)).await;
        }
    }
}

/// Remembers the labels of earlier scans.
#[derive(Debug, Default)]
pub struct ScannedGauges {
    regions: GroupLabels,
    groups: GroupLabels,
    versions: VersionLabels,
}

impl ScannedGauges {
    /// A state is not current while a replica replays its log after a start.
    pub fn update(&self, state: &State, now: LogTime, is_current: bool) {
        replaced_series::replace(Source::Scan, || {
            gauge!("muster_fleet_metrics_current").set(u8::from(is_current));
            publish_incidents(state);
            publish_outages(state);
            publish_conditions(state);
            scan(state, now).publish(self);
            self.versions.refresh(state);
        });
    }
}

/// Numbers of clusters.
#[derive(Debug, Default)]
struct FleetScan {
    /// By region.
    ages: BTreeMap<String, [u64; AGES]>,
    /// In the order of [`OVERLAYS`].
    overlays: [u64; OVERLAYS.len()],
    /// By region and tier, in the order of [`ALERTED`].
    alerted: BTreeMap<Group, [u64; ALERTED.len()]>,
}

fn scan(state: &State, now: LogTime) -> FleetScan {
    // `None` for the empty region, with which comparisons are slow on some processors.
    let mut ages: BTreeMap<Option<&str>, [u64; AGES]> = BTreeMap::new();
    let mut scan = FleetScan::default();

    for (_, cluster) in state.fleet().iter() {
        let region = cluster.region();
        let key = if region.is_empty() { None } else { Some(region) };
        let ages = ages.entry(key).or_default();
        if let Some(count) = ages.get_mut(age_position(state.fleet().last_heartbeat(cluster), now))
        {
            *count += 1;
        }
        scan.count_overlays(state.evaluator(), cluster, now);
        scan.count_alerted(cluster);
    }

    let ages = ages.into_iter().map(|(region, it)| (region.unwrap_or_default().to_owned(), it));
    scan.ages = ages.collect();
    scan
}

/// The position of the smallest bracket that contains the age of the last heartbeat.
fn age_position(last_heartbeat: LogTime, now: LogTime) -> usize {
    if last_heartbeat == LogTime::NEVER {
        return AGE_BRACKETS.len() + 1;
    }
    let age = (now - last_heartbeat).as_secs();
    AGE_BRACKETS.iter().position(|most| age <= *most).unwrap_or(AGE_BRACKETS.len())
}

impl FleetScan {
    fn count_overlays(&mut self, evaluator: Evaluator<'_>, cluster: &Cluster, now: LogTime) {
        let health = &cluster.health;
        let overlays = [
            evaluator.maintenance_end(cluster, now).is_some(),
            cluster.attributes.as_ref().is_some_and(|it| it.muted),
            health.flapping,
            health.status >= Status::Missing && !health.alerted,
            evaluator.is_secret_rejected(cluster, now),
        ];
        for (count, applies) in self.overlays.iter_mut().zip(overlays) {
            *count += u64::from(applies);
        }
    }

    fn count_alerted(&mut self, cluster: &Cluster) {
        if !cluster.health.alerted {
            return;
        }

        let group = (cluster.region().to_owned(), cluster.tier().to_owned());
        let counts = self.alerted.entry(group).or_default();
        for (count, status) in counts.iter_mut().zip(ALERTED) {
            *count += u64::from(status == cluster.health.status);
        }
    }

    fn publish(self, labels: &ScannedGauges) {
        let brackets = AGE_BRACKETS.iter().map(ToString::to_string);
        let brackets: Vec<String> =
            brackets.chain(["older".to_owned(), "never".to_owned()]).collect();
        for (region, ages) in labels.regions.sum_regions(self.ages) {
            for (bracket, clusters) in brackets.iter().zip(ages) {
                let labels = [("bracket", bracket.clone()), ("region", region.clone())];
                gauge!("muster_cluster_heartbeat_age_clusters", &labels).set(to_f64(clusters));
            }
        }

        for (overlay, clusters) in OVERLAYS.into_iter().zip(self.overlays) {
            gauge!("muster_clusters_overlay", "overlay" => overlay).set(to_f64(clusters));
        }

        for ((region, tier), alerted) in labels.groups.sum(self.alerted) {
            for (status, clusters) in ALERTED.into_iter().zip(alerted) {
                let labels = [
                    ("state", state_label(status)),
                    ("region", region.clone()),
                    ("tier", tier.clone()),
                ];
                gauge!("muster_clusters_alerted", &labels).set(to_f64(clusters));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use muster_log::caller::Who;
    use muster_log::command::Kind;
    use muster_log::{
        ActivateLicense, AddCluster, Caller, Command, Internal, License, SetClusterAttributes,
    };
    use muster_state::level;
    use prost_types::Timestamp;

    use super::*;

    fn state(commands: Vec<Kind>) -> State {
        let mut state = State::default();
        state.raise_level(level::NEWEST);
        for (index, kind) in (1..).zip(commands) {
            let internal = Some(Who::Internal(Internal::LicenseServer.into()));
            let caller = Some(Caller { who: internal });
            let command = Command { caller, kind: Some(kind), ..Command::default() };
            let reply = state.apply(&command, index, LogTime::from_micros(1_000_000));
            assert!(!format!("{reply:?}").contains("Rejected"), "{reply:?}");
        }
        state
    }

    #[test]
    fn clusters_are_counted_by_region_and_exception() {
        let license = License {
            activation_code: "a".to_owned(),
            expires: Some(Timestamp { seconds: i64::MAX / 2, nanos: 0 }),
            ..License::default()
        };
        let add = |id: &str| {
            Kind::AddCluster(AddCluster {
                id: id.to_owned(),
                address: "x".to_owned(),
                secret_digest: vec![0; 32].into(),
                ..AddCluster::default()
            })
        };
        let attributes = SetClusterAttributes {
            clusters: vec!["a".to_owned()],
            region: Some("eu".to_owned()),
            maintenance_until_us: Some(9_000_000),
            muted: Some(true),
            ..SetClusterAttributes::default()
        };
        let state = state(vec![
            Kind::ActivateLicense(ActivateLicense { license: Some(license) }),
            add("a"),
            add("b"),
            Kind::SetClusterAttributes(attributes),
        ]);
        let scanned = scan(&state, LogTime::from_micros(2_000_000));
        let regions = scanned.ages.iter().map(|(region, ages)| (region.as_str(), ages[11]));
        assert_eq!(regions.collect::<Vec<_>>(), [("", 1), ("eu", 1)]);
        assert_eq!(scanned.overlays, [1, 1, 0, 0, 0]);
        assert_eq!(scan(&state, LogTime::from_micros(9_000_000)).overlays, [0, 1, 0, 0, 0]);
        assert_eq!(scanned.alerted, BTreeMap::new());
    }
}
