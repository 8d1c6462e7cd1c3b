//! The session actor owns tokens, logins, locks of users, role bindings and groups.
//!
//! Messages: [`ActivateWithRootToken`], [`ReplaceRootToken`], [`CreateRobotToken`],
//! [`RevokePrincipal`], [`DeleteExpired`], [`ForgetUsersOf`], and the commands that configure auth, start and finish
//! logins, issue, restore and revoke a token, lock a user, and change roles and groups.
//! Timers: on the leader, sweeps that delete expired logins, expired and revoked tokens, and the
//! accounts of deleted connectors.
//!
//! A *sweep* deletes in *batches*, each of which is one log entry.
//!
//! Tokens are not cached: every request is authorized by the state at its own log index or by a
//! linearizable read, so revocations take effect immediately.

use std::time::Duration;

use actix::{Actor, Context, Handler, Message, ResponseActFuture, WrapFuture as _};
use bytes::Bytes;
use muster_base::secrets::entropy;
use muster_log::{
    ActivateAuth, DeleteExpiredLogins, DeleteExpiredTokens, ForgetRevokedTokens, Internal,
    IssueRobotToken, RevokeTokensOf, RotateRootToken, TokensRemoved, command, reply,
};
use muster_replica::{Call, CallError};
use muster_state::LogTime;
use muster_state::auth::AuthState;
use muster_state::command::ReplicatedCommand;
use muster_state::secret::{Digest, token_digest};

use super::{deleted_connectors, own_call};
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor, Reply, Request};

/// The pause between two batches of a sweep, so that other commands are not delayed.
const SWEEP_PAUSE: Duration = Duration::from_millis(50);
/// The shorter pause in a sweep that a caller waits for.
const FOREGROUND_SWEEP_PAUSE: Duration = Duration::from_millis(5);
/// The interval for deleting revoked tokens.
const REVOKED_SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The interval for looking for the accounts of deleted connectors, which reads all accounts.
const ACCOUNT_SWEEP_INTERVAL: Duration = Duration::from_secs(20);
/// Deleting this many tokens takes about a millisecond, in which no other log entry is applied.
/// The commands call this count `max` or `at_once`.
const TOKENS_PER_BATCH: u32 = 128;

pub struct SessionActor {
    server: &'static ServerContext,
}

/// Activates auth with the given root token, or with a generated one if the string is empty. The
/// reply is the root token.
pub struct ActivateWithRootToken(pub String);

/// Replaces all root tokens. The reply is the new root token.
pub struct ReplaceRootToken {
    /// If it is empty, a token is generated.
    pub token: String,
    /// The token in this replica's file, which no later start may apply.
    pub configured: Option<Digest>,
}

/// Generates a token for a robot. The reply is the token.
pub struct CreateRobotToken {
    pub robot: String,
    /// 0: the token never expires.
    pub ttl_seconds: i64,
}

/// Revokes all tokens of a principal. The reply says how many there were.
///
/// The first log entry invalidates all auth tokens and deletes one batch of them; a later sweep
/// deletes the rest. If there are many refresh tokens, the request takes further log entries.
pub struct RevokePrincipal(pub String);

/// Deletes all expired tokens now.
pub struct DeleteExpired;

/// Ends the access of the users of the deleted connector with this ID. It checks no permission.
pub struct ForgetUsersOf(pub String);

accept_commands!(SessionActor, muster_state::owner::Session);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct SweepAccounts;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct RunSweeps(&'static [Sweep]);

impl SessionActor {
    pub fn new(server: &'static ServerContext) -> SessionActor {
        SessionActor { server }
    }
}

impl Actor for SessionActor {
    type Context = Context<SessionActor>;
}

impl ReplicaActor for SessionActor {
    const NAME: &'static str = "session";

    fn start_timers(&self, context: &mut Self::Context) {
        let server = self.server;
        let interval = self.server.config.token_sweep;
        let expired = RunSweeps(&[Sweep::Logins, Sweep::Expired]);
        server.session.every(interval, On::Leader, expired, server, context);

        let interval = interval.min(REVOKED_SWEEP_INTERVAL);
        let revoked = RunSweeps(&[Sweep::Revoked]);
        server.session.every(interval, On::Leader, revoked, server, context);

        server.session.every(ACCOUNT_SWEEP_INTERVAL, On::Leader, SweepAccounts, server, context);
    }
}

impl Handler<Request<ActivateWithRootToken, String>> for SessionActor {
    type Result = Reply<String>;

    fn handle(
        &mut self,
        request: Request<ActivateWithRootToken, String>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let ActivateWithRootToken(given_token) = request.message;
        self.issue(request.call, given_token, |root_token_digest| ActivateAuth {
            root_token_digest,
            // With it, any caller could replace the token for a few minutes.
            root_token_generated: false,
        })
    }
}

impl Handler<Request<ReplaceRootToken, String>> for SessionActor {
    type Result = Reply<String>;

    fn handle(
        &mut self,
        request: Request<ReplaceRootToken, String>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let ReplaceRootToken { token, configured } = request.message;
        let configured_digest = configured.map_or_default(|digest| digest.to_vec());
        self.issue(request.call, token, |token_digest| RotateRootToken {
            token_digest,
            at_once: TOKENS_PER_BATCH,
            configured_digest: configured_digest.into(),
        })
    }
}

impl Handler<Request<CreateRobotToken, String>> for SessionActor {
    type Result = Reply<String>;

    fn handle(
        &mut self,
        request: Request<CreateRobotToken, String>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let CreateRobotToken { robot, ttl_seconds } = request.message;
        let command = |token_digest| IssueRobotToken { robot, token_digest, ttl_seconds };
        self.issue(request.call, String::new(), command)
    }
}

impl Handler<Request<RevokePrincipal, TokensRemoved>> for SessionActor {
    type Result = Reply<TokensRemoved>;

    fn handle(
        &mut self,
        request: Request<RevokePrincipal, TokensRemoved>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let command = RevokeTokensOf { subject: request.message.0, at_once: TOKENS_PER_BATCH };
        Box::pin(remove_all(self.server, request.call, command))
    }
}

impl Handler<Request<DeleteExpired, TokensRemoved>> for SessionActor {
    type Result = Reply<TokensRemoved>;

    fn handle(
        &mut self,
        request: Request<DeleteExpired, TokensRemoved>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let command = DeleteExpiredTokens { max: TOKENS_PER_BATCH };
        // With its request ID, a repeated request would get the cached reply and delete nothing.
        let call = request.call.without_request_id();
        Box::pin(remove_all(self.server, call, command))
    }
}

impl Handler<Request<ForgetUsersOf, ()>> for SessionActor {
    type Result = Reply<()>;

    fn handle(
        &mut self,
        request: Request<ForgetUsersOf, ()>,
        _: &mut Self::Context,
    ) -> Self::Result {
        Box::pin(deleted_connectors::forget_users(self.server, request.message.0))
    }
}

impl Handler<SweepAccounts> for SessionActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: SweepAccounts, _: &mut Self::Context) -> Self::Result {
        Box::pin(deleted_connectors::sweep(self.server).into_actor(self))
    }
}

