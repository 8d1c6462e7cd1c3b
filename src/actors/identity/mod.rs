//! The identity actor owns the built-in identity provider's settings, connectors, clients, grants
//! and signing keys. Most stored secrets belong to these, so it also re-encrypts all of them.
//!
//! Messages: [`ReplaceSigningKeys`], [`ReencryptSecrets`], and the commands that change settings,
//! connectors and clients, and that start and end logins, grants and sessions.
//! Timers: on the leader, the rotation of signing keys, the deletion of expired grants, and
//! back-channel logouts; on all replicas, the checks of connectors.
//!
//! Only the leader rotates keys, and only once an issuer is configured. If two successive leaders
//! both generate a key, the state accepts only the first one, as a key must name its predecessor. A
//! key that the leader cannot decrypt is replaced immediately.
//!
//! Tokens for clusters and for applications have separate keys ([`KeyUse`]). A *kid* is a key ID.

mod backchannel;
mod connector_checks;
mod reencryption;

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler, Message, ResponseActFuture, WrapFuture as _};
use muster_base::runtime::supervisor;
use muster_base::secrets::data_key::DataKey;
use muster_base::secrets::entropy;
use muster_identity::{keys, secrets};
use muster_log::{
    ForgetGrants, Internal, PublishSigningKey, RejectionKind, SigningKey, TurnSigningKeys,
};
use muster_replica::{Call, CallError};
use muster_state::identity::IdentityState;
use muster_state::identity::keys::{KeyRotationStep, KeyUse};
use tokio::sync::Mutex;
use tokio::time::Instant;

use self::backchannel::LogoutSender;
use self::connector_checks::CheckConnectors;
pub use self::reencryption::ReencryptionReport;
use super::own_call;
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor, Reply, Request};

const MAINTAIN_INTERVAL: Duration = Duration::from_millis(250);
const LOGOUT_INTERVAL: Duration = Duration::from_millis(500);
const CONNECTOR_INTERVAL: Duration = Duration::from_secs(1);
/// For generating and publishing a key.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct IdentityActor {
    server: &'static ServerContext,
    logouts: Arc<Mutex<LogoutSender>>,
}

/// Replaces all signing keys by a new one, as one of them may be compromised. The reply is the ID
/// of the new key.
pub struct ReplaceSigningKeys;

/// Re-encrypts all stored secrets with the current data key; idempotent. Fails if this replica is
/// not the leader, or if other commands are appended continuously until the deadline.
pub struct ReencryptSecrets;

accept_commands!(IdentityActor, muster_state::owner::Identity);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct Maintain;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct SendLogouts;

impl IdentityActor {
    pub fn new(server: &'static ServerContext) -> IdentityActor {
        IdentityActor { server, logouts: Arc::default() }
    }
}

impl Actor for IdentityActor {
    type Context = Context<IdentityActor>;
}

impl ReplicaActor for IdentityActor {
    const NAME: &'static str = "identity";

    fn start_timers(&self, context: &mut Self::Context) {
        let server = self.server;
        server.identity.every(MAINTAIN_INTERVAL, On::Leader, Maintain, server, context);
        server.identity.every(LOGOUT_INTERVAL, On::Leader, SendLogouts, server, context);
        server.identity.every(
            CONNECTOR_INTERVAL,
            On::AllReplicas,
            CheckConnectors,
            server,
            context,
        );
    }
}

impl Handler<Request<ReplaceSigningKeys, String>> for IdentityActor {
    type Result = Reply<String>;

    fn handle(
        &mut self,
        request: Request<ReplaceSigningKeys, String>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let server = self.server;
        Box::pin(async move {
            let key = generate_key(server).await?;
            let kid = key.kid.clone();
            let publish =
                PublishSigningKey { key: Some(key), replaces_all: true, ..Default::default() };
            server.proposer().execute(request.call, publish).await?;
            Ok(kid)
        })
    }
}

impl Handler<Request<ReencryptSecrets, ReencryptionReport>> for IdentityActor {
    type Result = Reply<ReencryptionReport>;

    fn handle(
        &mut self,
        request: Request<ReencryptSecrets, ReencryptionReport>,
        _: &mut Self::Context,
    ) -> Self::Result {
        Box::pin(reencryption::reencrypt(self.server, request.call.deadline))
    }
}

impl Handler<Maintain> for IdentityActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Maintain, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let run = async move {
            // After a failure, the next tick finds the same work again.
            if let Err(error) = maintain(server).await
                && !is_done_by_other_leader(&error)
            {
                tracing::warn!(
                    %error,
                    "cannot update signing keys or delete expired grants, will retry"
                );
            }
        };
        Box::pin(run.into_actor(self))
    }
}

impl Handler<SendLogouts> for IdentityActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: SendLogouts, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let sender = Arc::clone(&self.logouts);
        let run = async move {
            let logout_notices = sender.lock().await.send_due(server).await;
            if logout_notices.is_empty() {
                return;
            }
            let call = own_call(Internal::AuthServer);
            // `ForgetGrants` also deletes the notices with these IDs.
            // After a failure the notices are sent again, which changes nothing for an application.
            if let Err(error) =
                server.proposer().execute(call, ForgetGrants { logout_notices }).await
            {
                tracing::debug!(%error, "cannot record back-channel logouts");
            }
        };
        Box::pin(run.into_actor(self))
    }
}

