//! A stored log, its text format, and its replay.

use std::fmt;

use muster_log::{Command, Reply, RestoreCause};
use muster_state::restore::RestoreOptions;
use muster_state::{LogTime, State};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

/// Hashing the whole state takes most of the time of a replay.
const STATES_PER_LOG: usize = 5;
const ENTRIES_PER_STATE: usize = 5;

#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) time: LogTime,
    pub(crate) action: Action,
}

#[derive(Clone)]
pub(crate) enum Action {
    Apply(Box<Command>),
    Restore { drop_tokens: bool },
}

/// The entries of one script. The name is the name of its test.
pub(super) struct Log {
    pub(super) name: String,
    pub(super) entries: Vec<Entry>,
}

/// The feature levels of a replay. If they differ, the group is upgraded in the middle of the log.
#[derive(Clone, Copy)]
pub(super) struct Levels {
    pub(super) first: u32,
    pub(super) last: u32,
}

impl Log {
    /// Returns a digest of all replies, and of the state at intervals. `observe` gets each
    /// command with its feature level and its reply.
    pub(super) fn replay(
        &self,
        levels: Levels,
        mut observe: impl FnMut(&Command, u32, &Reply),
    ) -> (String, State) {
        let mut state = State::default();
        state.raise_level(levels.first);

        let interval = (self.entries.len() / STATES_PER_LOG).max(ENTRIES_PER_STATE);
        let mut hash = Sha256::new();
        for (position, entry) in self.entries.iter().enumerate() {
            if position == self.entries.len() / 2 {
                state.raise_level(levels.last);
            }
            match &entry.action {
                Action::Apply(command) => {
                    let reply = state.apply(command, entry.index, entry.time);
                    hash.update(reply.encode_length_delimited_to_vec());
                    observe(command, state.level(), &reply);
                }
                Action::Restore { drop_tokens } => state.restore(RestoreOptions {
                    cause: RestoreCause::Snapshot,
                    index: entry.index,
                    now: entry.time,
                    drop_tokens: *drop_tokens,
                }),
            }
            if position % interval == interval - 1 {
                hash.update(state.digest());
            }
        }
        hash.update(state.digest());
        (hex::encode(&hash.finalize()[..8]), state)
    }

    /// Reads logs that are separated by blank lines.
    pub(super) fn parse_all(text: &str) -> Vec<Log> {
        text.split_terminator("\n\n").map(Log::parse).collect()
    }

    fn parse(text: &str) -> Log {
        let mut lines = text.lines();
        let name = lines.next().unwrap().to_owned();
        Log { name, entries: lines.map(Entry::parse).collect() }
    }
}

impl fmt::Display for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.name)?;
        for entry in &self.entries {
            let action = match &entry.action {
                Action::Apply(command) => hex::encode(command.encode_to_vec()),
                Action::Restore { drop_tokens: false } => "restore".to_owned(),
                Action::Restore { drop_tokens: true } => "restore-without-tokens".to_owned(),
            };
            writeln!(f, "{} {} {action}", entry.index, entry.time.as_micros())?;
        }
        writeln!(f)
    }
}

impl Entry {
    fn parse(line: &str) -> Entry {
        let words: Vec<&str> = line.split(' ').collect();
        let action = match words[2] {
            "restore" => Action::Restore { drop_tokens: false },
            "restore-without-tokens" => Action::Restore { drop_tokens: true },
            encoded => {
                let bytes = hex::decode(encoded).unwrap();
                Action::Apply(Box::new(Command::decode(bytes.as_slice()).unwrap()))
            }
        };
        Entry {
            index: words[0].parse().unwrap(),
            time: LogTime::from_micros(words[1].parse().unwrap()),
            action,
        }
    }
}

impl Levels {
    pub(super) fn parse(text: &str) -> Levels {
        let (first, last) = text.split_once("->").unwrap_or((text, text));
        Levels { first: first.parse().unwrap(), last: last.parse().unwrap() }
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            return write!(f, "{}", self.first);
        }
        write!(f, "{}->{}", self.first, self.last)
    }
}
