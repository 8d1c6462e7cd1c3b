//! Receives the JSON of a request, within limits of size, time and memory.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::CONTENT_ENCODING;
use actix_web::web::Payload;
use actix_web::{HttpMessage as _, HttpRequest};
use futures::StreamExt as _;
use muster_base::net::rate_limits::retry;
use muster_state::limits::REQUEST_BYTES_MAX;
use muster_state::rpcs::Rpc;
use muster_system::saturating_cast;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use super::error::ApiError;

/// JSON is longer than protobuf, to which the limit of the RPC applies afterwards.
const JSON_FACTOR: usize = 2;
/// Memory for all bodies, without the first [`REQUEST_BYTES_MAX`] of each. Their callers are not
/// authenticated yet.
static MEMORY: Semaphore = Semaphore::const_new(64 << 20);

pub(super) struct Body {
    bytes: Vec<u8>,
    memory: Option<SemaphorePermit<'static>>,
}

impl Body {
    /// Without the byte order mark that programs on Windows write. No text is an empty message.
    pub(super) fn json(&self) -> &[u8] {
        let json = self.bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.bytes);
        if json.trim_ascii().is_empty() { b"{}" } else { json }
    }

    fn append(&mut self, chunk: &[u8]) -> Result<(), Status> {
        let counted = (self.bytes.len() + chunk.len()).saturating_sub(REQUEST_BYTES_MAX);
        if counted > 0 {
            let more = saturating_cast::<u32>(counted.min(chunk.len()));
            let text = "too many large requests are being received: retry later";
            let busy = |_| retry::resource_exhausted(text, Duration::from_secs(1));
            let permit = MEMORY.try_acquire_many(more).map_err(busy)?;
            match &mut self.memory {
                Some(held) => held.merge(permit),
                None => self.memory = Some(permit),
            }
        }
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }
}

pub(super) async fn read(
    request: &HttpRequest,
    payload: Payload,
    rpc: &Rpc,
    timeout: Duration,
) -> Result<Body, ApiError> {
    // Also without a body: a form of another website cannot send this type.
    if !request.content_type().eq_ignore_ascii_case("application/json") {
        return Err(unsupported(
            "send the header `Content-Type: application/json`, as `curl --json` does",
        ));
    }
    if request.headers().get(CONTENT_ENCODING).is_some_and(|it| it != "identity") {
        return Err(unsupported("send the request without compression"));
    }
    let received = tokio::time::timeout(timeout, receive(payload, rpc.bytes_max * JSON_FACTOR));
    received.await.unwrap_or_else(|_| {
        let text = "the request was not received within the timeout, nothing was done";
        let status = Status::deadline_exceeded(text);
        Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, "REQUEST_TIMEOUT", status))
    })
}

async fn receive(mut payload: Payload, bytes_max: usize) -> Result<Body, ApiError> {
    let mut body = Body { bytes: Vec::new(), memory: None };
    while let Some(chunk) = payload.next().await {
        let incomplete = |error| ApiError::invalid(format!("cannot read the request: {error}"));
        let chunk = chunk.map_err(incomplete)?;
        if body.bytes.len() + chunk.len() > bytes_max {
            let status = Status::resource_exhausted(format!(
                "the JSON of this RPC may have at most {bytes_max} bytes, nothing was done"
            ));
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "REQUEST_TOO_LARGE", status));
        }
        body.append(&chunk)?;
    }
    Ok(body)
}

fn unsupported(message: &str) -> ApiError {
    let status = Status::invalid_argument(message);
    ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "MEDIA_TYPE_UNSUPPORTED", status)
}
