//! Middleware that buffers each request body before its message is decoded. It enforces the request
//! timeout, the size limit of the caller (see `size`), also after decompression, the limits of the
//! message's fields (see `field_limits`), and a memory limit for all bodies together.

use std::io::{self, Read as _};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use flate2::read::GzDecoder;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::{Layer, Service};

use super::audit;
use super::field_limits::FieldLimits;
use super::size::{RequestTokens, limit_for_caller, too_large};
use crate::context::ServerContext;
use crate::net::rate_limits::retry;
use crate::replica::CallOrigin;
use crate::state::limits::REQUEST_BYTES_MAX;
use crate::state::rpcs::Rpc;

/// Memory for all bodies that are being received, without the first [`REQUEST_BYTES_MAX`] of each.
const BODIES_BYTES_MAX: usize = 512 << 20;
/// The gRPC message header: a compression flag and the length.
const MESSAGE_HEADER_BYTES: usize = 5;

#[derive(Clone)]
pub(crate) struct BodyLayer {
    server: &'static ServerContext,
    bytes_in_use: Arc<AtomicUsize>,
}

impl BodyLayer {
    /// A body must be complete within the request timeout.
    pub(crate) fn new(server: &'static ServerContext) -> BodyLayer {
        BodyLayer { server, bytes_in_use: Arc::default() }
    }
}

impl<S> Layer<S> for BodyLayer {
    type Service = BodyService<S>;

    fn layer(&self, inner: S) -> BodyService<S> {
        BodyService { inner, layer: self.clone() }
    }
}

#[derive(Clone)]
pub(crate) struct BodyService<S> {
    inner: S,
    layer: BodyLayer,
}

impl<S: Service<Request<Body>>> Service<Request<Body>> for BodyService<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> S::Future {
        // Set by the audit middleware, except for methods that do not exist, whose bodies are not
        // read, and for reflection, whose requests are streams.
        let Some(&rpc) = request.extensions().get::<&'static Rpc>() else {
            return self.inner.call(request);
        };
        let (parts, body) = request.into_parts();
        let encoding = parts.headers.get("grpc-encoding");
        let sender = RequestInfo {
            rpc,
            tokens: RequestTokens::of(&parts.headers),
            is_gzip: encoding.is_some_and(|encoding| encoding == "gzip"),
            server: self.layer.server,
            // Set by the audit middleware.
            origin: parts.extensions.get().cloned().unwrap_or_default(),
        };
        let held = BodyMemory { bytes: 0, total: Arc::clone(&self.layer.bytes_in_use) };
        let timeout = self.layer.server.config.request_timeout;
        let body = Body::new(BufferedBody::Unread(Some(UnreadBody {
            body,
            sender,
            memory: held,
            timeout,
        })));
        self.inner.call(Request::from_parts(parts, body))
    }
}

/// What decides how a body is received.
struct RequestInfo {
    rpc: &'static Rpc,
    tokens: RequestTokens,
    is_gzip: bool,
    server: &'static ServerContext,
    origin: CallOrigin,
}

impl RequestInfo {
    /// The size limit of a request with more than [`REQUEST_BYTES_MAX`].
    async fn size_limit(&self) -> Result<usize, Status> {
        let large = limit_for_caller(self.server, self.rpc, &self.tokens).await;
        if let Some(rejection) = large.as_ref().err().and_then(audit::rejection) {
            self.origin.set_rejection(rejection.clone());
        }
        large
    }

    /// Checks the fields of a complete, uncompressed body.
    fn check_fields(&self, body: &[u8]) -> Result<(), Status> {
        let message = body.get(MESSAGE_HEADER_BYTES..).unwrap_or_default();
        FieldLimits::of_api().check(self.rpc.path, message)
    }
}

/// A body that returns its content as one frame.
enum BufferedBody {
    /// Not polled yet. `None` only during the transition to the next state.
    Unread(Option<UnreadBody>),
    /// Being received and checked.
    Receiving(Pin<Box<dyn Future<Output = Result<Bytes, Status>> + Send>>),
    Finished,
}

struct UnreadBody {
    body: Body,
    sender: RequestInfo,
    memory: BodyMemory,
    timeout: Duration,
}

