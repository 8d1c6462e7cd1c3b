//! Tokens, roles and groups.

pub(crate) mod access;
mod activations;
mod before_auth;
mod removed_access;
mod roles;
mod tokens;
