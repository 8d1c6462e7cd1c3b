//! The plan of a simulation, drawn from its seed: sizes, rates, delays and enabled faults.

use std::fmt;
use std::num::NonZeroU64;

use clap::Args;

use crate::random::SeededRng;
use crate::simulation::event_queue::{MILLIS, Micros, SECONDS};
use crate::simulation::membership::MembershipPlan;
use crate::simulation::network::{NetworkPlan, QueuePlan};
use crate::simulation::regions::RegionPlan;

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) replicas: usize,
    /// Duration of the fault phase, microseconds.
    pub(crate) fault_duration: Micros,
    pub(crate) tick: Micros,
    /// Maximum delay until the core processes its inputs, microseconds; 0: immediately.
    pub(super) input_delay_max: Micros,
    pub(crate) network: NetworkPlan,
    pub(crate) disk: DiskPlan,
    pub(crate) applier: ApplierPlan,
    pub(crate) snapshots: SnapshotPlan,
    pub(crate) clients: ClientPlan,
    pub(crate) faults: FaultPlan,
    pub(crate) clocks: ClockPlan,
    pub(crate) membership: MembershipPlan,
    pub(crate) regions: RegionPlan,
}

// Not a doc comment: clap would print it as the description of the command. What replaces parts of
// a plan.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct PlanOverrides {
    /// Inject faults for this many simulated seconds, instead of the duration in the plan.
    #[arg(long, value_name = "SECONDS")]
    pub(crate) seconds: Option<u64>,
    /// Limit all clients together to this many operations per simulated second. The faults stay the
    /// same, and more seeds run in the same time.
    #[arg(long, value_name = "OPERATIONS")]
    pub(crate) max_rate: Option<NonZeroU64>,
    /// Let relays between the replicas go silent in every simulation, instead of in one of eight.
    #[arg(long)]
    pub(crate) silent_relays: bool,
}

impl PlanOverrides {
    pub(crate) fn plan(self, seed: u64) -> Plan {
        let mut plan = Plan::from_seed(seed, self.seconds);
        if let Some(rate) = self.max_rate {
            // The mean pause is half of the maximum.
            plan.clients.limited_pause_max = 2 * plan.clients.count as u64 * SECONDS / rate;
        }
        if self.silent_relays {
            plan.add_silent_relays();
        }
        plan
    }

