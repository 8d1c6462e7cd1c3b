//! Proposes commands to the group and returns their replies.

use bytes::Bytes;
use muster_cluster::group::{
    Applied, CommandProperties, Group, NotDone as NotDoneReason, ProposeError, ReadError,
};
use muster_cluster::types::Timestamp;
use muster_log::{Command, Reply, command, reply};
use muster_state::command::{grows_state, is_routine};
use prost::Message as _;
use tokio::time::Instant;

use super::call::{Call, CallError, NotDone};
use super::machine::Machine;

/// The only way into the log. Only actors use it.
#[derive(Clone, Copy)]
pub struct Proposer<'a> {
    group: &'a Group<Machine>,
}

/// The reply to a committed command.
#[derive(Clone, Debug)]
pub struct CommittedReply {
    /// Never a rejection.
    pub reply: reply::Kind,
    /// The log index of the command.
    pub index: u64,
    /// The log time of the command.
    pub time: Timestamp,
}

impl Proposer<'_> {
    pub fn new(group: &Group<Machine>) -> Proposer<'_> {
        Proposer { group }
    }

    /// Proposes `kind` and waits for the reply until the call's deadline.
    ///
    /// # Errors
    /// [`CallError`] distinguishes commands that were certainly not applied from those that may
    /// have been.
    pub async fn propose(
        self,
        call: Call,
        kind: command::Kind,
    ) -> Result<CommittedReply, CallError> {
        let properties = properties_of(&kind);
        let propose =
            async |command, deadline| self.group.propose(command, properties, deadline).await;
        Proposer::propose_with(call, kind, propose).await
    }

    /// Like [`Proposer::propose`], but only on the leader, and only if `after` is the last index of
    /// the log. So a change computed from the state at that index cannot overwrite a newer one.
    ///
    /// # Errors
    /// [`NotDone::NoLeader`] also if there are later entries.
    pub async fn propose_directly_after(
        self,
        call: Call,
        kind: command::Kind,
        after: u64,
    ) -> Result<CommittedReply, CallError> {
        let propose =
            async |command, deadline| self.group.propose_next(command, after, deadline).await;
        Proposer::propose_with(call, kind, propose).await
    }

    async fn propose_with(
        call: Call,
        kind: command::Kind,
        propose: impl AsyncFnOnce(Bytes, Instant) -> Result<Applied, ProposeError>,
    ) -> Result<CommittedReply, CallError> {
        if call.deadline <= Instant::now() {
            return Err(NotDone::DeadlineExceeded.into());
        }

        let context = call.origin.context().cloned();
        let command = Command {
            caller: Some(call.caller),
            request_id: call.request_id,
            planned_request: call.planned_request,
            context,
            kind: Some(kind),
        };
        let applied = propose(command.encode_to_vec().into(), call.deadline).await;
        // If the command was applied, its log entry has the audit record.
        if !matches!(applied, Err(ProposeError::NotDone(_))) {
            call.origin.set_logged();
        }

        let applied = applied.map_err(propose_error)?;
        call.origin.set_response_index(applied.index);
        let reply = Reply::decode(applied.reply).map_err(|_| CallError::UnexpectedReply)?;
        match reply.kind {
            Some(reply::Kind::Rejected(rejection)) => Err(CallError::Rejected(rejection)),
            Some(reply) => Ok(CommittedReply { reply, index: applied.index, time: applied.time }),
            None => Err(CallError::UnexpectedReply),
        }
    }
}

pub fn properties_of(kind: &command::Kind) -> CommandProperties {
    CommandProperties { grows_state: grows_state(kind), is_routine: is_routine(kind) }
}

fn propose_error(error: ProposeError) -> CallError {
    match error {
        ProposeError::NotDone(reason) => not_done(reason).into(),
        ProposeError::MayBeDone(_) => CallError::MayBeDone,
    }
}

/// Reads change nothing, so the error is always "not done".
pub(crate) fn read_error(error: ReadError) -> CallError {
    CallError::NotDone(match error {
        ReadError::NoLeader | ReadError::Timeout => NotDone::NoLeader,
        ReadError::Overloaded => NotDone::Overloaded,
        ReadError::Suspended => NotDone::StateDiffers,
        ReadError::Stopping => NotDone::Stopping,
    })
}

fn not_done(reason: NotDoneReason) -> NotDone {
    match reason {
        NotDoneReason::NoLeader => NotDone::NoLeader,
        NotDoneReason::Overloaded => NotDone::Overloaded,
        NotDoneReason::Suspended => NotDone::StateDiffers,
        NotDoneReason::Stopping => NotDone::Stopping,
        NotDoneReason::TooLarge => NotDone::TooLarge,
        NotDoneReason::DiskFull => NotDone::DiskFull,
    }
}
