//! A stream of responses as server-sent events. Its last event is `end` or `error`, so that a client
//! can tell a complete stream from a lost connection.

use std::convert::Infallible;
use std::time::Duration;

use actix_web::{HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use futures::stream;
use prost_reflect::MessageDescriptor;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::error::ApiError;
use super::mapping;

/// Between two comments in an idle stream. Only a write shows that the client has gone, and until
/// then the stream counts for the limits of its principal.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The services end their streams when the replica shuts down.
pub(super) fn respond(
    mut response: HttpResponseBuilder,
    descriptor: MessageDescriptor,
    messages: Streaming<Bytes>,
) -> HttpResponse {
    let events = stream::unfold(Some((descriptor, messages)), |open| async {
        let (descriptor, mut messages) = open?;
        let (event, open) = match next_event(&descriptor, &mut messages).await {
            Ok(Some(event)) => (event, Some((descriptor, messages))),
            Ok(None) => ("event: end\ndata: {}\n\n".to_owned(), None),
            Err(status) => (format!("event: error\ndata: {}\n\n", ApiError::from(status)), None),
        };
        Some((Ok::<_, Infallible>(Bytes::from(event)), open))
    });
    // Without it, nginx holds events back.
    response.insert_header(("x-accel-buffering", "no"));
    response.content_type("text/event-stream").streaming(events)
}

/// A message or a comment; `None` at the end.
async fn next_event(
    descriptor: &MessageDescriptor,
    messages: &mut Streaming<Bytes>,
) -> Result<Option<String>, Status> {
    let Ok(message) = timeout(KEEP_ALIVE, messages.message()).await else {
        return Ok(Some(": keep-alive\n\n".to_owned()));
    };
    let Some(message) = message? else { return Ok(None) };
    Ok(Some(format!("data: {}\n\n", mapping::decode(descriptor.clone(), message).await?)))
}
