//! Counts rejected calls, so that a flood of them cannot fill the audit log.
//!
//! Calls are of one *kind* if they have the same principal, host, method, refusal and resource. The
//! first call of a kind is recorded at once. The further ones become one record when the *window*
//! ends, after [`limits::AUDIT_WINDOW`].
//!
//! A window has room for a limited number of kinds: for all unauthenticated callers, for each
//! principal, and for all principals together. Calls beyond that are counted under an *overflow*
//! key.

use imbl::OrdMap;
use muster_log::{AuditClass, AuditRecord, AuditTally};

use super::ANONYMOUS;
use crate::limits;
use crate::time::LogTime;

/// Principal, method or error of the record for all kinds beyond the limits.
const OVERFLOW: &str = "(others)";

#[derive(Clone, Debug, Default)]
pub(super) struct AggregationWindow {
    /// The time of the first call, or [`LogTime::NEVER`] before it.
    pub(super) started: LogTime,
    pub(super) counts: OrdMap<AggregationKey, CallCount>,
}

/// Calls with the same key are counted together.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AggregationKey {
    /// First field, so that the kinds of a principal are adjacent.
    pub principal: String,
    pub host: String,
    pub rpc: String,
    pub refusal: String,
    /// Empty = all resources. Always empty for unauthenticated callers, who could vary it at will.
    pub resource: String,
}

/// Number of calls after the first one, and details of the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CallCount {
    pub(super) count: u64,
    pub(super) peer: String,
    pub(super) resource: String,
    pub(super) request_id: String,
    class: AuditClass,
    has_no_effect: bool,
}

/// Which new kinds of a principal are still within the limits.
#[derive(Clone, Copy, Debug)]
pub struct FreeSlots {
    /// For keys with a resource. They can use only half of the principal's limit. The rest is for
    /// new methods, so that calls on many resources do not hide calls of other methods.
    pub with_resource: bool,
    pub without_resource: bool,
    /// For the key of all further calls.
    pub overflow: bool,
}

impl AggregationKey {
    fn of(event: &AuditRecord) -> AggregationKey {
        AggregationKey {
            principal: event.principal.clone(),
            host: host(&event.peer).to_owned(),
            rpc: event.rpc.clone(),
            refusal: event.refusal.clone(),
            resource: String::new(),
        }
    }

    /// The key under which a call is counted: this one, or the same without the resource. None
    /// beyond the limits.
    pub fn select(
        self,
        free: FreeSlots,
        is_known: impl Fn(&AggregationKey) -> bool,
    ) -> Option<AggregationKey> {
        if free.with_resource || is_known(&self) {
            return Some(self);
        }
        let by_method = AggregationKey { resource: String::new(), ..self };
        (free.without_resource || is_known(&by_method)).then_some(by_method)
    }

    /// The kind for all other calls of a principal.
    fn overflow(principal: &str) -> AggregationKey {
        AggregationKey {
            principal: principal.to_owned(),
            rpc: OVERFLOW.to_owned(),
            refusal: OVERFLOW.to_owned(),
            ..AggregationKey::default()
        }
    }
}

impl CallCount {
    fn add(&mut self, event: AuditRecord) {
        let is_same_class = self.count == 0 || self.class == event.class();
        self.class = if is_same_class { event.class() } else { AuditClass::Unspecified };
        self.has_no_effect = event.has_no_effect && (self.count == 0 || self.has_no_effect);
        self.count = self.count.saturating_add(event.count);
        self.peer = event.peer;
        self.resource = event.resource;
        self.request_id = event.request_id;
    }
}

/// An address without its port, which differs in each connection.
pub fn host(peer: &str) -> &str {
    peer.rsplit_once(':').map_or(peer, |(host, _)| host)
}

impl AggregationWindow {
    /// Counts a call. Returns it if it is the first of its kind and must be recorded immediately.
    pub(super) fn count(&mut self, now: LogTime, event: AuditRecord) -> Option<AuditRecord> {
        if self.counts.is_empty() {
            self.started = now;
        }

        let key = AggregationKey { resource: event.resource.clone(), ..AggregationKey::of(&event) };
        let free = self.free_slots(&event.principal);
        if let Some(key) = key.select(free, |key| self.counts.contains_key(key)) {
            if let Some(calls) = self.counts.get_mut(&key) {
                calls.add(event);
                return None;
            }
            self.counts.insert(key, CallCount::default());
            return Some(event);
        }

        self.count_overflow(&event, free);
        None
    }

