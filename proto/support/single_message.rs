//! The body of a request or a response that has exactly one message.
//!
//! tonic treats such a body as a stream, with buffers and boxes that cost more than most requests
//! do. Here a request is decoded where it has arrived, and a response is encoded once.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use http_body::{Body as HttpBody, Frame};
use prost::Message;
use prost::bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{self, HeaderMap, HeaderName, HeaderValue};
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataMap, MetadataValue};
use tonic::{Extensions, Response, Status};

/// Maximum size of requests and responses.
pub const MESSAGE_BYTES_MAX: usize = 20 << 20;

/// Each message follows a compression flag and its length.
pub const PREFIX_BYTES: usize = 5;

/// The header that names the compression of a request.
pub const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Only gRPC itself sets these headers.
const RESERVED: [HeaderName; 4] = [TE, CONTENT_TYPE, Status::GRPC_STATUS, Status::GRPC_MESSAGE];

/// The content type, and the log index that Muster's server adds.
const USUAL_RESPONSE_HEADERS: usize = 2;

/// What a complete body contains.
#[derive(Debug, PartialEq, Eq)]
pub enum Content<'a> {
    Plain(&'a [u8]),
    Compressed(&'a [u8]),
    /// Less than one message.
    Incomplete,
    /// More than one message.
    Multiple,
}

impl Content<'_> {
    pub fn of(body: &[u8]) -> Content<'_> {
        let Some(([flag, length @ ..], message)) = body.split_first_chunk::<PREFIX_BYTES>() else {
            return Content::Incomplete;
        };
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        match message.len().cmp(&length) {
            std::cmp::Ordering::Less => Content::Incomplete,
            std::cmp::Ordering::Greater => Content::Multiple,
            std::cmp::Ordering::Equal if *flag == 0 => Content::Plain(message),
            std::cmp::Ordering::Equal => Content::Compressed(message),
        }
    }
}

/// The encoded message of a request. The server's middleware has already decompressed gzip.
pub(crate) async fn receive<B>(headers: &HeaderMap, body: B) -> Result<Bytes, Status>
where
    B: HttpBody<Error: Into<StdError>>,
{
    check_encoding(headers)?;

    let mut body = pin!(body);
    let mut content = Bytes::new();
    while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await {
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        if let Ok(mut data) = frame.into_data() {
            content = append(content, data.copy_to_bytes(data.remaining()))?;
        }
    }
    only_message(content)
}

/// gRPC specifies this code, and that the response names the supported encodings.
fn check_encoding(headers: &HeaderMap) -> Result<(), Status> {
    let Some(encoding) = headers.get(ENCODING) else { return Ok(()) };
    if encoding == "identity" || encoding == "gzip" {
        return Ok(());
    }

    let encoding = String::from_utf8_lossy(encoding.as_bytes());
    let mut status = Status::unimplemented(format!(
        "the request is compressed with {encoding:?}, which is not supported: use gzip or no compression"
    ));
    let supported = MetadataValue::from_static("gzip,identity");
    status.metadata_mut().insert("grpc-accept-encoding", supported);
    Err(status)
}

/// Copies nothing in the usual case that the body has one part.
fn append(content: Bytes, part: Bytes) -> Result<Bytes, Status> {
    check_size("request", (content.len() + part.len()).saturating_sub(PREFIX_BYTES))?;
    if content.is_empty() {
        return Ok(part);
    }
    let mut joined = BytesMut::from(content);
    joined.put(part);
    Ok(joined.freeze())
}

/// gRPC specifies the code INTERNAL for a body that violates the protocol.
fn only_message(mut content: Bytes) -> Result<Bytes, Status> {
    let problem = match Content::of(&content) {
        Content::Plain(_) => {
            content.advance(PREFIX_BYTES);
            return Ok(content);
        }
        Content::Compressed(_) => "the request is marked as compressed, but names no grpc-encoding",
        Content::Incomplete => "the request has no complete message",
        Content::Multiple => "the request has more than one message",
    };
    Err(Status::internal(problem))
}

fn check_size(what: &str, bytes: usize) -> Result<u32, Status> {
    match u32::try_from(bytes) {
        Ok(length) if bytes <= MESSAGE_BYTES_MAX => Ok(length),
        _ => Err(Status::out_of_range(format!(
            "the {what} is too large: it has {bytes} bytes, and the limit is {MESSAGE_BYTES_MAX}"
        ))),
    }
}