/// Rotates the signing keys and deletes expired grants, if either is due.
async fn maintain(server: &'static ServerContext) -> Result<(), CallError> {
    // The clusters' key comes first, so that the first published set has the keys of all tokens.
    maintain_keys(server, KeyUse::Clusters).await?;
    maintain_keys(server, KeyUse::Applications).await?;

    if server.reader.local().identity().has_expired(server.now()) {
        server.proposer().execute(own_call(Internal::AuthServer), ForgetGrants::default()).await?;
    }
    // Their access tokens work until their batch has ended, so the batches follow each other at once.
    while server.reader.local().has_orphaned_logins() {
        server.proposer().execute(own_call(Internal::AuthServer), ForgetGrants::default()).await?;
    }
    Ok(())
}

/// Takes up to two steps, because a new current key of the clusters needs a successor at once.
async fn maintain_keys(server: &'static ServerContext, key_use: KeyUse) -> Result<(), CallError> {
    take_due_rotation_step(server, key_use).await?;
    take_due_rotation_step(server, key_use).await
}

async fn take_due_rotation_step(
    server: &'static ServerContext,
    key_use: KeyUse,
) -> Result<(), CallError> {
    let state = server.reader.local();
    let identity = state.identity();
    let keys = identity.keys(key_use);
    let deadline = Instant::now() + NEW_KEY_TIMEOUT;
    let kid = |key: Option<&SigningKey>| key.map_or_default(|key| key.kid.clone());
    let current_kid = kid(keys.current());

    // With a key that it cannot decrypt, the leader could not sign any token.
    if server.data_key().is_some_and(|key| is_undecryptable_for_group(identity, key_use, key)) {
        tracing::warn!(
            kid = current_kid,
            "the signing key was encrypted with another data key, replacing it"
        );
        return publish_key(server, key_use, current_kid, SigningStart::AtOnce, deadline).await;
    }
    if identity.config().is_none_or(|config| config.issuer.is_empty()) {
        return Ok(());
    }

    match keys.due_step(key_use, server.now()) {
        Some(KeyRotationStep::Publish) if server.data_key().is_some() => {
            publish_key(server, key_use, current_kid, SigningStart::AtNextRotation, deadline).await
        }
        Some(KeyRotationStep::Rotate) => {
            let for_clusters = key_use == KeyUse::Clusters;
            let turn = TurnSigningKeys { current_kid, next_kid: kid(keys.next()), for_clusters };
            server.proposer().execute(own_call(Internal::AuthServer), turn).await
        }
        // Without a data key, a new signing key cannot be stored.
        Some(KeyRotationStep::Publish) | None => Ok(()),
    }
}

/// When a published key begins to sign in place of the current one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SigningStart {
    AtOnce,
    AtNextRotation,
}

/// Publishes a successor of the key `current_kid`. Tokens that the current key signed stay valid.
async fn publish_key(
    server: &'static ServerContext,
    key_use: KeyUse,
    current_kid: String,
    signing_start: SigningStart,
    deadline: Instant,
) -> Result<(), CallError> {
    let key = Some(generate_key(server).await?);
    let publish = PublishSigningKey {
        current_kid,
        key,
        at_once: signing_start == SigningStart::AtOnce,
        replaces_all: false,
        for_clusters: key_use == KeyUse::Clusters,
    };
    server.proposer().execute(Call::internal(Internal::AuthServer, deadline), publish).await
}

async fn generate_key(server: &'static ServerContext) -> Result<SigningKey, CallError> {
    let data_key = server.data_key().ok_or(CallError::Encryption(
        "a signing key needs the group's data key: give every replica the same --data-key-file",
    ))?;
    let key = supervisor::blocking(|| keys::generate(entropy::uuid(), data_key)).await;
    let key = key.map_err(|error| {
        tracing::error!(%error, "cannot generate a signing key for the identity provider");
        CallError::Encryption("cannot generate a signing key")
    })?;
    tracing::info!(kid = key.kid, "generated a signing key for the identity provider");
    Ok(key)
}

fn is_done_by_other_leader(error: &CallError) -> bool {
    matches!(error, CallError::Rejected(it) if it.kind() == RejectionKind::SigningKeysChanged)
}

/// Whether `data_key` cannot decrypt the current signing key, although it seems to be the group's
/// data key: it decrypts another secret, or there is no other secret. If it fails for all other
/// secrets too, this replica has the wrong data key, and the signing key must stay.
fn is_undecryptable_for_group(
    identity: &IdentityState,
    key_use: KeyUse,
    data_key: &DataKey,
) -> bool {
    if identity.keys(key_use).current().is_none_or(|key| keys::is_decryptable(key, data_key)) {
        return false;
    }

    let secrets = identity.clients().iter().map(|it| secrets::decrypt_client_secret(it, data_key));
    let configs =
        identity.connectors().iter().map(|it| secrets::decrypt_connector_config(it, data_key));
    let mut decryptions = secrets.chain(configs).peekable();
    let has_other_secrets = decryptions.peek().is_some();
    !has_other_secrets || decryptions.any(|decryption| decryption.is_ok())
}
