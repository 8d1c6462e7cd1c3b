//! The calls of generated servers.

use std::convert::Infallible;
use std::future::ready;

use prost::Message;
use prost::bytes::Bytes;
use tonic::body::Body;
use tonic::codec::{EncodeBody, SingleMessageCompressionOverride};
use tonic::codegen::tokio_stream::{Stream, StreamExt as _};
use tonic::codegen::{BoxFuture, BoxStream, http};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::codec::{Encoded, decode, encode};
use crate::single_message::{self, MESSAGE_BYTES_MAX};

/// Receives one message, and responds with one.
pub async fn unary<Q, R, F>(
    request: http::Request<Body>,
    method: impl FnOnce(Request<Q>) -> F,
) -> http::Response<Body>
where
    Q: Message + Default,
    R: Message,
    F: Future<Output = Result<Response<R>, Status>>,
{
    let response = call(request, method).await;
    response.and_then(single_message::respond).unwrap_or_else(Status::into_http)
}

/// Receives one message, and responds with a stream.
pub async fn server_streaming<Q, R, S, F>(
    request: http::Request<Body>,
    method: impl FnOnce(Request<Q>) -> F,
) -> http::Response<Body>
where
    Q: Message + Default,
    R: Message,
    S: Stream<Item = Result<R, Status>> + Send + 'static,
    F: Future<Output = Result<Response<S>, Status>>,
{
    let (metadata, messages, extensions) = match call(request, method).await {
        Ok(response) => response.into_parts(),
        Err(status) => return status.into_http(),
    };

    // Boxed, so that the body is compiled once for all RPCs.
    let encoded: BoxStream<Bytes> = Box::pin(messages.map(|message| Ok(encode(&message?))));
    let compression = SingleMessageCompressionOverride::Disable;
    let body = EncodeBody::new_server(Encoded, encoded, None, compression, Some(MESSAGE_BYTES_MAX));
    single_message::http_response(metadata, extensions, Body::new(body))
}

/// The status has no text, like that of tonic's own services.
pub fn unknown_method() -> BoxFuture<http::Response<Body>, Infallible> {
    Box::pin(ready(Ok(Status::unimplemented("").into_http())))
}

async fn call<Q, R, F>(
    request: http::Request<Body>,
    method: impl FnOnce(Request<Q>) -> F,
) -> Result<R, Status>
where
    Q: Message + Default,
    F: Future<Output = Result<R, Status>>,
{
    let (http::request::Parts { headers, extensions, .. }, body) = request.into_parts();
    let message = decode(&single_message::receive(&headers, body).await?)?;
    method(Request::from_parts(MetadataMap::from_headers(headers), extensions, message)).await
}
