//! The HTTP status and the machine-readable reason of an error of the API. The gRPC code is not
//! enough: for compatibility with Pachyderm, many mistakes of callers have the code `UNKNOWN`,
//! `UNIMPLEMENTED` or `INTERNAL`.

use actix_web::http::StatusCode;
use muster_base::net::error_reason::ErrorReason;
use muster_log::RejectionKind as Kind;
use muster_replica::status::rejection;
use muster_state::audit::rejection_name;
use tonic::{Code, Status};

/// The rejections whose code would give a wrong status.
const REJECTIONS: [(Kind, StatusCode); 18] = [
    (Kind::TokenExpiryPast, StatusCode::BAD_REQUEST),
    (Kind::TokenExpired, StatusCode::UNAUTHORIZED),
    (Kind::IdOrSecretInvalid, StatusCode::UNAUTHORIZED),
    (Kind::RegistrationEnded, StatusCode::UNAUTHORIZED),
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

    let Some(reason) = ErrorReason::of(status) else { return by_code };
    let http_status = match reason {
        ErrorReason::NotFound => StatusCode::NOT_FOUND,
        ErrorReason::TokenTaken | ErrorReason::ResponseTooLarge => StatusCode::CONFLICT,
        ErrorReason::RequestTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorReason::LicenseServerFailed | ErrorReason::IssuerFailed => {
            StatusCode::FAILED_DEPENDENCY
        }
        ErrorReason::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
        // The JSON API names these by their code or their rejection.
        ErrorReason::AuthInactive
        | ErrorReason::IncidentResolved
        | ErrorReason::SecretUnknown
        | ErrorReason::TokenRevoked
        | ErrorReason::UserLocked => {
            return by_code;
        }
    };
    (http_status, reason.name())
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
