//! Requests that wait for their audit record.
//!
//! Each *served* request gets its own record. *Denials* are counted by *kind*: requests with the
//! same token, host, method, refusal and resource share one record. Served requests, denials of
//! known principals and denials of unknown callers have separate limits, so that a flood of denials
//! cannot displace more important records. A request beyond its limit is *dropped*, which a metric
//! counts.
//!
//! A *waiter* is a response that is held back until the record of its request is committed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use muster_log::caller::Who;
use muster_log::{RecordCalls, ServedCall};
use muster_state::audit;
use muster_state::audit::{AggregationKey, FreeSlots};
use tokio::sync::oneshot;

use super::count_dropped;

/// The limit for served requests. It is higher than the number of requests that can be in progress.
const SERVED_MAX: usize = 4096;
/// The limit for the kinds of denials with waiters, whose requests are also still in progress.
const AWAITED_KINDS_MAX: usize = SERVED_MAX;
/// Served requests per command.
const SERVED_PER_ENTRY: usize = 128;
/// One command has at most this many kinds from each of the three tables of denials.
const DENIAL_KINDS_MAX: usize = 128;
/// If a token has this many kinds, its denials of further kinds are dropped.
const KINDS_PER_TOKEN_MAX: usize = 32;
/// If a token has this many kinds, its further kinds leave out the resource.
const RESOURCES_PER_TOKEN_MAX: usize = 16;
/// Responses that wait per kind; further ones are sent before the record is written.
const WAITERS_PER_KIND_MAX: usize = 64;

/// Nothing is ever sent on this channel: dropping the sender releases the response.
type Waiter = oneshot::Sender<()>;

/// The counted denials of each kind.
type Denials = BTreeMap<AggregationKey, PendingCall>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditClass {
    Served,
    /// Denied to a known principal.
    DeniedKnown,
    /// Denied to an unknown caller.
    DeniedUnknown,
}

#[derive(Default)]
pub(crate) struct PendingAudit {
    served: VecDeque<PendingCall>,
    /// Denials of known principals, without waiters.
    known_denials: Denials,
    /// Denials of known principals, with waiters. The limits per token do not apply here, so that
    /// each of these denials gets its record.
    awaited_denials: Denials,
    unknown_denials: Denials,
    /// A proposed batch with an unknown outcome. It is retried with the same idempotency key.
    uncertain: Option<AuditBatch>,
}

struct PendingCall {
    call: ServedCall,
    waiters: Vec<Waiter>,
}

/// The records of one log entry.
#[derive(Debug)]
pub(crate) struct AuditBatch {
    pub(crate) request_id: String,
    pub(crate) command: RecordCalls,
    waiters: Vec<Waiter>,
}

