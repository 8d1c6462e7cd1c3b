//! Login of users to this server at an OpenID Connect provider, with this server as the relying
//! party. The provider may be this server itself, see `provider`.
//!
//! ```text
//! api ──► LoginFlow ──► oidc_client (HTTP to the provider)
//! web ──┘    └─────► session actor
//! ```
//!
//! Logins are records in the replicated state, so each step of a login may reach another replica.

mod error;
mod flow;
mod token;

pub use error::LoginFlowError;

pub use self::flow::{AuthorizationResponse, LoginFlow, LoginOutcome, StartedLogin};