    /// As arguments of a command, each after a space.
    pub(crate) fn arguments(self) -> String {
        let seconds = self.seconds.map(|seconds| format!(" --seconds {seconds}"));
        let rate = self.max_rate.map(|rate| format!(" --max-rate {rate}"));
        let relays = self.silent_relays.then(|| " --silent-relays".to_owned());
        seconds.into_iter().chain(rate).chain(relays).collect()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct DiskPlan {
    /// Minimum duration of a sync, microseconds.
    pub(super) sync_min: Micros,
    /// Maximum duration of a sync without a stall, microseconds.
    pub(super) sync_max: Micros,
    /// Of 1000 writes, how many stall.
    pub(crate) stall_permille: u64,
    /// Maximum stall, microseconds.
    pub(crate) stall_max: Micros,
}

#[derive(Clone, Debug)]
pub(crate) struct ApplierPlan {
    /// Maximum duration of a batch, microseconds.
    pub(crate) batch_max: Micros,
    /// Of 1000 batches, how many take 100 times as long.
    pub(crate) slow_permille: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct SnapshotPlan {
    /// Entries between two snapshots.
    pub(crate) every_entries: u64,
    /// Log entries kept before a snapshot.
    pub(super) keep_entries: u64,
    /// Maximum duration of writing one, microseconds.
    pub(crate) write_max: Micros,
    /// Of 1000 snapshots to write, how many fail for lack of disk space.
    pub(crate) fail_permille: u64,
    /// Of 1000 received snapshots, how many are followed by a crash.
    pub(super) crash_permille: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct ClientPlan {
    pub(crate) count: usize,
    /// Maximum pause between two operations, microseconds.
    pub(crate) pause_max: Micros,
    /// Replaces a shorter `pause_max`, to limit the rate of operations.
    pub(crate) limited_pause_max: Micros,
    /// Timeout of an operation, microseconds.
    pub(crate) timeout: Micros,
    /// Of 1000 operations, how many are linearizable reads.
    pub(crate) read_permille: u64,
    /// Number of clusters that all clients share: few cause conflicts.
    pub(crate) clusters: u64,
    /// Of 1000 commands, how many concern tokens and roles; 0: auth is never activated.
    pub(crate) auth_permille: u64,
    /// Of 1000 commands, how many concern the identity provider; 0 in plans drawn from a seed.
    pub(crate) identity_permille: u64,
    /// The history is recorded: send no command whose effect no response shows.
    pub(crate) record_history: bool,
    /// Only activate and deactivate an enterprise server (`load/enterprise_cycle.rs`).
    pub(crate) enterprise_cycle: bool,
    /// Of 1000 failed writes, how many are retried with the same request id.
    pub(crate) retry_permille: u64,
}

/// Mean interval of each fault, microseconds; `None`: never.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultPlan {
    pub(crate) partition: Option<Micros>,
    pub(crate) one_way: Option<Micros>,
    pub(crate) isolate: Option<Micros>,
    pub(crate) flap: Option<Micros>,
    pub(crate) crash: Option<Micros>,
    pub(crate) crash_all: Option<Micros>,
    pub(crate) crash_loop: Option<Micros>,
    pub(crate) pause: Option<Micros>,
    pub(crate) disk_stall: Option<Micros>,
    pub(crate) clock_jump: Option<Micros>,
    pub(crate) transfer: Option<Micros>,
    pub(crate) disconnect: Option<Micros>,
    pub(crate) disk_error: Option<Micros>,
    /// A bit flips in acknowledged data, or a write is misdirected.
    pub(crate) corruption: Option<Micros>,
    pub(crate) disk_full: Option<Micros>,
    /// Writes hang until the leader has to step down or the process has to exit.
    pub(crate) disk_hang: Option<Micros>,
    pub(crate) snapshot: Option<Micros>,
    pub(crate) silent_relay: Option<Micros>,
    /// Maximum duration of a fault, microseconds.
    pub(crate) duration_max: Micros,
}

#[derive(Clone, Debug)]
#[expect(clippy::struct_field_names, reason = "each is an upper bound")]
pub(crate) struct ClockPlan {
    /// Maximum initial offset in either direction, microseconds.
    pub(crate) offset_max: Micros,
    /// Maximum jump in either direction, microseconds.
    pub(crate) jump_max: Micros,
    /// Maximum drift in either direction, parts per million; also affects ticks.
    pub(crate) drift_max: u64,
}

impl Plan {
    /// The plan of `seed`; `seconds` overrides the duration of the fault phase.
    pub(crate) fn from_seed(seed: u64, seconds: Option<u64>) -> Self {
        let mut plan = Self::draw(seed, seconds);
        if plan.membership.interval.is_some() {
            // With membership changes disks are lost as well; both could lose a quorum.
            plan.faults.corruption = None;
        }
        if plan.regions.is_enabled() {
            // A distant replica always lacks the entries of one round trip.
            plan.membership.lag_entries = 500;
        }
        // No pinned seed is among these, so that they keep their plans.
        if seed >= 10_000 && seed % 8 == 5 {
            plan.network.queue = QueuePlan::SMALL;
        }
        if seed >= 10_000 && matches!(seed % 16, 2 | 7) {
            plan.add_silent_relays();
        }
        plan
    }

    fn add_silent_relays(&mut self) {
        let mut rng = SeededRng::stream(self.seed, "plan of relays");
        self.faults.silent_relay = Some(rng.between(2 * SECONDS, 6 * SECONDS));
    }

    fn draw(seed: u64, seconds: Option<u64>) -> Self {
        let mut rng = SeededRng::stream(seed, "plan");
        let rng = &mut rng;
        // Draws added later have streams of their own, so that older seeds keep their plans.
        let mut later = SeededRng::stream(seed, "plan of snapshots");
        let mut disks = SeededRng::stream(seed, "plan of disks");

        let replicas = rng.pick(&[1, 3, 3, 3, 3, 5, 5]).unwrap_or(3);
        let hurting = rng.between(8, 25) * SECONDS;
        let tick = rng.pick(&[10, 20, 50]).unwrap_or(50) * MILLIS;
        Self {
            seed,
            replicas,
            fault_duration: seconds.map_or(hurting, |seconds| seconds * SECONDS),
            tick,
            input_delay_max: rng.pick(&[0, 100, 3 * MILLIS]).unwrap_or(0),
            network: NetworkPlan {
                bytes_per_second: disks.pick(&[0, 0, 0, 300_000]).unwrap_or(0),
                ..network_plan(rng, tick)
            },
            disk: DiskPlan {
                sync_min: 50,
                sync_max: rng.pick(&[100, 1_000, 8 * MILLIS]).unwrap_or(1_000),
                stall_permille: rng.pick(&[0, 0, 1, 20]).unwrap_or(0),
                stall_max: rng.pick(&[100 * MILLIS, 3 * SECONDS]).unwrap_or(SECONDS),
            },
            applier: ApplierPlan {
                batch_max: rng.pick(&[20, 500, 5 * MILLIS]).unwrap_or(500),
                slow_permille: rng.pick(&[0, 0, 5, 50]).unwrap_or(0),
            },
            snapshots: SnapshotPlan {
                every_entries: rng.pick(&[10, 40, 200, 100_000]).unwrap_or(200),
                keep_entries: rng.pick(&[0, 5, 50, 1_000]).unwrap_or(50),
                write_max: rng.pick(&[MILLIS, 50 * MILLIS, SECONDS]).unwrap_or(MILLIS),
                fail_permille: later.pick(&[0, 0, 100]).unwrap_or(0),
                crash_permille: later.pick(&[0, 300]).unwrap_or(0),
            },
            clients: ClientPlan {
                count: rng.pick(&[1, 3, 8, 16]).unwrap_or(3),
                pause_max: rng.pick(&[5, 50, 300]).unwrap_or(50) * MILLIS,
                limited_pause_max: 0,
                timeout: rng.pick(&[500, 2_000, 10_000]).unwrap_or(2_000) * MILLIS,
                read_permille: rng.pick(&[100, 300, 700]).unwrap_or(300),
                auth_permille: disks.pick(&[0, 0, 200, 500]).unwrap_or(0),
                identity_permille: 0,
                record_history: false,
                enterprise_cycle: false,
                clusters: rng.pick(&[1, 4, 40]).unwrap_or(4),
                retry_permille: rng.pick(&[0, 500, 1_000]).unwrap_or(500),
            },
            faults: fault_plan(rng, &mut disks),
            clocks: ClockPlan {
                offset_max: rng.pick(&[0, 500 * MILLIS, 3_600 * SECONDS]).unwrap_or(0),
                jump_max: rng.pick(&[SECONDS, 3_600 * SECONDS]).unwrap_or(SECONDS),
                drift_max: disks.pick(&[0, 0, 10_000, 50_000]).unwrap_or(0),
            },
            membership: MembershipPlan::from_seed(seed),
            regions: RegionPlan::from_seed(seed, replicas, tick),
        }
    }
}

fn network_plan(rng: &mut SeededRng, tick: Micros) -> NetworkPlan {
    NetworkPlan {
        delay_min: 50,
        delay_max: rng.pick(&[200, 2 * MILLIS, tick / 2]).unwrap_or(200),
        late_permille: rng.pick(&[0, 0, 5, 50]).unwrap_or(0),
        break_per_100k: rng.pick(&[0, 0, 10, 300]).unwrap_or(0),
        survives_one_way_cut: rng.coin(),
        bytes_per_second: 0,
        cut_timeout: rng.pick(&[20, 40, 200]).unwrap_or(20) * tick,
        queue: QueuePlan::REAL,
    }
}

fn fault_plan(rng: &mut SeededRng, disks: &mut SeededRng) -> FaultPlan {
    // Each fault is enabled in about half of the simulations: some bugs need the absence of a
    // fault.
    let calm = rng.permille(60);
    let mut every = |low: u64, high: u64| {
        let on = rng.coin();
        let interval = rng.between(low * MILLIS, high * MILLIS);
        (on && !calm).then_some(interval)
    };

    FaultPlan {
        partition: every(1_500, 8_000),
        one_way: every(1_500, 8_000),
        isolate: every(1_500, 8_000),
        flap: every(3_000, 10_000),
        crash: every(400, 6_000),
        crash_all: every(3_000, 12_000),
        crash_loop: every(4_000, 12_000),
        pause: every(1_000, 8_000),
        disk_stall: every(1_000, 8_000),
        clock_jump: every(1_000, 8_000),
        transfer: every(500, 6_000),
        disconnect: every(500, 4_000),
        disk_error: disk_fault_interval(disks, calm, 1_000, 8_000),
        corruption: disk_fault_interval(disks, calm, 2_000, 10_000),
        disk_full: disk_fault_interval(disks, calm, 2_000, 10_000),
        disk_hang: disk_fault_interval(disks, calm, 4_000, 20_000),
        snapshot: disk_fault_interval(disks, calm, 1_000, 8_000),
        silent_relay: None,
        duration_max: rng.pick(&[500, 3_000, 6_000]).unwrap_or(3_000) * MILLIS,
    }
}

/// Enabled in a third of the simulations, because disk faults stop processes and hide other bugs.
fn disk_fault_interval(rng: &mut SeededRng, calm: bool, low: u64, high: u64) -> Option<Micros> {
    let on = rng.permille(333);
    let interval = rng.between(low * MILLIS, high * MILLIS);
    (on && !calm).then_some(interval)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:#?}")
    }
}
