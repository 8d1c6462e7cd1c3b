//! The interface between consensus and the replicated application.

use bytes::Bytes;

use crate::types::Timestamp;

#[derive(Clone, Copy, Debug)]
pub struct CommittedCommand<'a> {
    /// Index in the log, from 1. Strictly increasing; Raft's own entries leave gaps.
    pub index: u64,
    /// Log time at which the leader appended the command.
    pub time: Timestamp,
    pub command: &'a [u8],
}

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot load the stored state: {0}")]
    Damaged(String),
    /// A later release has written the state.
    #[error("cannot load the stored state: {0}")]
    NewerFormat(String),
}

/// The replicated application. Every method is deterministic and pure: no clock, randomness or IO.
pub trait StateMachine: Sized + Send + 'static {
    /// A consistent view of the whole state; cloning it is O(1).
    type View: Clone + Send + Sync + 'static;

    /// The newest format that this release supports. Increase it in every release that changes the
    /// meaning of commands or snapshots; the group uses it once every voter supports it.
    const FORMAT: u32 = 1;

    /// The oldest format at which the application serves. A group below it is upgraded that far by a
    /// majority of its voters, because nobody could remove a dead one.
    const FLOOR: u32 = 1;

    fn empty() -> Self;

    /// Applies a command and returns the response. Never fails: an invalid command gets a rejection
    /// as its response. The same commands give the same responses and state on every replica.
    fn apply(&mut self, entry: CommittedCommand<'_>) -> Bytes;

    /// The format of the current state.
    fn format(&self) -> u32 {
        1
    }

    /// The group uses this format from here on. Called at the same log entry on every replica.
    fn set_format(&mut self, _format: u32) {}

    fn view(&self) -> Self::View;

    /// The whole of `view` as records of at most 1 MiB each, in an order that depends only on the
    /// content.
    fn save(view: &Self::View) -> Box<dyn Iterator<Item = Bytes> + Send + '_>;

    fn load(records: &mut dyn Iterator<Item = Bytes>) -> Result<Self, LoadError>;
}
