//! Simulates the way from a stopped cluster to the receivers of notifications, with the state machine,
//! the schedule and the dispatchers of the server. Only what receivers have accepted is checked.
//!
//! The invariants, with the mutants that violate them:
//!
//! - `Named`: After a cluster has been stopped for 15 minutes, not counting outages of the group, each
//!   matching receiver has an open alert that names it. This may take 2 more minutes in which the group and
//!   the receiver work, and the cluster is not muted or in maintenance. This also holds if the receiver
//!   refuses all messages about another cluster. Mutants: `DigestTruncated`, `RejectionUnsplit`.
//! - `NoFalseAlarm`: No cluster that has sent all its heartbeats is reported as missing or lost, also not
//!   after a maintenance of its network. Mutants: `OutageUnexcused`, `MaintenanceEndAlerts`.
//! - `OneEnd`: Each start has exactly one end, apart from repetitions with the same ID, also when suspended
//!   leaders resume. Mutants: `EndUnsent`, `FormerLeaderSends`.
//! - `Paged`: No incident reaches a pager only as the trigger of an acknowledged alert, which notifies
//!   nobody. Mutants: `PageJoined`.

mod group;
mod inbox;
mod scenario;
mod simulation;

use clap::Args;
use muster_hooks::Mutant;
use scenario::Scenario;
use simulation::Outcome;

use crate::history::TestResult;
use crate::report;

/// The invariant that must detect each mutant.
const MUTANTS: [(Mutant, Invariant); 7] = [
    (Mutant::DigestTruncated, Invariant::Named),
    (Mutant::OutageUnexcused, Invariant::NoFalseAlarm),
    (Mutant::EndUnsent, Invariant::OneEnd),
    (Mutant::FormerLeaderSends, Invariant::OneEnd),
    (Mutant::PageJoined, Invariant::Paged),
    (Mutant::RejectionUnsplit, Invariant::Named),
    (Mutant::MaintenanceEndAlerts, Invariant::NoFalseAlarm),
];
/// A mutant that this many seeds do not detect is missed.
const MUTANT_SEEDS: u64 = 10;

/// Simulate the delivery of notifications while clusters, receivers and Muster fail. Fails if a
/// stopped cluster is not named in time, a running one is reported, or a start has not exactly one
/// end.
#[derive(Clone, Debug, Args)]
pub(crate) struct AlertsArgs {
    /// First seed.
    #[arg(long, value_name = "N", default_value_t = 1)]
    from: u64,
    /// Number of seeds to run.
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    seeds: u64,
    #[arg(long, value_name = "COUNT", default_value_t = 150)]
    clusters: usize,
    /// Run the mutation test instead: each invariant must detect its mutant.
    #[arg(long, conflicts_with = "seeds")]
    mutants: bool,
    /// Clusters do not repeat a heartbeat that has failed, unlike the agent.
    #[arg(long)]
    no_retries: bool,
    /// Clusters reach only the replica of their own region.
    #[arg(long)]
    no_failover: bool,
    /// Print the faults, and what receivers accept about this cluster.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Invariant {
    /// A stopped cluster is named to each matching receiver in time.
    Named,
    /// No running cluster is reported as missing or lost.
    NoFalseAlarm,
    /// Each start has exactly one end.
    OneEnd,
    /// No incident reaches a pager only as the trigger of an acknowledged alert, which notifies nobody.
    /// The clusters of a disruption are an exception, because they share its page on purpose.
    Paged,
    /// The state rejects no command of the simulation.
    Accepted,
}

pub(crate) fn run(args: &AlertsArgs) -> TestResult {
    let is_correct = if args.mutants { detects_mutants(args) } else { keeps_invariants(args) };
    if is_correct { TestResult::Passed } else { TestResult::Failed }
}

fn simulate(args: &AlertsArgs, seed: u64) -> Outcome {
    let scenario = Scenario::new(seed, args.clusters);
    if args.trace.is_some() {
        report::print_line(&scenario);
    }
    simulation::run(&scenario, args, seed)
}

fn keeps_invariants(args: &AlertsArgs) -> bool {
    let mut is_correct = true;
    for seed in args.from..args.from.saturating_add(args.seeds) {
        let outcome = simulate(args, seed);
        report::print_line(format_args!("seed {seed}: {outcome}"));
        for (invariant, violation) in &outcome.violations {
            report::print_line(format_args!("  FAILED: {invariant:?}: {violation}"));
        }
        is_correct &= outcome.violations.is_empty();
    }
    is_correct
}

fn detects_mutants(args: &AlertsArgs) -> bool {
    if !muster_hooks::LIVE {
        report::print_line("mutants require a build with debug assertions");
        return false;
    }
    let mut is_correct = true;
    for (mutant, invariant) in MUTANTS {
        let detect = |seed| {
            let violation = |mutant| {
                muster_hooks::activate_mutant(mutant);
                simulate(args, seed).violations.remove(&invariant)
            };
            let found = violation(Some(mutant))?;
            // The violation must come from the mutant.
            if violation(None).is_some() {
                return None;
            }
            Some(format!("seed {seed}: {invariant:?}: {found}"))
        };

        let found = (args.from..args.from.saturating_add(MUTANT_SEEDS)).find_map(detect);
        is_correct &= found.is_some();
        let found = found.unwrap_or_else(|| format!("NOT DETECTED by {MUTANT_SEEDS} seeds"));
        report::print_line(format_args!("{mutant:?}: {found}"));
    }
    is_correct
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mutant_has_an_invariant() {
        assert_eq!(MUTANTS.map(|(mutant, _)| mutant), Mutant::ALERTS);
    }
}
