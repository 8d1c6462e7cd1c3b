//! Pending proposals and reads of this process. Contains no IO, so the simulator uses it too.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::group::{Applied, MayBeDone, NotDone, ProposeError};

/// Maximum number of pending proposals, and of pending reads.
const MAX_PENDING: usize = 16_384;
const MAX_PENDING_BYTES: usize = 64 << 20;
pub const MAX_COMMAND_BYTES: usize = (1 << 20) - 1024;

pub type ProposalResult = Result<Applied, ProposeError>;

#[derive(Debug, Default)]
pub struct PendingProposals {
    state: Mutex<ProposalsState>,
}

#[derive(Debug, Default)]
struct ProposalsState {
    sequence: u64,
    pending: BTreeMap<u64, (usize, oneshot::Sender<ProposalResult>)>,
    bytes: usize,
    closed: bool,
}

#[derive(Debug)]
pub struct AdmittedProposal {
    /// Its sequence number in this process, from 1.
    pub sequence: u64,
    pub lowest_pending: u64,
    pub result: oneshot::Receiver<ProposalResult>,
}

impl PendingProposals {
    fn lock(&self) -> MutexGuard<'_, ProposalsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accepts a command of this size, unless it is too large or too many are pending.
    pub fn admit(&self, bytes: usize) -> Result<AdmittedProposal, NotDone> {
        if bytes > MAX_COMMAND_BYTES {
            return Err(NotDone::TooLarge);
        }
        let mut open = self.lock();
        if open.closed {
            return Err(NotDone::Stopping);
        }
        if open.pending.len() >= MAX_PENDING || open.bytes + bytes > MAX_PENDING_BYTES {
            return Err(NotDone::Overloaded);
        }
        let (sender, answer) = oneshot::channel();
        open.sequence += 1;
        open.bytes += bytes;
        let sequence = open.sequence;
        open.pending.insert(sequence, (bytes, sender));
        let lowest_open = open.pending.first_key_value().map_or(sequence, |(first, _)| *first);
        Ok(AdmittedProposal { sequence, lowest_pending: lowest_open, result: answer })
    }

    pub fn complete(&self, answers: impl IntoIterator<Item = (u64, ProposalResult)>) {
        let mut open = self.lock();
        for (sequence, answer) in answers {
            if let Some((bytes, sender)) = open.pending.remove(&sequence) {
                open.bytes -= bytes;
                // The caller may have stopped waiting.
                let _gone = sender.send(answer);
            }
        }
    }

    pub(crate) fn stop_accepting(&self) {
        self.lock().closed = true;
    }

    pub(crate) fn close(&self) {
        let mut open = self.lock();
        open.closed = true;
        open.bytes = 0;
        for (_, (_, sender)) in std::mem::take(&mut open.pending) {
            let _gone = sender.send(Err(ProposeError::MayBeDone(MayBeDone::Stopped)));
        }
    }
}

/// Callers that wait for one result per ticket, or for an index to be applied.
#[derive(Debug)]
pub struct PendingRequests<T> {
    queue: Mutex<RequestQueue<T>>,
}

#[derive(Debug)]
struct RequestQueue<T> {
    last_ticket: u64,
    waiting: BTreeMap<u64, oneshot::Sender<T>>,
    waiting_for_index: BTreeMap<u64, Vec<oneshot::Sender<T>>>,
    closed: bool,
}

