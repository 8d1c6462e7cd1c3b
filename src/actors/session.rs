//! Commands for tokens, roles, groups and logins; deletes expired and revoked tokens.
//!
//! in:  methods of [`AuthCommands`], from `api::auth`, `identity` and `serve`
//! out: [`Proposer::propose`]
//!
//! Tokens are not cached: every request is authorized by the state at its own log index or by a
//! linearizable read, so revocations take effect immediately.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use muster_proto::muster::log::v1::{
    ActivateAuth, ConfigureAuth, DeactivateAuth, DeleteExpiredLogins, DeleteExpiredTokens,
    FinishLogin, ForgetRevokedTokens, Internal, IssueRobotToken, IssueUserToken, ModifyMembers,
    ModifyRoleBinding, OidcConfig, RestoreToken, RevokeToken, RevokeTokensOf, RotateRootToken,
    SetGroups, StartLogin, TokensRemoved, command, reply,
};
use tokio::time::Instant;

use crate::replica::Replica;
use crate::replica::call::{Call, CallError};
use crate::replica::leader_timer::LeaderTimer;
use crate::replica::proposer::Proposer;
use crate::replica::reader::Reader;
use crate::runtime::clock::Clock;
use crate::runtime::mailbox::{CommandSender, Job};
use crate::runtime::supervisor::TaskGuard;
use crate::secrets::entropy::{self, Entropy};
use crate::state::LogTime;
use crate::state::auth::AuthState;
use crate::state::level::Feature;
use crate::state::secret::token_digest;

/// The pause between two entries of a sweep, so that other commands are not delayed.
const SWEEP_PAUSE: Duration = Duration::from_millis(50);
/// The same for a sweep that a caller waits for.
const FOREGROUND_SWEEP_PAUSE: Duration = Duration::from_millis(5);
/// The interval for deleting revoked tokens.
const REVOKED_SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Tokens deleted by one entry: applying it takes about a millisecond, in which no other entry is
/// applied.
const DELETED_PER_ENTRY_MAX: u32 = 128;
const SWEEP_ENTRY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct AuthOptions {
    pub entropy: Arc<dyn Entropy>,
    pub clock: Arc<dyn Clock>,
    /// The interval for deleting expired logins and tokens. They are rejected from their expiry on.
    pub sweep_interval: Duration,
}

/// The actor's handle. Cheap to clone.
#[derive(Clone)]
pub struct AuthCommands {
    commands: CommandSender,
    reader: Reader,
    entropy: Arc<dyn Entropy>,
}

impl AuthCommands {
    /// Starts the actor on the current actor thread.
    pub fn start(
        options: AuthOptions,
        proposer: Proposer,
        reader: Reader,
        replica: &Replica,
        guard: TaskGuard,
    ) -> AuthCommands {
        let AuthOptions { entropy, clock, sweep_interval } = options;
        let job = |interval, sweeps| -> Job {
            let (proposer, reader) = (proposer.clone(), reader.clone());
            let timer = LeaderTimer::new(replica.clone(), interval);
            let job = SweepJob { proposer, reader, clock: Arc::clone(&clock) };
            Box::pin(async move { run_sweeps(job, timer, sweeps).await })
        };
        let jobs = vec![
            job(sweep_interval, &[Sweep::Logins, Sweep::Expired]),
            job(REVOKED_SWEEP_INTERVAL.min(sweep_interval), &[Sweep::Revoked]),
        ];
        let commands = CommandSender::start(proposer, guard, jobs);
        AuthCommands { commands, reader, entropy }
    }

    /// Activates auth and returns the root token, which is generated if `given` is empty.
    pub async fn activate(&self, call: Call, given: String) -> Result<String, CallError> {
        // Older releases do not store this field, and all replicas must have the same state.
        let root_token_generated = given.is_empty()
            && self.reader.with_local(|view| view.has(Feature::RepeatedActivations));
        let token = self.given_or_new_token(given);
        let command = ActivateAuth { root_token_digest: digest(&token), root_token_generated };
        self.commands.execute(call, command::Kind::ActivateAuth(command)).await?;
        Ok(token)
    }

