//! Snapshots of the replicated state: stored, verified, and transferred in chunks.

use std::path::PathBuf;
use std::{fmt, io};

use bytes::Bytes;

mod files;
mod folder;
mod frames;
mod memory;
mod meta;
#[cfg(test)]
mod tests;

pub use files::{FileSnapshots, SnapshotInfo, inspect, read, read_bytes, read_once};
pub use folder::{DraftFile, SnapshotFolder};
pub use memory::MemorySnapshots;

use crate::types::{GroupId, Timestamp};

/// The maximum size of a chunk in bytes.
pub const MAX_CHUNK: usize = 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    pub group: GroupId,
    /// Index of the last included entry.
    pub index: u64,
    pub term: u64,
    /// The configuration of the group at that entry, opaque here.
    pub conf: Bytes,
    pub time: Timestamp,
    /// CRC32C of the lengths and bytes of all chunks in order; depends only on the content.
    pub digest: u32,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("the snapshot cannot {doing}: {source}")]
    Io {
        /// The operation: `be written`.
        doing: &'static str,
        source: io::Error,
    },
    /// The content is corrupt. An older snapshot cannot replace it, because the log is compacted.
    #[error("the snapshot {name} is damaged: {what}")]
    Corrupt {
        name: String,
        /// The damage.
        what: String,
    },
    /// The received data is invalid; the transfer must start again.
    #[error("received snapshot rejected: {what}")]
    Rejected {
        /// The reason.
        what: String,
    },
    /// A chunk exceeds [`MAX_CHUNK`].
    #[error("a chunk of {length} bytes exceeds the limit of {MAX_CHUNK}")]
    TooLarge {
        /// Size of the chunk in bytes.
        length: usize,
    },
    /// There is no snapshot of that index.
    #[error("there is no snapshot of index {index}")]
    Missing {
        /// The requested index.
        index: u64,
    },
}

/// Storage of snapshots. Keeps the latest two.
pub trait SnapshotStore: Send + Sync {
    /// Writes a snapshot durably and verifies it by reading it back. Ignores `meta.digest`; the
    /// returned metadata contains the computed digest.
    fn write(
        &self,
        meta: SnapshotMeta,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<SnapshotMeta, SnapshotError>;

    /// The latest snapshot, completely verified. Fails if it is damaged, even if there is an older
    /// one.
    fn latest(&self) -> Result<Option<SnapshotMeta>, SnapshotError>;

    /// Opens and verifies the snapshot of `index`.
    fn open(&self, index: u64) -> Result<SnapshotReader, SnapshotError>;

    /// Starts to receive the snapshot that a peer announced as `meta`.
    fn receive(&self, meta: SnapshotMeta) -> Result<SnapshotReceiver, SnapshotError>;

    /// The file of the snapshot of `index`; `None` for stores without files.
    fn path(&self, index: u64) -> Option<PathBuf>;
}

/// The chunks of a snapshot in order. The iterator ends after the whole snapshot is verified, or
/// after the first error.
pub struct SnapshotReader {
    meta: SnapshotMeta,
    chunks: Box<dyn Iterator<Item = Result<Bytes, SnapshotError>> + Send>,
}

impl SnapshotReader {
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<Bytes, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.chunks.next()
    }
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").field("meta", &self.meta).finish_non_exhaustive()
    }
}

/// Receives the chunks of a snapshot in order. If it is dropped before `finish`, the data is
/// deleted.
pub struct SnapshotReceiver {
    sink: Box<dyn ChunkSink>,
}

impl SnapshotReceiver {
    pub fn push(&mut self, chunk: &Bytes) -> Result<(), SnapshotError> {
        self.sink.push(chunk)
    }

    /// Compares the digest with the announced one and makes the snapshot durable.
    pub fn finish(self) -> Result<SnapshotMeta, SnapshotError> {
        self.sink.finish()
    }
}

impl fmt::Debug for SnapshotReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReceiver").finish_non_exhaustive()
    }
}

trait ChunkSink: Send {
    fn push(&mut self, chunk: &Bytes) -> Result<(), SnapshotError>;
    fn finish(self: Box<Self>) -> Result<SnapshotMeta, SnapshotError>;
}