    /// Counts a call whose kind has no room: under its principal if possible, or else under the
    /// key
    /// that all principals share.
    fn count_overflow(&mut self, event: &AuditRecord, free: FreeSlots) {
        let mut key = AggregationKey::overflow(&event.principal);
        if !free.overflow && !self.counts.contains_key(&key) {
            key = AggregationKey::overflow(OVERFLOW);
        }
        let calls = self.counts.entry(key).or_default();
        calls.count = calls.count.saturating_add(event.count);
    }

    fn free_slots(&self, principal: &str) -> FreeSlots {
        let own = self.count_kinds(principal);
        if principal == ANONYMOUS {
            let has_room = own < limits::AUDIT_ANONYMOUS_KINDS_MAX;
            return FreeSlots { with_resource: false, without_resource: has_room, overflow: false };
        }

        let authenticated =
            self.counts.len() - self.count_kinds(ANONYMOUS) - self.count_kinds(OVERFLOW);
        let has_room = authenticated < limits::AUDIT_AUTHENTICATED_KINDS_MAX;
        FreeSlots {
            with_resource: has_room && own < limits::AUDIT_PRINCIPAL_KINDS_MAX / 2,
            without_resource: has_room && own < limits::AUDIT_PRINCIPAL_KINDS_MAX,
            overflow: has_room,
        }
    }

    fn count_kinds(&self, principal: &str) -> usize {
        let first = AggregationKey { principal: principal.to_owned(), ..AggregationKey::default() };
        self.counts.range(first..).take_while(|(key, _)| key.principal == principal).count()
    }

    pub(super) fn has_ended(&self, now: LogTime) -> bool {
        !self.counts.is_empty() && self.started + limits::AUDIT_WINDOW <= now
    }

    /// Returns the counts as records and starts a new window.
    pub(super) fn close(&mut self) -> Vec<AuditRecord> {
        let closed = std::mem::take(self);
        let counted = closed.counts.into_iter().filter(|(_, calls)| calls.count > 0);
        counted
            .map(|(key, calls)| AuditRecord {
                principal: key.principal,
                peer: calls.peer,
                rpc: key.rpc,
                resource: calls.resource,
                refusal: key.refusal,
                request_id: calls.request_id,
                class: calls.class.into(),
                has_no_effect: calls.has_no_effect,
                count: calls.count,
                ..AuditRecord::default()
            })
            .collect()
    }

    pub(super) fn is_bounded(&self) -> bool {
        // One more for all other calls.
        self.counts.len()
            <= limits::AUDIT_ANONYMOUS_KINDS_MAX + limits::AUDIT_AUTHENTICATED_KINDS_MAX + 1
            && (self.started == LogTime::NEVER || !self.counts.is_empty())
    }

    pub(super) fn records(&self) -> Vec<AuditTally> {
        let record = |(key, calls): (&AggregationKey, &CallCount)| AuditTally {
            principal: key.principal.clone(),
            host: key.host.clone(),
            rpc: key.rpc.clone(),
            refusal: key.refusal.clone(),
            count: calls.count,
            peer: calls.peer.clone(),
            resource: calls.resource.clone(),
            request_id: calls.request_id.clone(),
            about: key.resource.clone(),
            class: calls.class.into(),
            has_no_effect: calls.has_no_effect,
        };
        self.counts.iter().map(record).collect()
    }

    pub(super) fn load(started: LogTime, records: Vec<AuditTally>) -> AggregationWindow {
        let loaded = records.into_iter().map(|it| {
            let class = it.class();
            let key = AggregationKey {
                principal: it.principal,
                host: it.host,
                rpc: it.rpc,
                refusal: it.refusal,
                resource: it.about,
            };
            let calls = CallCount {
                count: it.count,
                peer: it.peer,
                resource: it.resource,
                request_id: it.request_id,
                class,
                has_no_effect: it.has_no_effect,
            };
            (key, calls)
        });
        AggregationWindow { started, counts: loaded.collect() }
    }
}
