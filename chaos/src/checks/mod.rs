//! The invariants, and the models that they compare the tested code with. README.md lists all ids.
//!
//! A failure names the violated invariant by its ID:
//!
//! - ELE-1: a term has at most one leader.
//! - ELE-2: a leader's log contains all entries committed in earlier terms.
//! - VOT-1: a replica votes once per term, also after a restart, and sends messages only under its own id.
//! - VOT-2: a vote is on the disk before it is sent.
//! - VOT-3: an entry is on the disk before it is acknowledged.
//! - LOG-1: entries with the same index and term are equal in all logs, and so is the term of the previous
//!   entry.
//! - STM-1: all replicas apply the same entry at the same index, without gaps.
//! - DUR-1: applied entries are on the disks of a quorum of the configuration under which they were
//!   committed.
//! - DUR-2: after any power failure the log can be opened, and contains all synced data and at most a
//!   prefix of the other writes.
//! - MON-1: term, commit index and incarnation of a replica never decrease, nor the applied index of a
//!   process.
//! - MON-2: log time never decreases.
//! - MON-3: after a crash, a log still reaches the index that its replica has reported as stored, so it
//!   never passes for an old disk.
//! - CLK-1: a single clock that is wrong by years does not change log time.
//! - BOU-1: queues, membership and messages of a replica stay within their limits.
//! - SAM-1: an entry has the same response on all replicas.
//! - SAM-2: replicas that applied the same entries have byte-identical states.
//! - SAM-3: a loaded snapshot equals the state that it was taken of.
//! - LIN-1: an operation sees all entries in earlier responses; a write is applied after them.
//! - LIN-2: each response equals that of replaying the log up to its index.
//! - EXO-1: an acknowledged write is in the log and applied once.
//! - EXO-2: a write reported as not done is never applied.
//! - EXO-3: the response to a pending request is stored when its entry is applied.
//! - REF-1: responses equal those of a small independent model.
//! - STA-1: the invariants of the state hold (`muster::state::invariants`).
//! - AUT-1: revoked and expired tokens authorize nothing.
//! - AUT-2: nothing is authorized without a role binding.
//! - AUT-3: no caller with a valid token and a sufficient role is rejected.
//! - AUT-4: root keeps the role `clusterAdmin`.
//! - AUT-5: a restored token does not replace an existing one, and has not expired.
//! - AUT-6: auth is fully active or inactive; valid tokens and the number of revoked ones match the
//!   responses.
//! - AUT-7: the number of kept or deleted records of tokens revoked by owner does not exceed the number of
//!   such revoked tokens.
//! - AUT-8: a revoked token cannot be restored before its expiry; only revoked tokens are rejected as such.
//! - ACT-1: after every entry, the activation of an enterprise server is in one of its defined steps.
//! - BEA-1: a heartbeat that is not known to be committed is neither acknowledged nor rejected as invalid.
//! - BEA-2: no replica rejects a heartbeat as invalid from its own state.
//! - FUL-1: commands that permanently grow the state are rejected by a leader with a low disk.
//! - WAT-1: a process exits if a write hangs for longer than the limit.
//! - OPS-1: a snapshot requested by an operator restores the same state.
//! - COR-1: the core never stops with an error.
//! - PANIC: nothing panics.
//! - LIV-1: after the faults, each replica of the quorum serves a new write and a new read within a time
//!   limit.
//! - LIV-2: after the faults, the term is stable.
//! - LIV-3: the replicas of the quorum reach the same index and state.
//! - LIV-4: membership changes are completed.
//! - LIV-5: a silent connection is replaced within 10 seconds after new ones work.
//! - MEM-1: a leader was elected by a quorum of its own configuration, without removed replicas.
//! - MEM-2: consecutive configurations differ by one step, so that their quorums overlap.
//! - MEM-3: all replicas have the same membership at the same entry.
//! - MEM-4: a removed member keeps a tombstone and never returns.
//! - MEM-5: a new voter has caught up.
//! - PLA-1: automatic transfers to a preferred region respect the interval.
//! - PLA-2: automatic transfers do not happen right after an election.
//! - PLA-3: a replica with the role observer never votes.
//! - PLA-4: after the faults, the most preferred region leads, if it has a working voter.
//! - SIC-1: after the faults, leadership settles at a voter with the least problems; half of the seeds from
//!   100,000 on inject them.
//! - END-1: a simulation ends after at most ten million events.
//! - DET-1: a seed always causes the same events.

pub(crate) mod agreement;
mod authorization;
pub(crate) mod bounds;
pub(crate) mod durability;
pub(crate) mod election;
pub(crate) mod enterprise_activation;
pub(crate) mod growth;
pub(crate) mod heartbeats;
mod identity_model;
mod liveness;
pub(crate) mod log_model;
pub(crate) mod membership;
pub(crate) mod monotonicity;
pub(crate) mod oracle;
pub(crate) mod peer_messages;
pub(crate) mod placement;
mod reference_model;
pub(crate) mod sick_replicas;
pub(crate) mod state_equality;
pub(crate) mod visible_state;
pub(crate) mod votes;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{id}: {message}")]
pub(crate) struct Violation {
    /// The ID of the invariant, as in the list above.
    pub(crate) id: &'static str,
    pub(crate) message: String,
}

/// Returns a violation of invariant `id` unless `holds`.
pub(crate) fn require(
    holds: bool,
    id: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { id, message: what() }) }
}
