//! The queue of heartbeats for the next log entry.

use muster_log::Beat;
use prost::Message as _;
use tokio::sync::oneshot;

/// The size of the heartbeats in one entry, in bytes: small enough not to delay Raft messages, and
/// to stay within the maximum command size.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// Heartbeats in order of arrival, each with the channel for its result.
#[derive(Debug)]
pub(crate) struct HeartbeatQueue<T> {
    waiting: Vec<(Beat, oneshot::Sender<T>)>,
    /// The maximum length of the queue.
    length_max: usize,
    /// The maximum number of heartbeats per batch.
    batch_max: usize,
}

impl<T> HeartbeatQueue<T> {
    pub(crate) fn new(length_max: usize, batch_max: usize) -> HeartbeatQueue<T> {
        HeartbeatQueue { waiting: Vec::new(), length_max, batch_max }
    }

    /// Adds a heartbeat. Returns the channel if the queue is full.
    pub(crate) fn add(
        &mut self,
        beat: Beat,
        sender: oneshot::Sender<T>,
    ) -> Option<oneshot::Sender<T>> {
        if self.waiting.len() >= self.length_max {
            self.remove_cancelled();
        }
        if self.waiting.len() >= self.length_max {
            return Some(sender);
        }
        self.waiting.push((beat, sender));
        None
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes the oldest heartbeats that fit into one log entry. Skips those whose callers no longer
    /// wait; their clusters will send another one.
    pub(crate) fn take_batch(&mut self) -> (Vec<Beat>, Vec<oneshot::Sender<T>>) {
        self.remove_cancelled();

        let mut bytes = 0;
        let mut fitting: usize = 0;
        for (beat, _) in self.waiting.iter().take(self.batch_max) {
            bytes += beat.encoded_len();
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            fitting += 1;
        }

        // An oversized heartbeat must not block the queue: it would be proposed alone, and be
        // rejected. The limit on the size of a request should prevent that case.
        let count = fitting.max(1).min(self.waiting.len());
        self.waiting.drain(..count).unzip()
    }

    fn remove_cancelled(&mut self) {
        self.waiting.retain(|(_, sender)| !sender.is_closed());
    }
}

#[cfg(test)]
mod tests {
    use muster_cluster::group::MAX_COMMAND_BYTES;
    use muster_log::{Command, RecordHeartbeats, command};
    use muster_state::limits;

    use super::*;

    fn heartbeat(id: &str) -> Beat {
        Beat { id: id.into(), ..Beat::default() }
    }

    fn ids(beats: &[Beat]) -> Vec<&str> {
        beats.iter().map(|beat| beat.id.as_str()).collect()
    }

    #[test]
    fn batches_are_limited_and_in_order_of_arrival() {
        let mut queue = HeartbeatQueue::<()>::new(10, 2);
        let mut receivers = Vec::new();
        for id in ["a", "b", "c"] {
            let (sender, receiver) = oneshot::channel();
            assert!(queue.add(heartbeat(id), sender).is_none());
            receivers.push(receiver);
        }
        assert_eq!(ids(&queue.take_batch().0), ["a", "b"]);
        assert_eq!(ids(&queue.take_batch().0), ["c"]);
        assert!(queue.take_batch().0.is_empty());
    }

    #[test]
    fn heartbeats_beyond_the_limit_are_returned() {
        let mut queue = HeartbeatQueue::<()>::new(1, 10);
        let (first, _receiver) = oneshot::channel();
        let (second, _other_receiver) = oneshot::channel();
        assert!(queue.add(heartbeat("a"), first).is_none());
        assert!(queue.add(heartbeat("b"), second).is_some());
    }

    #[test]
    fn cancelled_heartbeats_are_skipped() {
        let mut queue = HeartbeatQueue::<()>::new(10, 10);
        let (cancelled, dropped) = oneshot::channel();
        let (waiting, _receiver) = oneshot::channel();
        queue.add(heartbeat("gone"), cancelled);
        queue.add(heartbeat("here"), waiting);
        drop(dropped);
        assert_eq!(ids(&queue.take_batch().0), ["here"]);
    }

    #[test]
    fn cancelled_heartbeats_do_not_count_for_the_limit() {
        let mut queue = HeartbeatQueue::<()>::new(1, 10);
        let (cancelled, dropped) = oneshot::channel();
        let (waiting, _receiver) = oneshot::channel();
        assert!(queue.add(heartbeat("gone"), cancelled).is_none());
        drop(dropped);
        assert!(queue.add(heartbeat("here"), waiting).is_none());
        assert_eq!(ids(&queue.take_batch().0), ["here"]);
    }

    #[test]
    fn a_full_batch_fits_into_one_command() {
        for length in [1, 100, 250, 260, 1000, 2000, 2300, 4000] {
            let mut queue = HeartbeatQueue::<()>::new(
                limits::HEARTBEATS_PER_COMMAND_MAX,
                limits::HEARTBEATS_PER_COMMAND_MAX,
            );
            let mut receivers = Vec::new();
            for _ in 0..limits::HEARTBEATS_PER_COMMAND_MAX {
                let (sender, receiver) = oneshot::channel();
                assert!(queue.add(heartbeat(&"x".repeat(length)), sender).is_none());
                receivers.push(receiver);
            }
            let (beats, _) = queue.take_batch();
            let kind = command::Kind::RecordHeartbeats(RecordHeartbeats { beats });
            let command = Command { kind: Some(kind), ..Command::default() };
            let length = command.encoded_len();
            // With a margin for the other fields of the command.
            assert!(length < MAX_COMMAND_BYTES - 1024, "{length}");
        }
    }

    #[test]
    fn batches_are_limited_in_bytes() {
        let mut queue = HeartbeatQueue::<()>::new(10, 10);
        let large = "x".repeat(BATCH_BYTES_MAX / 2);
        let mut receivers = Vec::new();
        for _ in 0..3 {
            let (sender, receiver) = oneshot::channel();
            queue.add(heartbeat(&large), sender);
            receivers.push(receiver);
        }
        assert_eq!(queue.take_batch().0.len(), 1);
        assert_eq!(queue.take_batch().0.len(), 1);
    }
}
