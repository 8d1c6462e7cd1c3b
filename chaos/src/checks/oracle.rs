//! Checks the responses to clients against the committed log, while the simulation runs. Each
//! response contains its log index. A history is linearizable if the order of these indexes
//! respects real time, and if replaying the log in this order returns the same responses.
//!
//! LIN-1: the order respects real time. LIN-2: responses equal those of the replay. EXO-1: an
//! acknowledged write is in the log and applied once. EXO-2: a write reported as not done is never
//! applied.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use muster_cluster::client_sessions::{Envelope, next_log_time};
use muster_cluster::log::LogEntry;
use muster_cluster::members::{MembershipCommand, MembershipRequest};
use muster_cluster::state_machine::{CommittedCommand, StateMachine};
use muster_cluster::types::{ReplicaId, RequestId, Timestamp};
use muster_log::{Command, Reply};
use muster_replica::Machine;
use muster_state::invariants::first_broken;
use prost::Message as _;

use crate::checks::authorization::AuthModel;
use crate::checks::enterprise_activation::{self, ACTIVATION_STATES};
use crate::checks::reference_model::ReferenceModel;
use crate::checks::visible_state::visible_state_hash;
use crate::checks::{Violation, require};

/// Interval at which the invariants of the state are checked, entries.
const STATE_CHECK_INTERVAL: u64 = 16;

/// A second, independent replay of the log.
pub(crate) struct Oracle {
    state: Machine,
    pub(crate) reference_model: ReferenceModel,
    pub(crate) auth_model: AuthModel,
    /// How often each activation step was reached; only with clients that run the enterprise cycle.
    pub(crate) activation_counts: Option<[u64; ACTIVATION_STATES]>,
    /// Hash of the visible state after each entry: copies of the state would take too much memory.
    visible_hashes: Vec<u64>,
    /// Clients know a request by the incarnation with which its process has started.
    applied: BTreeMap<RequestId, AppliedRequest>,
    /// That first incarnation, by the replica and each later one.
    first_incarnations: BTreeMap<(ReplicaId, u64), u64>,
    /// By replica: its newest incarnation, and the oldest request that it may retry.
    oldest_retries: BTreeMap<u64, (u64, u64)>,
    time: Timestamp,
    not_done: BTreeSet<RequestId>,
    /// Removed replicas, with the index of the removal.
    removed_replicas: BTreeMap<u64, u64>,
    highest_seen_index: u64,
    pub(crate) writes: u64,
    pub(crate) reads: u64,
}

struct AppliedRequest {
    index: u64,
    reply: Bytes,
}

/// The format of the state from this entry on, if the entry raises it. Responses depend on it.
fn raised_format(entry: &LogEntry) -> Option<u32> {
    let envelope = Envelope::read(entry.data.clone()).ok()?;
    let request = MembershipRequest::decode(&envelope.membership_request)?;
    let MembershipCommand::RaiseFormats { formats } = request.command else { return None };
    Some(formats.state)
}

impl Oracle {
    pub(crate) fn new() -> Self {
        let state = Machine::empty();
        Self {
            visible_hashes: vec![visible_state_hash(&state.view())],
            state,
            reference_model: ReferenceModel::default(),
            auth_model: AuthModel::default(),
            activation_counts: None,
            applied: BTreeMap::new(),
            first_incarnations: BTreeMap::new(),
            oldest_retries: BTreeMap::new(),
            time: Timestamp(0),
            not_done: BTreeSet::new(),
            removed_replicas: BTreeMap::new(),
            highest_seen_index: 0,
            writes: 0,
            reads: 0,
        }
    }

    /// The highest index in any response. Later operations must see at least this entry.
    pub(crate) fn highest_seen_index(&self) -> u64 {
        self.highest_seen_index
    }

    /// The entry at `at` removes these replicas. Their later requests are ignored.
    pub(crate) fn remove_replicas(&mut self, at: u64, replicas: &[ReplicaId]) {
        for replica in replicas {
            self.removed_replicas.entry(replica.0).or_insert(at);
        }
    }

    pub(crate) fn note_renewal(&mut self, replica: ReplicaId, first: u64, renewed: u64) {
        self.first_incarnations.insert((replica, renewed), first);
    }

    pub(crate) fn apply_entry(&mut self, entry: &LogEntry) -> Result<(), Violation> {
        let index = entry.index;
        if !entry.data.is_empty() || !entry.context.is_empty() {
            self.time = next_log_time(self.time, &entry.context);
        }
        // Of the membership entries, only this one changes the state.
        if let Some(format) = raised_format(entry) {
            self.state.set_format(format);
        }
        if entry.kind == 0 && !entry.data.is_empty() {
            let envelope = Envelope::read(entry.data.clone());
            let envelope = envelope.map_err(|error| Violation {
                id: "EXO-1",
                message: format!("entry {index} cannot be decoded: {error}"),
            })?;
            self.apply_request(index, &envelope)?;
        }
        self.visible_hashes.push(visible_state_hash(&self.state.view()));
        Ok(())
    }

