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

/// Lets an actor accept the commands that it owns as messages, which it proposes unchanged.
macro_rules! accept_commands {
    ($actor:ty, $owner:ty) => {
        const _: () = {
            use muster_state::command::ReplicatedCommand;
            use $crate::context::mailbox::{Reply, Request};

            impl<C: ReplicatedCommand<Owner = $owner>> actix::Handler<Request<C, C::Reply>> for $actor {
                type Result = Reply<C::Reply>;

                fn handle(&mut self, request: Request<C, C::Reply>, _: &mut Self::Context) -> Self::Result {
                    Box::pin(self.server.proposer().execute(request.call, request.message))
                }
            }
        };
    };
}

pub mod audit;
pub mod audit_sink;
pub mod backup;
pub mod context;
mod deleted_connectors;
pub mod directory;
mod fleet_problems;
pub mod heartbeat;
pub mod identity;
pub mod license;
pub mod management;
pub mod monitor;
pub mod notifier;
mod owners;
mod proposer;
mod returned_roles;
pub mod session;

use std::time::Duration;

use muster_log::Internal;
use muster_replica::Call;
use tokio::time::Instant;

/// The timeout for a log entry or a read that no caller waits for.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The call for a log entry that an actor writes on its own, with this part of the server as the
/// caller.
fn own_call(caller: Internal) -> Call {
    Call::internal(caller, Instant::now() + ENTRY_TIMEOUT)
}
