//! Requests that wait for their audit record. Successful ones get a record each; denied ones are
//! counted by kind, with separate limits, so that many of them cannot displace more important
//! records.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use muster_log::caller::Who;
use muster_log::{RecordCalls, ServedCall};
use muster_state::audit;
use muster_state::audit::{AggregationKey, FreeSlots};
use tokio::sync::oneshot;

use super::count_dropped;

/// More than the number of requests that can be in progress.
const SERVED_MAX: usize = 4096;
/// Successful requests per command.
const SERVED_PER_ENTRY: usize = 128;
/// The maximum number of kinds for each group of denied requests: known principals, known
/// principals whose responses wait, and unknown callers. Together with the successful requests they
/// fit into one command.
const DENIAL_KINDS_MAX: usize = 128;
/// The maximum number of kinds per token, and of those that include the resource.
const KINDS_PER_TOKEN_MAX: usize = 32;
const RESOURCES_PER_TOKEN_MAX: usize = 16;
/// Responses that wait per kind; further ones are sent before the record is written.
const WAITERS_PER_KIND_MAX: usize = 64;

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
    known_denials: BTreeMap<AggregationKey, PendingCall>,
    /// Denied to known principals whose responses wait. Limited only by the number of requests in
    /// progress, so that every one gets its record.
    awaited_denials: BTreeMap<AggregationKey, PendingCall>,
    unknown_denials: BTreeMap<AggregationKey, PendingCall>,
    /// A proposed batch with an unknown outcome. It is retried with the same idempotency key.
    uncertain: Option<AuditBatch>,
}

struct PendingCall {
    call: ServedCall,
    /// Responses that wait for the record.
    waiters: Vec<oneshot::Sender<()>>,
}

/// The records of one log entry.
#[derive(Debug)]
pub(crate) struct AuditBatch {
    pub(crate) request_id: String,
    pub(crate) calls: RecordCalls,
    waiters: Vec<oneshot::Sender<()>>,
}

