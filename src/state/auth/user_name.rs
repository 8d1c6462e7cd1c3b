//! The principal of a user. Only this module knows its prefix, and which names mean the same user.
//!
//! Stored records and messages have principals as plain strings, so some functions take those.

use muster_log::Rejection;
use muster_text::case;

use crate::rejection::invalid;
use crate::{limits, secret};

/// The list of all prefixes in `principal` needs it.
pub const USER_PREFIX: &str = "user:";

/// `user:ADDRESS`. Clusters distinguish upper and lower case, and so does `==`. Muster treats all
/// spellings as one person, and so do the methods that ignore case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserName(String);

impl UserName {
    pub fn of_address(address: &str) -> UserName {
        UserName(format!("{USER_PREFIX}{address}"))
    }

    /// Returns none for robots, pipelines, groups and malformed names.
    pub fn of_principal(principal: &str) -> Option<UserName> {
        check_user(principal).ok()?;
        Some(UserName(principal.to_owned()))
    }

    pub fn principal(&self) -> &str {
        &self.0
    }

    pub fn into_principal(self) -> String {
        self.0
    }

    /// Whether a principal is that of a user. Its address may still be malformed.
    pub fn is_user(principal: &str) -> bool {
        principal.starts_with(USER_PREFIX)
    }

    /// None if the principal is not that of a user.
    pub fn address_in(principal: &str) -> Option<&str> {
        principal.strip_prefix(USER_PREFIX)
    }

    /// For a name that may be a principal or only an address.
    pub fn without_prefix(name: &str) -> &str {
        name.trim_start_matches(USER_PREFIX)
    }

    /// Whether two principals, addresses or login names are spellings of the same one.
    pub fn are_same(one: &str, other: &str) -> bool {
        case::is_same(one, other)
    }

    /// A text that is equal for all such spellings. It is stored, so it must not change.
    pub fn folded(name: &str) -> String {
        case::fold(name)
    }

    pub fn address(&self) -> &str {
        self.0.strip_prefix(USER_PREFIX).unwrap_or_default()
    }

    /// Ignores case.
    pub fn has_address(&self, address: &str) -> bool {
        case::is_same(self.address(), address)
    }

    /// Ignores case.
    pub fn matches_principal(&self, principal: &str) -> bool {
        case::is_same(&self.0, principal)
    }

    /// A short digest that ignores case. It is stored, so it must not change.
    pub fn fingerprint(&self) -> u64 {
        let digest = secret::token_digest(case::fold(&self.0));
        digest.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }
}

/// Rejects everything but a user: root, in particular, cannot be locked.
pub fn check_user(user: &str) -> Result<(), Rejection> {
    limits::check_text("user", user, limits::PRINCIPAL_BYTES_MAX)?;
    match UserName::address_in(user) {
        Some(email) if !email.is_empty() && email.trim() == email => Ok(()),
        _ => Err(invalid("user", "it must be an e-mail address, or user:EMAIL")),
    }
}
