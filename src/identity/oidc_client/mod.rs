//! An OpenID Connect relying party: discovery, the authorization code flow with state, nonce and
//! PKCE, and verification of ID tokens. Independent of Raft and the replicated state.
//!
//! Error texts contain nothing from an issuer or a token, because clients search error texts for
//! certain substrings. Such details go into this replica's log.

mod account;
mod authorization_error;
mod check;
mod claims;
mod discovery;
mod error;
mod exchange;
mod http_client;
mod issuer_keys;
mod jwt;
mod overrides;
mod relying_party;
mod types;

pub use self::relying_party::with_accessible_host;
pub use account::Account;
pub use authorization_error::AuthorizationError;
pub use claims::OidcUser;
pub(crate) use claims::{has_groups_overage, warn_groups_overage, warn_repeated_group};
pub use error::OidcError;
pub(crate) use issuer_keys::IssuerKeys;
pub use muster_base::net::http_client::HttpError;
pub(crate) use overrides::DiscoveryOverrides;
pub use relying_party::{AuthorizationUrl, CodeExchange, LoginSecrets, RelyingParty};
