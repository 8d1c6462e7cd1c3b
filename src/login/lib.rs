//! The flows by which users get and lose access: the built-in OpenID Connect provider, the login to
//! Muster itself, and SCIM. They read the state, and send their changes to the actors.

pub mod provider;
pub mod relying_party;
pub mod scim;
