//! Maps errors to gRPC codes and messages, with one exhaustive match.
//!
//! Clients search messages for the texts marked `[M]`, which must match Pachyderm's exactly. No
//! other message may contain them: it could make a client assume that auth is off, or make a
//! cluster deactivate its enterprise features. Therefore, messages contain text from callers only
//! where Pachyderm's own text has it, and IDs without spaces.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use muster_base::net::error_reason::ErrorReason;
use muster_base::net::rate_limits::retry;
use muster_log::{LicenseState, Rejection, RejectionKind};
use muster_pachyderm::auth_v2::{Permission, ResourceType};
use muster_state::level::HOW_TO_RAISE;
use muster_text::variable;
use tonic::{Code, Status};

use super::staleness;
use crate::{CallError, NotDone};

/// `[M]` Every request that needs a token while auth is off.
const AUTH_NOT_ACTIVATED: &str = "the auth service is not activated";
/// `[M]` `Auth.Activate` while it is on.
const AUTH_ALREADY_ACTIVATED: &str = "the auth service is already activated";
/// `[M]` The request has no token.
const TOKEN_ABSENT: &str = "no authentication token (try logging in)";
/// `[M]` The token is unknown.
const TOKEN_UNKNOWN: &str =
    "provided auth token is corrupted or has expired (try logging in again)";
/// `[M]` The token has expired.
pub const TOKEN_EXPIRED: &str = "token expiration is in the past";
/// `[M]` A permission is missing.
const NOT_AUTHORIZED: &str = "not authorized to perform this operation";
/// `[M]` A project or repo without a binding.
const BINDING_ABSENT: &str = "no role binding exists for";
/// `[M]` The heartbeat of a deleted cluster: the cluster deactivates its enterprise features.
const ID_OR_SECRET_INVALID: &str = "cluster ID or secret is not valid";
/// `[M]` `AddCluster` with an existing ID.
const ID_TAKEN: &str = "cluster ID is not unique";
/// `[M]` `Enterprise.Heartbeat` on a server without `Enterprise.Activate`.
const NOT_ENTERPRISE: &str = "cluster does not have enterprise features enabled";

/// `[M]` A connector or a client with an existing ID.
const IDENTITY_ID_TAKEN: &str = "ID already exists";

/// The metadata of a denial that names the least powerful role that would do. The message cannot
/// name it, because it is Pachyderm's.
pub const SUFFICIENT_ROLE_KEY: &str = "muster-sufficient-role";

/// The status of a request that failed after it had changed something. It is never `UNAVAILABLE`,
/// which means that nothing was done.
pub fn partly_done(failure: &Status, text: String) -> Status {
    let code =
        if failure.code() == Code::Unavailable { Code::DeadlineExceeded } else { failure.code() };
    Status::new(code, text)
}

impl From<CallError> for Status {
    fn from(error: CallError) -> Status {
        match error {
            CallError::Rejected(rejection) => rejection_status(&rejection),
            CallError::NotDone(reason) => not_done_status(reason),
            // Not UNAVAILABLE: proxies retry that automatically, and it could be applied twice.
            CallError::MayBeDone => Status::deadline_exceeded(
                "timeout, the request may still be applied: check whether it was, or retry with \
                 the same muster-request-id",
            ),
            CallError::CodeInvalid(reason) => {
                Status::invalid_argument(format!("error validating activation code: {reason}"))
            }
            CallError::LicenseServer(_) => Status::unavailable(error.to_string()),
            CallError::CodeUndecryptable(_) => Status::unavailable(format!(
                "{error}: retry at another replica, and configure the data key on this one"
            )),
            CallError::Encryption(reason) => Status::failed_precondition(reason),
            CallError::Owned(thing) => Status::failed_precondition(thing.refusal()),
            CallError::Stale(age) => staleness::too_old(age),
            CallError::UnexpectedReply => {
                Status::internal("internal error: unexpected reply of the replicated state")
            }
        }
    }
}