impl<T> Default for PendingRequests<T> {
    fn default() -> Self {
        let queue = RequestQueue {
            last_ticket: 0,
            waiting: BTreeMap::new(),
            waiting_for_index: BTreeMap::new(),
            closed: false,
        };
        Self { queue: Mutex::new(queue) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddRequestError {
    TooMany,
    /// The replica is stopping.
    Closed,
}

impl<T: Clone> PendingRequests<T> {
    fn lock(&self) -> MutexGuard<'_, RequestQueue<T>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a request: returns its ticket and the receiver of its result.
    pub fn add(&self) -> Result<(u64, oneshot::Receiver<T>), AddRequestError> {
        let mut queue = self.lock();
        if queue.closed {
            return Err(AddRequestError::Closed);
        }
        if queue.len() >= MAX_PENDING {
            // Drop the callers that have stopped waiting.
            queue.waiting.retain(|_, sender| !sender.is_closed());
            for called in queue.waiting_for_index.values_mut() {
                called.retain(|sender| !sender.is_closed());
            }
        }
        if queue.len() >= MAX_PENDING {
            return Err(AddRequestError::TooMany);
        }
        let (sender, receiver) = oneshot::channel();
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        queue.waiting.insert(ticket, sender);
        Ok((ticket, receiver))
    }

    /// Completes all tickets up to `ticket`.
    pub(crate) fn complete(&self, ticket: u64, answer: &T) {
        let mut queue = self.lock();
        for sender in queue.take_up_to(ticket) {
            let _gone = sender.send(answer.clone());
        }
    }

    /// Completes all tickets up to `ticket` once `index` is applied. `now` returns the applied
    /// index.
    pub fn complete_at_index(&self, ticket: u64, index: u64, now: impl FnOnce() -> (u64, T)) {
        let mut queue = self.lock();
        let completed = queue.take_up_to(ticket);
        // Under the lock, so that a concurrent `notify_index` cannot miss these requests.
        let (reached, answer) = now();
        if reached < index {
            queue.waiting_for_index.entry(index).or_default().extend(completed);
            return;
        }
        for sender in completed {
            let _gone = sender.send(answer.clone());
        }
    }

    /// Completes the requests that wait for an index up to `index`.
    pub fn notify_index(&self, index: u64, answer: impl Fn() -> T) {
        let mut queue = self.lock();
        while let Some(first) = queue.waiting_for_index.first_entry() {
            if *first.key() > index {
                break;
            }
            for sender in first.remove() {
                let _gone = sender.send(answer());
            }
        }
    }

    pub(crate) fn close(&self) {
        let mut queue = self.lock();
        queue.closed = true;
        queue.waiting.clear();
        queue.waiting_for_index.clear();
    }
}

impl<T> RequestQueue<T> {
    fn len(&self) -> usize {
        self.waiting.len() + self.waiting_for_index.values().map(Vec::len).sum::<usize>()
    }

    fn take_up_to(&mut self, ticket: u64) -> Vec<oneshot::Sender<T>> {
        let later = self.waiting.split_off(&(ticket + 1));
        std::mem::replace(&mut self.waiting, later).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_and_size_of_pending_proposals_are_limited() {
        let proposals = PendingProposals::default();
        let admitted: Vec<_> = (0..MAX_PENDING).map(|_| proposals.admit(0)).collect();
        assert!(admitted.iter().all(Result::is_ok));
        assert!(matches!(proposals.admit(0), Err(NotDone::Overloaded)));
        proposals.complete([(1, Err(ProposeError::MayBeDone(MayBeDone::Stopped)))]);
        assert!(proposals.admit(0).is_ok());
        proposals.close();

        let proposals = PendingProposals::default();
        let room = MAX_PENDING_BYTES / MAX_COMMAND_BYTES;
        assert!((0..room).all(|_| proposals.admit(MAX_COMMAND_BYTES).is_ok()));
        assert!(matches!(proposals.admit(MAX_COMMAND_BYTES), Err(NotDone::Overloaded)));
    }

    #[test]
    fn requests_that_wait_for_an_index_count_as_pending() {
        let tickets = PendingRequests::<u64>::default();
        let mut receivers = Vec::new();
        for _ in 0..MAX_PENDING {
            let Ok((ticket, receiver)) = tickets.add() else { panic!("rejected") };
            // The ticket is completed, but the index is not applied yet.
            tickets.complete_at_index(ticket, 9, || (1, 1));
            receivers.push(receiver);
        }
        assert!(matches!(tickets.add(), Err(AddRequestError::TooMany)));
        receivers.pop();
        assert!(tickets.add().is_ok(), "one caller stopped waiting");
        tickets.notify_index(9, || 9);
        assert!(receivers.iter_mut().all(|receiver| receiver.try_recv() == Ok(9)));
    }
}
