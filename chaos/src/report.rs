use std::fmt;
use std::io::Write;
use std::time::Duration;

use muster_system::saturating_cast;

use crate::runner::seeds::{SimulationResult, Statistics, Summary};
use crate::simulation::plan::{Plan, PlanOverrides};

pub(crate) fn print_line(line: impl fmt::Display) {
    // A closed pipe is no error: the exit code still reports the result.
    drop(writeln!(std::io::stdout(), "{line}"));
}

/// Prints the violation of a failed seed and the command that reproduces it.
pub(crate) fn print_failure(verdict: &SimulationResult, overrides: PlanOverrides) {
    if let Some(violation) = &verdict.violation {
        print_line(format_args!("FAILED seed={} {violation}", verdict.seed));
        print_line(format_args!(
            "  reproduce: cargo run -p muster-chaos -- --seed {}{} --trace",
            verdict.seed,
            overrides.arguments()
        ));
    }
}

/// Prints the result of shrinking; `None`: the failure was not reproduced.
pub(crate) fn print_shrink_result(plan: Option<&Plan>) {
    match plan {
        Some(plan) => print_line(format_args!("simplified plan that still fails:\n{plan}")),
        None => print_line("the seed did not fail again, nothing to shrink"),
    }
}

pub(crate) fn print_summary(what: &str, summary: &Summary) {
    let Statistics {
        simulations: worlds,
        events,
        entries,
        elections,
        writes,
        reads,
        counters: tally,
    } = summary.statistics;
    let millis = |span: Duration| saturating_cast::<u64>(span.as_millis());
    let rate = |span| events.saturating_mul(1000) / millis(span).max(1);
    let took = millis(summary.elapsed);

    print_line(format_args!(
        "{what}: {worlds} simulations, {} failed, {}.{:01} s, {} events/s",
        summary.failures.len(),
        took / 1000,
        took % 1000 / 100,
        rate(summary.elapsed),
    ));
    if !summary.cpu_time.is_zero() {
        print_line(format_args!("  {} events per CPU second", rate(summary.cpu_time)));
    }

    print_line(format_args!(
        "  {events} events, {elections} elections, {} crashes, {entries} entries committed, \
         {writes} writes and {reads} reads checked, {} snapshots saved, {} installed, {} disk \
         copies checked",
        tally.crashes, tally.snapshots, tally.installs, tally.disk_checks,
    ));
    print_line(format_args!(
        "  membership: {} changes accepted, {} replicas removed",
        tally.membership_changes, tally.removals,
    ));
    print_line(format_args!(
        "  disks: {} processes stopped by disk errors, {} replicas lost to corruption, {} writes \
         rejected for lack of disk space",
        tally.fail_stops, tally.corrupt_replicas, tally.rejected_writes,
    ));
}
