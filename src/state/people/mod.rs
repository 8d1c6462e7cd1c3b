//! The people behind accounts: who they are, which groups they have, and how their access ends.
//!
//! `identity`, `auth` and `management` each store a part of what a person has. The rules here
//! change all three together, so that a lock or a revocation misses nothing.

pub mod cluster_clients;
mod derived_groups;
pub(crate) mod end_access;
mod forgotten_accounts;
mod handover;
mod id_tokens;
mod locking;
pub(crate) mod sessions;
mod token_commands;
mod unlocking;
pub mod user;
mod user_tokens;
