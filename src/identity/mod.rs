//! Authentication of users: login to this server, the built-in OpenID Connect provider and its
//! connectors.

pub mod connectors;
pub mod login;
pub mod oidc_client;
pub mod protobuf_struct;
pub mod provider;
