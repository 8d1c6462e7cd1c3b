//! Encoded commands of the log, also of newer releases.

use bolero::check;
use bytes::Bytes;
use muster_cluster::client_sessions::Envelope;
use muster_fuzz::{Mutation, samples};
use muster_log::Command;
use prost::Message as _;

use crate::kinds;

#[test]
fn commands() {
    let good = samples("commands");
    check!().with_iterations(20_000).with_type::<Mutation>().for_each(|damage| {
        if let Ok(command) = Command::decode(damage.apply(&good).as_slice()) {
            assert_eq!(Command::decode(command.encode_to_vec().as_slice()), Ok(command));
        }
    });
}

#[test]
fn samples_cover_all_kinds() {
    kinds::assert_samples_cover_all_kinds("commands", |command: Command| command.kind);
}

#[test]
fn envelopes() {
    let good = samples("commands");
    check!().with_iterations(10_000).with_type::<Mutation>().for_each(|damage| {
        let command = Bytes::from(Mutation::unchanged(damage.sample_index()).apply(&good));
        let envelope =
            Envelope { origin: 1, incarnation: 2, sequence: 3, command, ..Envelope::default() };
        let written = damage.apply(&[envelope.write().to_vec()]);
        if let Ok(envelope) = Envelope::read(written.into()) {
            drop(Command::decode(envelope.command));
        }
    });
}