fn not_done_status(reason: NotDone) -> Status {
    match reason {
        NotDone::NoLeader => {
            Status::unavailable("no quorum of replicas is reachable, nothing was done: retry later")
        }
        NotDone::StateDiffers => Status::unavailable(
            "the state of this replica differs from that of the majority, nothing was done: retry \
             at another replica",
        ),
        NotDone::Stopping => Status::unavailable(
            "this replica is shutting down, nothing was done: retry at another replica",
        ),
        NotDone::DeadlineExceeded => {
            Status::unavailable("the deadline has passed, nothing was done")
        }
        NotDone::Overloaded => retry::resource_exhausted(
            "too many requests are pending, nothing was done: retry later",
            Duration::from_secs(1),
        ),
        NotDone::DiskFull => ErrorReason::DiskFull.attach_to(Status::resource_exhausted(
            "the disk is almost full, nothing was done: free disk space on the replicas that \
             `muster replica list` reports; heartbeats and deletions are the last requests to be \
             rejected",
        )),
        NotDone::TooLarge => ErrorReason::RequestTooLarge
            .attach_to(Status::resource_exhausted("the request is too large, nothing was done")),
    }
}

#[expect(clippy::too_many_lines, reason = "a few lines for each rejection")]
fn rejection_status(rejection: &Rejection) -> Status {
    let subject = &rejection.subject;
    let limit = rejection.limit;
    let (code, text) = match rejection.kind() {
        RejectionKind::Unspecified | RejectionKind::CommandIncomplete => (
            Code::FailedPrecondition,
            format!("the feature level of the group does not support this request: {HOW_TO_RAISE}"),
        ),
        RejectionKind::CommandTooLarge => {
            (Code::ResourceExhausted, format!("a request may have at most {limit} items"))
        }
        RejectionKind::FieldTooLong => {
            (Code::InvalidArgument, format!("{subject} is longer than {limit} bytes"))
        }
        RejectionKind::FieldHasControlCharacters => {
            (Code::InvalidArgument, format!("{subject} must not have control characters"))
        }
        RejectionKind::FieldEmpty => {
            (Code::InvalidArgument, format!("{subject} must not be empty"))
        }
        RejectionKind::FieldInvalid => (Code::InvalidArgument, format!("invalid {subject}")),
        RejectionKind::MaintenanceUnknown => (
            Code::NotFound,
            format!("there is no maintenance {}", go_quoted(name_without_spaces(subject))),
        ),
        RejectionKind::ReceiverUnknown => (
            Code::NotFound,
            format!(
                "there is no notification receiver {}",
                go_quoted(name_without_spaces(subject))
            ),
        ),
        RejectionKind::ReceiverNameTaken => (
            Code::AlreadyExists,
            format!(
                "a notification receiver named {} already exists: replace it, or use another name",
                go_quoted(name_without_spaces(subject))
            ),
        ),
        RejectionKind::VersionDiffers => (
            Code::Aborted,
            format!(
                "somebody else has changed or deleted the {} meanwhile, so nothing was done: read it again",
                name_without_spaces(subject)
            ),
        ),
        RejectionKind::UserLocked => {
            (Code::PermissionDenied, "this user is locked: contact an administrator".to_owned())
        }
        RejectionKind::PolicyUnknown => (
            Code::NotFound,
            format!("there is no policy {}", go_quoted(name_without_spaces(subject))),
        ),
        RejectionKind::EnrollmentTokenUnknown => {
            (Code::NotFound, "no enrollment token has this ID".to_owned())
        }
        RejectionKind::EnrollmentTokenInvalid => (
            Code::Unauthenticated,
            "the enrollment token is unknown, expired or used up: ask for a new one".to_owned(),
        ),
        RejectionKind::EnrollmentOfOtherCluster => (
            Code::PermissionDenied,
            format!(
                "another cluster is enrolled with this ID, as {subject}: a \
                 copy needs its own ID and token, and a reinstalled cluster needs a new token"
            ),
        ),
        RejectionKind::EnrollmentIdDenied => (
            Code::PermissionDenied,
            "the enrollment token is for another cluster, or this ID is registered already: use \
             another ID, or ask for a token for this one"
                .to_owned(),
        ),
        RejectionKind::EnrollmentAttributesDenied => (
            Code::PermissionDenied,
            "this region, tier or label differs from that of the enrollment token, or changes which \
             policies apply: leave it out, or ask for a token that has it"
                .to_owned(),
        ),
        RejectionKind::RemovalsChanged => (
            Code::FailedPrecondition,
            "the removals that are waiting for approval have changed since you saw them: review them again with `muster \
             directory describe`".to_owned(),
        ),
        RejectionKind::ScimResourceChanged => {
            (Code::Aborted, "another request has changed this user or group".to_owned())
        }
        RejectionKind::ScimNameTaken => {
            (Code::AlreadyExists, "another user or group has this name".to_owned())
        }
        RejectionKind::ClientTaken => (
            Code::AlreadyExists,
            format!(
                "the OIDC client ID {} belongs to another cluster or application: choose another one",
                go_quoted(name_without_spaces(subject))
            ),
        ),
        RejectionKind::AgentUnknown => (
            Code::Unauthenticated,
            "no cluster has the ID and the secret of this agent: enroll the cluster again".to_owned(),
        ),
        RejectionKind::RotationNotRequested => (
            Code::FailedPrecondition,
            "this rotation of secrets was not requested, or is finished".to_owned(),
        ),
        RejectionKind::InternalOnly => {
            (Code::PermissionDenied, "only the server itself may send this command".to_owned())
        }
        RejectionKind::RequestIdTaken => (
            Code::AlreadyExists,
            "this muster-request-id was already used for another request".to_owned(),
        ),
        RejectionKind::LicenseNotActive => (
            Code::FailedPrecondition,
            format!("enterprise license is not valid - {}", state_name(rejection.license_state())),
        ),
        RejectionKind::LicenseAbsent => (Code::NotFound, "license license not found".to_owned()),
        RejectionKind::LicensedClustersExhausted => (
            Code::ResourceExhausted,
            format!("the license allows {limit} clusters, and all of them are registered"),
        ),
        RejectionKind::ClusterIdEmpty => {
            (Code::InvalidArgument, "no id provided for cluster".to_owned())
        }
        RejectionKind::ClusterAddressEmpty => {
            (Code::InvalidArgument, "no address provided for cluster".to_owned())
        }
        RejectionKind::ClusterIdTaken => (Code::Unimplemented, ID_TAKEN.to_owned()),
        RejectionKind::ClusterUnknown => (
            Code::NotFound,
            format!("no cluster is registered under {}", id_without_spaces(subject)),
        ),
        RejectionKind::ClusterFieldsEmpty => (
            Code::InvalidArgument,
            "No cluster fields were provided to the UpdateCluster RPC".to_owned(),
        ),
        RejectionKind::TooManyClusters => {
            (Code::ResourceExhausted, format!("the maximum of {limit} clusters is registered"))
        }
        RejectionKind::IdOrSecretInvalid => (
            Code::Unavailable,
            format!(
                "the license server has no registration for {} with this secret: an operator must register \
                 it (`muster restore status` prints the command)",
                id_without_spaces(subject)
            ),
        ),
        RejectionKind::RegistrationEnded => (
            Code::Unimplemented,
            format!(
                "got 0, want 1 for cluster id {}: rpc error: code = Unimplemented desc = \
                 {ID_OR_SECRET_INVALID}",
                go_quoted(subject)
            ),
        ),
        RejectionKind::Quarantined => (
            Code::Unavailable,
            format!(
                "this server was restored and cannot verify {} yet: retry later (an operator must \
                 follow `muster restore status`)",
                id_without_spaces(subject)
            ),
        ),
        RejectionKind::EnterpriseNotActivated => (Code::Unimplemented, NOT_ENTERPRISE.to_owned()),
        RejectionKind::AuthNotActivated => (Code::Unimplemented, AUTH_NOT_ACTIVATED.to_owned()),
        RejectionKind::AuthAlreadyActivated => {
            (Code::Unimplemented, AUTH_ALREADY_ACTIVATED.to_owned())
        }
        RejectionKind::AuthNeedsEnterprise => (
            Code::FailedPrecondition,
            "Pachyderm Enterprise is not active in this cluster, and the Pachyderm auth API is an \
             Enterprise-level feature"
                .to_owned(),
        ),
        RejectionKind::TokenAbsent => (Code::Unauthenticated, TOKEN_ABSENT.to_owned()),
        RejectionKind::TokenUnknown => (Code::Unauthenticated, TOKEN_UNKNOWN.to_owned()),
        RejectionKind::TokenExpired | RejectionKind::TokenExpiryPast => {
            (Code::Internal, TOKEN_EXPIRED.to_owned())
        }
        RejectionKind::GateClosed => (Code::Unknown, license_gate_message(subject)),
        RejectionKind::NotAuthorized => (Code::PermissionDenied, not_authorized_message(rejection)),
        RejectionKind::RoleBindingAbsent => (
            Code::Unknown,
            format!("{BINDING_ABSENT} {} {}", type_name(rejection), rejection.resource_name),
        ),
        RejectionKind::PrincipalWithoutPrefix => (
            Code::InvalidArgument,
            "subject has no prefix, must be of the form <type>:<name>".to_owned(),
        ),
        RejectionKind::PrincipalPrefixUnknown => (
            Code::InvalidArgument,
            format!("subject has unrecognized prefix: {}", name_without_spaces(subject)),
        ),
        RejectionKind::PrincipalFixed => (
            Code::InvalidArgument,
            format!(
                "cannot modify cluster role bindings for {} users",
                name_without_spaces(subject)
            ),
        ),
        RejectionKind::ResourceTypeUnknown => {
            (Code::InvalidArgument, format!("unknown resource type {}", type_name(rejection)))
        }
        RejectionKind::ResourceNameInvalid => {
            (Code::InvalidArgument, "invalid resource name: a repo must be PROJECT/REPO".to_owned())
        }
        RejectionKind::RoleUnknown => (
            Code::InvalidArgument,
            format!("unknown role {}", go_quoted(name_without_spaces(subject))),
        ),
        RejectionKind::RoleNotBindable => (
            Code::InvalidArgument,
            format!("the role cannot be bound to a {}", type_name(rejection)),
        ),
        RejectionKind::RobotNameEmpty => {
            (Code::InvalidArgument, "the robot name must not be empty".to_owned())
        }
        RejectionKind::RobotNameHasColon => {
            (Code::InvalidArgument, "robot names cannot contain colons (':')".to_owned())
        }
        RejectionKind::TtlNegative => {
            (Code::InvalidArgument, "ttl must not be negative".to_owned())
        }
        RejectionKind::TokenTaken => (
            Code::Unknown,
            "error restoring auth token: cannot overwrite existing token with same hash".to_owned(),
        ),
        RejectionKind::TokenRevoked => (
            Code::FailedPrecondition,
            "this token was revoked and cannot be restored: issue a new one".to_owned(),
        ),
        RejectionKind::SubjectFixed => {
            (Code::InvalidArgument, "cannot revoke tokens for pach: users".to_owned())
        }
        RejectionKind::TooMany => {
            (Code::ResourceExhausted, format!("the maximum of {limit} {subject} is reached"))
        }
        RejectionKind::LoginUnknown => {
            (Code::Unknown, "error during authorization: OIDC state token expired".to_owned())
        }
        RejectionKind::LoginUnfinished => {
            (Code::Unavailable, "the login has not finished in the browser yet".to_owned())
        }
        RejectionKind::LoginFailed => (Code::Unknown, "authorization failed".to_owned()),
        RejectionKind::IdentityIdTaken => (Code::Internal, IDENTITY_ID_TAKEN.to_owned()),
        RejectionKind::ConnectorUnknown => (Code::NotFound, "not found".to_owned()),
        RejectionKind::ConnectorVersionWrong => (
            Code::Aborted,
            format!(
                "new config version is {}, expected {}",
                rejection.given_version, rejection.next_version
            ),
        ),
        RejectionKind::GrantInvalid => {
            (Code::FailedPrecondition, "this login is unknown, already used or expired".to_owned())
        }
        RejectionKind::TotpUsed => (Code::FailedPrecondition, "this code was already used".to_owned()),
        RejectionKind::TotpBlocked => (Code::FailedPrecondition, "too many wrong codes were entered".to_owned()),
        RejectionKind::TotpUnknown => (Code::NotFound, "this user has not enrolled for one-time codes; after a rename, give the address that \
             the sign-in page shows when it asks for the code".to_owned()),
        RejectionKind::SigningKeysChanged => {
            (Code::Aborted, "the signing keys were changed by another request".to_owned())
        }
        RejectionKind::ClientUnknown => (
            Code::NotFound,
            format!(
                "unable to find OIDC client with id {}",
                go_quoted(name_without_spaces(subject))
            ),
        ),
    };
    let mut status = Status::new(code, text);
    match rejection.kind() {
        RejectionKind::TokenRevoked => {
            status = ErrorReason::TokenRevoked.attach_to(status);
        }
        RejectionKind::IdOrSecretInvalid => {
            status = ErrorReason::SecretUnknown.attach_to(status);
        }
        RejectionKind::UserLocked => {
            status = ErrorReason::UserLocked.attach_to(status);
        }
        _ => {}
    }
    if let Ok(role) = rejection.sufficient_role.parse()
        && !rejection.sufficient_role.is_empty()
    {
        status.metadata_mut().insert(SUFFICIENT_ROLE_KEY, role);
    }
    // For the audit log. It is not sent to the client.
    status.set_source(Arc::new(RejectionSource(rejection.clone())));
    status
}

