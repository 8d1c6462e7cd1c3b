//! The settings that decide which ID a connector gives a person. After a change of one, everybody has a new ID.

use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// For the plan of such a change.
pub const NEW_IDS: &str =
    "users may get new IDs, and their accounts will then be linked by address";

/// Of all types, as paths in lower case, because keys may have any case.
const KEYS: [&[&str]; 11] = [
    &["issuer"],
    &["useridkey"],
    &["claimmapping", "useridkey"],
    &["usersearch", "idattr"],
    &["ssoissuer"],
    &["metadataurl"],
    &["nameidpolicyformat"],
    &["tokenurl"],
    &["baseurl"],
    &["hostname"],
    &["tenant"],
];

/// A short digest of them.
pub fn id_source(kind: &str, config: &Value) -> String {
    let mut hash = Sha256::new_with_prefix(kind.to_ascii_lowercase());
    for path in KEYS {
        let value = path.iter().try_fold(config, |object, key| {
            let mut fields = object.as_object()?.iter();
            Some(fields.find(|(name, _)| name.eq_ignore_ascii_case(key))?.1)
        });
        if let Some(value) = value {
            hash.update(format!("\n{path:?}={value}"));
        }
    }
    hex::encode(hash.finalize().iter().take(8).copied().collect::<Vec<u8>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_issuer_and_the_id_attribute_count() {
        let oidc =
            |issuer, secret| id_source("oidc", &json!({"issuer": issuer, "clientSecret": secret}));
        assert_eq!(oidc("a", "old"), oidc("a", "new"));
        assert_ne!(oidc("a", "old"), oidc("b", "old"));

        let ldap =
            |id, host| id_source("ldap", &json!({"host": host, "userSearch": {"idAttr": id}}));
        assert_eq!(ldap("uid", "a"), ldap("uid", "b"));
        assert_ne!(ldap("uid", "a"), ldap("entryUUID", "a"));
    }
}
