//! The HTTP status and the machine-readable reason of an error of the API. The gRPC code is not
//! enough: for compatibility with Pachyderm, many mistakes of callers have the code `UNKNOWN`,
//! `UNIMPLEMENTED` or `INTERNAL`.

use actix_web::http::StatusCode;
use muster_log::RejectionKind as Kind;
use muster_replica::status::rejection;
use muster_state::audit::rejection_name;
use tonic::{Code, Status};

/// The rejections whose code would give a wrong status.
const REJECTIONS: [(Kind, StatusCode); 17] = [
    (Kind::TokenExpiryPast, StatusCode::BAD_REQUEST),
    (Kind::TokenExpired, StatusCode::UNAUTHORIZED),
    (Kind::IdOrSecretInvalid, StatusCode::UNAUTHORIZED),
    (Kind::LoginUnknown, StatusCode::UNAUTHORIZED),
    (Kind::LoginFailed, StatusCode::UNAUTHORIZED),
    (Kind::GateClosed, StatusCode::FORBIDDEN),
    (Kind::RoleBindingAbsent, StatusCode::NOT_FOUND),
    (Kind::AuthAlreadyActivated, StatusCode::CONFLICT),
    (Kind::AuthNotActivated, StatusCode::CONFLICT),
    (Kind::ClusterIdTaken, StatusCode::CONFLICT),
    (Kind::IdentityIdTaken, StatusCode::CONFLICT),
    (Kind::TokenTaken, StatusCode::CONFLICT),
    (Kind::LoginUnfinished, StatusCode::CONFLICT),
    (Kind::LicensedClustersExhausted, StatusCode::CONFLICT),
    (Kind::TooManyClusters, StatusCode::CONFLICT),
    (Kind::TooMany, StatusCode::CONFLICT),
    (Kind::CommandTooLarge, StatusCode::PAYLOAD_TOO_LARGE),
];

/// The same for errors without a rejection: the start of the message, the status and the reason.
#[rustfmt::skip]
const MESSAGES: [(&str, StatusCode, &str); 11] = [
    ("token expiration is in the past", StatusCode::UNAUTHORIZED, "TOKEN_EXPIRED"),
    ("ID does not exist", StatusCode::NOT_FOUND, "NOT_FOUND"),
    ("cannot overwrite existing token", StatusCode::CONFLICT, "TOKEN_TAKEN"),
    ("too many clusters for one message", StatusCode::CONFLICT, "RESPONSE_TOO_LARGE"),
    ("too many tokens for one message", StatusCode::CONFLICT, "RESPONSE_TOO_LARGE"),
    ("the request is larger than", StatusCode::PAYLOAD_TOO_LARGE, "REQUEST_TOO_LARGE"),
    ("the request is too large", StatusCode::PAYLOAD_TOO_LARGE, "REQUEST_TOO_LARGE"),
    ("the metadata of the request has more", StatusCode::PAYLOAD_TOO_LARGE, "REQUEST_TOO_LARGE"),
    ("cannot reach the license server", StatusCode::FAILED_DEPENDENCY, "LICENSE_SERVER_FAILED"),
    ("provided OIDC issuer does not", StatusCode::FAILED_DEPENDENCY, "ISSUER_FAILED"),
    ("the disk is almost full", StatusCode::INSUFFICIENT_STORAGE, "DISK_FULL"),
];

pub(super) fn of(status: &Status) -> StatusCode {
    classify(status).0
}

/// The name of the rejection as in the audit log, or else usually the name of the gRPC code.
pub(super) fn reason(status: &Status) -> &'static str {
    classify(status).1
}

fn classify(status: &Status) -> (StatusCode, &'static str) {
    let by_code = of_code(status.code());
    if let Some(rejection) = rejection(status) {
        let special = REJECTIONS.into_iter().find(|(kind, _)| *kind == rejection.kind());
        return (special.map_or(by_code.0, |it| it.1), rejection_name(rejection.kind()));
    }
    let special = MESSAGES.into_iter().find(|(start, ..)| status.message().starts_with(start));
    special.map_or(by_code, |(_, status, reason)| (status, reason))
}

fn of_code(code: Code) -> (StatusCode, &'static str) {
    match code {
        Code::Ok => (StatusCode::OK, "OK"),
        // The services use `UNKNOWN` and `UNIMPLEMENTED` only for Pachyderm's refusals.
        Code::Unknown => (StatusCode::BAD_REQUEST, "UNKNOWN"),
        Code::Unimplemented => (StatusCode::CONFLICT, "UNIMPLEMENTED"),
        Code::InvalidArgument => (StatusCode::BAD_REQUEST, "INVALID_ARGUMENT"),
        Code::OutOfRange => (StatusCode::BAD_REQUEST, "OUT_OF_RANGE"),
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "UNAUTHENTICATED"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "PERMISSION_DENIED"),
        Code::NotFound => (StatusCode::NOT_FOUND, "NOT_FOUND"),
        Code::Cancelled => (StatusCode::REQUEST_TIMEOUT, "CANCELLED"),
        Code::AlreadyExists => (StatusCode::CONFLICT, "ALREADY_EXISTS"),
        Code::Aborted => (StatusCode::CONFLICT, "ABORTED"),
        Code::FailedPrecondition => (StatusCode::CONFLICT, "FAILED_PRECONDITION"),
        Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "RESOURCE_EXHAUSTED"),
        Code::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL"),
        Code::DataLoss => (StatusCode::INTERNAL_SERVER_ERROR, "DATA_LOSS"),
        Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE"),
        Code::DeadlineExceeded => (StatusCode::GATEWAY_TIMEOUT, "DEADLINE_EXCEEDED"),
    }
}

#[cfg(test)]
mod tests {
    use muster_replica::{CallError, NotDone};
    use muster_state::rejection;

    use super::*;

    #[test]
    fn only_a_quarantine_is_a_rejection_with_a_server_error() {
        for kind in (0..1000).filter_map(|number| Kind::try_from(number).ok()) {
            let status = of(&CallError::Rejected(rejection::new(kind)).into());
            assert_eq!(status.is_server_error(), kind == Kind::Quarantined, "{kind:?}");
            assert_ne!(status, StatusCode::TOO_MANY_REQUESTS, "a retry does not help: {kind:?}");
        }
    }

    #[test]
    fn failures_of_the_group_say_whether_to_retry() {
        for (error, status, reason) in [
            (NotDone::NoLeader.into(), 503, "UNAVAILABLE"),
            (NotDone::Overloaded.into(), 429, "RESOURCE_EXHAUSTED"),
            (NotDone::TooLarge.into(), 413, "REQUEST_TOO_LARGE"),
            (NotDone::DiskFull.into(), 507, "DISK_FULL"),
            (CallError::MayBeDone, 504, "DEADLINE_EXCEEDED"),
        ] {
            let (found, name) = classify(&error.into());
            assert_eq!((found.as_u16(), name), (status, reason));
        }
    }
}
