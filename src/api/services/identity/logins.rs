//! The tokens that users get by signing in. They outlast the browser's session, so users must see them too.

use std::cmp::Reverse;

use muster_log::Caller;
use muster_log::caller::Who;
use muster_proto::v1::Login;
use muster_state::auth::tokens::{AuthToken, ID_BYTES, id_of};
use muster_state::auth::user_name::{USER_PREFIX, UserName};
use muster_state::secret::Digest;
use muster_state::{LogTime, State};

/// The valid tokens of one user, or of all users.
fn tokens_of<'a>(
    state: &'a State,
    user: Option<&'a str>,
) -> impl Iterator<Item = (&'a Digest, &'a AuthToken)> {
    let tokens = state.auth().tokens();
    let prefixes = user.map_or(vec![USER_PREFIX], |user| tokens.spellings(user));
    let found = prefixes.into_iter().flat_map(|prefix| tokens.by_subject_prefix(prefix));
    found.filter(move |(_, token)| {
        UserName::is_user(&token.subject)
            && user.is_none_or(|user| UserName::are_same(user, &token.subject))
            && !token.is_expired(state.time())
    })
}

/// Newest first.
pub(super) fn list(state: &State, user: &str, caller: &Caller, now: LogTime) -> Vec<Login> {
    let mut tokens: Vec<_> =
        tokens_of(state, Some(user)).filter(|(_, token)| !token.is_expired(now)).collect();
    tokens.sort_by_key(|(_, token)| Reverse(token.issued_index));
    let logins = tokens.into_iter().map(|(digest, token)| Login {
        id: id_of(digest),
        user: token.subject.to_string(),
        created_at: token.issued.to_proto(),
        expires_at: token.expires.to_proto(),
        current: is_of_caller(digest, caller),
    });
    logins.collect()
}

/// Takes the IDs of logins out of `ids`, and returns their digests. With an `owner`, only theirs are found.
pub(super) fn take(state: &State, ids: &mut Vec<String>, owner: Option<&str>) -> Vec<Digest> {
    let mut digests = Vec::new();
    ids.retain(|id| {
        let Some(start) = hex::decode(id).ok().filter(|it| it.len() == ID_BYTES) else {
            return true;
        };
        let found = tokens_of(state, owner).find(|(digest, _)| digest.starts_with(&start));
        digests.extend(found.map(|(digest, _)| *digest));
        found.is_none()
    });
    digests
}

pub(super) fn is_of_caller(digest: &Digest, caller: &Caller) -> bool {
    matches!(&caller.who, Some(Who::TokenDigest(own)) if *own == digest[..])
}
