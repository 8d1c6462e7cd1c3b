//! Client sessions: each request is applied exactly once, even if it is proposed again after a lost
//! response or a change of leader.
//!
//! Every process numbers its requests. The replicated sessions store the responses that a process
//! may request again. Each request contains the lowest pending sequence number of its process;
//! responses below it are deleted, and requests below it are rejected, identically on every
//! replica.

mod envelope;
mod state_snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
pub(crate) use envelope::{
    CONF_CHANGE, MEMBERSHIP_REQUEST, encode_membership_context, is_membership_context,
};
pub use envelope::{Envelope, context_timestamp, encode_context, next_log_time};
use muster_hooks::mutant;
pub use state_snapshot::StateSnapshot;

use crate::log::LogEntry;
use crate::members::{MembershipCommand, MembershipRequest};
use crate::state_machine::{CommittedCommand, StateMachine};
use crate::types::{ReplicaId, RequestId, Timestamp};

const MAX_RESPONSES: usize = 16_384;
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// A larger response is not stored; a retry only learns that the result is unknown.
const MAX_STORED_RESPONSE_BYTES: usize = 256 << 10;
/// The incarnation of removed replicas: no process ever reaches it.
const CLOSED_INCARNATION: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedResponse {
    pub index: u64,
    pub term: u64,
    pub time: Timestamp,
    pub response: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestOutcome {
    pub request: RequestId,
    /// The new or stored response; `None` if it is no longer stored: the request may have been
    /// applied.
    pub response: Option<AppliedResponse>,
}

/// Why an entry cannot be applied. The error is the same on every replica, and the replica must
/// stop.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("cannot decode entry {index}: {source}")]
    Invalid {
        /// Index of the entry.
        index: u64,
        source: prost::DecodeError,
    },
    #[error("entry {index} is unknown to this release; upgrade this replica")]
    Unknown {
        /// Index of the entry.
        index: u64,
    },
    #[error("cannot apply entry {index} after entry {after}: entries are missing")]
    Gap {
        index: u64,
        /// The last applied index.
        after: u64,
    },
}

#[derive(Clone, Debug, Default)]
struct ClientSession {
    incarnation: u64,
    lowest_pending: u64,
    responses: BTreeMap<u64, Option<AppliedResponse>>,
    bytes: usize,
}

impl ClientSession {
    fn store_response(&mut self, sequence: u64, applied: AppliedResponse) {
        let length = applied.response.len();
        let stored = (length <= MAX_STORED_RESPONSE_BYTES).then_some(applied);
        self.bytes += stored.as_ref().map_or(0, |_| length);
        self.responses.insert(sequence, stored);
        while self.responses.len() > MAX_RESPONSES || self.bytes > MAX_RESPONSE_BYTES {
            let Some((&oldest, _)) = self.responses.first_key_value() else { break };
            self.delete_below(oldest + 1);
        }
    }

    fn delete_below(&mut self, lowest: u64) {
        self.lowest_pending = self.lowest_pending.max(lowest);
        while let Some(first) = self.responses.first_entry() {
            if *first.key() >= self.lowest_pending {
                break;
            }
            self.bytes -= first.remove().map_or(0, |applied| applied.response.len());
        }
    }
}

/// The state machine with the client sessions.
#[derive(Debug)]
pub struct ReplicatedState<M> {
    machine: M,
    sessions: BTreeMap<u64, ClientSession>,
    index: u64,
    term: u64,
    time: Timestamp,
    /// Replicas to remove, by the index of the entry that removes them.
    removals: BTreeMap<u64, Vec<ReplicaId>>,
}

impl<M: StateMachine> ReplicatedState<M> {
    pub fn empty() -> Self {
        Self {
            machine: M::empty(),
            sessions: BTreeMap::new(),
            index: 0,
            term: 0,
            time: Timestamp(0),
            removals: BTreeMap::new(),
        }
    }

    /// Closes the sessions of replicas at the entry `at`, which removes them. Later requests of
    /// them are not applied.
    pub fn close_sessions(&mut self, at: u64, replicas: Vec<ReplicaId>) {
        if at > self.index {
            self.removals.insert(at, replicas);
        }
    }

