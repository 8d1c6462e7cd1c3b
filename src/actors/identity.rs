//! Authorization codes, refresh tokens and signing keys of the identity provider. On the leader,
//! also rotates the signing keys and deletes expired grants.
//!
//! in:  methods of [`GrantCommands`], from `provider`
//! out: [`Proposer::propose`]
//!
//! Only the leader generates keys, and only once an issuer is configured. If two successive leaders
//! both generate a key, the state accepts only the first one, as a key must name its predecessor. A
//! key that the leader cannot decrypt is replaced immediately, and so are all keys when an
//! administrator reports one as compromised.

use std::sync::Arc;
use std::time::Duration;

use muster_proto::muster::log::v1::{
    EndGrant, ForgetGrants, Granted, Internal, IssueCode, PublishSigningKey, RedeemCode,
    RefreshGrant, RejectionKind, SigningKey, TurnSigningKeys, command, reply,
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
use crate::state::identity::IdentityState;
use crate::state::identity::keys::KeyRotationStep;
use crate::state::{LogTime, State};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for one log entry.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(10);

const NO_DATA_KEY: &str =
    "a signing key needs the group's data key: give every replica the same --data-key-file";

/// Generates signing keys and recognizes those that cannot be decrypted.
#[derive(Clone)]
pub struct SigningKeyGenerator {
    /// Generates a key, which takes a while. `None` on failure.
    pub generate: Arc<dyn Fn() -> Option<SigningKey> + Send + Sync>,
    /// Whether the current signing key was encrypted with a data key that this replica does not
    /// have.
    pub is_undecryptable: Arc<dyn Fn(&IdentityState) -> bool + Send + Sync>,
}

impl SigningKeyGenerator {
    async fn generate_on_blocking_thread(self) -> Option<SigningKey> {
        let key = tokio::task::spawn_blocking(move || (self.generate)()).await.ok().flatten();
        if let Some(key) = &key {
            tracing::info!(kid = key.kid, "generated a signing key for the identity provider");
        } else {
            tracing::error!("cannot generate a signing key for the identity provider");
        }
        key
    }
}

#[derive(Clone)]
pub struct GrantOptions {
    /// `None` without a data key.
    pub keys: Option<SigningKeyGenerator>,
    pub clock: Arc<dyn Clock>,
}

/// The actor's handle. Cheap to clone.
#[derive(Clone)]
pub struct GrantCommands {
    commands: CommandSender,
    keys: Option<SigningKeyGenerator>,
}

impl GrantCommands {
    /// Starts the actor on the current actor thread.
    pub fn start(
        options: GrantOptions,
        proposer: Proposer,
        reader: Reader,
        replica: Replica,
        guard: TaskGuard,
    ) -> GrantCommands {
        let GrantOptions { keys, clock } = options;
        let timer = LeaderTimer::new(replica, CHECK_INTERVAL);
        let maintenance = GrantMaintenance { reader, keys: keys.clone(), clock };
        let job_proposer = proposer.clone();
        let job: Job = Box::pin(async move { maintenance.run(job_proposer, timer).await });
        let commands = CommandSender::start(proposer, guard, vec![job]);
        GrantCommands { commands, keys }
    }

    /// Replaces all signing keys by a new one, as one of them may be compromised. Returns the new
    /// key's id.
    pub async fn replace_keys(&self, call: Call) -> Result<String, CallError> {
        let keys = self.keys.clone().ok_or(CallError::Encryption(NO_DATA_KEY))?;
        let key = keys
            .generate_on_blocking_thread()
            .await
            .ok_or(CallError::Encryption("cannot generate a signing key"))?;
        let kid = key.kid.clone();
        let publish =
            PublishSigningKey { key: Some(key), replaces_all: true, ..Default::default() };
        self.commands.execute(call, command::Kind::PublishSigningKey(publish)).await?;
        Ok(kid)
    }

    /// Replaces the signing key `current_kid` by a new one. Tokens that it signed stay valid.
    pub async fn rotate_key(&self, call: Call, current_kid: String) -> Result<(), CallError> {
        let keys = self.keys.clone().ok_or(CallError::Encryption(NO_DATA_KEY))?;
        let key = keys
            .generate_on_blocking_thread()
            .await
            .ok_or(CallError::Encryption("cannot generate a signing key"))?;
        let publish = PublishSigningKey {
            current_kid,
            key: Some(key),
            at_once: true,
            ..PublishSigningKey::default()
        };
        self.commands.execute(call, command::Kind::PublishSigningKey(publish)).await
    }

    /// Stores a login under an authorization code.
    pub async fn issue_code(&self, call: Call, code: IssueCode) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::IssueCode(code)).await
    }

    /// Redeems an authorization code. `None` if it was already used, which revokes its grant.
    pub async fn redeem_code(
        &self,
        call: Call,
        code: RedeemCode,
    ) -> Result<Option<Granted>, CallError> {
        self.execute_grant(call, command::Kind::RedeemCode(code)).await
    }

    /// Redeems a refresh token. `None` if it was already used, which revokes its grant.
    pub async fn redeem_refresh_token(
        &self,
        call: Call,
        token: RefreshGrant,
    ) -> Result<Option<Granted>, CallError> {
        self.execute_grant(call, command::Kind::RefreshGrant(token)).await
    }

    pub async fn revoke(&self, call: Call, grant: EndGrant) -> Result<(), CallError> {
        self.commands.execute(call, command::Kind::EndGrant(grant)).await
    }

    async fn execute_grant(
        &self,
        call: Call,
        kind: command::Kind,
    ) -> Result<Option<Granted>, CallError> {
        let reply = self.commands.send(call, kind).await?.reply;
        if let reply::Kind::GrantEnded(_) = reply {
            return Ok(None);
        }
        let reply::Kind::Granted(granted) = reply else { return Err(CallError::UnexpectedReply) };
        Ok(Some(granted))
    }
}

