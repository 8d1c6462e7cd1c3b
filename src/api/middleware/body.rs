//! Middleware that buffers each request body before its message is decoded. It enforces the request
//! timeout, the size limit of the caller (see `size`), also after decompression, the limits of the
//! message's fields (see `field_limits`), and a memory limit for all bodies together.

use std::io::{self, Read as _};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use flate2::read::GzDecoder;
use http_body::Body as _;
use http_body_util::{BodyExt as _, Full};
use muster_actors::context::ServerContext;
use muster_base::net::rate_limits::retry;
use muster_proto_support::single_message::{Content, ENCODING, Gzip, PREFIX_BYTES};
use muster_replica::CallOrigin;
use muster_state::limits::REQUEST_BYTES_MAX;
use muster_state::rpcs::{AuditPolicy, Rpc};
use muster_system::saturating_cast;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request};

use super::field_limits::FieldLimits;
use super::size::{limit_for_caller, too_large};

/// Memory for all bodies that are being received, without the first [`REQUEST_BYTES_MAX`] of each.
const BODIES_BYTES_MAX: usize = 512 << 20;

/// Receives the bodies of all connections, which share one memory limit.
pub(crate) struct Bodies {
    server: &'static ServerContext,
    bytes_in_use: AtomicUsize,
}

impl Bodies {
    pub(crate) fn new(server: &'static ServerContext) -> Bodies {
        Bodies { server, bytes_in_use: AtomicUsize::new(0) }
    }

    /// Replaces the body with its checked and decompressed content. It must be complete within the request timeout.
    pub(crate) async fn receive(
        &self,
        rpc: &Rpc,
        request: &mut Request<Body>,
    ) -> Result<(), Status> {
        let body = std::mem::take(request.body_mut());
        let sender = RequestInfo { rpc, headers: request.headers(), server: self.server };
        let held = BodyMemory { bytes: 0, total: &self.bytes_in_use };
        let late = "the request was not received within the timeout, nothing was done";
        let content = timeout(self.server.config.request_timeout, receive(body, sender, held))
            .await
            .map_err(|_| Status::deadline_exceeded(late))??;
        if rpc.audit == AuditPolicy::Always
            && let Some(origin) = request.extensions().get::<CallOrigin>()
            && let Some(target) = FieldLimits::of_api()
                .target(rpc.path, content.get(PREFIX_BYTES..).unwrap_or_default())
        {
            origin.set_target(target);
        }
        *request.body_mut() = Body::new(Full::new(content));
        request.headers_mut().remove(ENCODING);
        Ok(())
    }
}

/// What decides how a body is received.
struct RequestInfo<'a> {
    rpc: &'a Rpc,
    headers: &'a HeaderMap,
    server: &'a ServerContext,
}

impl RequestInfo<'_> {
    /// The size limit of a request with more than [`REQUEST_BYTES_MAX`].
    async fn size_limit(&self) -> Result<usize, Status> {
        // The future is boxed, because it is large and rarely needed.
        Box::pin(limit_for_caller(self.server, self.rpc, self.headers)).await
    }

    /// Checks the fields of a complete, uncompressed body.
    fn check_fields(&self, body: &[u8]) -> Result<(), Status> {
        let message = body.get(PREFIX_BYTES..).unwrap_or_default();
        FieldLimits::of_api().check(self.rpc.path, message)
    }
}

async fn receive(
    mut body: Body,
    sender: RequestInfo<'_>,
    mut held: BodyMemory<'_>,
) -> Result<Bytes, Status> {
    let mut limit = None;
    let mut content = BytesMut::new();
    while !body.is_end_stream()
        && let Some(frame) = body.frame().await.transpose()?
    {
        let data = frame.into_data().unwrap_or_default();
        // Nearly all requests arrive in one small frame, which needs no copy.
        if content.is_empty() && body.is_end_stream() && data.len() <= REQUEST_BYTES_MAX {
            return checked(data, &sender, limit).await;
        }

        content.extend_from_slice(&data);
        held.reserve(content.len())?;
        if content.len() > REQUEST_BYTES_MAX + PREFIX_BYTES {
            let limit = match limit {
                Some(limit) => limit,
                None => *limit.insert(sender.size_limit().await?),
            };
            if content.len() > limit + PREFIX_BYTES {
                return Err(too_large(limit));
            }
        }
    }

    checked(content.freeze(), &sender, limit).await
}

/// The complete body, decompressed, if its fields are within their limits.
async fn checked(
    content: Bytes,
    sender: &RequestInfo<'_>,
    limit: Option<usize>,
) -> Result<Bytes, Status> {
    let content = match Content::parse(sender.headers, &content, Gzip::Accepted)? {
        Content::Plain(_) => content,
        // Boxed, because it is large and rare.
        Content::Compressed(message) => Box::pin(decompress(&message, sender, limit)).await?,
    };
    sender.check_fields(&content)?;
    Ok(content)
}

/// The body with its message decompressed, within the size limit.
async fn decompress(
    compressed: &[u8],
    sender: &RequestInfo<'_>,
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
    let mut body = vec![0; PREFIX_BYTES];
    let bytes = saturating_cast::<u64>(limit).saturating_add(1);
    let read: io::Result<usize> = GzDecoder::new(compressed).take(bytes).read_to_end(&mut body);
    let length = read.map_err(|error| Status::internal(format!("Error decompressing: {error}")))?;
    if length > limit {
        return Ok(None);
    }
    let length = saturating_cast::<u32>(length).to_be_bytes();
    if let Some(head) = body.get_mut(1..PREFIX_BYTES) {
        head.copy_from_slice(&length);
    }
    Ok(Some(body.into()))
}

/// The share of one body in the memory limit for all.
struct BodyMemory<'a> {
    bytes: usize,
    total: &'a AtomicUsize,
}

impl BodyMemory<'_> {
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

impl Drop for BodyMemory<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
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
    fn decompression_stops_at_the_limit() {
        let bomb = compressed(&vec![0; 100 << 20]);
        assert_eq!(decompress_within(&bomb, 1000).unwrap(), None);
        let plain = decompress_within(&compressed(b"text"), 4).unwrap().unwrap();
        assert_eq!(plain.as_ref(), b"\0\0\0\0\x04text");
        decompress_within(b"no gzip", 1000).unwrap_err();
    }

    #[test]
    fn only_large_bodies_in_progress_count_towards_the_memory_limit() {
        let all = AtomicUsize::default();
        let held = || BodyMemory { bytes: 0, total: &all };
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
