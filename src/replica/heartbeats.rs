//! What a replica decides about heartbeats before and after their log entry.

use std::sync::Arc;

use muster_hooks::mutant;
use muster_log::{Beat, BeatOutcome, License, Rejection, RejectionKind, reply};
use muster_state::secret::Digest;
use muster_state::{State, fleet, limits, rejection};

use super::CallError;

/// A heartbeat was committed.
#[derive(Clone, Debug)]
pub struct HeartbeatAck {
    /// The license at that entry, shared by all heartbeats of the entry.
    pub license: Arc<License>,
}

pub type HeartbeatResult = Result<HeartbeatAck, CallError>;

/// Rejects malformed heartbeats, so that they take no space in the log. Whether the cluster exists
/// must not be decided here: `local` may lack its registration, most likely on a distant observer.
pub fn check_heartbeat_locally(beat: &Beat, local: &State) -> Result<(), CallError> {
    if mutant!(RejectFromLocalState) && local.fleet().get(&beat.id).is_none() {
        return Err(CallError::Rejected(rejection::new(RejectionKind::RegistrationEnded)));
    }
    limits::check_text("id", &beat.id, limits::TEXT_BYTES_MAX)
        .and_then(|()| fleet::attributes::check_heartbeat(beat))
        .map_err(CallError::Rejected)
}

/// The result of each heartbeat of a batch. Only a committed reply can report an invalid id or
/// secret.
pub fn heartbeat_results(
    outcome: Result<reply::Kind, CallError>,
    count: usize,
) -> Vec<Result<HeartbeatAck, CallError>> {
    let fail_all = |error: CallError| vec![Err(error); count];
    let recorded = match outcome {
        Ok(reply::Kind::HeartbeatsRecorded(recorded)) => recorded,
        Ok(_) => return fail_all(CallError::UnexpectedReply),
        Err(CallError::MayBeDone) if mutant!(BeatAckedEarly) => {
            return vec![Ok(HeartbeatAck { license: Arc::default() }); count];
        }
        Err(CallError::NotDone(_)) if mutant!(FatalWhenUnsure) => {
            return fail_all(CallError::Rejected(rejection::new(RejectionKind::RegistrationEnded)));
        }
        Err(error) => return fail_all(error),
    };
    if recorded.outcomes.len() != count {
        return fail_all(CallError::UnexpectedReply);
    }

    let license = recorded.license.map(Arc::new);
    let outcomes = recorded.outcomes.iter();
    let outcomes =
        outcomes.map(|it| BeatOutcome::try_from(*it).unwrap_or(BeatOutcome::Unspecified));
    outcomes.map(|outcome| heartbeat_result(outcome, license.as_ref())).collect()
}

/// The error for the sender of a failed heartbeat. It takes the license away only if the log has refused
/// the ID and secret, and `local` has a record of their deletion.
pub fn error_for_sender(error: CallError, id: &str, secret: &Digest, local: &State) -> CallError {
    let CallError::Rejected(refusal) = &error else { return error };
    let kind = refusal.kind();
    if !matches!(kind, RejectionKind::IdOrSecretInvalid | RejectionKind::Quarantined) {
        return error;
    }
    let is_ended = local.is_registration_ended(id, secret);
    let kind = if is_ended { RejectionKind::RegistrationEnded } else { kind };
    CallError::Rejected(rejection::with_subject(kind, id))
}

fn heartbeat_result(outcome: BeatOutcome, license: Option<&Arc<License>>) -> HeartbeatResult {
    let rejected = |rejection: Rejection| Err(CallError::Rejected(rejection));
    match outcome {
        BeatOutcome::Recorded => match license {
            Some(license) => Ok(HeartbeatAck { license: Arc::clone(license) }),
            None => Err(CallError::UnexpectedReply),
        },
        BeatOutcome::IdOrSecretInvalid => {
            rejected(rejection::new(RejectionKind::IdOrSecretInvalid))
        }
        BeatOutcome::Quarantined => rejected(rejection::new(RejectionKind::Quarantined)),
        BeatOutcome::LicenseAbsent => rejected(rejection::new(RejectionKind::LicenseAbsent)),
        BeatOutcome::FieldInvalid => {
            rejected(rejection::with_subject(RejectionKind::FieldTooLong, "heartbeat"))
        }
        BeatOutcome::Unspecified => Err(CallError::UnexpectedReply),
    }
}
