//! The built-in identity provider.

use std::sync::Arc;

use actix_web::dev::Server;
use tokio::net::TcpListener;

use super::ServeError;
use crate::actors::GrantOptions;
use crate::api::ApiHandles;
use crate::config::Config;
use crate::identity::connectors;
use crate::identity::provider::{self, Provider, ProviderParts};
use crate::net::connection_limits::Connections;
use crate::net::rate_limits::RateLimits;
use crate::runtime::clock::Clock;
use crate::secrets::entropy::Entropy;
use crate::web;

pub(super) struct ProviderListeners {
    /// For users and applications; `None` if another process uses the port.
    pub(super) listener: Option<TcpListener>,
    /// For this replica itself, whose auth can be configured to use only this listener
    /// (`localhost_issuer`).
    pub(super) loopback: TcpListener,
    pub(super) tls: Option<web::WebTls>,
}

/// What the provider needs in addition to the API's parts.
pub(super) struct ProviderOptions {
    pub(super) connectors: connectors::ConnectorOptions,
    pub(super) limits: RateLimits,
    pub(super) connections: Connections,
}

pub(super) fn grant_options(
    config: &Config,
    clock: &Arc<dyn Clock>,
    entropy: &Arc<dyn Entropy>,
) -> GrantOptions {
    let maker = |key| provider::key_maker(key, Arc::clone(entropy));
    GrantOptions { keys: config.data_key.clone().map(maker), clock: Arc::clone(clock) }
}

pub(super) fn serve_provider(
    config: &Config,
    listeners: ProviderListeners,
    parts: ProviderOptions,
    api: &ApiHandles,
) -> Result<Server, ServeError> {
    let ProviderOptions { connectors, limits, connections } = parts;
    let parts = ProviderParts {
        grants: api.grants.clone(),
        auditor: api.auditor.clone(),
        reader: api.reader.clone(),
        replica: api.replica.clone(),
        clock: Arc::clone(&api.clock),
        entropy: Arc::clone(&api.entropy),
    };
    let provider = Provider::new(parts, config.data_key.clone(), connectors);
    let listener = listeners.listener.map(TcpListener::into_std).transpose()?;
    let (auditor, entropy) = (api.auditor.clone(), Arc::clone(&api.entropy));
    let options =
        web::provider::ProviderServerOptions { provider, limits, auditor, entropy, connections };
    Ok(web::provider::serve(listener, listeners.loopback.into_std()?, listeners.tls, options)?)
}