impl UnreadBody {
    /// The whole body; `first` is the part that was already read.
    async fn read(self, first: Option<Bytes>) -> Result<Bytes, Status> {
        let UnreadBody { body, sender, memory: held, timeout } = self;
        tokio::time::timeout(timeout, receive(first, body, sender, held)).await.unwrap_or_else(
            |_| {
                Err(Status::deadline_exceeded(
                    "the request was not received within the timeout, nothing was done",
                ))
            },
        )
    }
}

async fn receive(
    first: Option<Bytes>,
    mut body: Body,
    sender: RequestInfo,
    mut held: BodyMemory,
) -> Result<Bytes, Status> {
    let mut limit = None;
    let mut content = BytesMut::from(first.unwrap_or_default());
    loop {
        held.reserve(content.len())?;
        if content.len() > REQUEST_BYTES_MAX + MESSAGE_HEADER_BYTES {
            let limit = match limit {
                Some(limit) => limit,
                None => *limit.insert(sender.size_limit().await?),
            };
            if content.len() > limit + MESSAGE_HEADER_BYTES {
                return Err(too_large(limit));
            }
        }
        match body.frame().await.transpose()? {
            Some(frame) => content.extend_from_slice(&frame.into_data().unwrap_or_default()),
            None => break,
        }
    }
    let content = content.freeze();
    let content = match body_content(&content) {
        BodyContent::Plain => content,
        BodyContent::Compressed(compressed) if sender.is_gzip => {
            decompress(compressed, &sender, limit).await?
        }
        // The decoder reports the error.
        BodyContent::Compressed(_) | BodyContent::Incomplete => return Ok(content),
        BodyContent::Multiple => {
            return Err(Status::invalid_argument("the request has more than one message"));
        }
    };
    sender.check_fields(&content)?;
    Ok(content)
}

enum BodyContent<'a> {
    Plain,
    Compressed(&'a [u8]),
    /// Less than one message.
    Incomplete,
    /// More than one message.
    Multiple,
}

fn body_content(body: &[u8]) -> BodyContent<'_> {
    let Some(([flag, length @ ..], message)) = body.split_first_chunk::<MESSAGE_HEADER_BYTES>()
    else {
        return BodyContent::Incomplete;
    };
    let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
    match message.len().cmp(&length) {
        std::cmp::Ordering::Less => BodyContent::Incomplete,
        std::cmp::Ordering::Greater => BodyContent::Multiple,
        std::cmp::Ordering::Equal if *flag == 0 => BodyContent::Plain,
        std::cmp::Ordering::Equal => BodyContent::Compressed(message),
    }
}

/// The body with its message decompressed, within the size limit.
async fn decompress(
    compressed: &[u8],
    sender: &RequestInfo,
    limit: Option<usize>,
) -> Result<Bytes, Status> {
    if let Some(plain) = decompress_within(compressed, limit.unwrap_or(REQUEST_BYTES_MAX))? {
        return Ok(plain);
    }
    let limit = match limit {
        Some(limit) => return Err(too_large(limit)),
        None => sender.size_limit().await?,
    };
    decompress_within(compressed, limit)?.ok_or_else(|| too_large(limit))
}

/// `None` if the message has more than `limit` bytes.
fn decompress_within(compressed: &[u8], limit: usize) -> Result<Option<Bytes>, Status> {
    let mut body = vec![0; MESSAGE_HEADER_BYTES];
    let bytes = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
    let read: io::Result<usize> = GzDecoder::new(compressed).take(bytes).read_to_end(&mut body);
    let length = read.map_err(|error| Status::internal(format!("Error decompressing: {error}")))?;
    if length > limit {
        return Ok(None);
    }
    let length = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    if let Some(head) = body.get_mut(1..MESSAGE_HEADER_BYTES) {
        head.copy_from_slice(&length);
    }
    Ok(Some(body.into()))
}