/// The rejection that caused a status.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("rejected")]
struct RejectionSource(Rejection);

/// The rejection that caused a status.
pub fn rejection(status: &Status) -> Option<&Rejection> {
    status.source()?.downcast_ref::<RejectionSource>().map(|refused| &refused.0)
}

fn license_gate_message(principal: &str) -> String {
    format!(
        "Pachyderm Enterprise is not active in this cluster (until Pachyderm Enterprise is \
         re-activated or Pachyderm auth is deactivated, only cluster admins can perform any \
         operations): user: {principal}, is not priviledged to operate while Enterprise License is \
         disabled"
    )
}

fn not_authorized_message(rejection: &Rejection) -> String {
    let names: Vec<&str> = rejection
        .permissions
        .iter()
        .map(|number| Permission::try_from(*number).unwrap_or_default().as_str_name())
        .collect();
    format!(
        "{} is {NOT_AUTHORIZED} - needs permissions [{}] on {} {}. Run `pachctl auth \
         roles-for-permission` to find roles that grant a given permission.",
        rejection.subject,
        names.join(" "),
        type_name(rejection),
        rejection.resource_name,
    )
}

fn type_name(rejection: &Rejection) -> &'static str {
    ResourceType::try_from(rejection.resource_type).unwrap_or_default().as_str_name()
}

