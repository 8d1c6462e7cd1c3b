//! The body of a request or a response that has exactly one message.
//!
//! tonic treats such a body as a stream, with buffers and boxes that cost more than most requests
//! do. Here a request is decoded where it has arrived, and a response is encoded once.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::{Body as HttpBody, Frame};
use prost::Message;
use prost::bytes::{BufMut as _, Bytes, BytesMut};
use tonic::body::Body;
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

/// Whether a server decompresses requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gzip {
    Accepted,
    Refused,
}

/// The message in the body of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Content {
    Plain(Bytes),
    Compressed(Bytes),
}

impl Content {
    /// Fails unless the body has exactly one message, in an encoding that the server accepts. gRPC
    /// specifies the code INTERNAL for a body that violates the protocol.
    pub fn parse(headers: &HeaderMap, body: &Bytes, gzip: Gzip) -> Result<Content, Status> {
        let names_gzip = names_gzip(headers, gzip)?;

        let incomplete = || Status::internal("the request has no complete message");
        let ([flag, length @ ..], message) =
            body.split_first_chunk::<PREFIX_BYTES>().ok_or_else(incomplete)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if message.len() < length {
            check_size("request", length)?;
            return Err(incomplete());
        }
        if message.len() > length {
            return Err(Status::invalid_argument("the request has more than one message"));
        }

        let message = body.slice(PREFIX_BYTES..);
        if *flag == 0 {
            return Ok(Content::Plain(message));
        }
        if !names_gzip {
            let problem = "the request is marked as compressed, but names no grpc-encoding";
            return Err(Status::internal(problem));
        }
        Ok(Content::Compressed(message))
    }
}

/// For any other compression, gRPC specifies the code, and that the response names the supported
/// encodings.
fn names_gzip(headers: &HeaderMap, gzip: Gzip) -> Result<bool, Status> {
    let Some(encoding) = headers.get(ENCODING) else { return Ok(false) };
    if encoding == "identity" {
        return Ok(false);
    }
    if encoding == "gzip" && gzip == Gzip::Accepted {
        return Ok(true);
    }

    let (supported, remedy) = match gzip {
        Gzip::Accepted => ("gzip,identity", "use gzip or no compression"),
        Gzip::Refused => ("identity", "use no compression"),
    };
    let encoding = String::from_utf8_lossy(encoding.as_bytes());
    let mut status = Status::unimplemented(format!(
        "the request is compressed with {encoding:?}, which is not supported: {remedy}"
    ));
    status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static(supported));
    Err(status)
}

/// The encoded message of a request. A server that accepts gzip decompresses the request in its
/// middleware, and removes the header that names the encoding.
pub(crate) async fn receive(headers: &HeaderMap, mut body: Body) -> Result<Bytes, Status> {
    let mut content = Bytes::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        if let Ok(data) = frame?.into_data() {
            content = append(content, data)?;
        }
    }

    // Without gzip, the message is always plain.
    let (Content::Plain(message) | Content::Compressed(message)) =
        Content::parse(headers, &content, Gzip::Refused)?;
    Ok(message)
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
    Ok(http_response(metadata, extensions, Body::new(ResponseBody::Message(content.into()))))
}

pub(crate) fn http_response(
    metadata: MetadataMap,
    extensions: Extensions,
    body: Body,
) -> http::Response<Body> {
    let mut headers = metadata.into_headers();
    if headers.is_empty() {
        headers = HeaderMap::with_capacity(USUAL_RESPONSE_HEADERS);
    }
    for name in RESERVED {
        headers.remove(name);
    }
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);

    let mut response = http::Response::new(body);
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

    fn headers(encoding: Option<&'static str>) -> HeaderMap {
        HeaderMap::from_iter(encoding.map(|it| (ENCODING, HeaderValue::from_static(it))))
    }

    fn received(encoding: Option<&'static str>, parts: &[&[u8]]) -> Result<Bytes, Status> {
        let frame = |part: &&[u8]| Ok::<_, Infallible>(Frame::data(Bytes::copy_from_slice(part)));
        let frames: Vec<_> = parts.iter().map(frame).collect();
        let body = Body::new(StreamBody::new(stream::iter(frames)));
        receive(&headers(encoding), body).now_or_never().unwrap()
    }

    #[test]
    fn a_message_may_arrive_in_any_parts() {
        let body = [0, 0, 0, 0, 2, 7, 8];
        for at in 0..=body.len() {
            let (first, second) = body.split_at(at);
            assert_eq!(received(None, &[first, second]).unwrap(), [7, 8][..]);
        }
        assert_eq!(received(Some("identity"), &[&[0; PREFIX_BYTES]]).unwrap(), [][..]);
    }

    #[test]
    fn a_body_without_exactly_one_plain_message_is_refused() {
        for (body, code) in [
            (&[][..], Code::Internal),
            (&[0, 0], Code::Internal),
            (&[0, 0, 0, 0, 1], Code::Internal),
            (&[0, 2, 0, 0, 0], Code::OutOfRange),
            (&[1, 0, 0, 0, 1, 7], Code::Internal),
            (&[0, 0, 0, 0, 0, 1, 0, 0, 0, 0], Code::InvalidArgument),
        ] {
            assert_eq!(received(None, &[body]).unwrap_err().code(), code, "{body:?}");
        }
    }

    #[test]
    fn an_unsupported_encoding_is_answered_with_the_supported_ones() {
        let body = Bytes::from_static(&[1, 0, 0, 0, 1, 7]);
        let parse = |encoding, gzip| Content::parse(&headers(Some(encoding)), &body, gzip);
        assert_eq!(parse("gzip", Gzip::Accepted).unwrap(), Content::Compressed(vec![7].into()));

        for (encoding, gzip, supported) in
            [("zstd", Gzip::Accepted, "gzip,identity"), ("gzip", Gzip::Refused, "identity")]
        {
            let status = parse(encoding, gzip).unwrap_err();
            assert_eq!(status.code(), Code::Unimplemented);
            assert_eq!(status.metadata().get("grpc-accept-encoding").unwrap(), supported);
        }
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
