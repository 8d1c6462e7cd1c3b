//! The principal of a user.

use muster_text::case;

use super::principal::USER_PREFIX;
use crate::management::locks::check_user;
use crate::secret;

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