struct GrantMaintenance {
    reader: Reader,
    keys: Option<SigningKeyGenerator>,
    clock: Arc<dyn Clock>,
}

/// A maintenance task of the leader.
enum MaintenanceTask {
    /// Generate a key and publish it with this command.
    GenerateKey(SigningKeyGenerator, PublishSigningKey),
    Propose(Box<command::Kind>),
}

impl GrantMaintenance {
    async fn run(self, proposer: Proposer, mut timer: LeaderTimer) -> ! {
        loop {
            timer.tick().await;
            let now = LogTime(self.clock.now().0);
            if let Some(task) = self.reader.with_local(|state| self.next_task(state, now)) {
                run_task(proposer.clone(), task).await;
            }
        }
    }

    fn next_task(&self, state: &State, now: LogTime) -> Option<MaintenanceTask> {
        let identity = state.identity();
        let is_named = identity.config().is_some_and(|config| !config.issuer.is_empty());
        let due = identity.keys().due_step(now).filter(|_| is_named);
        let publish = |at_once| {
            let current_kid = current_kid(identity);
            PublishSigningKey { current_kid, at_once, ..PublishSigningKey::default() }
        };
        match (due, &self.keys) {
            // The leader cannot decrypt the signing key, so it could not sign any token.
            (_, Some(keys)) if (keys.is_undecryptable)(identity) => {
                Some(MaintenanceTask::GenerateKey(keys.clone(), publish(true)))
            }
            (Some(KeyRotationStep::Publish), Some(keys)) => {
                Some(MaintenanceTask::GenerateKey(keys.clone(), publish(false)))
            }
            (Some(KeyRotationStep::Rotate), _) => {
                let next_kid = identity.keys().next().map_or("", |key| key.kid.as_str()).to_owned();
                let turn = TurnSigningKeys { current_kid: current_kid(identity), next_kid };
                Some(MaintenanceTask::Propose(Box::new(command::Kind::TurnSigningKeys(turn))))
            }
            _ if identity.has_expired(now) => Some(MaintenanceTask::Propose(Box::new(
                command::Kind::ForgetGrants(ForgetGrants {}),
            ))),
            _ => None,
        }
    }
}

/// The id of the current signing key; empty if there is none.
fn current_kid(identity: &IdentityState) -> String {
    identity.keys().current().map_or("", |key| key.kid.as_str()).to_owned()
}

/// Runs a task. If it fails, the next check finds it again.
async fn run_task(proposer: Proposer, task: MaintenanceTask) {
    let kind = match task {
        MaintenanceTask::Propose(kind) => *kind,
        MaintenanceTask::GenerateKey(keys, publish) => {
            if publish.at_once {
                tracing::warn!(
                    kid = publish.current_kid,
                    "the signing key was encrypted with another data key, replacing it"
                );
            }
            let Some(key) = keys.generate_on_blocking_thread().await else { return };
            let key = Some(key);
            command::Kind::PublishSigningKey(PublishSigningKey { key, ..publish })
        }
    };
    let call = Call::internal(Internal::AuthServer, Instant::now() + ENTRY_TIMEOUT);
    match proposer.propose(call, kind).await {
        Ok(_) => (),
        // The previous leader has already done it.
        Err(CallError::Rejected(rejection))
            if rejection.kind() == RejectionKind::SigningKeysChanged => {}
        Err(error) => {
            tracing::warn!(
                %error,
                "cannot update signing keys or delete expired grants, will retry"
            );
        }
    }
}
