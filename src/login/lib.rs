//! The flows by which users get and lose access: the built-in OpenID Connect provider, the login to
//! Muster itself, and SCIM. They read the state, and send their changes to the actors.
//!
//! Each step of a login may reach another replica. Muster therefore stores its own pending logins
//! in the replicated state. The built-in provider stores those of its clients in an encrypted
//! cookie. A second use of an authorization code revokes the grant, because the code may have been
//! stolen.
//!
//! A SAML provider posts its response from another site, so the browser omits the cookie. Muster
//! therefore stores the verified identity under the assertion's ID, so that the whole group accepts
//! each assertion only once. A redirect then brings the browser back with its cookie.
//!
//! Applications cache the keys with which they verify ID tokens. The leader therefore publishes a
//! new signing key a day before it signs with that key, and the old key stays published for 31
//! days. `src/state/identity/keys.rs` describes the stages of a key.

pub mod provider;
pub mod relying_party;
pub mod scim;
