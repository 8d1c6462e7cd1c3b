use std::fmt;

pub use muster_system::Timestamp;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};

/// The replica of one data folder. Never reused after the disk was lost. No replica has the default, zero.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ReplicaId(pub u64);

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A Raft group. Replicas of different groups reject each other's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub u128);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A simultaneous reading of both clocks of a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The wall clock. It may be wrong and may jump in either direction.
    pub wall: Timestamp,
    /// The monotonic clock: microseconds since the process started.
    pub monotonic: u64,
}

/// A request of one replica's process, for exactly-once application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The replica that received the request from its client.
    pub replica: ReplicaId,
    /// Differs for each process of that replica, and grows: see `core/incarnation.rs`.
    pub incarnation: u64,
    /// Counts the requests of that process, from 1.
    pub sequence: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub id: ReplicaId,
    /// A name for operators, unique in the group.
    pub name: String,
    /// `host:port` of the peer listener; resolved again for every connection.
    pub address: String,
}

/// Whether `name` can be a replica's name: it must be a DNS name, as certificates contain it.
pub fn is_valid_replica_name(name: &str) -> bool {
    matches!(ServerName::try_from(name), Ok(ServerName::DnsName(_)))
}