/// The share of one body in the memory limit for all.
struct BodyMemory {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl BodyMemory {
    /// Reserves memory for a body that has grown to `length` bytes.
    fn reserve(&mut self, length: usize) -> Result<(), Status> {
        let more = length.saturating_sub(REQUEST_BYTES_MAX).saturating_sub(self.bytes);
        if more == 0 {
            return Ok(());
        }
        self.bytes += more;
        if self.total.fetch_add(more, Ordering::Relaxed) + more <= BODIES_BYTES_MAX {
            return Ok(());
        }
        metrics::counter!("muster_rate_limited_total", "lane" => "bodies").increment(1);
        let text = "too many large requests are being received: retry later";
        Err(retry::resource_exhausted(text, Duration::from_secs(1)))
    }
}

impl Drop for BodyMemory {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl http_body::Body for BufferedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let BufferedBody::Unread(expected) = &mut *self
            && let Some(mut expected) = expected.take()
        {
            let first = match Pin::new(&mut expected.body).poll_frame(context) {
                Poll::Pending => None,
                Poll::Ready(Some(Ok(frame))) => {
                    let data = frame.into_data().unwrap_or_default();
                    // The common case: one small message that is already complete.
                    let is_small = data.len() <= REQUEST_BYTES_MAX + MESSAGE_HEADER_BYTES;
                    if is_small
                        && expected.body.is_end_stream()
                        && matches!(body_content(&data), BodyContent::Plain)
                    {
                        *self = BufferedBody::Finished;
                        let checked = expected.sender.check_fields(&data);
                        return Poll::Ready(Some(checked.map(|()| Frame::data(data))));
                    }
                    Some(data)
                }
                Poll::Ready(ended) => {
                    *self = BufferedBody::Finished;
                    return Poll::Ready(ended);
                }
            };
            *self = BufferedBody::Receiving(Box::pin(expected.read(first)));
        }
        let BufferedBody::Receiving(rest) = &mut *self else { return Poll::Ready(None) };
        let body = ready!(rest.as_mut().poll(context));
        *self = BufferedBody::Finished;
        Poll::Ready(Some(body.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, BufferedBody::Finished)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn compressed(bytes: &[u8]) -> Vec<u8> {
        let mut writer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        writer.write_all(bytes).unwrap();
        writer.finish().unwrap()
    }

    #[test]
    fn bodies_with_one_message_are_recognized() {
        assert!(matches!(body_content(&[0, 0, 0, 0, 1, 7]), BodyContent::Plain));
        assert!(matches!(body_content(&[1, 0, 0, 0, 1, 7]), BodyContent::Compressed([7])));
        assert!(matches!(body_content(&[0, 0, 0, 0, 1]), BodyContent::Incomplete));
        assert!(matches!(body_content(&[0, 0]), BodyContent::Incomplete));
        assert!(matches!(body_content(&[0, 0, 0, 0, 0, 1, 0, 0, 0, 0]), BodyContent::Multiple));
    }

    #[test]
    fn decompression_stops_at_the_limit() {
        let bomb = compressed(&vec![0; 100 << 20]);
        assert_eq!(decompress_within(&bomb, 1000).unwrap(), None);
        let plain = decompress_within(&compressed(b"text"), 4).unwrap().unwrap();
        assert_eq!(plain.as_ref(), b"\0\0\0\0\x04text");
        decompress_within(b"no gzip", 1000).unwrap_err();
    }

    #[test]
    fn only_large_bodies_in_progress_count_towards_the_memory_limit() {
        let all = Arc::<AtomicUsize>::default();
        let held = || BodyMemory { bytes: 0, total: Arc::clone(&all) };
        let (mut small, mut large, mut late) = (held(), held(), held());
        small.reserve(REQUEST_BYTES_MAX).unwrap();
        assert_eq!(all.load(Ordering::Relaxed), 0);
        large.reserve(REQUEST_BYTES_MAX + 3).unwrap();
        large.reserve(REQUEST_BYTES_MAX + 7).unwrap();
        assert_eq!(all.load(Ordering::Relaxed), 7);
        all.fetch_add(BODIES_BYTES_MAX - 7, Ordering::Relaxed);
        let refused = late.reserve(REQUEST_BYTES_MAX + 1).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        drop((large, late));
        assert_eq!(all.load(Ordering::Relaxed), BODIES_BYTES_MAX - 7);
    }
}
