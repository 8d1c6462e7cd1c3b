use std::mem;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;

use crate::core::Input;
use crate::types::ReplicaId;

/// Limits for messages from peers. Further ones are dropped, which Raft tolerates. Internal inputs
/// are limited at their sources.
const PEER_MESSAGES: usize = 16_384;
const PEER_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct Inbox {
    queue: Mutex<InputQueue>,
    woken_up: Condvar,
}

#[derive(Default)]
struct InputQueue {
    inputs: Vec<Input>,
    peer_messages: usize,
    peer_bytes: usize,
    is_woken: bool,
    closed: bool,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, InputQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an input and wakes up the core thread.
    pub(crate) fn push(&self, input: Input) {
        self.put([input]);
        self.wake();
    }

    /// Adds inputs. The caller must execute the core or wake up its thread.
    pub(crate) fn put(&self, inputs: impl IntoIterator<Item = Input>) {
        self.lock().inputs.extend(inputs);
    }

    /// Adds a message from a peer; `false` if the limit is reached.
    pub(crate) fn put_message(&self, from: ReplicaId, payload: Bytes) -> bool {
        let mut waiting = self.lock();
        if waiting.peer_messages >= PEER_MESSAGES || waiting.peer_bytes + payload.len() > PEER_BYTES
        {
            return false;
        }
        waiting.peer_messages += 1;
        waiting.peer_bytes += payload.len();
        waiting.inputs.push(Input::Received { from, payload });
        true
    }

    pub(crate) fn wake(&self) {
        let mut waiting = self.lock();
        if !mem::replace(&mut waiting.is_woken, true) {
            drop(waiting);
            self.woken_up.notify_one();
        }
    }

    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.woken_up.notify_all();
    }

    pub(crate) fn is_empty(&self) -> bool {
        let waiting = self.lock();
        waiting.closed || waiting.inputs.is_empty()
    }

    /// Takes all inputs; `None` if the inbox is closed.
    pub(crate) fn take(&self) -> Option<Vec<Input>> {
        let mut waiting = self.lock();
        waiting.peer_messages = 0;
        waiting.peer_bytes = 0;
        (!waiting.closed).then(|| mem::take(&mut waiting.inputs))
    }

    /// Waits until the core thread is woken up or until `deadline`; `false` if the inbox is closed.
    pub(crate) fn wait(&self, deadline: Instant) -> bool {
        let mut waiting = self.lock();
        loop {
            if waiting.closed {
                return false;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if waiting.is_woken || left.is_zero() {
                waiting.is_woken = false;
                return true;
            }
            waiting =
                self.woken_up.wait_timeout(waiting, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_messages_over_the_limit_are_dropped() {
        let inbox = Inbox::default();
        let put = |payload: &Bytes| inbox.put_message(ReplicaId(2), payload.clone());
        let small = Bytes::from_static(b"x");
        assert!((0..PEER_MESSAGES).all(|_| put(&small)));
        assert!(!put(&small));
        assert_eq!(inbox.take().map(|inputs| inputs.len()), Some(PEER_MESSAGES));
        let half = Bytes::from(vec![0; PEER_BYTES / 2]);
        assert_eq!([put(&half), put(&half), put(&small)], [true, true, false]);
    }
}
