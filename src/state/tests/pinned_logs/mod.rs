//! The logs of each release give the replies and states that this release has computed. Otherwise
//! replicas would differ after an upgrade. `tests/released/README.md` describes the files.

pub(crate) mod coverage;
pub(crate) mod log;
mod recording;
mod release;

use std::collections::BTreeSet;

use muster_hooks::{Mutant, activate_mutant};
use muster_state::events::Event;
use muster_state::{State, level};

use self::coverage::Coverage;
pub(crate) use self::recording::Recorder;
use self::release::{PinnedLog, Release};

/// The entries of each log of the release with the newest rules. Together they have every kind of command.
pub(crate) fn newest_logs() -> Vec<Vec<log::Entry>> {
    let is_newest = |release: &Release| release.levels.iter().any(|it| it.last == level::NEWEST);
    let release = Release::read_all().into_iter().find(is_newest).unwrap();
    release.logs.into_iter().map(|pinned| pinned.log.entries).collect()
}

/// The levels at which the log gives another digest than the pinned one.
fn changed_levels(release: &Release, pinned: &PinnedLog, coverage: &mut Coverage) -> Vec<String> {
    let mut changed = Vec::new();
    for (position, &levels) in release.levels.iter().enumerate() {
        let (digest, state) = pinned.log.replay(levels, |command, level, reply| {
            // An upgrade has only half of the log at each level.
            if levels.first == levels.last {
                coverage.add(command, level, reply);
            }
        });
        assert_events_survive_loading(&state, &pinned.log.name);
        if digest != pinned.digests[position] {
            changed.push(levels.to_string());
        }
    }
    changed
}

/// Loading gives each event the same details that its rule has given it.
fn assert_events_survive_loading(state: &State, log: &str) {
    let updates = state.incidents().iter().flat_map(|incident| &incident.updates);
    let latest = state.incidents().iter().filter_map(|incident| incident.latest_problem.as_ref());
    let logged = state.events().after(0).map(AsRef::as_ref);
    for event in updates.map(|update| &update.event).chain(latest).chain(logged) {
        assert_eq!(Event::load(event.record()), *event, "{log}");
    }
}

#[test]
fn logs_replay_identically_and_contain_every_command() {
    let mut coverage = Coverage::default();
    let mut levels = BTreeSet::new();
    let mut differences = Vec::new();
    for release in Release::read_all() {
        levels.extend(release.levels.iter().map(|levels| levels.last));
        for pinned in &release.logs {
            let changed = changed_levels(&release, pinned, &mut coverage).join(", ");
            if !changed.is_empty() {
                differences.push(format!("{}: {} at {changed}", release.name, pinned.log.name));
            }
        }
    }

    assert!(
        differences.is_empty(),
        "a pinned rule has changed; if it is released, it needs a feature level: {differences:#?}"
    );
    assert!(levels.contains(&level::NEWEST), "run tests/released/pin-logs for the new level");
    let gaps = coverage.gaps(&levels);
    assert!(gaps.is_empty(), "add scripts, and run tests/released/pin-logs: {gaps:#?}");
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "release builds have no mutants")]
fn a_changed_rule_changes_a_digest() {
    let releases = Release::read_all();
    for mutant in [Mutant::ApplyUnchecked, Mutant::RequestForgotten] {
        activate_mutant(Some(mutant));
        let is_noticed = releases.iter().any(|release| {
            let mut logs = release.logs.iter();
            logs.any(|log| !changed_levels(release, log, &mut Coverage::default()).is_empty())
        });
        activate_mutant(None);
        assert!(is_noticed, "{mutant:?}");
    }
}

#[test]
fn a_command_without_an_entry_is_named() {
    let gaps = Coverage::default().gaps(&BTreeSet::from([level::NEWEST]));
    assert!(gaps.contains(&"lock_user is never accepted".to_owned()), "{gaps:?}");
}
