//! Which commands the logs contain, and with which outcomes.

use std::collections::{BTreeMap, BTreeSet};

use muster_log::{Command, Reply, reply};
use prost::Message as _;
use prost::encoding::decode_key;
use prost_types::FileDescriptorSet;

/// The names of all replicated commands, by their field number in `Command`.
pub(crate) fn command_names() -> BTreeMap<u32, String> {
    let set = FileDescriptorSet::decode(muster_log::DESCRIPTORS).unwrap();
    let mut messages = set.file.iter().flat_map(|file| &file.message_type);
    let command = messages.find(|message| message.name() == "Command").unwrap();
    let kinds = command.field.iter().filter(|field| field.oneof_index.is_some());
    kinds.map(|field| (field.number().unsigned_abs(), field.name().to_owned())).collect()
}

pub(crate) fn field_number(command: &Command) -> Option<u32> {
    let mut encoded = Vec::new();
    command.kind.as_ref()?.encode(&mut encoded);
    let (number, _) = decode_key(&mut encoded.as_slice()).unwrap();
    Some(number)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Accepted,
    Rejected,
}

#[derive(Default)]
pub(super) struct Coverage {
    /// By field number and feature level.
    outcomes: BTreeMap<(u32, u32), BTreeSet<Outcome>>,
}

impl Coverage {
    pub(super) fn add(&mut self, command: &Command, level: u32, reply: &Reply) {
        let Some(number) = field_number(command) else { return };
        let outcome = match &reply.kind {
            Some(reply::Kind::Rejected(_)) => Outcome::Rejected,
            _ => Outcome::Accepted,
        };
        self.outcomes.entry((number, level)).or_default().insert(outcome);
    }

    /// A command must be accepted and rejected at each level, from the one that has introduced it.
    pub(super) fn gaps(&self, levels: &BTreeSet<u32>) -> Vec<String> {
        let mut gaps = Vec::new();
        for (number, name) in command_names() {
            let has = |level: u32, outcome| {
                self.outcomes.get(&(number, level)).is_some_and(|seen| seen.contains(&outcome))
            };
            let Some(first) = levels.iter().find(|&&level| has(level, Outcome::Accepted)) else {
                gaps.push(format!("{name} is never accepted"));
                continue;
            };

            for &level in levels.range(first..) {
                if !has(level, Outcome::Accepted) {
                    gaps.push(format!("{name} is not accepted at level {level}"));
                }
                if !has(level, Outcome::Rejected) {
                    gaps.push(format!("{name} is not rejected at level {level}"));
                }
            }
        }
        gaps
    }
}
