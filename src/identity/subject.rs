//! The `sub` claim, in the same format as Dex, so that applications recognize existing users.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use muster_state::State;
use muster_state::identity::accounts::AccountRef;
use prost::Message as _;

#[derive(Clone, PartialEq, prost::Message)]
struct Subject {
    #[prost(string, tag = "1")]
    user_id: String,
    #[prost(string, tag = "2")]
    connector_id: String,
}

pub fn subject(user_id: &str, connector_id: &str) -> String {
    let subject = Subject { user_id: user_id.to_owned(), connector_id: connector_id.to_owned() };
    URL_SAFE_NO_PAD.encode(subject.encode_to_vec())
}

/// The newest groups of the account of a `sub`. An earlier token must not give any other.
pub fn newest_groups<'s>(state: &'s State, sub: &str) -> Option<&'s [String]> {
    let subject = Subject::decode(URL_SAFE_NO_PAD.decode(sub).ok()?.as_slice()).ok()?;
    state
        .accounts()
        .newest_groups(AccountRef { connector: &subject.connector_id, user_id: &subject.user_id })
}

#[cfg(test)]
mod tests {
    use super::subject;

    #[test]
    fn subjects_match_dex() {
        assert_eq!(subject("1234", "ldap"), "CgQxMjM0EgRsZGFw");
        assert_eq!(subject("0-385-28089-0", "test"), "Cg0wLTM4NS0yODA4OS0wEgR0ZXN0");
        assert_eq!(subject("myapp", ""), "CgVteWFwcA");
    }
}
