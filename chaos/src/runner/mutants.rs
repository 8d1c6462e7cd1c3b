//! Mutation test: activates each mutant and searches for a seed that detects it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use muster_hooks::Mutant;

use crate::report;
use crate::runner::seeds::{RunOptions, Summary, run_in_parallel};

/// One mutant and its seed per line.
const KNOWN_SEEDS: &str = include_str!("../../mutants.txt");

/// A mutant that this many further seeds do not detect is missed.
const MAX_SEEDS: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Detection {
    /// By its seed in mutants.txt.
    KnownSeed,
    /// Only by another seed: the line in mutants.txt is outdated.
    OtherSeed,
    Missed,
}

/// Returns whether all mutants, or only `only`, are detected by their seeds in mutants.txt. If a
/// seed no longer detects its mutant, seeds from `from` on are tried and the first that does is
/// printed. Each thread tests one mutant at a time.
pub(crate) fn run_mutation_test(from: u64, only: Option<Mutant>, effort: RunOptions) -> bool {
    if !muster_hooks::LIVE {
        report::print_line("mutants require a build with debug assertions");
        return false;
    }

    // Panics are expected: most mutants cause one.
    std::panic::set_hook(Box::new(|_| {}));
    let wanted = |mutant: &&Mutant| only.is_none_or(|only| only == **mutant);
    let selected: Vec<Mutant> = Mutant::GROUP.iter().filter(wanted).copied().collect();

    let next = AtomicUsize::new(0);
    let catches = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..effort.threads.max(1) {
            scope.spawn(|| {
                while let Some(mutant) = selected.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let started = Instant::now();
                    let summary = find_seed(from, *mutant, effort);
                    let catch = report_detection(*mutant, &summary, started);
                    catches.lock().unwrap_or_else(PoisonError::into_inner).push(catch);
                }
            });
        }
    });

    let catches = catches.into_inner().unwrap_or_else(PoisonError::into_inner);
    let count = |wanted: Detection| catches.iter().filter(|catch| **catch == wanted).count();
    let stale = count(Detection::OtherSeed);
    let missed = count(Detection::Missed);
    report::print_line(format_args!(
        "mutants: {} of {} detected",
        selected.len() - missed,
        selected.len()
    ));
    if stale > 0 {
        report::print_line(format_args!(
            "{stale} of them by a new seed: update mutants.txt and README.md"
        ));
    }
    stale + missed == 0
}

fn find_seed(from: u64, mutant: Mutant, effort: RunOptions) -> Summary {
    let seeds: Vec<u64> = known_seeds(mutant).chain(from..from.saturating_add(MAX_SEEDS)).collect();
    let options = RunOptions {
        stop_at_failure: true,
        quiet: true,
        threads: 1,
        mutant: Some(mutant),
        ..effort
    };
    run_in_parallel(&seeds, options)
}

fn report_detection(mutant: Mutant, summary: &Summary, started: Instant) -> Detection {
    let tried = summary.statistics.simulations;
    let found = summary.failures.first().and_then(|it| Some((it.seed, it.violation.as_ref()?)));
    let Some((seed, violation)) = found else {
        report::print_line(format_args!("{mutant:?}: NOT DETECTED by {tried} seeds"));
        return Detection::Missed;
    };
    let catch = if known_seeds(mutant).any(|known| known == seed) {
        Detection::KnownSeed
    } else {
        Detection::OtherSeed
    };
    let new = if catch == Detection::OtherSeed { "NEW " } else { "" };
    let took = started.elapsed().as_millis();
    report::print_line(format_args!(
        "{mutant:?}: {new}seed {seed}, {tried} seeds, {took} ms: {violation}"
    ));
    catch
}

/// The seeds of a mutant in mutants.txt.
fn known_seeds(mutant: Mutant) -> impl Iterator<Item = u64> {
    let name = format!("{mutant:?}");
    let lines = KNOWN_SEEDS.lines().filter_map(|line| line.split_once(' '));
    lines.filter(move |(it, _)| *it == name).filter_map(|(_, seed)| seed.parse().ok())
}

pub(crate) fn parse_mutant(name: &str) -> Result<Mutant, String> {
    let found = Mutant::GROUP.iter().find(|mutant| format!("{mutant:?}") == name);
    found.copied().ok_or_else(|| format!("unknown mutant, expected one of {:?}", Mutant::GROUP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mutant_has_a_known_seed() {
        for mutant in Mutant::GROUP {
            assert!(known_seeds(*mutant).next().is_some(), "{mutant:?} has no seed in mutants.txt");
        }
        assert!(Mutant::GROUP.len() >= 15);
    }
}