    /// Deactivates auth and deletes all its data.
    pub async fn deactivate(&self, call: Call) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::DeactivateAuth(DeactivateAuth {})).await
    }

    /// Sets the OIDC configuration; `None` resets it.
    pub async fn configure(
        &self,
        call: Call,
        configuration: Option<OidcConfig>,
    ) -> Result<(), CallError> {
        self.commands
            .execute(call, command::Kind::ConfigureAuth(ConfigureAuth { configuration }))
            .await
    }

    /// Generates a token for a robot that expires after `ttl_seconds`; 0 for never.
    pub async fn issue_robot_token(
        &self,
        call: Call,
        robot: String,
        ttl_seconds: i64,
    ) -> Result<String, CallError> {
        let token = entropy::uuid(self.entropy.as_ref());
        let command = IssueRobotToken { robot, token_digest: digest(&token), ttl_seconds };
        let reply = self.commands.send(call, command::Kind::IssueRobotToken(command)).await?.reply;
        let reply::Kind::TokenIssued(_) = reply else { return Err(CallError::UnexpectedReply) };
        Ok(token)
    }

    /// Stores a login before the user is redirected to the identity provider.
    pub async fn start_login(&self, call: Call, login: StartLogin) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::StartLogin(login)).await
    }

    /// Stores the identity provider's response to a login. Only the first call has an effect.
    pub async fn finish_login(&self, call: Call, login: FinishLogin) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::FinishLogin(login)).await
    }

    /// Issues a token for a user whom the server has authenticated.
    pub async fn issue_user_token(
        &self,
        call: Call,
        token: IssueUserToken,
    ) -> Result<(), CallError> {
        let reply = self.commands.send(call, command::Kind::IssueUserToken(token)).await?.reply;
        let reply::Kind::TokenIssued(_) = reply else { return Err(CallError::UnexpectedReply) };
        Ok(())
    }

    /// Revokes a token; returns the number of deleted tokens.
    pub async fn revoke(&self, call: Call, token: &str) -> Result<u64, CallError> {
        let command = RevokeToken { token_digest: digest(token) };
        Ok(self.execute_removal(call, command::Kind::RevokeToken(command)).await?.number)
    }

    /// Revokes all tokens of a principal; returns their numbers. Auth tokens are invalid from the
    /// first entry on, and the sweep deletes those that exceed the limit per entry. Refresh tokens
    /// beyond that limit take further entries.
    pub async fn revoke_all_of(
        &self,
        call: Call,
        subject: String,
    ) -> Result<TokensRemoved, CallError> {
        let command = RevokeTokensOf { subject, at_once: DELETED_PER_ENTRY_MAX };
        let kind = command::Kind::RevokeTokensOf(command);
        let mut all = self.execute_removal(call.clone(), kind.clone()).await?;
        // With the same idempotency key, further entries would return the reply of the first one.
        let call = Call { request_id: String::new(), ..call };
        while all.more {
            tokio::time::sleep(FOREGROUND_SWEEP_PAUSE).await;
            let next = self.execute_removal(call.clone(), kind.clone()).await?;
            all.number += next.number;
            all.refresh_tokens += next.refresh_tokens;
            all.more = next.more;
        }
        Ok(all)
    }

    pub async fn delete_expired(&self, call: Call) -> Result<(), CallError> {
        let kind = Sweep::Expired.command();
        // Each entry needs its own idempotency key, or it would return the reply of the first one.
        let call = Call { request_id: String::new(), ..call };
        while self.execute_removal(call.clone(), kind.clone()).await?.more {
            tokio::time::sleep(FOREGROUND_SWEEP_PAUSE).await;
        }
        Ok(())
    }

    /// Restores a token from a backup.
    pub async fn restore(&self, call: Call, token: RestoreToken) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::RestoreToken(token)).await
    }

    /// Revokes all root tokens and returns the new one, which is generated if `given` is empty.
    pub async fn rotate_root(&self, call: Call, given: String) -> Result<String, CallError> {
        let token = self.given_or_new_token(given);
        let command =
            RotateRootToken { token_digest: digest(&token), at_once: DELETED_PER_ENTRY_MAX };
        self.commands.execute(call, command::Kind::RotateRootToken(command)).await?;
        Ok(token)
    }

    /// Sets the roles of a principal on a resource.
    pub async fn modify_role_binding(
        &self,
        call: Call,
        binding: ModifyRoleBinding,
    ) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::ModifyRoleBinding(binding)).await
    }

    /// Sets the groups of a principal.
    pub async fn set_groups(&self, call: Call, groups: SetGroups) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::SetGroups(groups)).await
    }

    /// Adds members to a group, then removes others.
    pub async fn modify_members(
        &self,
        call: Call,
        members: ModifyMembers,
    ) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::ModifyMembers(members)).await
    }

    fn given_or_new_token(&self, given: String) -> String {
        if given.is_empty() { entropy::uuid(self.entropy.as_ref()) } else { given }
    }

    async fn execute_removal(
        &self,
        call: Call,
        kind: command::Kind,
    ) -> Result<TokensRemoved, CallError> {
        let reply = self.commands.send(call, kind).await?.reply;
        let reply::Kind::TokensRemoved(removed) = reply else {
            return Err(CallError::UnexpectedReply);
        };
        Ok(removed)
    }
}