    fn apply_request(&mut self, index: u64, envelope: &Envelope) -> Result<(), Violation> {
        let id = envelope.request();
        let oldest = self.oldest_retries.entry(id.replica.0).or_default();
        if id.incarnation > oldest.0 {
            *oldest = (id.incarnation, 0);
        }
        let removed = self.removed_replicas.get(&id.replica.0).is_some_and(|at| index > *at);
        let retired = removed || id.incarnation < oldest.0;
        if !retired {
            oldest.1 = oldest.1.max(envelope.lowest_pending.min(id.sequence));
        }
        let first = self.first_incarnations.get(&(id.replica, id.incarnation));
        let id = RequestId { incarnation: first.copied().unwrap_or(id.incarnation), ..id };
        if retired || id.sequence < oldest.1 || self.applied.contains_key(&id) {
            return Ok(());
        }

        require(!self.not_done.contains(&id), "EXO-2", || {
            format!("{id:?} was reported as not done, but is entry {index}")
        })?;
        let committed = CommittedCommand { index, time: self.time, command: &envelope.command };
        let reply = self.state.apply(committed);
        self.check_models(&envelope.command, &reply)?;

        if let Some(rungs) = &mut self.activation_counts {
            let rung = enterprise_activation::activation_state(&self.state.view())?;
            if let Some(times) = rungs.get_mut(rung) {
                *times += 1;
            }
        }
        if index.is_multiple_of(STATE_CHECK_INTERVAL) {
            self.auth_model.check_state(&self.state.view())?;
            let broken = first_broken(&self.state.view());
            require(broken.is_none(), "STA-1", || format!("{broken:?} at entry {index}"))?;
        }

        self.applied.insert(id, AppliedRequest { index, reply });
        Ok(())
    }

    fn check_models(&mut self, command: &Bytes, reply: &Bytes) -> Result<(), Violation> {
        let decoded = Command::decode(command.clone()).ok().zip(Reply::decode(reply.clone()).ok());
        let Some((command, answer)) = decoded else { return Ok(()) };
        if self.auth_model.check(&command, self.time.0, &answer)? {
            self.reference_model.check(command, self.time.0, reply)?;
        }
        Ok(())
    }

    pub(crate) fn check_write(
        &mut self,
        request: RequestId,
        asked_at_floor: u64,
        index: u64,
        reply: &Bytes,
    ) -> Result<(), Violation> {
        self.writes += 1;
        require(index > asked_at_floor, "LIN-1", || {
            format!("{request:?} is applied at {index}, but {asked_at_floor} was returned before")
        })?;
        let effect = self.applied.get(&request);
        require(effect.is_some_and(|effect| effect.index == index), "EXO-1", || {
            let found = effect.map(|effect| effect.index);
            format!("{request:?} was acknowledged at {index}, but it is at {found:?} in the log")
        })?;
        require(effect.is_some_and(|effect| effect.reply == *reply), "LIN-2", || {
            format!("the response to {request:?} differs from the replay at {index}")
        })?;
        self.highest_seen_index = self.highest_seen_index.max(index);
        Ok(())
    }

    /// A client received the state as of `index`, with the hash `seen`.
    pub(crate) fn check_read(
        &mut self,
        asked_at_floor: u64,
        index: u64,
        seen: u64,
    ) -> Result<(), Violation> {
        self.reads += 1;
        require(index >= asked_at_floor, "LIN-1", || {
            format!("a read returned entry {index}, but {asked_at_floor} was returned before")
        })?;
        let logged = usize::try_from(index).ok().and_then(|index| self.visible_hashes.get(index));
        require(logged == Some(&seen), "LIN-2", || {
            format!("the state in a read at {index} differs from the replay")
        })?;
        self.highest_seen_index = self.highest_seen_index.max(index);
        Ok(())
    }

    /// The index at which a request was applied, and its response.
    pub(crate) fn applied_request(&self, request: RequestId) -> Option<(u64, &Bytes)> {
        self.applied.get(&request).map(|effect| (effect.index, &effect.reply))
    }

    pub(crate) fn mark_not_done(&mut self, request: RequestId) -> Result<(), Violation> {
        require(!self.applied.contains_key(&request), "EXO-2", || {
            format!("{request:?} was reported as not done, but is in the log")
        })?;
        self.not_done.insert(request);
        Ok(())
    }
}
