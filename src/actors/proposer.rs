//! The actors' way into the log.

use muster_log::CommandReply as _;
use muster_log::command::Kind;
use muster_replica::{Call, CallError, CommittedReply};
use muster_state::command::ReplicatedCommand;

use crate::context::ServerContext;
use crate::owners;

/// Like [`muster_replica::Proposer`], but refuses a change of what a setting owns.
#[derive(Clone, Copy)]
pub(crate) struct Proposer<'a> {
    server: &'a ServerContext,
}

impl ServerContext {
    /// Private, so that every write passes an actor.
    pub(crate) fn proposer(&self) -> Proposer<'_> {
        Proposer { server: self }
    }
}

impl<'a> Proposer<'a> {
    pub(crate) async fn propose(self, call: Call, kind: Kind) -> Result<CommittedReply, CallError> {
        if owners::needs_check(&call, &kind) {
            Box::pin(owners::check_command(self.server, &call, &kind)).await?;
        }
        self.unchecked().propose(call, kind).await
    }

    pub(crate) async fn execute<C: ReplicatedCommand>(
        self,
        call: Call,
        command: C,
    ) -> Result<C::Reply, CallError> {
        let committed = self.propose(call, command.into()).await?;
        C::Reply::from_kind(committed.reply).ok_or(CallError::UnexpectedReply)
    }

    /// For a command that only encrypts the same values anew.
    pub(crate) fn unchecked(self) -> muster_replica::Proposer<'a> {
        muster_replica::Proposer::new(self.server.replica.group())
    }
}
