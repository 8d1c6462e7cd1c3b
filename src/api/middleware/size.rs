//! Size limits of requests: what the method needs for authorized callers, and a small limit for
//! others.

use std::time::Duration;

use muster_actors::context::ServerContext;
use muster_base::net::error_reason::ErrorReason;
use muster_base::net::metadata::TOKEN;
use muster_replica::CallError;
use muster_state::State;
use muster_state::auth::principal::Principal;
use muster_state::limits::REQUEST_BYTES_MAX;
use muster_state::rpcs::Rpc;
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::http::{HeaderMap, HeaderValue};

use crate::caller;

/// Timeout for authorizing the caller with the current state.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit for a request to `rpc` with more than [`REQUEST_BYTES_MAX`].
///
/// # Errors
/// The authorization error of the method, or that the request is too large for an open method.
pub(crate) async fn limit_for_caller(
    server: &ServerContext,
    rpc: &Rpc,
    headers: &HeaderMap,
) -> Result<usize, Status> {
    let caller = caller::caller_of(headers.get_all(TOKEN).iter().map(HeaderValue::as_bytes))?;
    let authorize = |state: &State| state.authorize_caller(Some(&caller), rpc.access, server.now());
    let mut principal = server.reader.with_local(authorize);
    if principal.is_err() {
        // This replica may not have applied a new token or role yet.
        principal =
            authorize(&server.reader.read_linearizable(Instant::now() + READ_TIMEOUT).await?);
    }
    match principal.map_err(CallError::Rejected)? {
        // Files cannot be divided, and the limit for all bodies together still holds.
        Principal::Unauthenticated if rpc.bytes_max == muster_state::rpcs::FILES => {
            Ok(rpc.bytes_max)
        }
        Principal::Unauthenticated => Err(too_large(REQUEST_BYTES_MAX)),
        Principal::TokenOwner(_) | Principal::Internal(_) => Ok(rpc.bytes_max),
    }
}

pub(crate) fn too_large(bytes: usize) -> Status {
    ErrorReason::RequestTooLarge.attach_to(Status::resource_exhausted(format!(
        "the request is larger than the {bytes} bytes that its caller may send, nothing was done"
    )))
}