/// The HTTP response of a successful call.
pub(crate) fn respond(response: Response<impl Message>) -> Result<http::Response<Body>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    let bytes = message.encoded_len();
    let length = check_size("response", bytes)?;

    let mut content = Vec::with_capacity(PREFIX_BYTES + bytes);
    content.put_u8(0);
    content.put_u32(length);
    message.encode_raw(&mut content);
    Ok(http_response(metadata, extensions, content.into()))
}

fn http_response(
    metadata: MetadataMap,
    extensions: Extensions,
    content: Bytes,
) -> http::Response<Body> {
    let mut headers = metadata.into_headers();
    if headers.is_empty() {
        headers = HeaderMap::with_capacity(USUAL_RESPONSE_HEADERS);
    }
    for name in RESERVED {
        headers.remove(name);
    }
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);

    let mut response = http::Response::new(Body::new(ResponseBody::Message(content)));
    *response.version_mut() = http::Version::HTTP_2;
    *response.headers_mut() = headers;
    *response.extensions_mut() = extensions;
    response
}

/// What the body of a successful response sends next.
enum ResponseBody {
    Message(Bytes),
    Trailers,
    End,
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match std::mem::replace(&mut *self, ResponseBody::End) {
            ResponseBody::Message(content) => {
                *self = ResponseBody::Trailers;
                Frame::data(content)
            }
            ResponseBody::Trailers => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                Frame::trailers(trailers)
            }
            ResponseBody::End => return Poll::Ready(None),
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, ResponseBody::End)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{FutureExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};
    use tonic::Code;

    use super::*;

    fn received(encoding: Option<&'static str>, parts: &[&[u8]]) -> Result<Bytes, Status> {
        let headers = encoding.map(|it| (ENCODING, HeaderValue::from_static(it)));
        let frames = parts.iter().map(|part| Ok::<_, Infallible>(Frame::data(*part)));
        let body = StreamBody::new(stream::iter(frames));
        receive(&HeaderMap::from_iter(headers), body).now_or_never().unwrap()
    }

    #[test]
    fn a_message_may_arrive_in_any_parts() {
        let body = [0, 0, 0, 0, 2, 7, 8];
        for at in 0..=body.len() {
            let (first, second) = body.split_at(at);
            assert_eq!(received(None, &[first, second]).unwrap(), [7, 8][..]);
        }
        assert_eq!(received(Some("gzip"), &[&body]).unwrap(), [7, 8][..]);
        assert_eq!(received(Some("identity"), &[&[0; PREFIX_BYTES]]).unwrap(), [][..]);
    }

    #[test]
    fn a_body_without_exactly_one_plain_message_is_refused() {
        for (body, content) in [
            (&[][..], Content::Incomplete),
            (&[0, 0], Content::Incomplete),
            (&[0, 0, 0, 0, 1], Content::Incomplete),
            (&[1, 0, 0, 0, 1, 7], Content::Compressed(&[7])),
            (&[0, 0, 0, 0, 0, 1, 0, 0, 0, 0], Content::Multiple),
        ] {
            assert_eq!(Content::of(body), content);
            assert_eq!(received(None, &[body]).unwrap_err().code(), Code::Internal);
        }
    }

    #[test]
    fn an_unknown_encoding_is_answered_with_the_supported_ones() {
        let status = received(Some("zstd"), &[&[0; PREFIX_BYTES]]).unwrap_err();
        assert_eq!(status.code(), Code::Unimplemented);
        assert_eq!(status.metadata().get("grpc-accept-encoding").unwrap(), "gzip,identity");
    }

    #[test]
    fn messages_over_the_limit_are_refused() {
        let large = vec![0; MESSAGE_BYTES_MAX];
        let status = received(None, &[&large, &[0; PREFIX_BYTES + 1]]).unwrap_err();
        assert_eq!(status.code(), Code::OutOfRange);
        assert_eq!(respond(Response::new(large)).unwrap_err().code(), Code::OutOfRange);
    }

    #[test]
    fn a_response_has_its_metadata_its_message_and_then_its_status() {
        let mut response = Response::new("a".to_owned());
        response.metadata_mut().insert("staleness", MetadataValue::from_static("1ms"));
        response.metadata_mut().insert("grpc-status", MetadataValue::from_static("2"));

        let (head, body) = respond(response).unwrap().into_parts();
        assert_eq!(head.headers.len(), 2);
        assert_eq!(head.headers["staleness"], "1ms");
        assert_eq!(head.headers[CONTENT_TYPE], "application/grpc");
        let body = body.collect().now_or_never().unwrap().unwrap();
        assert_eq!(body.trailers().unwrap()[Status::GRPC_STATUS], "0");
        assert_eq!(body.to_bytes(), b"\0\0\0\0\x03\x0a\x01a"[..]);
    }
}
