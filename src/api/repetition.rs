//! Recognizes a repeated request before it is planned. A plan depends on the time and the state, so
//! a second one would fail, or would be taken for another request with the same ID.

use muster_log::PlannedRequest;
use muster_replica::Call;
use muster_state::{State, limits};
use prost::Message;
use sha2::{Digest as _, Sha256};

/// Returns the response of the first execution, if the call repeats a request. Otherwise it notes
/// the request in the call. The `state` must be current.
pub(crate) fn first_response<R: Message + Default>(
    call: &mut Call,
    state: &State,
    request: &impl Message,
) -> Option<R> {
    if call.request_id.is_empty() {
        return None;
    }
    let hash = Sha256::new().chain_update(call.origin.rpc());
    let digest = hash.chain_update(request.encode_length_delimited_to_vec()).finalize().to_vec();

    if let Some(response) = state.first_response(&call.caller, &call.request_id, &digest) {
        // The audit log has the first execution.
        call.origin.set_plain_read();
        return R::decode(response).ok();
    }
    let planned = PlannedRequest { digest: digest.into(), ..PlannedRequest::default() };
    call.planned_request = Some(Box::new(planned));
    None
}

/// The call for the last command of a request, which stores the response for a repetition. If the
/// response is too large for that, a repetition gets an empty one.
pub(crate) fn with_response(mut call: Call, response: &impl Message) -> Call {
    if let Some(planned) = &mut call.planned_request
        && response.encoded_len() <= limits::CACHED_RESPONSE_BYTES_MAX
    {
        planned.response = response.encode_to_vec().into();
    }
    call
}