impl PendingAudit {
    /// Adds a request and truncates its texts to the limits of a record. `waiter` is dropped when
    /// the record is committed, or immediately if too many responses wait.
    pub(crate) fn add(&mut self, class: AuditClass, call: &ServedCall, waiter: Option<Waiter>) {
        let call = audit::sanitized(call);

        match class {
            AuditClass::Served if self.served.len() < SERVED_MAX => {
                self.served.push_back(PendingCall { call, waiters: waiter.into_iter().collect() });
            }
            AuditClass::Served => count_dropped(call.count),
            AuditClass::DeniedKnown if waiter.is_some() => {
                let kind = denial_kind(&call);
                add_denial(&mut self.awaited_denials, AWAITED_KINDS_MAX, kind, call, waiter);
            }
            AuditClass::DeniedKnown => add_known_denial(&mut self.known_denials, call),
            AuditClass::DeniedUnknown => {
                // The kind leaves out the resource, which unknown callers can vary at will.
                let kind = AggregationKey { resource: String::new(), ..denial_kind(&call) };
                add_denial(&mut self.unknown_denials, DENIAL_KINDS_MAX, kind, call, waiter);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.served.is_empty()
            && self.known_denials.is_empty()
            && self.awaited_denials.is_empty()
            && self.unknown_denials.is_empty()
            && self.uncertain.is_none()
    }

    /// Whether a response waits for a record that is not in a batch yet.
    pub(crate) fn has_waiters(&self) -> bool {
        let denials = self.awaited_denials.values().chain(self.unknown_denials.values());
        self.served.iter().chain(denials).any(|pending| !pending.waiters.is_empty())
    }

    /// The batch with an unknown outcome, if any; otherwise a new one with this idempotency key and
    /// as many requests as one command may contain.
    pub(crate) fn take_batch(&mut self, request_id: String) -> AuditBatch {
        if let Some(batch) = self.uncertain.take() {
            return batch;
        }

        let served_count = self.served.len().min(SERVED_PER_ENTRY);
        let served = self.served.drain(..served_count);
        let awaited = take_first(&mut self.awaited_denials, DENIAL_KINDS_MAX).into_values();
        let known = std::mem::take(&mut self.known_denials).into_values();
        let unknown = std::mem::take(&mut self.unknown_denials).into_values();

        let mut batch =
            AuditBatch { request_id, command: RecordCalls::default(), waiters: Vec::new() };
        for pending in served.chain(awaited).chain(known).chain(unknown) {
            batch.command.calls.push(pending.call);
            batch.waiters.extend(pending.waiters);
        }
        batch
    }

    /// Keeps a batch for a retry with the same idempotency key, as it may have been committed.
    pub(crate) fn keep_for_retry(&mut self, batch: AuditBatch) {
        self.uncertain = Some(batch);
    }
}

/// Removes and returns the first `count` kinds.
fn take_first(kinds: &mut Denials, count: usize) -> Denials {
    let Some(first_remaining) = kinds.keys().nth(count).cloned() else {
        return std::mem::take(kinds);
    };
    let remaining = kinds.split_off(&first_remaining);
    std::mem::replace(kinds, remaining)
}

/// Counts a denial within the limits per token, so that one token cannot use up all kinds.
fn add_known_denial(kinds: &mut Denials, mut call: ServedCall) {
    let kind = denial_kind(&call);
    let token_kinds = kinds.keys().filter(|other| other.principal == kind.principal).count();
    let free = FreeSlots {
        with_resource: token_kinds < RESOURCES_PER_TOKEN_MAX,
        without_resource: token_kinds < KINDS_PER_TOKEN_MAX,
        overflow: false,
    };

    let Some(kind) = kind.select(free, |kind| kinds.contains_key(kind)) else {
        count_dropped(call.count);
        return;
    };
    // If the selected kind leaves out the resource, so does the record.
    call.resource.clone_from(&kind.resource);
    add_denial(kinds, DENIAL_KINDS_MAX, kind, call, None);
}

/// Counts a denial under its kind. A denial of a new kind is dropped if the table is full.
fn add_denial(
    kinds: &mut Denials,
    kinds_max: usize,
    kind: AggregationKey,
    call: ServedCall,
    waiter: Option<Waiter>,
) {
    let has_room = kinds.len() < kinds_max;
    let pending = match kinds.entry(kind) {
        Entry::Occupied(known) => {
            let pending = known.into_mut();
            pending.call.count = pending.call.count.saturating_add(call.count);
            pending
        }
        Entry::Vacant(place) if has_room => place.insert(PendingCall { call, waiters: Vec::new() }),
        Entry::Vacant(_) => {
            count_dropped(call.count);
            return;
        }
    };

    // Cancelled responses free their place.
    pending.waiters.retain(|earlier| !earlier.is_closed());
    if pending.waiters.len() < WAITERS_PER_KIND_MAX {
        pending.waiters.extend(waiter);
    }
}

/// The token takes the place of the principal, whom only the state knows.
fn denial_kind(call: &ServedCall) -> AggregationKey {
    let token = match call.caller.as_ref().and_then(|caller| caller.who.as_ref()) {
        Some(Who::TokenDigest(digest)) => hex::encode(digest),
        Some(Who::Anonymous(_) | Who::Internal(_)) | None => String::new(),
    };
    let context = call.context.clone().unwrap_or_default();
    AggregationKey {
        principal: token,
        host: audit::host(&context.peer).to_owned(),
        rpc: context.rpc,
        refusal: call.refusal.clone(),
        resource: call.resource.clone(),
    }
}

#[cfg(test)]
mod tests {
    use muster_log::{Caller, Context};
    use muster_state::limits;

    use super::*;

    fn call(peer: &str, refusal: &str) -> ServedCall {
        ServedCall {
            context: Some(Context { peer: peer.to_owned(), ..Context::default() }),
            refusal: refusal.to_owned(),
            count: 1,
            ..ServedCall::default()
        }
    }

    fn with_token(token: &str, call: ServedCall) -> ServedCall {
        let who = Who::TokenDigest(token.as_bytes().to_vec().into());
        ServedCall { caller: Some(Caller { who: Some(who) }), ..call }
    }

    fn take_calls(pending: &mut PendingAudit) -> Vec<ServedCall> {
        pending.take_batch("n".to_owned()).command.calls
    }

    #[test]
    fn denials_are_counted_by_host_without_port() {
        let mut pending = PendingAudit::default();
        for port in 0..5 {
            pending.add(
                AuditClass::DeniedUnknown,
                &call(&format!("10.0.0.1:{port}"), "TOKEN_UNKNOWN"),
                None,
            );
        }
        pending.add(AuditClass::DeniedUnknown, &call("10.0.0.2:1", "TOKEN_UNKNOWN"), None);
        let counts: Vec<u64> = take_calls(&mut pending).iter().map(|call| call.count).collect();
        assert_eq!(counts, [5, 1]);
        assert!(pending.is_empty());
    }

    #[test]
    fn excess_denials_do_not_displace_more_important_records() {
        let mut pending = PendingAudit::default();
        for host in 0..2 * DENIAL_KINDS_MAX {
            pending.add(AuditClass::DeniedUnknown, &call(&format!("h{host}:1"), "X"), None);
        }
        pending.add(AuditClass::DeniedKnown, &call("r:1", "NOT_AUTHORIZED"), None);
        pending.add(AuditClass::Served, &call("root:1", ""), None);
        let calls = take_calls(&mut pending);
        assert_eq!(calls.len(), DENIAL_KINDS_MAX + 2);
        let refusals: Vec<&str> = calls.iter().take(3).map(|call| call.refusal.as_str()).collect();
        assert_eq!(refusals, ["", "NOT_AUTHORIZED", "X"]);
        const { assert!(SERVED_PER_ENTRY + 3 * DENIAL_KINDS_MAX <= limits::AUDIT_CALLS_MAX) };
    }

    #[test]
    fn denial_kinds_are_limited_per_token() {
        let mut pending = PendingAudit::default();
        let about = |resource: usize, rpc: usize| {
            let mut call = with_token("robot", call("a:1", "X"));
            call.resource = resource.to_string();
            call.context.as_mut().unwrap().rpc = rpc.to_string();
            call
        };
        for number in 0..DENIAL_KINDS_MAX {
            pending.add(AuditClass::DeniedKnown, &about(number, 0), None);
        }
        for number in 0..DENIAL_KINDS_MAX {
            pending.add(AuditClass::DeniedKnown, &about(0, number), None);
        }
        pending.add(AuditClass::DeniedKnown, &with_token("other", call("a:1", "X")), None);
        let calls = take_calls(&mut pending);
        assert_eq!(calls.len(), KINDS_PER_TOKEN_MAX + 1);
        assert_eq!(calls.iter().filter(|call| call.count > 1).count(), 2, "{calls:?}");
    }

    #[test]
    fn awaited_denials_are_always_recorded() {
        let mut pending = PendingAudit::default();
        let (kinds, mut receivers) = (2 * DENIAL_KINDS_MAX + 1, Vec::new());
        for host in 0..kinds {
            let (waiter, receiver) = oneshot::channel();
            let refused = with_token("robot", call(&format!("h{host}:1"), "X"));
            pending.add(AuditClass::DeniedKnown, &refused, Some(waiter));
            receivers.push(receiver);
        }
        let batches: Vec<AuditBatch> = (0..3).map(|_| pending.take_batch("n".to_owned())).collect();
        let sizes: Vec<usize> = batches.iter().map(|batch| batch.command.calls.len()).collect();
        assert_eq!(sizes, [DENIAL_KINDS_MAX, DENIAL_KINDS_MAX, 1]);
        assert!(pending.is_empty());
        let waiting: usize = batches.iter().map(|batch| batch.waiters.len()).sum();
        assert_eq!(waiting, kinds);
    }

    #[test]
    fn served_calls_are_written_in_batches() {
        let mut pending = PendingAudit::default();
        let mut receivers: Vec<_> = (0..=SERVED_PER_ENTRY)
            .map(|_| {
                let (waiter, receiver) = oneshot::channel();
                pending.add(AuditClass::Served, &call("root:1", ""), Some(waiter));
                receiver
            })
            .collect();
        assert_eq!(take_calls(&mut pending).len(), SERVED_PER_ENTRY);
        assert!(pending.has_waiters());
        // The last one still waits.
        assert_eq!(receivers.pop().unwrap().try_recv(), Err(oneshot::error::TryRecvError::Empty));
        assert_eq!(take_calls(&mut pending).len(), 1);
        assert!(pending.is_empty());
    }

    #[test]
    fn texts_are_truncated_before_they_are_queued() {
        let mut pending = PendingAudit::default();
        let long = ServedCall { resource: "x".repeat(1 << 20), ..call("a:1", "X") };
        for class in [AuditClass::Served, AuditClass::DeniedKnown, AuditClass::DeniedUnknown] {
            pending.add(class, &long, None);
        }
        let lengths: Vec<usize> =
            take_calls(&mut pending).iter().map(|call| call.resource.len()).collect();
        assert!(lengths.iter().all(|len| *len <= limits::AUDIT_RESOURCE_BYTES_MAX), "{lengths:?}");
    }

    #[test]
    fn uncertain_batches_are_retried_with_the_same_request_id() {
        let mut pending = PendingAudit::default();
        let (waiter, mut receiver) = oneshot::channel();
        pending.add(AuditClass::DeniedKnown, &call("a:1", "X"), Some(waiter));
        let first = pending.take_batch("first".to_owned());
        let calls = first.command.clone();
        pending.keep_for_retry(first);
        pending.add(AuditClass::DeniedKnown, &call("b:1", "X"), None);
        let again = pending.take_batch("second".to_owned());
        assert_eq!((again.request_id.as_str(), &again.command), ("first", &calls));
        assert_eq!(pending.take_batch("third".to_owned()).command.calls.len(), 1);
        // The response still waits.
        assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        drop(again);
        assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[test]
    fn served_calls_are_recorded_separately_and_denials_are_counted() {
        let mut pending = PendingAudit::default();
        for resource in ["a", "a", "b"] {
            for (class, refusal) in [
                (AuditClass::Served, ""),
                (AuditClass::DeniedKnown, "KNOWN"),
                (AuditClass::DeniedUnknown, "STRANGER"),
            ] {
                let call = ServedCall { resource: resource.to_owned(), ..call("", refusal) };
                pending.add(class, &call, None);
            }
        }
        let calls = take_calls(&mut pending);
        let counts: Vec<(&str, u64)> =
            calls.iter().map(|call| (call.refusal.as_str(), call.count)).collect();
        assert_eq!(
            counts,
            [("", 1), ("", 1), ("", 1), ("KNOWN", 2), ("KNOWN", 1), ("STRANGER", 3)]
        );
    }

    #[test]
    fn waiters_are_limited_and_cancelled_ones_do_not_count() {
        let mut pending = PendingAudit::default();
        let mut wait = || {
            let (waiter, mut receiver) = oneshot::channel();
            pending.add(AuditClass::DeniedKnown, &call("a:1", "X"), Some(waiter));
            let waits = receiver.try_recv() == Err(oneshot::error::TryRecvError::Empty);
            (waits, receiver)
        };
        let waiting: Vec<_> = (0..WAITERS_PER_KIND_MAX).map(|_| wait()).collect();
        assert!(waiting.iter().all(|(waits, _)| *waits));
        assert!(!wait().0);
        drop(waiting);
        assert!(wait().0);
    }
}
