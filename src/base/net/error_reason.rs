//! Why a request has failed, where the gRPC code does not say enough. Programs read the reason, so that
//! the message can be reworded.

use tonic::Status;
use tonic::metadata::MetadataValue;

const METADATA_KEY: &str = "muster-reason";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorReason {
    AuthInactive,
    DiskFull,
    IncidentResolved,
    IssuerFailed,
    LicenseServerFailed,
    NotFound,
    RequestTooLarge,
    ResponseTooLarge,
    SecretUnknown,
    TokenRevoked,
    TokenTaken,
    UserLocked,
}

impl ErrorReason {
    const ALL: [ErrorReason; 12] = [
        ErrorReason::AuthInactive,
        ErrorReason::DiskFull,
        ErrorReason::IncidentResolved,
        ErrorReason::IssuerFailed,
        ErrorReason::LicenseServerFailed,
        ErrorReason::NotFound,
        ErrorReason::RequestTooLarge,
        ErrorReason::ResponseTooLarge,
        ErrorReason::SecretUnknown,
        ErrorReason::TokenRevoked,
        ErrorReason::TokenTaken,
        ErrorReason::UserLocked,
    ];

    pub fn name(self) -> &'static str {
        match self {
            ErrorReason::AuthInactive => "AUTH_INACTIVE",
            ErrorReason::DiskFull => "DISK_FULL",
            ErrorReason::IncidentResolved => "INCIDENT_RESOLVED",
            ErrorReason::IssuerFailed => "ISSUER_FAILED",
            ErrorReason::LicenseServerFailed => "LICENSE_SERVER_FAILED",
            ErrorReason::NotFound => "NOT_FOUND",
            ErrorReason::RequestTooLarge => "REQUEST_TOO_LARGE",
            ErrorReason::ResponseTooLarge => "RESPONSE_TOO_LARGE",
            ErrorReason::SecretUnknown => "SECRET_UNKNOWN",
            ErrorReason::TokenRevoked => "TOKEN_REVOKED",
            ErrorReason::TokenTaken => "TOKEN_TAKEN",
            ErrorReason::UserLocked => "USER_LOCKED",
        }
    }

    pub fn attach_to(self, mut status: Status) -> Status {
        status.metadata_mut().insert(METADATA_KEY, MetadataValue::from_static(self.name()));
        status
    }

    pub fn of(status: &Status) -> Option<ErrorReason> {
        let name = status.metadata().get(METADATA_KEY)?;
        ErrorReason::ALL.into_iter().find(|reason| name == reason.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_read_from_the_metadata_and_not_from_the_text() {
        let status = || Status::resource_exhausted("the disk is almost full, nothing was done");
        assert_eq!(ErrorReason::of(&status()), None);
        for reason in ErrorReason::ALL {
            assert_eq!(ErrorReason::of(&reason.attach_to(status())), Some(reason));
        }
    }
}
