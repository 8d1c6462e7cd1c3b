//! Simulates the health evaluation of a fleet for days, with the state machine and the schedule of
//! the server. Clusters send a heartbeat every hour and do not retry, like Pachyderm. [`outages`]
//! simulates a few clusters with agents in detail.

pub(crate) mod outages;
mod scenarios;
mod simulation;

use clap::Args;
use scenarios::SCENARIOS;

use crate::history::TestResult;
use crate::report;

/// Simulate the health evaluation of a fleet while Muster, its leader, the network and clocks fail.
/// Prints how many clusters got which state, and fails if a running cluster is reported as a
/// problem.
#[derive(Clone, Debug, Args)]
pub(crate) struct FleetArgs {
    #[arg(long, value_name = "COUNT", default_value_t = 20_000)]
    clusters: usize,
    #[arg(long, value_name = "HOURS", default_value_t = 48)]
    hours: u64,
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

pub(crate) fn run(args: &FleetArgs) -> TestResult {
    report::print_line(format_args!(
        "{} clusters, {} hours. Running clusters that were ever LATE, MISSING or LOST, the most above \
         LATE at once, and notifications about clusters and regions:",
        args.clusters, args.hours
    ));
    report::print_line(format_args!(
        "{:42} {:>6} {:>8} {:>5} {:>8} {:>13}  {}",
        "scenario", "LATE", "MISSING", "LOST", "at once", "notifications", "stopped clusters"
    ));

    let outcomes = std::thread::scope(|scope| {
        let run =
            |scenario| move || simulation::run(scenario, args.clusters, args.hours, args.seed);
        let threads: Vec<_> = SCENARIOS.iter().map(|scenario| scope.spawn(run(scenario))).collect();
        threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect::<Vec<_>>()
    });

    let mut is_correct = true;
    for (scenario, outcome) in SCENARIOS.iter().zip(outcomes) {
        let Ok(outcome) = outcome else { return TestResult::Failed };
        let problems = scenario.problems(&outcome, args.clusters);
        report::print_line(format_args!("{:42} {outcome}", scenario.name));
        for problem in &problems {
            report::print_line(format_args!("  FAILED: {problem}"));
        }
        is_correct &= problems.is_empty();
    }
    if is_correct { TestResult::Passed } else { TestResult::Failed }
}
