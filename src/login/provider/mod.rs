//! The built-in OpenID Connect provider, like Dex. Users authenticate with the connectors of
//! [`muster_identity::connectors`]. The HTTP endpoints are in `web::provider`.
//!
//! ```text
//! web::provider ──► Provider ──► Connector (the identity provider)
//!                      └───────► identity actor
//! ```
//!
//! A pending login is stored encrypted in a browser cookie ([`transaction`]), so only authenticated
//! users write to the Raft log: one entry each for issuing the authorization code, its exchange and
//! each refresh. Each step may reach another replica. The discovery document and the keys come from
//! the replica's local state if there is no leader.
//!
//! A login also starts a browser session (`sessions`), with which further applications get their
//! codes, until it expires or the user signs out ([`logout`]).

mod assertions;
pub mod authorization_request;
pub mod claims;
mod client_auth;
mod client_credentials;
pub mod device;
pub mod discovery;
mod introspection;
pub mod jobs;
mod login;
pub mod logout;
mod refresh;
mod refusals;
mod revoked_users;
pub mod scopes;
mod sessions;
mod tokens;
mod totp;
pub mod transaction;
pub mod wrong_passwords;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use muster_identity::issuer::Issuer;
use muster_identity::keys;
use muster_identity::keys::TokenSigner;
use muster_log::Internal;
use muster_replica::{Call, CallError, CallOrigin, RETRY_DELAY};
use muster_state::command::ReplicatedCommand;
use muster_state::identity::keys::KeyUse;
use muster_state::owner;
use muster_state::{LogTime, State};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use self::assertions::RelayState;
pub use self::login::{
    BrowserContext, CallbackOutcome, ConnectorChoice, LoginError, PendingLogin, SignedIn,
    StartedTransaction,
};
pub use self::sessions::SIGNED_OUT;
pub use self::tokens::{TokenError, TokenRequest, TokenResponse};
pub use self::totp::{CodeRefusal, CodeRequest, NextStep};
use muster_actors::context::ServerContext;
use muster_actors::context::connector_cache::ConnectorCache;

/// For the linearizable read of [`Provider::try_current`].
const TRY_CURRENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Concurrent reads of [`Provider::try_current`].
const TRY_CURRENT_CONCURRENCY: usize = 16;

/// The OpenID Connect provider. Cheap to clone.
#[derive(Clone)]
pub struct Provider(Arc<Inner>);

struct Inner {
    server: &'static ServerContext,
    connectors: &'static ConnectorCache,
    signers: Mutex<BTreeMap<KeyUse, Arc<TokenSigner>>>,
    try_current_permits: Semaphore,
}

/// The provider's configuration in one version of the state.
pub struct ProviderView {
    state: State,
    issuer: Issuer,
    now: LogTime,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provider")
    }
}

impl ProviderView {
    pub fn issuer(&self) -> &Issuer {
        &self.issuer
    }

    /// Whether pages of this origin may call the endpoints. Only the origins of public clients may.
    pub fn allows_origin(&self, origin: &str) -> bool {
        let mut clients = self.state.identity().clients().public();
        clients.any(|client| authorization_request::has_origin(client, origin))
    }

    /// The public keys as a JWK set. None before the first key is generated.
    pub fn keys(&self) -> Option<String> {
        let identity = self.state.identity();
        identity.keys(KeyUse::Applications).current()?;
        Some(keys::jwks_json(identity.published_keys()))
    }
}

impl Provider {
    pub fn new(server: &'static ServerContext) -> Provider {
        Provider(Arc::new(Inner {
            server,
            connectors: &server.connector_states.cache,
            signers: Mutex::default(),
            try_current_permits: Semaphore::new(TRY_CURRENT_CONCURRENCY),
        }))
    }

    /// The local, possibly stale state. None without an issuer URL.
    pub fn view(&self) -> Option<ProviderView> {
        self.view_of(self.0.server.reader.local())
    }

    /// The public keys as a JWK set. Waits until `deadline` for a key, which the leader generates
    /// after the issuer is configured, and after a lock has withdrawn the keys.
    pub async fn keys(&self, deadline: Instant) -> Option<String> {
        loop {
            let keys = self.view().and_then(|view| view.keys());
            if keys.is_some() || Instant::now() + RETRY_DELAY > deadline {
                return keys;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The linearizable state, to look up an object that is missing in the local state and may have
    /// been created just before. None without an issuer URL, on a timeout or under load.
    pub async fn try_current(&self) -> Option<ProviderView> {
        // Unauthenticated requests cause these reads, so the number of concurrent ones is limited.
        let _permit = self.0.try_current_permits.try_acquire().ok()?;
        self.current(Instant::now() + TRY_CURRENT_TIMEOUT).await.ok().flatten()
    }

    /// The linearizable state, with retries until `deadline`.
    async fn current(&self, deadline: Instant) -> Result<Option<ProviderView>, CallError> {
        let ServerContext { replica, reader, .. } = self.0.server;
        replica
            .retry(deadline, |attempt| reader.read_linearizable(attempt))
            .await
            .map(|state| self.view_of(state))
    }

    /// Sends a command to the identity actor, with retries until `deadline`.
    async fn execute<C>(
        &self,
        command: C,
        origin: &CallOrigin,
        deadline: Instant,
    ) -> Result<C::Reply, CallError>
    where
        C: ReplicatedCommand<Owner = owner::Identity> + Clone,
    {
        let ServerContext { replica, identity, .. } = self.0.server;
        let call = |attempt| Call {
            origin: origin.clone(),
            ..Call::internal(Internal::AuthServer, attempt)
        };
        replica.retry(deadline, |attempt| identity.send(call(attempt), command.clone())).await
    }

    /// The current signing key. The decrypted key is cached.
    fn signer(&self, view: &ProviderView, key_use: KeyUse) -> Option<Arc<TokenSigner>> {
        let key = view.state.identity().keys(key_use).current()?;
        let mut cached = self.0.signers.lock();
        if let Some(signer) = cached.get(&key_use).filter(|signer| signer.kid() == key.kid) {
            return Some(Arc::clone(signer));
        }
        match TokenSigner::decrypt(key, self.0.server.data_key()?) {
            Ok(signer) => {
                cached.insert(key_use, Arc::new(signer));
                cached.get(&key_use).cloned()
            }
            Err(error) => {
                tracing::error!(%error, "cannot decrypt the signing key: check --data-key-file");
                None
            }
        }
    }

    fn view_of(&self, state: State) -> Option<ProviderView> {
        let issuer = Issuer::new(&state.identity().config()?.issuer)?;
        Some(ProviderView { state, issuer, now: self.0.server.now() })
    }
}
