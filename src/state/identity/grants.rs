//! The ID and the user of a grant, which is what one login gives to one application.

use muster_log::{Grant, Person, Rejection, RejectionKind};

use crate::auth::user_name::UserName;
use crate::rejection;
use crate::secret::Digest;

/// Bytes of a code's digest that form the grant ID.
pub(crate) const ID_BYTES: usize = 16;

/// The grant ID in access tokens and refresh tokens. It does not reveal the code.
pub fn grant_id_of(code: &Digest) -> String {
    hex::encode(code.iter().take(ID_BYTES).copied().collect::<Vec<u8>>())
}

/// The principal of a grant's user.
pub fn user_of(grant: &Grant) -> String {
    principal_of(grant.person.as_ref())
}

pub fn principal_of(person: Option<&Person>) -> String {
    UserName::of_address(person.map_or("", |person| person.email.as_str())).into_principal()
}

pub(crate) fn grant_invalid(what: &str) -> Rejection {
    rejection::with_subject(RejectionKind::GrantInvalid, what)
}
