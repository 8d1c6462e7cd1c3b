//! Prints Muster's real metrics during a history, so that `tests/monitoring/replay.py` can give them to the alert rules.

use muster_log::Severity;
use muster_monitoring::gauges::{self, FleetGauges, ScannedGauges};
use muster_state::State;
use serde_json::json;

use super::run::{self, log_time};
use super::world::World;
use crate::report;

const SCRAPE_INTERVAL: u64 = 30;

/// Prints one line of JSON for each scrape.
pub(super) fn print(seed: u64, level: u32) {
    let world = World::generate(seed);
    let fleet = FleetGauges::default();
    let scanned = ScannedGauges::default();
    let mut was_down = false;

    run::run(&world, seed, level, |now, state| {
        if !now.is_multiple_of(SCRAPE_INTERVAL) {
            return;
        }

        // At the first scrape after an outage, the new leader has not replayed its log yet.
        let shown = if was_down { &State::default() } else { state };
        fleet.update(shown);
        scanned.update(shown, log_time(now), !was_down);
        was_down = world.is_muster_down(now);

        let scrape = json!({
            "term": state.monitoring().outages().term(),
            "is_critical": state.incidents().open().any(|it| it.severity() == Severity::Critical),
            "metrics": (!was_down).then(gauges::render),
        });
        report::print_line(format_args!("{scrape}"));
    });
}
