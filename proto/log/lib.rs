//! The replicated and stored messages, `muster.log.v1`: commands, replies and records of snapshots.

#![expect(clippy::pedantic, reason = "generated code")]

include!(concat!(env!("OUT_DIR"), "/names.rs"));

mod commands;
pub mod time;
mod time_fields;

pub use self::commands::CommandReply;

include!(concat!(env!("OUT_DIR"), "/muster.log.v1.rs"));

/// The compiled descriptors of these messages.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

muster_proto_support::masked! {
    License { expires, customer, max_clusters, grace_days } hides { activation_code, activation_code_sealed }
}