/// Refuses a secret that is an unexpanded variable. `what` names it for the user.
pub fn require_expanded(what: &str, secret: &str) -> Result<(), Status> {
    if variable::is_unexpanded(secret) {
        return Err(Status::invalid_argument(format!("{what} {}", variable::UNEXPANDED)));
    }
    Ok(())
}

/// The status of a request without a required field.
pub fn required(message: &str, field: &str) -> Status {
    let text = format!("validate request: invalid {message}.{field}: value is required");
    Status::invalid_argument(text)
}

fn state_name(state: LicenseState) -> &'static str {
    match state {
        LicenseState::None => "NONE",
        LicenseState::Active => "ACTIVE",
        LicenseState::Expired => "EXPIRED",
        LicenseState::HeartbeatFailed => "HEARTBEAT_FAILED",
    }
}

/// An ID from a caller, unless it has spaces and could contain a text that clients match.
pub fn id_without_spaces(id: &str) -> String {
    if id.is_empty() || id.contains(char::is_whitespace) {
        "this id".to_owned()
    } else {
        format!("the id {}", go_quoted(id))
    }
}

/// A name from a caller, unless it has spaces and could contain a text that clients match.
fn name_without_spaces(name: &str) -> &str {
    if name.contains(char::is_whitespace) { "(not shown)" } else { name }
}

