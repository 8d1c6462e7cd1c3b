//! Prints Muster's real alerts during a history, and its pages at `PagerDuty`, so that
//! `tests/monitoring/routes.py` can compare them with the pages of a real Alertmanager.

use std::collections::{BTreeMap, BTreeSet};

use muster_notifications::alerts;
use muster_notifications::origin::Origin;
use serde_json::json;

use super::run::{self, log_time};
use super::world::World;
use crate::report;

/// Alertmanager gathers alerts for this long, so the replay can send them together.
const GROUP_WAIT: u64 = 30;

pub(super) fn print(seed: u64, level: u32) {
    let mut world = World::generate(seed);
    // Alertmanager never learns that somebody has resolved a page by hand.
    for story in world.clusters.iter_mut().flat_map(|cluster| &mut cluster.stories) {
        story.engineer.resolves = false;
    }

    let mut steps = Vec::new();
    let mut sent_updates = BTreeMap::new();
    let outcome = run::run(&world, seed, level, |now, state| {
        if !now.is_multiple_of(GROUP_WAIT) {
            return;
        }
        let mut step = Vec::new();
        for incident in state.incidents().iter() {
            let updates = incident.updates.len();
            if sent_updates.insert(incident.id, updates) == Some(updates) {
                continue;
            }
            for alert in
                alerts::of(incident, incident.audience(), state, &Origin::default(), log_time(now))
            {
                step.push(json!({"labels": alert.get("labels"), "is_open": incident.is_open()}));
            }
        }
        if !step.is_empty() {
            steps.push(step);
        }
    });

    let pages = outcome.pager.pages.iter();
    let subjects: Vec<BTreeSet<_>> =
        pages.map(|page| page.mentions.iter().map(|it| &it.subject).collect()).collect();
    report::print_line(format_args!("{}", json!({"steps": steps, "pages": subjects})));
}
