//! Deterministic simulation tests, and fault injection for real processes: see README.md.
#![expect(
    clippy::as_conversions,
    reason = "indexes and lengths are hashed as numbers; lossy casts have their own lints"
)]

mod alerts;
mod args;
mod checks;
mod corpus;
mod faults;
mod fleet;
mod history;
mod load;
mod random;
mod real;
mod report;
mod runner;
mod simulation;
mod volumes;

use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use clap::Parser;

use crate::args::{Args, Command};
use crate::history::TestResult;
use crate::runner::seeds::{RunOptions, Summary};
use crate::runner::{mutants, pinned, seeds, shrink};

// Simulations allocate many small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Seeds that `--ci` runs twice, to test determinism.
const CI_DETERMINISM: u64 = 20;
/// Seeds that `--ci` runs after the pinned ones, without `--seeds`.
const CI_SEEDS: u64 = 300;
/// Time limit for shrinking the first failure of many seeds.
const SHRINK_TIMEOUT: Duration = Duration::from_mins(2);

fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(command) = &args.command {
        let judgement = match command {
            Command::Check { file, budget } => check_history(file, *budget),
            Command::Real(args) => real::run(args),
            Command::Fleet(args) => fleet::run(args),
            Command::Outages(args) => fleet::outages::run(args),
            Command::Alerts(args) => alerts::run(args),
            Command::Volumes(args) => volumes::run(args),
            Command::Delay(args) => real::run_packet_delay(args).into(),
        };
        return judgement.exit_code();
    }

    let well = if args.mutants {
        mutants::run_mutation_test(args.from, args.mutant, run_options(&args))
    } else if let Some(seed) = args.seed {
        run_single_seed(seed, &args)
    } else if args.ci {
        run_ci(&args)
    } else if let Some(count) = args.determinism {
        let effort = RunOptions { check_determinism: true, ..run_options(&args) };
        run_seeds("determinism", &seed_range(args.from, count), effort)
    } else {
        run_seeds("seeds", &seed_range(args.from, args.seeds.unwrap_or(100)), run_options(&args))
    };
    if well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_options(args: &Args) -> RunOptions {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    RunOptions {
        overrides: args.overrides,
        check_determinism: false,
        quiet: false,
        stop_at_failure: !args.keep_going,
        threads: args.threads.unwrap_or(cores),
        time_limit: args.budget.map(Duration::from_secs),
        mutant: args.mutant,
    }
}

fn seed_range(from: u64, count: u64) -> Vec<u64> {
    (from..from.saturating_add(count)).collect()
}

fn run_single_seed(seed: u64, args: &Args) -> bool {
    muster_hooks::activate_mutant(args.mutant);
    let plan = args.overrides.plan(seed);
    report::print_line(&plan);

    let verdict = if let Some(path) = &args.export {
        let (verdict, records) = seeds::run_with_history(plan.clone(), args.trace);
        if let Err(error) = history::write(path, &records) {
            report::print_line(error);
            return false;
        }
        verdict
    } else if let Some(folder) = &args.corpus {
        let (verdict, samples) = seeds::run_with_samples(plan.clone(), args.trace);
        if let Err(error) = samples.write(folder) {
            report::print_line(format_args!("{}: {error}", folder.display()));
            return false;
        }
        verdict
    } else {
        seeds::run_plan(plan.clone(), args.trace)
    };

    report::print_line(format_args!("{:#?}", verdict.statistics));
    report::print_line(format_args!("seed={seed} hash={:016x}", verdict.hash));
    report::print_failure(&verdict, args.overrides);
    if args.shrink && verdict.violation.is_some() {
        report::print_shrink_result(shrink::shrink(plan, Duration::MAX).as_ref());
    }
    verdict.violation.is_none()
}

fn run_seeds(what: &str, seeds: &[u64], effort: RunOptions) -> bool {
    let summary: Summary = seeds::run_in_parallel(seeds, effort);
    report::print_summary(what, &summary);
    if let Some(first) = summary.failures.first() {
        muster_hooks::activate_mutant(effort.mutant);
        let plan = effort.overrides.plan(first.seed);
        report::print_line(format_args!("first failure:\n{plan}"));
        report::print_shrink_result(shrink::shrink(plan, SHRINK_TIMEOUT).as_ref());
    }
    summary.failures.is_empty()
}

fn run_ci(args: &Args) -> bool {
    let effort = run_options(args);
    let twice = RunOptions { check_determinism: true, ..effort };
    let determinism = args.determinism.unwrap_or(CI_DETERMINISM);
    let fresh = args.seeds.unwrap_or(CI_SEEDS);
    run_seeds("pinned", &pinned::seeds(), effort)
        && run_seeds("determinism", &seed_range(args.from, determinism), twice)
        && run_seeds("fresh", &seed_range(args.from.saturating_add(determinism), fresh), effort)
}

fn check_history(file: &Path, budget: usize) -> TestResult {
    let checked = history::read(file).map_err(|error| error.to_string()).and_then(|records| {
        history::check_history(&records, budget).map_err(|error| error.to_string())
    });
    match checked {
        Ok(checked) => {
            report::print_line(&checked);
            checked.result()
        }
        Err(error) => {
            report::print_line(format_args!("{}: {error}", file.display()));
            TestResult::Failed
        }
    }
}
