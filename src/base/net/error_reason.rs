//! Why a request has failed, where the gRPC code does not say enough. Programs read the reason, so that
//! the message can be reworded.

use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

const METADATA_KEY: &str = "muster-reason";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorReason {
    DiskFull,
    IncidentResolved,
    IssuerFailed,
    LicenseServerFailed,
    NotFound,
    RequestTooLarge,
    ResponseTooLarge,
    TokenRevoked,
    TokenTaken,
    UserLocked,
}

/// Servers before 0.9.0 send no reason. These are the codes and texts of the errors on which clients act.
const RELEASED_MESSAGES: [(Code, &str, ErrorReason); 5] = [
    (Code::ResourceExhausted, "the disk is almost full", ErrorReason::DiskFull),
    (Code::ResourceExhausted, "the request is larger than", ErrorReason::RequestTooLarge),
    (Code::FailedPrecondition, "is resolved already", ErrorReason::IncidentResolved),
    (Code::FailedPrecondition, "this token was revoked", ErrorReason::TokenRevoked),
    (Code::PermissionDenied, "this user is locked", ErrorReason::UserLocked),
];

impl ErrorReason {
    const ALL: [ErrorReason; 10] = [
        ErrorReason::DiskFull,
        ErrorReason::IncidentResolved,
        ErrorReason::IssuerFailed,
        ErrorReason::LicenseServerFailed,
        ErrorReason::NotFound,
        ErrorReason::RequestTooLarge,
        ErrorReason::ResponseTooLarge,
        ErrorReason::TokenRevoked,
        ErrorReason::TokenTaken,
        ErrorReason::UserLocked,
    ];

    pub fn name(self) -> &'static str {
        match self {
            ErrorReason::DiskFull => "DISK_FULL",
            ErrorReason::IncidentResolved => "INCIDENT_RESOLVED",
            ErrorReason::IssuerFailed => "ISSUER_FAILED",
            ErrorReason::LicenseServerFailed => "LICENSE_SERVER_FAILED",
            ErrorReason::NotFound => "NOT_FOUND",
            ErrorReason::RequestTooLarge => "REQUEST_TOO_LARGE",
            ErrorReason::ResponseTooLarge => "RESPONSE_TOO_LARGE",
            ErrorReason::TokenRevoked => "TOKEN_REVOKED",
            ErrorReason::TokenTaken => "TOKEN_TAKEN",
            ErrorReason::UserLocked => "USER_LOCKED",
        }
    }

    pub fn attach_to(self, mut status: Status) -> Status {
        status.metadata_mut().insert(METADATA_KEY, MetadataValue::from_static(self.name()));
        status
    }

    /// The reason of an error of this process.
    pub fn of(status: &Status) -> Option<ErrorReason> {
        let name = status.metadata().get(METADATA_KEY)?;
        ErrorReason::ALL.into_iter().find(|reason| name == reason.name())
    }

    /// The reason of an error from a server of any release.
    pub fn of_response(status: &Status) -> Option<ErrorReason> {
        if status.metadata().contains_key(METADATA_KEY) {
            return ErrorReason::of(status);
        }
        let (.., reason) = RELEASED_MESSAGES
            .into_iter()
            .find(|(code, text, _)| status.code() == *code && status.message().contains(text))?;
        Some(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_counts_only_if_a_server_sends_no_reason() {
        let released = || Status::resource_exhausted("the disk is almost full, nothing was done");
        assert_eq!(ErrorReason::of(&released()), None);
        assert_eq!(ErrorReason::of_response(&released()), Some(ErrorReason::DiskFull));
        for reason in ErrorReason::ALL {
            assert_eq!(ErrorReason::of_response(&reason.attach_to(released())), Some(reason));
        }
    }
}