    pub fn index(&self) -> u64 {
        self.index
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn time(&self) -> Timestamp {
        self.time
    }

    pub fn machine(&self) -> &M {
        &self.machine
    }

    pub fn into_machine(self) -> M {
        self.machine
    }

    /// Applies the next entry. Returns `None` for Raft's own entries, membership requests and
    /// configuration changes.
    pub fn apply(&mut self, entry: &LogEntry) -> Result<Option<RequestOutcome>, EntryError> {
        if ![0, CONF_CHANGE, MEMBERSHIP_REQUEST].contains(&entry.kind) {
            return Err(EntryError::Unknown { index: entry.index });
        }
        if entry.index != self.index + 1 {
            return Err(EntryError::Gap { index: entry.index, after: self.index });
        }

        self.index = entry.index;
        self.term = entry.term;
        self.close_sessions_removed_at(entry.index);
        if entry.data.is_empty() && entry.context.is_empty() {
            return Ok(None);
        }

        self.time = next_log_time(self.time, &entry.context);
        if entry.kind == MEMBERSHIP_REQUEST {
            self.upgrade_format(entry)?;
        }
        if entry.kind != 0 || entry.data.is_empty() {
            return Ok(None);
        }

        let envelope = Envelope::read(entry.data.clone())
            .map_err(|source| EntryError::Invalid { index: entry.index, source })?;
        let request = envelope.request();
        Ok(Some(RequestOutcome { request, response: self.apply_once(entry, &envelope) }))
    }

    fn close_sessions_removed_at(&mut self, index: u64) {
        for replica in self.removals.remove(&index).into_iter().flatten() {
            let session =
                ClientSession { incarnation: CLOSED_INCARNATION, ..ClientSession::default() };
            self.sessions.insert(replica.0, session);
        }
    }

    fn upgrade_format(&mut self, entry: &LogEntry) -> Result<(), EntryError> {
        let unreadable = |source| EntryError::Invalid { index: entry.index, source };
        let envelope = Envelope::read(entry.data.clone()).map_err(unreadable)?;
        let Some(MembershipCommand::RaiseFormats { formats }) =
            MembershipRequest::decode(&envelope.membership_request).map(|it| it.command)
        else {
            return Ok(());
        };
        if formats.state > M::FORMAT {
            return Err(EntryError::Unknown { index: entry.index });
        }
        self.machine.set_format(formats.state);
        Ok(())
    }

    /// Applies the command, or returns its stored response if it was applied before. Returns `None`
    /// if the response is not stored, or if the process that proposed the command was replaced.
    fn apply_once(&mut self, entry: &LogEntry, envelope: &Envelope) -> Option<AppliedResponse> {
        let session = self.sessions.entry(envelope.origin).or_default();
        if envelope.incarnation < session.incarnation {
            return None;
        }
        if envelope.incarnation > session.incarnation {
            let previous = std::mem::take(session);
            if mutant!(RememberDeadProcess) {
                *session = previous;
            }
            session.incarnation = envelope.incarnation;
        }

        let oldest = if mutant!(ForgetEarly) { u64::MAX } else { envelope.lowest_pending };
        session.delete_below(oldest.min(envelope.sequence));
        if envelope.sequence < session.lowest_pending {
            return None;
        }
        if let Some(stored) = session.responses.get(&envelope.sequence)
            && !mutant!(ApplyTwice)
        {
            return stored.clone();
        }

        let time = self.time;
        let committed = CommittedCommand { index: entry.index, time, command: &envelope.command };
        let reply = self.machine.apply(committed);
        let response =
            AppliedResponse { index: entry.index, term: entry.term, time, response: reply };
        session.store_response(envelope.sequence, response.clone());
        Some(response)
    }

    /// The highest incarnation with which a replica has sent a command; 0 if it has sent none.
    pub fn incarnation_of(&self, replica: ReplicaId) -> u64 {
        self.sessions.get(&replica.0).map_or(0, |session| session.incarnation)
    }
}
