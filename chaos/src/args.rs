use std::path::PathBuf;

use clap::{Parser, Subcommand};
use muster_hooks::Mutant;

use crate::alerts::AlertsArgs;
use crate::fleet::FleetArgs;
use crate::fleet::outages::OutagesArgs;
use crate::real::{DelayArgs, RealArgs};
use crate::runner::mutants;
use crate::simulation::plan::PlanOverrides;
use crate::volumes::VolumesArgs;

/// Runs Muster's consensus core and state in deterministic simulations with injected faults, and
/// checks the invariants in chaos/src/checks/mod.rs.
#[derive(Clone, Debug, Parser)]
#[command(name = "muster-chaos", version, args_conflicts_with_subcommands = true)]
#[expect(clippy::struct_excessive_bools, reason = "command-line flags")]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    /// Run one seed and print its plan.
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// With --seed: print every event.
    #[arg(long, requires = "seed")]
    pub(crate) trace: bool,
    /// With --seed: after a failure, search for a simpler plan that still fails.
    #[arg(long, requires = "seed")]
    pub(crate) shrink: bool,
    /// With --seed: write the clients' requests and responses to this file, as input for `check`.
    #[arg(long, requires = "seed", value_name = "FILE")]
    pub(crate) export: Option<PathBuf>,
    /// With --seed: write sample commands and messages to this folder, as seed corpus for the fuzz
    /// targets.
    #[arg(long, requires = "seed", conflicts_with = "export", value_name = "FOLDER")]
    pub(crate) corpus: Option<PathBuf>,
    /// Number of seeds to run.
    #[arg(long, value_name = "COUNT")]
    pub(crate) seeds: Option<u64>,
    /// First seed of --seeds, --determinism and --ci.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) from: u64,
    /// Run this many seeds twice, starting with --from, and compare the hashes of all events.
    #[arg(long, value_name = "COUNT")]
    pub(crate) determinism: Option<u64>,
    /// Run the CI set: pinned seeds, some seeds twice, then --seeds further ones, starting with
    /// --from.
    #[arg(long)]
    pub(crate) ci: bool,
    /// Run the mutation test: activate each mutant and search for a seed that detects it.
    #[arg(long)]
    pub(crate) mutants: bool,
    /// With --seed or --seeds: activate this mutant. With --mutants: test only this one.
    #[arg(long, value_name = "NAME", value_parser = mutants::parse_mutant)]
    pub(crate) mutant: Option<Mutant>,
    /// Start no further seed after this many seconds of real time.
    #[arg(long, value_name = "SECONDS")]
    pub(crate) budget: Option<u64>,
    #[command(flatten)]
    pub(crate) overrides: PlanOverrides,
    /// Seeds to run in parallel (default: number of cores)
    #[arg(long, value_name = "COUNT")]
    pub(crate) threads: Option<usize>,
    /// Continue after a failure.
    #[arg(long)]
    pub(crate) keep_going: bool,
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Check a history of a simulation or of real processes for linearizability.
    Check {
        /// History as JSON lines, written by --export.
        file: PathBuf,
        /// Maximum number of search steps per key and checker.
        #[arg(long, default_value_t = 300_000)]
        budget: usize,
    },
    Real(RealArgs),
    Fleet(FleetArgs),
    Outages(OutagesArgs),
    Alerts(AlertsArgs),
    Volumes(VolumesArgs),
    #[command(hide = true)]
    Delay(DelayArgs),
}
