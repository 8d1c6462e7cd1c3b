//! Simplifies the plan of a failing simulation for as long as it violates the same invariant.

use std::time::{Duration, Instant};

use crate::runner::seeds::run_plan;
use crate::simulation::event_queue::SECONDS;
use crate::simulation::plan::Plan;
use crate::simulation::regions::RegionPlan;

type Simplify = fn(&mut Plan);

/// Each removes or reduces one part of a plan.
const SIMPLIFICATIONS: [Simplify; 33] = [
    |plan| plan.fault_duration = plan.fault_duration / 2 / SECONDS * SECONDS,
    |plan| plan.fault_duration = plan.fault_duration * 3 / 4,
    |plan| plan.membership.interval = None,
    |plan| plan.regions = RegionPlan::default(),
    |plan| plan.faults.partition = None,
    |plan| plan.faults.one_way = None,
    |plan| plan.faults.isolate = None,
    |plan| plan.faults.flap = None,
    |plan| plan.faults.crash = None,
    |plan| plan.faults.crash_all = None,
    |plan| plan.faults.crash_loop = None,
    |plan| plan.faults.pause = None,
    |plan| plan.faults.disk_stall = None,
    |plan| plan.faults.clock_jump = None,
    |plan| plan.faults.transfer = None,
    |plan| plan.faults.disconnect = None,
    |plan| plan.faults.disk_error = None,
    |plan| plan.faults.corruption = None,
    |plan| plan.faults.disk_full = None,
    |plan| plan.faults.disk_hang = None,
    |plan| plan.faults.snapshot = None,
    |plan| plan.faults.silent_relay = None,
    |plan| plan.clocks.drift_max = 0,
    |plan| plan.network.bytes_per_second = 0,
    |plan| plan.network.late_permille = 0,
    |plan| plan.network.break_per_100k = 0,
    |plan| plan.disk.stall_permille = 0,
    |plan| plan.applier.slow_permille = 0,
    |plan| plan.clocks.offset_max = 0,
    |plan| plan.clients.count = 1,
    |plan| plan.clients.retry_permille = 0,
    |plan| plan.clients.auth_permille = 0,
    |plan| plan.snapshots.every_entries = u64::MAX,
];

/// The simplest plan found within about `longest` that violates the same invariant as `plan`;
/// `None` if `plan` violates none.
pub(crate) fn shrink(mut plan: Plan, longest: Duration) -> Option<Plan> {
    let started = Instant::now();
    let broken =
        |plan: &Plan| run_plan(plan.clone(), false).violation.map(|violation| violation.id);
    let id = broken(&plan)?;

    let mut simpler = true;
    while simpler {
        simpler = false;
        for step in SIMPLIFICATIONS {
            let mut candidate = plan.clone();
            step(&mut candidate);
            if candidate.to_string() == plan.to_string() {
                continue;
            }
            if started.elapsed() >= longest {
                return Some(plan);
            }

            if broken(&candidate) == Some(id) {
                plan = candidate;
                simpler = true;
            }
        }
    }
    Some(plan)
}
