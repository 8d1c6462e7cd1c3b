//! Compares the pages and the availability of a few clusters with what has really happened to them.
//!
//! `world` generates the ground truth, `run` lets agents report it to the real rules, and `checks` has
//! the guarantees of the manual. The checks read only the ground truth, the model of the `pager`, and
//! the availability.

mod alertmanager;
mod checks;
mod histories;
mod pager;
mod run;
mod scrapes;
mod world;

use clap::Args;
use muster_state::level;

use self::world::World;
use crate::history::TestResult;
use crate::report;

/// Simulate lasting and intermittent outages of clusters, dead agents, maintenance and outages of Muster.
/// Fails for a missed page, a false page or a wrong availability.
#[derive(Clone, Debug, Args)]
pub(crate) struct OutagesArgs {
    /// First seed.
    #[arg(long, value_name = "N", default_value_t = 1)]
    from: u64,
    /// Number of seeds.
    #[arg(long, value_name = "COUNT", default_value_t = 40)]
    seeds: u64,
    /// Use the rules of this feature level.
    #[arg(long, value_name = "N", default_value_t = level::NEWEST)]
    level: u32,
    /// Instead of checking anything, print the metrics of the first seed for every 30 seconds.
    #[arg(long)]
    metrics: bool,
    /// Instead of checking anything, print the alerts and the pages of the first seed.
    #[arg(long)]
    alerts: bool,
}

/// The violated guarantees.
fn run_seed(seed: u64, level: u32) -> Vec<String> {
    let world = World::generate(seed);
    checks::violations(&world, &run::run(&world, seed, level, |_, _| ()))
}

pub(crate) fn run(args: &OutagesArgs) -> TestResult {
    if args.alerts {
        alertmanager::print(args.from, args.level);
        return TestResult::Passed;
    }
    if args.metrics {
        scrapes::print(args.from, args.level);
        return TestResult::Passed;
    }

    let mut failed = 0;
    for seed in args.from..args.from.saturating_add(args.seeds) {
        let violations = run_seed(seed, args.level);
        for violation in &violations {
            report::print_line(format_args!("FAILED: seed {seed}: {violation}"));
        }
        failed += u64::from(!violations.is_empty());
    }
    report::print_line(format_args!("outages: {failed} of {} seeds failed", args.seeds));
    if failed == 0 { TestResult::Passed } else { TestResult::Failed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_and_availability_agree_with_the_ground_truth() {
        for seed in 1..=6 {
            assert_eq!(run_seed(seed, level::NEWEST), Vec::<String>::new(), "seed {seed}");
        }
    }

    #[test]
    fn the_rules_of_level_10_page_after_silences_and_count_outages_of_muster() {
        let seeds = (1..=40).filter(|seed| seed % 5 != 0);
        let mut missing =
            vec!["retried deployment", "silenced after the failure", "wrong duration"];
        for violation in seeds.flat_map(|seed| run_seed(seed, 10)) {
            missing.retain(|text| !violation.contains(text));
            if missing.is_empty() {
                return;
            }
        }
        panic!("not found: {missing:?}");
    }

    #[test]
    fn the_rules_of_level_8_miss_pages_and_send_false_ones() {
        let found = (1..=10).flat_map(|seed| run_seed(seed, 8)).collect::<Vec<_>>().join("\n");
        for kind in ["missed page", "false page"] {
            assert!(found.contains(kind), "{kind}: {found}");
        }
    }

    #[test]
    fn the_rules_of_level_7_fail_each_kind_of_check() {
        let found = (1..=6).flat_map(|seed| run_seed(seed, 7)).collect::<Vec<_>>().join("\n");
        for kind in ["missed page", "false page", "wrong availability"] {
            assert!(found.contains(kind), "{kind}: {found}");
        }
    }
}
