//! The errors of a group, grouped by what the caller may conclude from them.

use std::time::Duration;

use super::EXIT_REMOVED;
use crate::client_sessions::EntryError;
use crate::core::CoreError;
use crate::folder::FolderError;
use crate::log::LogError;
use crate::snapshot::SnapshotError;
use crate::state_machine::LoadError;
use crate::types::ReplicaId;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the data directory has no identity; bootstrap or join a group first")]
    NoIdentity,
    #[error(
        "this replica was removed from its group; its data is kept, and its ID is not reused. To \
         use this machine again, join with an empty data directory"
    )]
    Removed,
    #[error("replica {0} is not among the members of its group")]
    NotAMember(ReplicaId),
    #[error(
        "the data directory does not contain the addresses of the members {0} yet: start again \
         with the --initial-cluster of the first start"
    )]
    NoAddresses(String),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Core(#[from] CoreError),
    #[error(transparent)]
    Entry(#[from] EntryError),
    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
    #[error("cannot read the free disk space: {0}")]
    DiskSpace(#[source] std::io::Error),
    #[error("a write to the disk has not completed for {0:?}")]
    DiskHangs(Duration),
    #[error("opening the data failed: {0}")]
    Panicked(String),
}

impl StartError {
    /// The exit code of the process: 70 I/O or internal error, 71 damaged data, 78 invalid
    /// settings, and [`EXIT_REMOVED`].
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Removed | Self::Core(CoreError::Removed(_)) => EXIT_REMOVED,
            Self::NoIdentity
            | Self::NotAMember(_)
            | Self::NoAddresses(_)
            | Self::Core(CoreError::VoterMismatch { .. } | CoreError::UnsupportedFormats { .. }) => {
                78
            }
            Self::Log(LogError::Corrupt { .. })
            | Self::Snapshot(SnapshotError::Corrupt { .. } | SnapshotError::Missing { .. })
            | Self::Load(_)
            | Self::Entry(_)
            | Self::Core(
                CoreError::Corrupt(_)
                | CoreError::LostLog { .. }
                | CoreError::AheadOfGroup { .. }
                | CoreError::InvalidStoredConf(_)
                | CoreError::UnknownEntry { .. },
            ) => 71,
            Self::Folder(_)
            | Self::Log(_)
            | Self::Snapshot(_)
            | Self::Core(_)
            | Self::Thread(_)
            | Self::DiskSpace(_)
            | Self::DiskHangs(_)
            | Self::Panicked(_) => 70,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not applied and never will be.
    #[error("not done: {0}")]
    NotDone(NotDone),
    /// The outcome is unknown: the command may be applied now or later, at most once.
    #[error("the request may or may not have been applied: {0}")]
    MayBeDone(MayBeDone),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotDone {
    #[error("the replica is suspended")]
    Suspended,
    /// There is no known leader; a majority of replicas may be unavailable.
    #[error("no leader")]
    NoLeader,
    #[error("too many pending commands")]
    Overloaded,
    #[error("this replica is shutting down")]
    Stopping,
    #[error("the command is too large")]
    TooLarge,
    /// The disk of this replica or of the leader is nearly full.
    #[error("the disk is nearly full")]
    DiskFull,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MayBeDone {
    #[error("timed out")]
    Timeout,
    #[error("the replica stopped")]
    Stopped,
    /// The response was deleted because the command was applied long ago, or the command was too
    /// late to be applied.
    #[error("the response has expired from the cache of recent results")]
    ResponseExpired,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("the replica is suspended")]
    Suspended,
    #[error("no leader")]
    NoLeader,
    #[error("timed out")]
    Timeout,
    #[error("too many pending reads")]
    Overloaded,
    #[error("this replica is shutting down")]
    Stopping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("replica {0} is not in the group")]
    Unknown(ReplicaId),
    #[error("an observer cannot be the leader; promote it first")]
    Observer,
    #[error("there is no other voter")]
    SingleVoter,
    #[error("no other replica became the leader in time")]
    Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaveError {
    #[error("there is no data to save yet")]
    NoData,
    #[error("this replica is shutting down")]
    Stopping,
    #[error("the disk is full")]
    DiskFull,
    #[error("the snapshot cannot be written: see the log of the replica")]
    NotWritten,
    #[error("too many pending snapshot requests")]
    Overloaded,
}
