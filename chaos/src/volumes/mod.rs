//! Simulates what backups of volumes do to a group: copies that start beside their originals, and
//! disks that are reverted, at once or one by one. It runs the consensus core, the rules against copies
//! and the state.
//!
//! The simulation of a group cannot have these faults, because its invariants assume one process for
//! each replica, and one history.
//!
//! The invariants, with the mutants that violate them:
//!
//! - `OneLeader`, `NoLostWrite`: A term has one leader, and no acknowledged write is lost while copies run.
//!   Mutants: `LaterProcessWins`.
//! - `OwnResponse`: Each response belongs to its request, also after wrong clocks and crash loops.
//!   Mutants: `IncarnationFromClock`.
//! - `CopyStaysOut`: A copy acknowledges nothing, and stays out once it can reach the group. An empty copy
//!   is never admitted. Mutants: `NewcomerAlwaysAdmitted`.
//! - `OriginalServes`: No original is taken for a copy or an old disk. A majority serves after the disks
//!   were set back.
//! - `AgentKeepsPolicies`: An agent never gets older policies than it has. Mutants: `RollbackUnnoticed`.
//! - `RollbackReported`: The group notices that an agent has newer policies, and starts no quarantine for that.

mod agent;
mod host;
mod joins;
mod scenario;
mod world;

use clap::Args;
use muster_hooks::Mutant;

use crate::history::TestResult;
use crate::report;

/// The invariants that may detect each mutant.
const MUTANTS: [(Mutant, &[Invariant]); 4] = [
    (Mutant::LaterProcessWins, &[Invariant::OneLeader, Invariant::NoLostWrite]),
    (Mutant::RollbackUnnoticed, &[Invariant::AgentKeepsPolicies]),
    (Mutant::NewcomerAlwaysAdmitted, &[Invariant::CopyStaysOut]),
    (Mutant::IncarnationFromClock, &[Invariant::OwnResponse]),
];
/// A mutant that this many seeds do not detect is missed.
const MUTANT_SEEDS: u64 = 100;

/// Simulate copies of data directories beside a running group, and disks that are all set back.
/// Fails if a copy harms the group, an original is kept out, or old disks pass for the present.
#[derive(Clone, Debug, Args)]
pub(crate) struct VolumesArgs {
    /// First seed.
    #[arg(long, value_name = "N", default_value_t = 1)]
    from: u64,
    /// Number of seeds to run.
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    seeds: u64,
    /// Run the mutation test instead: each fault of the rules must be detected.
    #[arg(long, conflicts_with = "seeds")]
    mutants: bool,
    /// Print the faults, and the phases of all processes.
    #[arg(long)]
    trace: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Invariant {
    /// A term has at most one leader.
    OneLeader,
    /// The group has every acknowledged write, unless its disks were set back.
    NoLostWrite,
    /// Each response belongs to its request.
    OwnResponse,
    /// A copy acknowledges nothing, and stays out once it can reach the group.
    CopyStaysOut,
    /// No original is taken for a copy or an old disk, and all serve after the faults.
    OriginalServes,
    /// An agent never gets older policies than it has.
    AgentKeepsPolicies,
    /// The group notices that an agent has newer policies, and starts no quarantine for that.
    RollbackReported,
}

pub(crate) fn run(args: &VolumesArgs) -> TestResult {
    let is_correct = if args.mutants { detects_mutants(args) } else { keeps_invariants(args) };
    if is_correct { TestResult::Passed } else { TestResult::Failed }
}

fn keeps_invariants(args: &VolumesArgs) -> bool {
    let mut failed = 0;
    let mut writes = 0;
    for seed in args.from..args.from.saturating_add(args.seeds) {
        let outcome = scenario::run(seed, args.trace);
        writes += outcome.writes;
        failed += u64::from(!outcome.violations.is_empty());
        for (invariant, violation) in &outcome.violations {
            report::print_line(format_args!("seed {seed} FAILED: {invariant:?}: {violation}"));
        }
    }
    let seeds = args.seeds;
    report::print_line(format_args!("volumes: {seeds} seeds, {writes} writes, {failed} failed"));
    failed == 0
}

fn detects_mutants(args: &VolumesArgs) -> bool {
    if !muster_hooks::LIVE {
        report::print_line("mutants require a build with debug assertions");
        return false;
    }

    let mut is_correct = true;
    for (mutant, invariants) in MUTANTS {
        muster_hooks::activate_mutant(Some(mutant));
        let detect = |seed| {
            let mut violations = scenario::run(seed, args.trace).violations.into_iter();
            let (invariant, text) = violations.find(|(found, _)| invariants.contains(found))?;
            Some(format!("seed {seed}: {invariant:?}: {text}"))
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
        assert_eq!(MUTANTS.map(|(mutant, _)| mutant), Mutant::VOLUMES);
    }
}
