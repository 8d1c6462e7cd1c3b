//! Samples of the commands, messages and configurations of a simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use muster_cluster::client_sessions::Envelope;
use muster_cluster::core::message::PeerMessage;
use muster_cluster::log::LogEntry;
use muster_cluster::members::StoredConf;
use muster_log::Command;
use prost::Message as _;

use crate::corpus::generated;

const SAMPLES_PER_KIND: usize = 3;
const MAX_SAMPLE_BYTES: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct Samples {
    is_enabled: bool,
    commands: BTreeMap<String, BTreeSet<Bytes>>,
    messages: BTreeMap<String, BTreeSet<Bytes>>,
    confs: BTreeMap<String, BTreeSet<Bytes>>,
}

impl Samples {
    pub(crate) fn enable(&mut self) {
        self.is_enabled = true;
    }

    pub(crate) fn add_entry(&mut self, entry: &LogEntry) {
        if !self.is_enabled || entry.kind != 0 || entry.data.is_empty() {
            return;
        }
        let Ok(envelope) = Envelope::read(entry.data.clone()) else { return };
        let Ok(command) = Command::decode(envelope.command.clone()) else { return };
        let Some(kind) = &command.kind else { return };
        add_sample(&mut self.commands, variant_name(kind), envelope.command);
    }

    pub(crate) fn add_message(&mut self, payload: &Bytes) {
        if !self.is_enabled {
            return;
        }
        let Ok(message) = PeerMessage::decode(payload.clone()) else { return };
        let Some(kind) = &message.kind else { return };
        add_sample(&mut self.messages, variant_name(kind), payload.clone());
    }

    /// Adds a configuration and membership, as stored in snapshots.
    pub(crate) fn add_conf(&mut self, conf: &Bytes) {
        if !self.is_enabled {
            return;
        }
        let Ok(StoredConf { conf: now, record }) = StoredConf::decode(conf) else { return };
        let kind = match record {
            None => "Settings",
            Some(_) if now.is_joint() => "Joint",
            Some(record) if record.change.is_some() => "Changing",
            Some(_) => "Settled",
        };
        add_sample(&mut self.confs, kind.into(), conf.clone());
    }

    /// Writes `commands/KIND-N`, `messages/KIND-N` and `confs/KIND-N` below `folder`, and one
    /// generated command of each kind as `commands/KIND-made`.
    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        let passed =
            [("commands", &self.commands), ("messages", &self.messages), ("confs", &self.confs)];
        for (name, kinds) in passed {
            let folder = folder.join(name);
            fs::create_dir_all(&folder)?;
            for (kind, samples) in kinds {
                for (number, bytes) in samples.iter().enumerate() {
                    fs::write(folder.join(format!("{kind}-{number}")), bytes)?;
                }
            }
        }
        for made in generated::one_command_per_kind() {
            if let Some(kind) = Command::decode(made.clone())?.kind {
                fs::write(
                    folder.join("commands").join(format!("{}-made", variant_name(&kind))),
                    made,
                )?;
            }
        }
        Ok(())
    }
}

fn add_sample(kinds: &mut BTreeMap<String, BTreeSet<Bytes>>, kind: String, bytes: Bytes) {
    let samples = kinds.entry(kind).or_default();
    if samples.len() < SAMPLES_PER_KIND && bytes.len() <= MAX_SAMPLE_BYTES {
        samples.insert(bytes);
    }
}

/// The name of an enum variant, taken from its `Debug` output.
pub(super) fn variant_name<K: std::fmt::Debug>(kind: &K) -> String {
    let text = format!("{kind:?}");
    text.chars().take_while(|letter| letter.is_alphanumeric()).collect()
}
