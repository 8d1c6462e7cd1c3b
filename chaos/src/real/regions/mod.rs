//! A group in three regions with network delays, and etcd on the same hosts for comparison.

mod etcd;
mod groups;
mod network;
mod observation;
mod relays;
mod report;
mod scenarios;
mod store;
mod workload;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{Args, ValueEnum as _};
use groups::Groups;
use network::{Layout, Network};
use relays::Relays;
use scenarios::Scenario;

use super::RealArgs;
use super::environment::Environment;
use crate::history::TestResult;
use crate::report::print_line;

#[derive(Args, Clone, Debug)]
pub(super) struct RegionArgs {
    /// Run 3 or 5 replicas in the regions a, b and c with network delays, and play the failures of
    /// regions. Compares with etcd if it is installed.
    #[arg(long, conflicts_with_all = ["only", "export", "seconds"])]
    pub(super) regions: bool,
    /// Round-trip times a-b, a-c and b-c, in milliseconds.
    #[arg(long, value_name = "MS,MS,MS", value_delimiter = ',', default_value = "20,80,150")]
    round_trips: Vec<u64>,
    /// With --regions: play only these.
    #[arg(long, value_delimiter = ',', value_name = "SCENARIO,…", requires = "regions")]
    scenarios: Vec<Scenario>,
    /// With --regions: start with this binary, and upgrade it first. Otherwise the upgrade restarts
    /// the same binary.
    #[arg(long, value_name = "PATH", requires = "regions")]
    previous: Option<PathBuf>,
    /// With --regions: do not run etcd.
    #[arg(long, requires = "regions")]
    no_etcd: bool,
    /// With --regions: connect the peers through relays that terminate TCP instead of with delays, and
    /// let these go silent.
    #[arg(long, requires = "regions", conflicts_with = "round_trips")]
    relays: bool,
}

/// Returns the report, and whether Muster has kept its guarantees.
pub(super) async fn run(
    stage: Environment,
    binary: &Path,
    args: &RealArgs,
    stop: &AtomicBool,
) -> Result<(String, TestResult), String> {
    let options = &args.regions;
    let round_trips = if options.relays { &[1; 3][..] } else { &options.round_trips };
    let layout = Layout::new(stage.initial_replicas, round_trips)?;
    let mut network = Network::start(&stage, layout, args.seed)?;
    if options.relays {
        network.relays = Some(Relays::start(&stage, layout.replicas)?);
    }
    let mut groups = Groups::start(stage, binary, network, options).await?;

    let is_wanted = |it: &&Scenario| {
        (options.scenarios.is_empty() && it.needs_relays() == options.relays)
            || options.scenarios.contains(it)
            || (**it == Scenario::Upgrade && options.previous.is_some())
    };
    let mut results = Vec::new();
    for scenario in Scenario::value_variants().iter().filter(is_wanted) {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        print_line(format_args!("playing: {}", scenario.description()));
        let played = scenario.play(&mut groups).await;
        results.push(played.map_err(|why| format!("{}: {why}", scenario.description()))?);
    }

    if let Some(panic) = groups.replicas.panics().into_iter().next() {
        return Err(panic);
    }
    let is_correct = results.iter().all(scenarios::ScenarioResult::is_correct);
    Ok((report::render(&layout, &results), is_correct.into()))
}
