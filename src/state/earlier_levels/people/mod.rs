//! How earlier levels find a user, and end their access.

mod id_tokens;
pub(crate) mod level3;
mod level4_accounts;
pub(crate) mod level4_locks;