fn digest(token: &str) -> Bytes {
    token_digest(token).to_vec().into()
}

struct SweepJob {
    proposer: Proposer,
    reader: Reader,
    clock: Arc<dyn Clock>,
}

/// Deletes expired or revoked entries while this replica is the leader.
async fn run_sweeps(job: SweepJob, mut timer: LeaderTimer, sweeps: &'static [Sweep]) -> ! {
    loop {
        timer.tick().await;
        let now = LogTime(job.clock.now().0);
        let state = job.reader.local();
        for sweep in sweeps.iter().filter(|sweep| sweep.is_due(state.auth(), now)) {
            // If a batch fails, the next tick retries.
            while sweep_batch(&job.proposer, *sweep).await == Some(true) {
                tokio::time::sleep(SWEEP_PAUSE).await;
            }
        }
    }
}

/// The entries that a sweep deletes.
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
            Sweep::Revoked => command::Kind::ForgetRevokedTokens(ForgetRevokedTokens {
                max: DELETED_PER_ENTRY_MAX,
            }),
            Sweep::Expired => command::Kind::DeleteExpiredTokens(DeleteExpiredTokens {
                max: DELETED_PER_ENTRY_MAX,
            }),
        }
    }

    fn count_deleted(self, forgotten: u64) {
        match self {
            Sweep::Logins => (),
            Sweep::Revoked => {
                metrics::counter!("muster_revoked_tokens_forgotten_total").increment(forgotten);
            }
            Sweep::Expired => {
                metrics::counter!("muster_expired_tokens_forgotten_total").increment(forgotten);
            }
        }
    }
}

/// Deletes one batch. Returns whether there are more, or `None` on failure.
async fn sweep_batch(proposer: &Proposer, sweep: Sweep) -> Option<bool> {
    let call = Call::internal(Internal::AuthServer, Instant::now() + SWEEP_ENTRY_TIMEOUT);
    match proposer.propose(call, sweep.command()).await.map(|committed| committed.reply) {
        Ok(reply::Kind::TokensRemoved(removed)) => {
            sweep.count_deleted(removed.number);
            Some(removed.more)
        }
        Ok(_) => Some(false),
        Err(error) => {
            tracing::warn!(
                %error,
                ?sweep,
                "could not delete expired or revoked entries, will retry"
            );
            None
        }
    }
}
