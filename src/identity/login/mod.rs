//! Login of users to this server at an OpenID Connect provider, with this server as the relying
//! party. The provider may be this server itself, see `provider`.
//!
//! ```text
//! api ──► LoginFlow ──► oidc_client (HTTP to the provider)
//! web ──┘    └─────► session actor
//! ```
//!
//! Logins are records in the replicated state, so each step of a login may reach another replica.

pub mod bench_client;
pub mod console_sessions;
pub mod device_client;
mod error;
mod flow;
mod oidc_config;
mod token;

pub use self::flow::{AuthorizationResponse, LoginFlow, LoginOutcome, StartedLogin};
pub use error::LoginFlowError;
pub use oidc_config::{DecryptedOidcConfig, encrypt_oidc_config};

#[cfg(test)]
pub(crate) use oidc_config::tests::valid_oidc_config;
