//! The write-ahead log of one replica: entries, term, vote, commit index and configuration. An
//! acknowledged write is on disk. Recovery distinguishes a write torn by a crash from damage.

use std::io;

use bytes::Bytes;

mod block;
mod disk;
mod entry_table;
mod fields;
mod file_log;
mod record;
mod recovery;
#[cfg(test)]
mod sim_disk;
#[cfg(test)]
mod tests;
mod watermark;

pub use disk::LogDisk;
pub use file_log::FileLog;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// The candidate that this replica voted for; 0 for none.
    pub vote: u64,
    /// The commit index when it was last stored; may be lower than the actual one.
    pub commit: u64,
}

/// Index and term of an entry; both are 0 before the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub index: u64,
    pub term: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogEntry {
    /// The index, from 1, without gaps.
    pub index: u64,
    pub term: u64,
    /// 0: a command; 1 and 2: a configuration change.
    pub kind: u8,
    pub data: Bytes,
    /// Context from the proposer, opaque to the log.
    pub context: Bytes,
}

impl LogEntry {
    pub fn id(&self) -> EntryId {
        EntryId { index: self.index, term: self.term }
    }
}

/// One update of the log, applied in the order `reset`, `entries`, `hard_state`, `conf`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBatch {
    /// Deletes all entries, because an installed snapshot contains them up to this position.
    pub reset: Option<EntryId>,
    /// Consecutive entries. They replace all entries from the index of the first one.
    pub entries: Vec<LogEntry>,
    pub hard_state: Option<HardState>,
    /// Replaces the configuration of the group, opaque to the log.
    pub conf: Option<Bytes>,
    /// Whether the batch must be durable when `write` returns.
    pub sync: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedLog {
    /// Position of the last entry that was compacted; 0/0 in a new log.
    pub compacted: EntryId,
    /// The entries after that position, without gaps.
    pub entries: Vec<LogEntry>,
    /// All zero in a new log.
    pub hard_state: HardState,
    pub conf: Option<Bytes>,
}

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// An I/O error. Never retried: after a failed fsync the content of the disk is unknown.
    #[error("the log cannot {doing}: {source}")]
    Io {
        /// The operation: `be opened`, `be written`.
        doing: &'static str,
        source: io::Error,
    },
    /// The content is corrupt. It is never repaired by truncation: the replica may have
    /// acknowledged the lost entries, so it must be replaced under a new ID.
    #[error(
        "the log is damaged: {what}; keep the directory for inspection and replace this replica \
         under a new id"
    )]
    Corrupt {
        /// The damage.
        what: String,
    },
    /// The operation would leave a gap in the log; nothing was written.
    #[error("invalid log operation: {what}")]
    InvalidOperation {
        /// The operation.
        what: String,
    },
    /// An earlier write failed; the log must be opened again.
    #[error("the log accepts no operations after a failed write; open it again")]
    Stopped,
}

/// Storage of the log, used by one thread.
pub trait LogStore: Send {
    fn load(&mut self) -> Result<LoadedLog, LogError>;

    /// Writes the batches in order as one atomic commit. It is durable on return if a batch has
    /// `sync`, else with the next commit that is. After an error all operations fail.
    fn write(&mut self, batches: &[LogBatch]) -> Result<(), LogError>;

    /// Deletes the entries up to and including `through`. Does nothing if they were deleted before;
    /// fails if `through` is after the last entry.
    fn compact(&mut self, through: EntryId) -> Result<(), LogError>;

    /// Bytes of the stored entries, for the snapshot policy.
    fn size_bytes(&self) -> u64;
}
