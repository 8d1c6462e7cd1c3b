//! Authentication of users: the connectors, keys and settings of the built-in OpenID Connect provider,
//! and an OpenID Connect client. The flows of logins are in `muster-login`.

pub mod bench_client;
pub mod client_settings;
pub mod connectors;
pub mod device_client;
pub mod issuer;
pub mod keys;
pub mod lockouts;
pub mod oidc_client;
pub mod oidc_config;
pub mod pkce;
pub mod protobuf_struct;
pub mod scim;
pub mod secrets;
pub mod subject;
#[cfg(debug_assertions)]
mod test_keys;
pub mod token_exchange;
pub mod totp;
pub mod validation;
