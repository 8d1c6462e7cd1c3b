//! BEA-1: a heartbeat that is not known to be committed is neither acknowledged nor refused, and the log
//! alone takes no license away. BEA-2: a replica takes one away only after the log has refused the
//! heartbeat, and only if it has a record that the cluster was deleted.

use bytes::Bytes;
use muster_log::command::Kind;
use muster_log::{BeatOutcome, Command, RecordHeartbeats, RejectionKind, Reply, reply};
use muster_replica::CallError;
use muster_replica::heartbeats::{check_heartbeat_locally, error_for_sender, heartbeat_results};
use muster_state::secret::Digest;
use muster_state::{State, rejection};
use prost::Message as _;

use super::{Violation, require};
use crate::load::clients::OperationKind;

fn is_final(error: &CallError) -> bool {
    matches!(error, CallError::Rejected(no) if no.kind() == RejectionKind::RegistrationEnded)
}

fn heartbeats_in(command: &Bytes) -> Option<RecordHeartbeats> {
    match Command::decode(command.clone()).ok()?.kind? {
        Kind::RecordHeartbeats(beats) => Some(beats),
        _ => None,
    }
}

/// Checks what production would reject before the heartbeats in `command` are proposed.
pub(crate) fn check_local_rejections(command: &Bytes, local: &State) -> Result<(), Violation> {
    for beat in heartbeats_in(command).unwrap_or_default().beats {
        let is_fatal = check_heartbeat_locally(&beat, local).is_err_and(|error| is_final(&error));
        require(!is_fatal, "BEA-2", || format!("{} is rejected from a local state", beat.id))?;

        // Whatever the log has refused, no state may take a license away without a deletion.
        let secret = Digest::try_from(beat.secret_digest.as_ref()).unwrap_or_default();
        let refusal = CallError::Rejected(rejection::new(RejectionKind::IdOrSecretInvalid));
        let is_deleted = local.fleet().get(&beat.id).is_none()
            && local.fleet().deleted().iter().any(|it| *it.id == *beat.id);
        let is_fatal = is_final(&error_for_sender(refusal, &beat.id, &secret, local));
        require(is_deleted || !is_fatal, "BEA-2", || format!("{} was not deleted", beat.id))?;
    }
    Ok(())
}

/// Checks the responses that production would send for the heartbeats in `operation`.
pub(crate) fn check_heartbeat_responses(
    operation: &OperationKind,
    outcome: Result<&Bytes, CallError>,
) -> Result<(), Violation> {
    let OperationKind::Write(command) = operation else { return Ok(()) };
    let Some(beats) = heartbeats_in(command) else { return Ok(()) };

    let decoded = outcome.map(|reply| Reply::decode(reply.clone()).ok().and_then(|it| it.kind));
    let logged = match &decoded {
        Ok(Some(reply::Kind::HeartbeatsRecorded(recorded))) => recorded.outcomes.clone(),
        _ => Vec::new(),
    };
    let outcome = match decoded {
        Ok(Some(reply::Kind::Rejected(no))) => Err(CallError::Rejected(no)),
        Ok(Some(reply)) => Ok(reply),
        Ok(None) => return Ok(()),
        Err(error) => Err(error),
    };

    for (number, response) in heartbeat_results(outcome, beats.beats.len()).into_iter().enumerate()
    {
        let logged = logged.get(number).copied();
        let is_correct = match &response {
            Ok(_) => logged == Some(BeatOutcome::Recorded.into()),
            Err(CallError::Rejected(no)) if no.kind() == RejectionKind::IdOrSecretInvalid => {
                logged == Some(BeatOutcome::IdOrSecretInvalid.into())
            }
            Err(error) => !is_final(error),
        };
        require(is_correct, "BEA-1", || {
            format!("heartbeat {number} received {response:?}, but the log contains {logged:?}")
        })?;
    }
    Ok(())
}
