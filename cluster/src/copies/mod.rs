//! Keeps copies and earlier versions of a data folder out of the group.
//!
//! Raft assumes that each replica has one process, and that its disk forgets nothing. A backup of a
//! volume breaks both: a second process would vote again in the same term, and an old disk lacks
//! entries that it has acknowledged. So a process must get past two checks:
//!
//! 1. Before it takes part in anything, it asks all addresses that it knows ([`StartCheck`]). If
//!    nobody answers, it starts, and keeps asking until somebody does.
//! 2. Each peer compares its hello with what it remembers of the replica ([`KnownReplicas`]). That
//!    stops a process which has got past the first check.
//!
//! With an empty or outdated disk, a process can only join under a new ID. [`Newcomers`] decides when.
//!
//! These rules have no IO, so that the simulator runs them, too. `net/start_check.rs` asks the
//! questions. Times are those of a monotonic clock, since any fixed moment.
//!
//! The rules, each with its reason:
//!
//! - Each process has a random ID. Before it participates in Raft, it queries all recorded and
//!   configured peer addresses, including its own, for another process of the same replica. Two
//!   copies can have the same incarnation, and may have their own addresses.
//! - If a running process of the same replica answers, the directory is marked as a copy. Without
//!   the mark, the copy would take over while its original restarts.
//! - Each replica tells its peers up to which index its log is committed and synced. They reject
//!   the replica if its log later ends before that index. A crash never loses synced entries, so a
//!   shorter log must come from an older copy of the disk.
//! - Without a leader, a replica lets a peer with more committed entries campaign first. Volume
//!   snapshots are taken at slightly different times, so the replicas with older data could
//!   otherwise elect one of themselves.
//! - A replica stops if it has a committed entry that the leader lacks. The replica would otherwise
//!   continue with another history, and may have the only current data.

mod known;
mod newcomers;
mod start_check;
#[cfg(test)]
mod tests;

pub use known::{Caller, KnownReplicas, PeerRecord, RejectionReason, SILENCE_MAX};
pub use newcomers::{Admission, ExistingMember, Newcomers, Responder};
pub use start_check::{Answer, StartCheck, StartDecision};

/// A random number for each start. Two copies of a folder can have the same incarnation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessId(pub u64);

/// How far the log of a replica reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogExtent {
    /// The index of the last entry.
    pub end: u64,
    /// Up to this index, the entries are both committed and on the disk. Neither a crash nor another
    /// leader takes them away, so only an old disk ends before it.
    pub stored: u64,
}

/// The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Phase {
    /// The process has not finished its start check.
    Starting = 0,
    Running = 1,
    /// It stays out, because its original has answered.
    Copy = 2,
    /// It stays out, because a peer remembers a longer log.
    OldData = 3,
}
