//! Validates peers' messages before raft-rs handles them: it panics on messages that no correct
//! peer sends. All its assumptions are checked here, so no received bytes can cause a panic.

use raft::eraftpb::{EntryType, Message, MessageType};
use raft::{Raft, StateRole};

use super::raft_storage::RaftStorage;
use super::{CoreError, raft_conf};
use crate::members::Conf;
use crate::types::ReplicaId;

/// Terms and indexes above this are invalid; below it, arithmetic cannot overflow.
const MAX_VALUE: u64 = 1 << 62;

#[derive(Debug)]
pub(super) enum FilterResult {
    Accept,
    /// Raft tolerates message loss.
    Drop,
    /// The message proves that this replica or a majority has lost acknowledged data.
    Stop(CoreError),
}

/// State of the core that raft-rs does not know.
#[derive(Clone, Copy, Debug)]
pub(super) struct FilterContext {
    pub(super) is_writing: bool,
    /// A snapshot is being installed, or this replica is the only voter.
    pub(super) cannot_campaign: bool,
    pub(super) is_overloaded: bool,
}

/// Checks one message of the authenticated peer `from`.
pub(super) fn filter(
    raft: &Raft<RaftStorage>,
    from: ReplicaId,
    message: &Message,
    facts: FilterContext,
) -> FilterResult {
    let is_valid = message.from == from.0
        && message.to == raft.id
        && [message.term, message.log_term, message.index, message.commit, message.commit_term]
            .into_iter()
            .chain([message.reject_hint, message.request_snapshot])
            .all(|value| value < MAX_VALUE);
    if !is_valid {
        return FilterResult::Drop;
    }
    // A sender of requests may be a new member that this replica does not know yet. Responses are
    // accepted only from peers that raft knows.
    if raft.prs().get(message.from).is_none() && is_response(message.get_msg_type()) {
        return FilterResult::Drop;
    }
    match message.get_msg_type() {
        MessageType::MsgAppend if facts.is_overloaded => FilterResult::Drop,
        MessageType::MsgAppend if !is_contiguous(message) => FilterResult::Drop,
        MessageType::MsgAppend => append(raft, message),
        MessageType::MsgHeartbeat => heartbeat(raft, message),
        MessageType::MsgSnapshot => accept_if(snapshot(message)),
        MessageType::MsgAppendResponse => accept_if(append_response(raft, message)),
        MessageType::MsgHeartbeatResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse => accept_if(message.term > 0),
        // Vote requests are sent only when everything is persisted, so no valid response arrives
        // earlier.
        MessageType::MsgRequestVoteResponse => accept_if(message.term > 0 && !facts.is_writing),
        MessageType::MsgTimeoutNow => accept_if(
            message.term == raft.term
                && message.from == raft.leader_id
                && !facts.cannot_campaign
                && !facts.is_writing,
        ),
        MessageType::MsgReadIndex => {
            accept_if(raft.state == StateRole::Leader && message.entries.len() == 1)
        }
        MessageType::MsgReadIndexResp => accept_if(message.term > 0 && message.entries.len() == 1),
        // Local messages of raft-rs, or requests that have a `PeerMessage` of their own.
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader => FilterResult::Drop,
    }
}

fn is_response(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgAppendResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgReadIndex
    )
}

fn accept_if(fine: bool) -> FilterResult {
    if fine { FilterResult::Accept } else { FilterResult::Drop }
}

/// Entries must be contiguous and follow the index and term in the message.
fn is_contiguous(message: &Message) -> bool {
    let rooted = if message.index == 0 { message.log_term == 0 } else { message.log_term > 0 };
    let mut term = message.log_term;
    let ordered = (message.index + 1..).zip(message.entries.iter()).all(|(index, entry)| {
        let fine = entry.index == index
            && entry.term >= term
            && entry.term > 0
            && entry.get_entry_type() != EntryType::EntryConfChange;
        term = entry.term;
        fine
    });
    message.term > 0 && rooted && ordered && term <= message.term
}

/// A leader has every committed entry. raft-rs relies on that without a check, so this replica would
/// continue with another history than its group.
fn append(raft: &Raft<RaftStorage>, message: &Message) -> FilterResult {
    if message.term < raft.term {
        return FilterResult::Accept;
    }

    let log = &raft.raft_log;
    let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
    let of_leader = [(message.index, message.log_term)].into_iter().chain(entries);
    for (index, term) in of_leader.take_while(|(index, _)| *index <= log.committed) {
        // The term of a compacted entry is 0.
        if log.term(index).is_ok_and(|own| own != 0 && own != term) {
            return FilterResult::Stop(CoreError::AheadOfGroup { index });
        }
    }
    FilterResult::Accept
}

/// A leader must not commit more than this replica acknowledged.
fn heartbeat(raft: &Raft<RaftStorage>, message: &Message) -> FilterResult {
    if message.term == 0 {
        return FilterResult::Drop;
    }
    let last = raft.raft_log.last_index();
    if message.term >= raft.term && message.commit > last {
        return FilterResult::Stop(CoreError::LostLog { acknowledged: message.commit, last });
    }
    FilterResult::Accept
}

/// raft-rs panics on a configuration without voters or with duplicate members.
fn snapshot(message: &Message) -> bool {
    let metadata = message.get_snapshot().get_metadata();
    let Conf { voters, learners, outgoing, learners_next } =
        raft_conf::from_raft(metadata.get_conf_state());
    message.term > 0
        && metadata.index > 0
        && metadata.index < MAX_VALUE
        && metadata.term > 0
        && metadata.term <= message.term
        && !voters.is_empty()
        && learners.iter().all(|id| !voters.contains(id) && !outgoing.contains(id))
        && learners_next.is_empty()
        && ![&voters, &learners, &outgoing].into_iter().any(|part| part.contains(&ReplicaId(0)))
        && !metadata.get_conf_state().auto_leave
}

/// A follower cannot acknowledge entries that this leader has not sent.
fn append_response(raft: &Raft<RaftStorage>, message: &Message) -> bool {
    let known = message.index <= raft.raft_log.last_index();
    message.term > 0
        && message.request_snapshot == 0
        && (raft.state != StateRole::Leader || message.term != raft.term || known)
}