impl PendingAudit {
    /// Adds a request and truncates its texts to the limits of a record. `written` is dropped when
    /// the record is committed, or immediately if too many responses wait.
    pub(crate) fn add(
        &mut self,
        class: AuditClass,
        call: &ServedCall,
        written: Option<oneshot::Sender<()>>,
    ) {
        let call = audit::sanitized(call);
        match class {
            AuditClass::Served if self.served.len() < SERVED_MAX => {
                self.served.push_back(PendingCall { call, waiters: written.into_iter().collect() });
            }
            AuditClass::Served => count_dropped(call.count),
            AuditClass::DeniedKnown if written.is_some() => {
                add_denial(
                    &mut self.awaited_denials,
                    SERVED_MAX,
                    denial_kind(&call),
                    call,
                    written,
                );
            }
            AuditClass::DeniedKnown => add_known_denial(&mut self.known_denials, call),
            AuditClass::DeniedUnknown => {
                let kind = AggregationKey { resource: String::new(), ..denial_kind(&call) };
                add_denial(&mut self.unknown_denials, DENIAL_KINDS_MAX, kind, call, written);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        let refused =
            self.known_denials.len() + self.awaited_denials.len() + self.unknown_denials.len();
        self.served.is_empty() && refused == 0 && self.uncertain.is_none()
    }

    /// Whether a response waits.
    pub(crate) fn has_waiters(&self) -> bool {
        let refused = self.awaited_denials.values().chain(self.unknown_denials.values());
        self.served.iter().chain(refused).any(|pending| !pending.waiters.is_empty())
    }

    /// The batch with an unknown outcome, if any; otherwise a new one with this idempotency key and
    /// as many requests as one command may contain.
    pub(crate) fn take_batch(&mut self, name: String) -> AuditBatch {
        if let Some(open) = self.uncertain.take() {
            return open;
        }
        let mut batch =
            AuditBatch { request_id: name, calls: RecordCalls::default(), waiters: Vec::new() };
        let served = self.served.drain(..self.served.len().min(SERVED_PER_ENTRY));
        let rest = self.awaited_denials.keys().nth(DENIAL_KINDS_MAX).cloned();
        let rest = rest.map(|first| self.awaited_denials.split_off(&first)).unwrap_or_default();
        let awaited = std::mem::replace(&mut self.awaited_denials, rest).into_values();
        let known = std::mem::take(&mut self.known_denials).into_values();
        let strangers = std::mem::take(&mut self.unknown_denials).into_values();
        for pending in served.chain(awaited).chain(known).chain(strangers) {
            batch.calls.calls.push(pending.call);
            batch.waiters.extend(pending.waiters);
        }
        batch
    }

    /// Keeps a batch for a retry with the same idempotency key, as it may have been committed.
    pub(crate) fn keep_for_retry(&mut self, batch: AuditBatch) {
        self.uncertain = Some(batch);
    }
}

/// Limits the kinds per token: above the first limit, the resource is ignored; above the second
/// one, new kinds are dropped.
fn add_known_denial(kinds: &mut BTreeMap<AggregationKey, PendingCall>, mut call: ServedCall) {
    let kind = denial_kind(&call);
    let own = kinds.keys().filter(|other| other.principal == kind.principal).count();
    let free = FreeSlots {
        with_resource: own < RESOURCES_PER_TOKEN_MAX,
        without_resource: own < KINDS_PER_TOKEN_MAX,
        overflow: false,
    };
    let Some(kind) = kind.select(free, |kind| kinds.contains_key(kind)) else {
        return count_dropped(call.count);
    };
    call.resource.clone_from(&kind.resource);
    add_denial(kinds, DENIAL_KINDS_MAX, kind, call, None);
}

fn add_denial(
    kinds: &mut BTreeMap<AggregationKey, PendingCall>,
    max: usize,
    kind: AggregationKey,
    call: ServedCall,
    written: Option<oneshot::Sender<()>>,
) {
    let has_room = kinds.len() < max;
    let pending = match kinds.entry(kind) {
        Entry::Occupied(known) => {
            let pending = known.into_mut();
            pending.call.count = pending.call.count.saturating_add(call.count);
            pending
        }
        Entry::Vacant(place) if has_room => place.insert(PendingCall { call, waiters: Vec::new() }),
        Entry::Vacant(_) => return count_dropped(call.count),
    };
    // Cancelled responses free their place.
    pending.waiters.retain(|answer| !answer.is_closed());
    if pending.waiters.len() < WAITERS_PER_KIND_MAX {
        pending.waiters.extend(written);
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
        pending.take_batch("n".to_owned()).calls.calls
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
            let (written, receiver) = oneshot::channel();
            let refused = with_token("robot", call(&format!("h{host}:1"), "X"));
            pending.add(AuditClass::DeniedKnown, &refused, Some(written));
            receivers.push(receiver);
        }
        let batches: Vec<AuditBatch> = (0..3).map(|_| pending.take_batch("n".to_owned())).collect();
        let sizes: Vec<usize> = batches.iter().map(|batch| batch.calls.calls.len()).collect();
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
                let (written, receiver) = oneshot::channel();
                pending.add(AuditClass::Served, &call("root:1", ""), Some(written));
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
        let (written, mut receiver) = oneshot::channel();
        pending.add(AuditClass::DeniedKnown, &call("a:1", "X"), Some(written));
        let first = pending.take_batch("first".to_owned());
        let calls = first.calls.clone();
        pending.keep_for_retry(first);
        pending.add(AuditClass::DeniedKnown, &call("b:1", "X"), None);
        let again = pending.take_batch("second".to_owned());
        assert_eq!((again.request_id.as_str(), &again.calls), ("first", &calls));
        assert_eq!(pending.take_batch("third".to_owned()).calls.calls.len(), 1);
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
            let (written, mut receiver) = oneshot::channel();
            pending.add(AuditClass::DeniedKnown, &call("a:1", "X"), Some(written));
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
