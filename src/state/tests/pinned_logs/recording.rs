//! Turns the scripts of all tests into the logs of a release, for `tests/released/pin-logs`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs, thread};

use muster_log::Command;
use muster_state::restore::RestoreOptions;
use muster_state::{LogTime, level};
use prost::Message as _;

use super::coverage::field_number;
use super::log::{Action, Entry, Levels, Log};
use super::release::{PinnedLog, Release, sorted_files};
use crate::command;

/// These limits keep the replay within seconds. Only random tests and tests of limits exceed them.
const LOGS_PER_TEST: usize = 2;
const ENTRIES_PER_LOG: usize = 800;
const COMMAND_BYTES_MAX: usize = 8_192;

fn recordings_folder() -> Option<PathBuf> {
    env::var_os("MUSTER_TEST_RECORDINGS").map(PathBuf::from)
}

/// Collects the entries of a script, and writes them at its end if a recording is requested.
#[derive(Default)]
pub(crate) struct Recorder {
    entries: Vec<Entry>,
}

impl Recorder {
    pub(crate) fn command(&mut self, command: &Command, index: u64, time: LogTime) {
        if self.entries.len() < ENTRIES_PER_LOG && command.encoded_len() <= COMMAND_BYTES_MAX {
            let action = Action::Apply(Box::new(command.clone()));
            self.entries.push(Entry { index, time, action });
        }
    }

    pub(crate) fn restore(&mut self, options: &RestoreOptions) {
        if self.entries.len() < ENTRIES_PER_LOG {
            let action = Action::Restore { drop_tokens: options.drop_tokens };
            self.entries.push(Entry { index: options.index, time: options.now, action });
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let Some(folder) = recordings_folder() else { return };
        let test = thread::current().name().unwrap().to_owned();
        let mut names = (1..=LOGS_PER_TEST).map(|number| format!("{test}#{number}"));
        let Some(name) = names.find(|name| !folder.join(name).exists()) else { return };

        let log = Log { name, entries: std::mem::take(&mut self.entries) };
        fs::write(folder.join(&log.name), log.to_string()).unwrap();
    }
}

/// One log for each command, in which different callers send it. Few scripts try wrong callers.
fn logs_of_callers(scripts: &[Log]) -> Vec<Log> {
    let mut examples = BTreeMap::new();
    for entry in scripts.iter().flat_map(|log| &log.entries) {
        if let Action::Apply(example) = &entry.action
            && let Some(number) = field_number(example)
        {
            examples.entry(number).or_insert(&example.kind);
        }
    }

    let setup = [
        "bootstrap localhost grpc://localhost:1653 code=a expires=9000000 secret=s as=internal",
        "auth-on root",
        "robot roleless token=roleless as=root",
    ];
    let invalid_request = format!("as=internal request={}", "r".repeat(129));
    let callers = ["", "as=unknown", "as=roleless", &invalid_request, "as=root", "as=internal"];

    let mut logs = Vec::new();
    for (number, kind) in examples {
        let attempts = callers.map(|caller| Command {
            kind: kind.clone(),
            ..command(&format!("confirm-restore {caller}"))
        });
        let commands = setup.map(command).into_iter().chain(attempts);
        let entries = (1..).zip(commands).map(|(index, command)| Entry {
            index,
            time: LogTime::from_seconds(index),
            action: Action::Apply(Box::new(command)),
        });
        logs.push(Log { name: format!("callers_of_command_{number}"), entries: entries.collect() });
    }
    logs
}

/// The levels that no other release has pinned, and the upgrade to each of them.
fn unpinned_levels(release: &str) -> Vec<Levels> {
    let others = Release::read_all().into_iter().filter(|other| other.name != release);
    let pinned = others.flat_map(|other| other.levels).map(|levels| levels.last).max();

    let mut levels = Vec::new();
    for last in pinned.map_or(level::OLDEST, |level| level + 1)..=level::NEWEST {
        if last > level::OLDEST {
            levels.push(Levels { first: last - 1, last });
        }
        levels.push(Levels { first: last, last });
    }
    levels
}

#[test]
#[ignore = "tests/released/pin-logs runs it after the scripts"]
fn pin_the_recorded_logs() {
    let name = env::var_os("MUSTER_TEST_RELEASE").unwrap().into_string().unwrap();
    let levels = unpinned_levels(&name);
    assert!(!levels.is_empty(), "all feature levels are pinned");

    let mut logs = Vec::new();
    for file in sorted_files(&recordings_folder().unwrap()) {
        logs.extend(Log::parse_all(&fs::read_to_string(file).unwrap()));
    }
    logs.retain(|log| !log.entries.is_empty());
    logs.extend(logs_of_callers(&logs));

    let pin = |log: Log| {
        let digests = levels.iter().map(|&levels| log.replay(levels, |_, _, _| ()).0).collect();
        PinnedLog { log, digests }
    };
    let logs = logs.into_iter().map(pin).collect();
    Release { name, levels, logs }.write();
}