impl Handler<RunSweeps> for SessionActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, RunSweeps(sweeps): RunSweeps, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let state = self.server.reader.local();
        let now = self.server.now();
        let run = async move {
            for sweep in sweeps.iter().filter(|sweep| sweep.is_due(state.auth(), now)) {
                // If a batch fails, the next tick retries.
                while sweep_batch(server, *sweep).await {
                    tokio::time::sleep(SWEEP_PAUSE).await;
                }
            }
        };
        Box::pin(run.into_actor(self))
    }
}

impl SessionActor {
    /// Stores the digest of the given token, or of a new one if it is empty, and returns the token.
    fn issue<C: ReplicatedCommand>(
        &self,
        call: Call,
        given_token: String,
        command: impl FnOnce(Bytes) -> C,
    ) -> Reply<String> {
        let token = if given_token.is_empty() { entropy::uuid() } else { given_token };
        let stored =
            self.server.proposer().execute(call, command(token_digest(&token).to_vec().into()));
        Box::pin(async move { stored.await.map(|_| token) })
    }
}

/// Repeats a command until no tokens are left, and adds up the counts of removed tokens.
async fn remove_all(
    server: &ServerContext,
    call: Call,
    command: impl ReplicatedCommand<Reply = TokensRemoved> + Clone,
) -> Result<TokensRemoved, CallError> {
    let mut total = server.proposer().execute(call.clone(), command.clone()).await?;
    while total.more {
        tokio::time::sleep(FOREGROUND_SWEEP_PAUSE).await;
        // With the same request ID, the state would only repeat its reply to the first batch.
        let next = server.proposer().execute(call.without_request_id(), command.clone()).await?;
        total.number += next.number;
        total.refresh_tokens += next.refresh_tokens;
        total.more = next.more;
    }
    Ok(total)
}

/// What a sweep deletes.
#[derive(Clone, Copy, Debug)]
enum Sweep {
    /// Expired logins.
    Logins,
    /// Tokens of principals whose tokens were all revoked.
    Revoked,
    /// Expired tokens.
    Expired,
}

impl Sweep {
    fn is_due(self, auth: &AuthState, now: LogTime) -> bool {
        match self {
            Sweep::Logins => auth.logins().has_expired(now),
            Sweep::Revoked => auth.tokens().has_revoked(),
            Sweep::Expired => auth.tokens().has_expired(now),
        }
    }

    /// The command that deletes a batch.
    fn command(self) -> command::Kind {
        match self {
            Sweep::Logins => command::Kind::DeleteExpiredLogins(DeleteExpiredLogins {}),
            Sweep::Revoked => {
                command::Kind::ForgetRevokedTokens(ForgetRevokedTokens { max: TOKENS_PER_BATCH })
            }
            Sweep::Expired => {
                command::Kind::DeleteExpiredTokens(DeleteExpiredTokens { max: TOKENS_PER_BATCH })
            }
        }
    }

    fn count_deleted(self, deleted: u64) {
        match self {
            Sweep::Logins => (),
            Sweep::Revoked => {
                metrics::counter!("muster_revoked_tokens_forgotten_total").increment(deleted);
            }
            Sweep::Expired => {
                metrics::counter!("muster_expired_tokens_forgotten_total").increment(deleted);
            }
        }
    }
}

/// Deletes one batch. Returns true if that has succeeded and there is more to delete.
async fn sweep_batch(server: &ServerContext, sweep: Sweep) -> bool {
    let committed =
        server.proposer().propose(own_call(Internal::AuthServer), sweep.command()).await;
    match committed.map(|committed| committed.reply) {
        Ok(reply::Kind::TokensRemoved(removed)) => {
            sweep.count_deleted(removed.number);
            removed.more
        }
        Ok(_) => false,
        Err(error) => {
            tracing::warn!(
                %error,
                ?sweep,
                "could not delete expired or revoked entries, will retry"
            );
            false
        }
    }
}
