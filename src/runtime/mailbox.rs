//! The actor behind the command handles. It proposes commands, a limited number at a time, and runs
//! jobs.

use std::pin::Pin;
use std::sync::Arc;

use actix::fut::wrap_future;
use actix::prelude::SendError;
use actix::{Actor, Addr, AsyncContext as _, Context, Handler, Message};
use muster_proto::muster::log::v1::{command, reply};
use tokio::sync::{Semaphore, oneshot};

use super::supervisor::TaskGuard;
use crate::replica::call::{Call, CallError, NotDone};
use crate::replica::proposer::{CommittedReply, Proposer};

/// The maximum number of commands in progress per actor.
const IN_PROGRESS_MAX: usize = 1024;

/// A task that runs as long as its actor.
pub(crate) type Job = Pin<Box<dyn Future<Output = ()>>>;

/// Sends commands to its actor. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CommandSender(Addr<CommandActor>);

impl CommandSender {
    /// Starts the actor on the current actor thread.
    pub(crate) fn start(proposer: Proposer, guard: TaskGuard, jobs: Vec<Job>) -> CommandSender {
        let in_progress = Arc::new(Semaphore::new(IN_PROGRESS_MAX));
        CommandSender(CommandActor { proposer, in_progress, jobs, _guard: guard }.start())
    }

    /// Sends a command and waits for the result until the call's deadline.
    pub(crate) async fn send(
        &self,
        call: Call,
        kind: command::Kind,
    ) -> Result<CommittedReply, CallError> {
        let (response, receiver) = oneshot::channel();
        let deadline = call.deadline;
        self.0
            .try_send(CommandRequest { call, kind: Box::new(kind), response })
            .map_err(|error| send_error(&error))?;
        match tokio::time::timeout_at(deadline, receiver).await {
            Ok(Ok(response)) => response,
            // Timed out, or the actor stopped, possibly after it had proposed the command.
            Ok(Err(_)) | Err(_) => Err(CallError::MayBeDone),
        }
    }

    /// As [`CommandSender::send`], for a command without a result.
    pub(crate) async fn execute(&self, call: Call, kind: command::Kind) -> Result<(), CallError> {
        let reply = self.send(call, kind).await?.reply;
        let reply::Kind::Done(_) = reply else { return Err(CallError::UnexpectedReply) };
        Ok(())
    }
}

pub(crate) fn send_error<T>(error: &SendError<T>) -> CallError {
    match error {
        SendError::Full(_) => NotDone::Overloaded.into(),
        SendError::Closed(_) => NotDone::Stopping.into(),
    }
}

/// A command with the channel for its result.
#[derive(Message)]
#[rtype(result = "()")]
struct CommandRequest {
    call: Call,
    kind: Box<command::Kind>,
    response: oneshot::Sender<Result<CommittedReply, CallError>>,
}

struct CommandActor {
    proposer: Proposer,
    in_progress: Arc<Semaphore>,
    jobs: Vec<Job>,
    _guard: TaskGuard,
}

impl Actor for CommandActor {
    type Context = Context<CommandActor>;

    fn started(&mut self, context: &mut Self::Context) {
        context.set_mailbox_capacity(IN_PROGRESS_MAX);
        for job in self.jobs.drain(..) {
            context.spawn(wrap_future(job));
        }
    }
}

impl Handler<CommandRequest> for CommandActor {
    type Result = ();

    fn handle(&mut self, request: CommandRequest, context: &mut Self::Context) {
        let CommandRequest { call, kind, response } = request;
        // Sending a response fails only if the caller no longer waits.
        let Ok(permit) = Arc::clone(&self.in_progress).try_acquire_owned() else {
            return drop(response.send(Err(NotDone::Overloaded.into())));
        };
        let proposer = self.proposer.clone();
        context.spawn(wrap_future(async move {
            drop(response.send(proposer.propose(call, *kind).await));
            drop(permit);
        }));
    }
}
