//! Saves the replicated state as the records of a snapshot, and loads it.

use std::collections::BTreeMap;

use bytes::Bytes;
use muster_hooks::mutant;
use prost::Message as _;

use super::{AppliedResponse, ClientSession, ReplicatedState};
use crate::state_machine::{LoadError, StateMachine};
use crate::types::Timestamp;

/// Maximum size of a session record; larger sessions are split.
const MAX_RECORD_BYTES: usize = 512 << 10;

impl<M: StateMachine> ReplicatedState<M> {
    /// A consistent view of the whole state, to be saved while later entries are applied.
    pub fn snapshot(&self) -> StateSnapshot<M> {
        StateSnapshot {
            index: self.index,
            term: self.term,
            time: self.time,
            session_records: self.session_records(),
            view: self.machine.view(),
        }
    }

    fn session_records(&self) -> Vec<Bytes> {
        let mut records = Vec::new();
        for (&origin, session) in &self.sessions {
            if mutant!(ForgetTable) {
                continue;
            }
            session.append_records(origin, &mut records);
        }

        let header = HeaderRecord {
            index: self.index,
            term: self.term,
            time: self.time.0,
            sessions: records.len() as u64,
        };
        records.insert(0, header.encode_to_vec().into());
        records
    }

    pub fn load(records: &mut dyn Iterator<Item = Bytes>) -> Result<Self, LoadError> {
        let header =
            records.next().ok_or_else(|| LoadError::Damaged("it has no records".into()))?;
        let header = HeaderRecord::decode(header).map_err(|error| invalid_sessions(&error))?;

        let mut sessions = BTreeMap::<u64, ClientSession>::new();
        for _ in 0..header.sessions {
            let record = records
                .next()
                .ok_or_else(|| LoadError::Damaged("a session record is missing".into()))?;
            let record = SessionRecord::decode(record).map_err(|error| invalid_sessions(&error))?;
            sessions.entry(record.origin).or_default().load_record(record);
        }

        Ok(Self {
            machine: M::load(records)?,
            sessions,
            index: header.index,
            term: header.term,
            time: Timestamp(header.time),
            removals: BTreeMap::new(),
        })
    }
}

fn invalid_sessions(error: &prost::DecodeError) -> LoadError {
    LoadError::Damaged(format!("cannot decode the client sessions: {error}"))
}

pub struct StateSnapshot<M: StateMachine> {
    pub index: u64,
    pub term: u64,
    pub time: Timestamp,
    session_records: Vec<Bytes>,
    view: M::View,
}

impl<M: StateMachine> StateSnapshot<M> {
    /// The initial state of a group. It contains no client sessions, as no process of a previous
    /// group can repeat its requests.
    pub fn initial(index: u64, term: u64, time: Timestamp, view: M::View) -> Self {
        let header = HeaderRecord { index, term, time: time.0, sessions: 0 };
        Self { index, term, time, session_records: vec![header.encode_to_vec().into()], view }
    }

    /// The whole state as records of at most 1 MiB.
    pub fn records(&self) -> impl Iterator<Item = Bytes> + Send + '_ {
        self.session_records.iter().cloned().chain(M::save(&self.view))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct HeaderRecord {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    time: u64,
    /// Number of session records that follow.
    #[prost(uint64, tag = "4")]
    sessions: u64,
}

/// A session or a part of one. Parts of one session follow each other.
#[derive(Clone, PartialEq, prost::Message)]
struct SessionRecord {
    #[prost(uint64, tag = "1")]
    origin: u64,
    #[prost(uint64, tag = "2")]
    incarnation: u64,
    #[prost(uint64, tag = "3")]
    lowest: u64,
    #[prost(message, repeated, tag = "4")]
    responses: Vec<ResponseRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ResponseRecord {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    /// `false`: the request was applied, but its response was too large to store.
    #[prost(bool, tag = "2")]
    is_stored: bool,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(uint64, tag = "4")]
    term: u64,
    #[prost(uint64, tag = "5")]
    time: u64,
    #[prost(bytes = "bytes", tag = "6")]
    reply: Bytes,
}

impl ClientSession {
    /// Encodes the session as one record, or as several if it is large.
    fn append_records(&self, origin: u64, records: &mut Vec<Bytes>) {
        let mut record = self.empty_record(origin);
        let mut bytes = 0;
        for (&sequence, applied) in &self.responses {
            if bytes > MAX_RECORD_BYTES {
                records.push(record.encode_to_vec().into());
                record = self.empty_record(origin);
                bytes = 0;
            }
            bytes += 48 + applied.as_ref().map_or(0, |applied| applied.response.len());
            record.responses.push(ResponseRecord::new(sequence, applied.as_ref()));
        }
        records.push(record.encode_to_vec().into());
    }

    fn load_record(&mut self, record: SessionRecord) {
        self.incarnation = record.incarnation;
        self.lowest_pending = record.lowest;
        for response in record.responses {
            let (sequence, applied) = response.read();
            self.bytes += applied.as_ref().map_or(0, |applied| applied.response.len());
            self.responses.insert(sequence, applied);
        }
    }

    fn empty_record(&self, origin: u64) -> SessionRecord {
        SessionRecord {
            origin,
            incarnation: self.incarnation,
            lowest: self.lowest_pending,
            responses: Vec::new(),
        }
    }
}

impl ResponseRecord {
    fn new(sequence: u64, applied: Option<&AppliedResponse>) -> Self {
        let mut record = Self { sequence, is_stored: applied.is_some(), ..Self::default() };
        if let Some(applied) = applied {
            record.index = applied.index;
            record.term = applied.term;
            record.time = applied.time.0;
            record.reply = applied.response.clone();
        }
        record
    }

    fn read(self) -> (u64, Option<AppliedResponse>) {
        let time = Timestamp(self.time);
        let response =
            AppliedResponse { index: self.index, term: self.term, time, response: self.reply };
        (self.sequence, self.is_stored.then_some(response))
    }
}
