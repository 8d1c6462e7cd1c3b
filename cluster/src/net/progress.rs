//! The message in which a process tells each peer that it runs, and how much of the log it has stored.
//! See [`crate::copies`]. It also keeps idle connections busy, for balancers and for [`super::liveness`],
//! and its padding tests the path for [`super::large_messages`].

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use rand::Rng as _;
use tokio::time::Instant;

use super::send_queue::SendQueue;
use super::{Lane, PeerEvents};

/// Peers notice a disk that has gone back by more than this.
const CHANGE_INTERVAL: Duration = Duration::from_millis(200);
/// Well below [`crate::copies::SILENCE_MAX`].
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// More than a jumbo frame holds, so that TCP sends one of the full size.
const PADDING_BYTES: usize = 9216;
/// So a wrong MTU is noticed within a minute, at about 230 bytes a second.
const PADDING_INTERVAL: Duration = Duration::from_secs(40);
/// The protobuf key of field 102 with wire type VARINT, which no other message begins with.
const KEY: [u8; 2] = [0xb0, 0x06];

#[derive(Clone, PartialEq, prost::Message)]
struct Progress {
    #[prost(uint64, optional, tag = "102")]
    stored: Option<u64>,
    /// Random, so that it cannot be compressed. Receivers ignore it.
    #[prost(bytes = "vec", tag = "103")]
    padding: Vec<u8>,
}

/// The stored index; none if the payload is another message.
pub(super) fn decode(payload: &Bytes) -> Option<u64> {
    if !payload.starts_with(&KEY) {
        return None;
    }
    Progress::decode(&**payload).ok()?.stored
}

pub(super) async fn send_regularly(queue: &SendQueue, lane: Lane, events: &dyn PeerEvents) -> ! {
    // One lane suffices to report changes early.
    let interval = match lane {
        Lane::Control => CHANGE_INTERVAL,
        Lane::Bulk => REPEAT_INTERVAL,
    };
    let mut last: Option<(u64, Instant)> = None;
    let mut next_padding = Instant::now();
    loop {
        let stored = events.log_extent().stored;
        if last.is_none_or(|(sent, at)| sent != stored || at.elapsed() >= REPEAT_INTERVAL) {
            let mut message = Progress { stored: Some(stored), padding: Vec::new() };
            if lane == Lane::Bulk && Instant::now() >= next_padding {
                message.padding.resize(PADDING_BYTES, 0);
                rand::rng().fill_bytes(&mut message.padding);
                next_padding = Instant::now() + PADDING_INTERVAL;
            }
            if queue.push(message.encode_to_vec().into()).is_ok() {
                queue.flush();
                last = Some((stored, Instant::now()));
            }
        }
        tokio::time::sleep(interval).await;
    }
}
