//! Runs simulations and collects their results.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use muster_hooks::Mutant;

use crate::checks::Violation;
use crate::corpus::samples::Samples;
use crate::history::Record;
use crate::report;
use crate::simulation::plan::{Plan, PlanOverrides};
use crate::simulation::simulator::{Counters, Simulation};

#[derive(Clone, Debug)]
pub(crate) struct SimulationResult {
    pub(crate) seed: u64,
    pub(crate) violation: Option<Violation>,
    /// Hash of all events.
    pub(crate) hash: u64,
    pub(crate) statistics: Statistics,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Statistics {
    pub(crate) simulations: u64,
    pub(crate) events: u64,
    pub(crate) entries: u64,
    pub(crate) elections: u64,
    pub(crate) writes: u64,
    pub(crate) reads: u64,
    pub(crate) counters: Counters,
}

impl Statistics {
    fn add(&mut self, other: &Self) {
        self.simulations += other.simulations;
        self.events += other.events;
        self.entries += other.entries;
        self.elections += other.elections;
        self.writes += other.writes;
        self.reads += other.reads;
        self.counters.crashes += other.counters.crashes;
        self.counters.installs += other.counters.installs;
        self.counters.snapshots += other.counters.snapshots;
        self.counters.disk_checks += other.counters.disk_checks;
        self.counters.membership_changes += other.counters.membership_changes;
        self.counters.removals += other.counters.removals;
        self.counters.fail_stops += other.counters.fail_stops;
        self.counters.corrupt_replicas += other.counters.corrupt_replicas;
        self.counters.rejected_writes += other.counters.rejected_writes;
    }
}

/// Runs the simulation of one plan. A panic of the tested code is a violation.
pub(crate) fn run_plan(plan: Plan, print: bool) -> SimulationResult {
    run_recorded(plan, print, false).0
}

/// Like [`run_plan`], and returns the history of the clients. Some of them are administrators.
pub(crate) fn run_with_history(mut plan: Plan, print: bool) -> (SimulationResult, Vec<Record>) {
    plan.clients.record_history = true;
    plan.clients.auth_permille = plan.clients.auth_permille.max(200);
    run_recorded(plan, print, true)
}

/// Like [`run_plan`], and returns samples of the commands and messages. Some clients are
/// administrators, also of the identity provider.
pub(crate) fn run_with_samples(mut plan: Plan, print: bool) -> (SimulationResult, Samples) {
    plan.clients.auth_permille = plan.clients.auth_permille.max(300);
    plan.clients.identity_permille = 200;
    let mut simulation = create_simulation(plan, print);
    simulation.samples.enable();
    let verdict = run_simulation(&mut simulation);
    (verdict, simulation.samples)
}

fn run_recorded(plan: Plan, print: bool, journal: bool) -> (SimulationResult, Vec<Record>) {
    let mut simulation = create_simulation(plan, print);
    if journal {
        simulation.recorder.enable();
    }
    let verdict = run_simulation(&mut simulation);
    let records = simulation.recorder.into_records(&simulation.oracle);
    (verdict, records)
}

fn create_simulation(plan: Plan, print: bool) -> Simulation {
    muster_hooks::seed_buggify(Some(plan.seed));
    Simulation::new(plan, print)
}

fn run_simulation(simulation: &mut Simulation) -> SimulationResult {
    let end = catch_unwind(AssertUnwindSafe(|| simulation.run()));
    let violation = match end {
        Ok(Ok(())) => None,
        Ok(Err(violation)) => Some(violation),
        Err(panic) => Some(Violation { id: "PANIC", message: panic_message(panic.as_ref()) }),
    };
    let figures = simulation.statistics();
    let mut hash = simulation.trace.hash();
    if let Some(violation) = &violation {
        for byte in violation.message.bytes() {
            hash = hash.wrapping_mul(31).wrapping_add(u64::from(byte));
        }
    }
    SimulationResult { seed: simulation.plan.seed, violation, hash, statistics: figures }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let words = panic.downcast_ref::<String>().cloned();
    words
        .or_else(|| panic.downcast_ref::<&str>().map(|words| (*words).to_owned()))
        .unwrap_or_else(|| "a panic without a message".into())
}

#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) failures: Vec<SimulationResult>,
    pub(crate) statistics: Statistics,
    pub(crate) elapsed: Duration,
    /// CPU time of all threads; zero if the system does not report it.
    pub(crate) cpu_time: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RunOptions {
    pub(crate) overrides: PlanOverrides,
    /// Run each seed twice and compare the hashes.
    pub(crate) check_determinism: bool,
    /// Do not print failures.
    pub(crate) quiet: bool,
    pub(crate) stop_at_failure: bool,
    pub(crate) threads: usize,
    /// Start no further seed after this time.
    pub(crate) time_limit: Option<Duration>,
    pub(crate) mutant: Option<Mutant>,
}

pub(crate) fn run_in_parallel(seeds: &[u64], effort: RunOptions) -> Summary {
    let started = Instant::now();
    let next = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let worked_nanos = AtomicU64::new(0);
    let summary = Mutex::new((Vec::new(), Statistics::default()));

    thread::scope(|scope| {
        for _ in 0..effort.threads.max(1) {
            scope.spawn(|| {
                muster_hooks::activate_mutant(effort.mutant);
                while !stop.load(Ordering::Relaxed) {
                    let turn = next.fetch_add(1, Ordering::Relaxed);
                    let late = effort.time_limit.is_some_and(|budget| started.elapsed() > budget);
                    let seed = usize::try_from(turn).ok().and_then(|turn| seeds.get(turn));
                    let Some(seed) = seed else { break };
                    if late {
                        break;
                    }

                    let verdict = run_seed(*seed, effort);
                    let mut summary = summary.lock().unwrap_or_else(PoisonError::into_inner);
                    summary.1.add(&verdict.statistics);
                    if verdict.violation.is_some() {
                        if !effort.quiet {
                            report::print_failure(&verdict, effort.overrides);
                        }
                        summary.0.push(verdict);
                        stop.fetch_or(effort.stop_at_failure, Ordering::Relaxed);
                    }
                }
                worked_nanos.fetch_add(thread_cpu_nanos().unwrap_or(0), Ordering::Relaxed);
            });
        }
    });

    let (mut failures, figures) = summary.into_inner().unwrap_or_else(PoisonError::into_inner);
    failures.sort_by_key(|verdict: &SimulationResult| verdict.seed);
    let worked = Duration::from_nanos(worked_nanos.into_inner());
    Summary { failures, statistics: figures, elapsed: started.elapsed(), cpu_time: worked }
}

/// CPU time of this thread. Unlike wall time, it does not depend on other load on the machine.
fn thread_cpu_nanos() -> Option<u64> {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    stat.split(' ').next()?.parse().ok()
}

fn run_seed(seed: u64, effort: RunOptions) -> SimulationResult {
    let mut verdict = run_plan(effort.overrides.plan(seed), false);
    if effort.check_determinism && verdict.violation.is_none() {
        let again = run_plan(effort.overrides.plan(seed), false);
        if again.hash != verdict.hash {
            verdict.violation = Some(Violation {
                id: "DET-1",
                message: format!("two runs differ: {:016x} and {:016x}", verdict.hash, again.hash),
            });
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulations_are_deterministic() {
        let effort = RunOptions {
            overrides: PlanOverrides { seconds: Some(2), ..PlanOverrides::default() },
            check_determinism: true,
            quiet: false,
            stop_at_failure: false,
            threads: 1,
            time_limit: None,
            mutant: None,
        };
        let summary = run_in_parallel(&[2, 3], effort);
        assert!(summary.failures.is_empty(), "{:?}", summary.failures);
        assert_eq!(summary.statistics.simulations, 2);
    }
}
