use muster_log::{Rejection, RejectionKind};
use muster_system::saturating_cast;

pub fn new(kind: RejectionKind) -> Rejection {
    Rejection { kind: kind.into(), ..Rejection::default() }
}

pub fn with_subject(kind: RejectionKind, subject: &str) -> Rejection {
    Rejection { subject: subject.to_owned(), ..new(kind) }
}

pub fn limit_exceeded(kind: RejectionKind, limit: u64) -> Rejection {
    Rejection { limit, ..new(kind) }
}

pub fn too_many(what: &str, limit: usize) -> Rejection {
    Rejection { limit: saturating_cast::<u64>(limit), ..with_subject(RejectionKind::TooMany, what) }
}

/// `problem` contains no text of the caller, in which clients could find messages of Pachyderm.
pub fn invalid(field: &str, problem: &'static str) -> Rejection {
    with_subject(RejectionKind::FieldInvalid, &format!("{field}: {problem}"))
}
