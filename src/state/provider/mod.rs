//! The commands of the built-in identity provider. A login passes through these modules:
//!
//! 1. A connector authenticates the user for a client, and `totp` may ask for a one-time code.
//! 2. `codes` stores the result under an authorization code, and `claims` updates the account.
//! 3. `grants` exchanges the code for tokens, and later refreshes them.
//!
//! `identity` stores all of this, and `people` ends it. Before a replica proposes a command, it
//! encrypts the secrets, and validates URLs, durations and connector configurations.

mod bootstrap;
pub(crate) mod claims;
mod clients;
mod codes;
mod connectors;
mod grants;
pub mod inheritance;
mod orphans;
mod refusals;
pub(crate) mod totp;