/// Formats text without control characters like Go's `%q`.
fn go_quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use muster_state::rejection;

    use super::*;

    const TEXTS_MATCHED_BY_CLIENTS: [&str; 15] = [
        AUTH_NOT_ACTIVATED,
        AUTH_ALREADY_ACTIVATED,
        TOKEN_ABSENT,
        "no authentication metadata (try logging in)",
        TOKEN_UNKNOWN,
        TOKEN_EXPIRED,
        NOT_AUTHORIZED,
        BINDING_ABSENT,
        "invalid principal \"",
        "is shorter than token's existing TTL",
        ID_TAKEN,
        ID_OR_SECRET_INVALID,
        NOT_ENTERPRISE,
        "ID does not exist",
        IDENTITY_ID_TAKEN,
    ];

    fn kinds() -> Vec<RejectionKind> {
        (0..1000).filter_map(|number| RejectionKind::try_from(number).ok()).collect()
    }

    fn matched_in(status: &Status) -> Vec<&'static str> {
        TEXTS_MATCHED_BY_CLIENTS
            .into_iter()
            .filter(|text| status.message().contains(text))
            .collect()
    }

    #[test]
    fn d02_matched_texts_appear_only_in_their_own_rejections() {
        for kind in kinds() {
            let status = rejection_status(&rejection::with_subject(kind, "subject"));
            let expected: &[&str] = match kind {
                RejectionKind::RegistrationEnded => &[ID_OR_SECRET_INVALID],
                RejectionKind::ClusterIdTaken => &[ID_TAKEN],
                RejectionKind::EnterpriseNotActivated => &[NOT_ENTERPRISE],
                RejectionKind::AuthNotActivated => &[AUTH_NOT_ACTIVATED],
                RejectionKind::AuthAlreadyActivated => &[AUTH_ALREADY_ACTIVATED],
                RejectionKind::TokenAbsent => &[TOKEN_ABSENT],
                RejectionKind::TokenUnknown => &[TOKEN_UNKNOWN],
                RejectionKind::TokenExpired | RejectionKind::TokenExpiryPast => &[TOKEN_EXPIRED],
                RejectionKind::NotAuthorized => &[NOT_AUTHORIZED],
                RejectionKind::RoleBindingAbsent => &[BINDING_ABSENT],
                RejectionKind::IdentityIdTaken => &[IDENTITY_ID_TAKEN],
                _ => &[],
            };
            assert_eq!(matched_in(&status), expected, "{kind:?}");
        }
    }

    #[test]
    fn callers_cannot_inject_matched_texts() {
        // The subject of the first six is a fixed name, never text from a caller. The others are
        // Pachyderm's own texts, which contain the ID or the principal.
        let carriers = [
            RejectionKind::FieldTooLong,
            RejectionKind::FieldHasControlCharacters,
            RejectionKind::FieldEmpty,
            RejectionKind::FieldInvalid,
            RejectionKind::TooMany,
            RejectionKind::EnrollmentOfOtherCluster,
            RejectionKind::RegistrationEnded,
            RejectionKind::NotAuthorized,
            RejectionKind::GateClosed,
        ];
        for kind in kinds().into_iter().filter(|kind| !carriers.contains(kind)) {
            let status = rejection_status(&rejection::with_subject(kind, ID_OR_SECRET_INVALID));
            assert!(!status.message().contains(ID_OR_SECRET_INVALID), "{kind:?}");
        }
    }

    #[test]
    fn errors_without_a_quorum_have_no_matched_text() {
        let reasons = [NotDone::NoLeader, NotDone::Stopping, NotDone::DeadlineExceeded]
            .map(CallError::NotDone);
        for error in reasons {
            let status = Status::from(error.clone());
            assert_eq!(status.code(), Code::Unavailable, "{error:?}");
            assert!(matched_in(&status).is_empty(), "{error:?}");
        }
        // Not UNAVAILABLE: proxies retry that automatically, and it could be applied twice.
        let status = Status::from(CallError::MayBeDone);
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert!(matched_in(&status).is_empty());
        for reason in [NotDone::Overloaded, NotDone::DiskFull, NotDone::TooLarge] {
            let status = Status::from(CallError::from(reason));
            assert_eq!(status.code(), Code::ResourceExhausted);
            assert!(matched_in(&status).is_empty(), "{reason:?}");
        }
    }

    #[test]
    fn an_ended_registration_has_the_text_of_pachyderm() {
        let status =
            rejection_status(&rejection::with_subject(RejectionKind::RegistrationEnded, "a\"b\\"));
        assert_eq!(status.code(), Code::Unimplemented);
        assert_eq!(
            status.message(),
            "got 0, want 1 for cluster id \"a\\\"b\\\\\": rpc error: code = Unimplemented desc = \
             cluster ID or secret is not valid"
        );
    }

    #[test]
    fn a_missing_permission_has_the_text_of_pachyderm() {
        let mut rejection = rejection::with_subject(RejectionKind::NotAuthorized, "robot:x");
        rejection.permissions = vec![Permission::ClusterAuthSetConfig.into()];
        rejection.resource_type = ResourceType::Cluster.into();
        let status = rejection_status(&rejection);
        assert_eq!(status.code(), Code::PermissionDenied);
        assert_eq!(
            status.message(),
            "robot:x is not authorized to perform this operation - needs permissions \
             [CLUSTER_AUTH_SET_CONFIG] on CLUSTER . Run `pachctl auth roles-for-permission` to \
             find roles that grant a given permission."
        );
    }

    #[test]
    fn an_inactive_license_is_reported_with_its_state() {
        let mut rejection = rejection::new(RejectionKind::LicenseNotActive);
        rejection.set_license_state(LicenseState::Expired);
        assert_eq!(
            rejection_status(&rejection).message(),
            "enterprise license is not valid - EXPIRED"
        );
    }
}
