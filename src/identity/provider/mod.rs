//! The built-in OpenID Connect provider, like Dex. Users authenticate with the connectors of
//! [`connectors`]. The HTTP endpoints are in `web::provider`.
//!
//! ```text
//! web::provider ──► Provider ──► Connector (the identity provider)
//!                      └───────► Grants, Reader
//! ```
//!
//! A pending login is stored encrypted in a browser cookie ([`transaction`]), so only authenticated
//! users write to the Raft log: one entry each for issuing the authorization code, its exchange and
//! each refresh. Each step may reach another replica. The discovery document and the keys come from
//! the replica's local state and need no leader.

pub mod authorization_request;
pub mod claims;
mod client_auth;
mod connector_cache;
pub mod discovery;
pub mod issuer;
pub mod keys;
mod login;
pub mod pkce;
mod revoked_users;
pub mod scopes;
pub mod secrets;
pub mod subject;
mod tokens;
pub mod transaction;
pub mod validation;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_proto::muster::log::v1::Internal;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use self::login::{
    CallbackOutcome, ConnectorChoice, LoginError, PendingLogin, StartedTransaction,
};
pub use self::tokens::{TokenError, TokenRequest, TokenResponse};

use self::connector_cache::ConnectorCache;
use self::issuer::Issuer;
use self::keys::TokenSigner;
use super::connectors as directory;
use crate::actors::{Auditor, GrantCommands, SigningKeyGenerator};
use crate::replica::{ATTEMPT_TIMEOUT, Call, CallError, CallOrigin, RETRY_DELAY, Reader, Replica};
use crate::runtime::clock::Clock;
use crate::secrets::data_key::DataKey;
use crate::secrets::entropy::{self, Entropy};
use crate::state::State;
use crate::state::identity::IdentityState;

/// For the linearizable read of [`Provider::try_current`].
const TRY_CURRENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Concurrent reads of [`Provider::try_current`].
const TRY_CURRENT_CONCURRENCY: usize = 16;

#[derive(Clone)]
pub struct ProviderParts {
    pub grants: GrantCommands,
    pub auditor: Auditor,
    pub reader: Reader,
    pub replica: Replica,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
}

/// The OpenID Connect provider. Cheap to clone.
#[derive(Clone)]
pub struct Provider(Arc<Inner>);

struct Inner {
    parts: ProviderParts,
    data_key: Option<DataKey>,
    connectors: ConnectorCache,
    signer: Mutex<Option<Arc<TokenSigner>>>,
    try_current_permits: Semaphore,
}

/// The provider's configuration in one version of the state.
pub struct ProviderView {
    state: State,
    issuer: Issuer,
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

    /// The public keys as a JWK set. None before the first key is generated.
    pub fn keys(&self) -> Option<String> {
        let keys = self.state.identity().keys();
        keys.current().map(|_| keys::jwks_json(keys.published()))
    }
}

impl Provider {
    pub fn new(
        parts: ProviderParts,
        data_key: Option<DataKey>,
        options: directory::ConnectorOptions,
    ) -> Provider {
        let connectors = ConnectorCache::new(options);
        let (signer, newest) = (Mutex::default(), Semaphore::new(TRY_CURRENT_CONCURRENCY));
        Provider(Arc::new(Inner {
            parts,
            data_key,
            connectors,
            signer,
            try_current_permits: newest,
        }))
    }

    /// The local, possibly stale state. None without an issuer URL.
    pub fn view(&self) -> Option<ProviderView> {
        provider_view(self.0.parts.reader.local())
    }

    /// The public keys as a JWK set. Waits until `deadline` for the first key, which the leader
    /// generates after the issuer is configured.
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
        self.0
            .parts
            .replica
            .retry(deadline, async |attempt| self.0.parts.reader.read_linearizable(attempt).await)
            .await
            .map(provider_view)
    }

    /// The current signing key. The decrypted key is cached.
    fn signer(&self, view: &ProviderView) -> Option<Arc<TokenSigner>> {
        let key = view.state.identity().keys().current()?;
        let mut cached = self.0.signer.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(signer) = cached.as_ref().filter(|signer| signer.kid() == key.kid) {
            return Some(Arc::clone(signer));
        }
        match TokenSigner::decrypt(key, self.0.data_key.as_ref()?) {
            Ok(signer) => Some(Arc::clone(cached.insert(Arc::new(signer)))),
            Err(error) => {
                tracing::error!(%error, "cannot decrypt the signing key: check --data-key-file");
                None
            }
        }
    }
}

fn provider_view(state: State) -> Option<ProviderView> {
    let issuer = Issuer::new(&state.identity().config()?.issuer)?;
    Some(ProviderView { state, issuer })
}

fn call(deadline: Instant, origin: &CallOrigin) -> Call {
    Call { origin: origin.clone(), ..Call::internal(Internal::AuthServer, deadline) }
}

/// Generates signing keys and encrypts them with `data_key`.
pub fn key_maker(data_key: DataKey, entropy: Arc<dyn Entropy>) -> SigningKeyGenerator {
    let other = data_key.clone();
    let draw = move || {
        let key = keys::generate(entropy::uuid(entropy.as_ref()), &data_key);
        key.inspect_err(|error| tracing::error!(%error, "cannot generate a signing key")).ok()
    };
    SigningKeyGenerator {
        generate: Arc::new(draw),
        is_undecryptable: Arc::new(move |it| is_undecryptable(it, &other)),
    }
}

/// Whether the signing key can never be decrypted: `data_key` fails for it, but decrypts other
/// secrets, or there are none. If it fails for these too, this replica has the wrong data key.
fn is_undecryptable(identity: &IdentityState, data_key: &DataKey) -> bool {
    if identity.keys().current().is_none_or(|key| keys::is_decryptable(key, data_key)) {
        return false;
    }
    let secrets = identity.clients().iter().map(|it| secrets::decrypt_client_secret(it, data_key));
    let configs =
        identity.connectors().iter().map(|it| secrets::decrypt_connector_config(it, data_key));
    let mut others = secrets.chain(configs).peekable();
    others.peek().is_none() || others.any(|opened| opened.is_ok())
}
