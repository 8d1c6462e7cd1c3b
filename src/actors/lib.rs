//! The actix actors of a replica. They are the only code that writes to the Raft log.
//! `docs/internals/actors.md` says what each one owns.
//!
//! ```text
//! api, web ── Request ──► actor ── command ──► Raft group ──► State::apply on every replica
//!    └──────────────────────┴───────── Reader ◄────────────────────┘
//! ```
//!
//! The rules are in `state`, so that all replicas decide alike. An actor does what a pure function
//! cannot do: it generates secrets, verifies signatures, talks to other servers and runs timers.

/// Lets an actor accept these commands as messages, which it proposes unchanged.
macro_rules! accept_commands {
    ($actor:ty: $($command:ident),+ $(,)?) => {$(
        const _: () = {
            use muster_log::$command;
            use $crate::context::mailbox::{Reply, Request};
            type R = <$command as muster_replica::Command>::Reply;

            impl actix::Handler<Request<$command, R>> for $actor {
                type Result = Reply<R>;

                fn handle(&mut self, request: Request<$command, R>, _: &mut Self::Context) -> Reply<R> {
                    Box::pin(self.server.proposer().execute(request.call, request.message))
                }
            }
        };
    )+};
}

pub mod audit;
pub mod audit_sink;
pub mod backup;
pub mod context;
pub mod directory;
pub mod heartbeat;
pub mod identity;
pub mod license;
pub mod management;
pub mod monitor;
pub mod notifier;
pub mod session;

use std::time::Duration;

use muster_log::Internal;
use muster_replica::{Call, Proposer};
use tokio::time::Instant;

use crate::context::ServerContext;

/// The timeout for a log entry or a read that no caller waits for.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);

impl ServerContext {
    /// Private, so that every write passes an actor.
    fn proposer(&self) -> Proposer<'_> {
        Proposer::new(self.replica.group())
    }
}

/// The call for a log entry that an actor writes on its own, with this part of the server as the
/// caller.
fn own_call(caller: Internal) -> Call {
    Call::internal(caller, Instant::now() + ENTRY_TIMEOUT)
}
