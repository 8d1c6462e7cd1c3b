//! The audit log: principal, peer, method, resource and result of each call; no secrets.
//!
//! A command and its record are written by the same log entry; `rpcs` says which other calls are
//! recorded. Records form a hash chain, see `chain`. The retention deletes the oldest records; the
//! hash of the last deleted one is the anchor of the chain.
//!
//! Each successful change has its own record. Rejected calls, commands that change nothing and
//! repeated reads of a secret are recorded at first and then counted, see `aggregation` and
//! `command_records`. A change that leaves the chain is kept in the `reserve`, and so is any record
//! that other principals' records displace. So no caller can delete the records of others by
//! repetition.

mod aggregation;
pub mod blocks;
pub mod chain;
pub(crate) mod class;
pub(super) mod command_records;
mod records;
mod reserve;
mod search;
mod shares;

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use muster_log::caller::Who;
use muster_log::{
    AuditRecord, Caller, ConfigureAudit, Context, RecordCalls, Rejection, RejectionKind,
    RoleChange, ServedCall,
};
use muster_system::saturating_cast;

use self::aggregation::AggregationWindow;
pub use self::aggregation::{AggregationKey, FreeSlots, host};
use self::blocks::ChainRecords;
use self::chain::ChainLink;
use self::class::{RecordClass, is_read, stated_class};
use self::command_records::RecordPolicy;
use self::reserve::{Reserve, is_change};
pub use self::search::BlockFilter;
use crate::access::AccessRule;
use crate::auth::AuthState;
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::earlier_levels::audit::policy_of_call_at_level_6;
use crate::level::{AppliedEntry, Feature};
use crate::rpcs::Rpc;
use crate::secret::Digest;
use crate::time::LogTime;
use crate::{State, limits, owner, rejection, role_changes, texts};

/// Principal of a caller without a known token.
pub const ANONYMOUS: &str = "anonymous";

/// Error for the reuse of an authorization code or refresh token.
pub const REUSED: &str = "REUSED";

/// Error for a wrong one-time code.
pub const TOTP_WRONG: &str = "TOTP_WRONG";

#[derive(Clone, Debug, Default)]
pub struct AuditLog {
    pub(crate) records: ChainRecords,
    /// The number of these records by principal, without zeros.
    counts: OrdMap<String, u64>,
    pub(crate) anchor: ChainLink,
    pub(crate) reserve: Reserve,
    pub(crate) retention: Retention,
    pub(crate) deleted: Deletions,
    window: AggregationWindow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub records: u64,
    pub seconds: u64,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention {
            records: limits::AUDIT_RECORDS_AT_LEVEL_11,
            seconds: limits::AUDIT_SECONDS_DEFAULT,
        }
    }
}

impl Retention {
    pub fn has_expired(self, record: &AuditRecord, now: LogTime) -> bool {
        record.time() + Duration::from_secs(self.seconds) < now
    }
}

/// The times of the newest records that are neither in the chain nor in the reserve; `NEVER` if
/// none is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deletions {
    pub records_until: LogTime,
    pub changes_until: LogTime,
}

impl AuditLog {
    /// The last deleted record.
    pub fn anchor(&self) -> ChainLink {
        self.anchor
    }

    /// The newest record, or the anchor if there are no records.
    pub fn last(&self) -> ChainLink {
        self.records.last().map_or(self.anchor, ChainLink::of)
    }

    /// The number of records, including the reserve.
    pub fn len(&self) -> usize {
        self.records.len() + self.reserve.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// Whether each new record displaces one from the chain.
    pub fn is_full(&self) -> bool {
        u64::try_from(self.records.len()).is_ok_and(|len| len >= self.retention.records)
    }

    /// One record of the chain. To read several, [`AuditLog::after`] is much faster.
    pub fn get(&self, sequence: u64) -> Option<Arc<AuditRecord>> {
        self.after(sequence.checked_sub(1)?).next().filter(|record| record.sequence == sequence)
    }

    /// The records of the chain after a sequence number, oldest first.
    pub fn after(
        &self,
        sequence: u64,
    ) -> impl DoubleEndedIterator<Item = Arc<AuditRecord>> + Send + use<> {
        self.records.from(self.count_up_to(sequence))
    }

    /// The records of the chain, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Arc<AuditRecord>> + use<> {
        self.after(0)
    }

    /// The records of the reserve after a sequence number, oldest first.
    pub fn reserved_after(
        &self,
        sequence: u64,
    ) -> impl Iterator<Item = Arc<AuditRecord>> + Send + use<> {
        let records = self.reserve.records.clone().into_iter().map(|(_, record)| record);
        records.filter(move |record| record.sequence > sequence)
    }

    /// The records of the chain and the reserve before a sequence number, newest first.
    pub fn newest_before(&self, sequence: u64) -> impl Iterator<Item = Arc<AuditRecord>> {
        self.search_before(sequence, BlockFilter::default())
    }

    /// As [`AuditLog::newest_before`], but may omit records that the filter rules out.
    pub fn search_before(
        &self,
        sequence: u64,
        filter: BlockFilter,
    ) -> impl Iterator<Item = Arc<AuditRecord>> + use<'_> {
        let end = self.count_up_to(sequence.saturating_sub(1));
        let chain = self.records.range_with(0, end, filter);
        let reserve = self.reserve.records.range(..sequence).map(|(_, record)| Arc::clone(record));
        chain.rev().chain(reserve.rev())
    }

    /// The number of the chain's records up to a sequence number.
    fn count_up_to(&self, sequence: u64) -> usize {
        saturating_cast::<usize>(sequence.saturating_sub(self.anchor.sequence))
    }

    /// The administrative changes since this time, newest first.
    pub(crate) fn changes_since(&self, time: LogTime) -> impl Iterator<Item = Arc<AuditRecord>> {
        let recent = self.newest_before(u64::MAX).take_while(move |record| record.time() >= time);
        recent.filter(|record| RecordClass::of(record) == RecordClass::Change)
    }

    /// The administrative changes after this log index, newest first.
    pub(crate) fn changes_after(&self, index: u64) -> impl Iterator<Item = Arc<AuditRecord>> {
        let later = self.newest_before(u64::MAX).take_while(move |record| record.index > index);
        later.filter(|record| RecordClass::of(record) == RecordClass::Change)
    }

    /// Whether the window has ended and its counts are to be recorded by the next entry.
    pub fn is_flush_due(&self, now: LogTime) -> bool {
        self.window.has_ended(now)
    }

    /// Records or aggregates a successful command or call.
    pub(super) fn record_success(
        &mut self,
        at: AppliedEntry,
        mut event: AuditRecord,
        policy: RecordPolicy,
    ) {
        if at.has(Feature::AuditClasses) {
            event.set_class(stated_class(&event.rpc, policy));
        }

        event.has_no_effect =
            policy == RecordPolicy::WithoutEffect && at.has(Feature::AuditedRoles);

        let is_counted = match policy {
            RecordPolicy::Always => false,
            RecordPolicy::Limited => {
                self.has_many_similar(at.time, &event, limits::AUDIT_UNPRIVILEGED_MAX, |_| true)
            }
            RecordPolicy::LimitedForJobs => {
                self.has_many_similar(at.time, &event, limits::AUDIT_JOB_RUNS_MAX, |_| true)
            }
            RecordPolicy::LimitedPerResource => {
                self.has_many_similar(at.time, &event, limits::AUDIT_UNPRIVILEGED_MAX, |it| {
                    it.resource == event.resource
                })
            }
            RecordPolicy::WithoutEffect => true,
        };
        if is_counted { self.aggregate(at, event) } else { self.append(at, event) }
    }

    /// As `record_success`, for a command that can change roles.
    pub(crate) fn record_roles(
        &mut self,
        at: AppliedEntry,
        event: AuditRecord,
        policy: RecordPolicy,
        changes: Option<Vec<RoleChange>>,
    ) {
        let lists_changes = at.has(Feature::AuditedRoles) && policy == RecordPolicy::Always;
        let changes = match changes {
            Some(changes) if lists_changes => changes,
            Some(_) | None => return self.record_success(at, event, policy),
        };
        for roles in role_changes::for_records(changes) {
            self.record_success(at, AuditRecord { roles: Some(roles), ..event.clone() }, policy);
        }
    }

    /// The record that the log entry with this index has written first, if the chain still has it.
    pub fn of_entry(&self, index: u64) -> Option<Arc<AuditRecord>> {
        let mut low = self.anchor.sequence + 1;
        let mut high = self.last().sequence + 1;
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle)?.index < index { low = middle + 1 } else { high = middle }
        }
        self.get(low).filter(|record| record.index == index)
    }

    pub(super) fn record_rejection(&mut self, at: AppliedEntry, event: AuditRecord, refusal: &str) {
        self.aggregate(at, AuditRecord { refusal: refusal.to_owned(), ..event });
    }

    /// Whether the newest records contain the maximum for this principal and method.
    fn has_many_similar(
        &self,
        now: LogTime,
        event: &AuditRecord,
        maximum: usize,
        is_similar: impl Fn(&AuditRecord) -> bool,
    ) -> bool {
        let newest = self.records.recent().take(limits::AUDIT_SEARCHED_MAX);
        let recent = newest.take_while(|record| record.time() + limits::AUDIT_WINDOW > now);
        let alike = recent.filter(|record| {
            record.principal == event.principal
                && record.rpc == event.rpc
                && record.refusal.is_empty()
                && is_similar(record)
        });
        alike.take(maximum).count() == maximum
    }

    pub(super) fn flush_ended_window(&mut self, at: AppliedEntry) {
        if self.window.has_ended(at.time) {
            for counted in self.window.close() {
                self.append(at, counted);
            }
        }
    }

    fn aggregate(&mut self, at: AppliedEntry, event: AuditRecord) {
        if let Some(first) = self.window.count(at.time, event) {
            self.append(at, first);
        }
    }

    fn append(&mut self, at: AppliedEntry, event: AuditRecord) {
        let last = self.last();
        let sequence = last.sequence.saturating_add(1);
        let mut record = AuditRecord { sequence, index: at.index, ..event }.with_time(at.time);
        record.hash = chain::hash(&last.hash, &record).to_vec().into();
        let record = Arc::new(record);
        self.push(Arc::clone(&record));
        self.trim(at, &record.principal);
    }

    fn push(&mut self, record: Arc<AuditRecord>) {
        *self.counts.entry(record.principal.clone()).or_default() += 1;
        self.records.push(record);
    }

    /// Deletes the oldest records beyond the retention, a limited number per entry. `writer` is the
    /// principal of the newest record.
    fn trim(&mut self, at: AppliedEntry, writer: &str) {
        for _ in 0..limits::AUDIT_DELETED_PER_RECORD_MAX {
            let len = saturating_cast::<u64>(self.records.len());
            let retention = self.retention;
            let is_excess =
                |it: &AuditRecord| len > retention.records || retention.has_expired(it, at.time);
            let Some(oldest) = self.records.pop_if(is_excess) else { break };

            self.anchor = ChainLink::of(&oldest);
            let own = self.counts.remove(&oldest.principal).unwrap_or_default();
            if own > 1 {
                self.counts.insert(oldest.principal.clone(), own - 1);
            }

            // A principal with more than half of the chain has displaced its own record.
            let is_displaced_by_own = oldest.principal == writer && own > len / 2;
            if is_change(at, &oldest) || (at.has(Feature::AttributedAudit) && !is_displaced_by_own)
            {
                self.reserve.insert(at, oldest);
            } else {
                self.note_deletion(at, &oldest);
            }
        }

        for _ in 0..limits::AUDIT_DELETED_PER_RECORD_MAX {
            let Some(deleted) = self.reserve.remove_excess(at, self.retention) else { break };
            self.note_deletion(at, &deleted);
        }
    }

    fn note_deletion(&mut self, at: AppliedEntry, record: &AuditRecord) {
        if !at.has(Feature::YearOfHistory) {
            return;
        }
        let time = record.time();
        self.deleted.records_until = self.deleted.records_until.max(time);
        if is_change(at, record) {
            self.deleted.changes_until = self.deleted.changes_until.max(time);
        }
    }

    /// Whether the records have no gaps and the hash chain of the newest ones is valid.
    pub(crate) fn is_consistent(&self) -> bool {
        let first = self.anchor.sequence.saturating_add(1);
        let numbered = self.records.first().is_none_or(|record| record.sequence == first)
            && self.count_up_to(self.last().sequence) == self.records.len();
        let is_reserve_older = self.reserve.before(first).count() == self.reserve.len();
        numbered && self.are_newest_links_valid() && is_reserve_older
    }

    /// Verifies the hashes of the last [`VERIFIED_LINKS`] records.
    fn are_newest_links_valid(&self) -> bool {
        let start = self.last().sequence.saturating_sub(VERIFIED_LINKS).max(self.anchor.sequence);
        let mut previous = match start {
            number if number == self.anchor.sequence => Some(self.anchor),
            number => self.get(number).map(|record| ChainLink::of(&record)),
        };
        for number in start.saturating_add(1)..=self.last().sequence {
            previous = match (previous, self.get(number)) {
                (Some(previous), Some(record)) => previous.verify_next(&record).ok(),
                _ => None,
            };
        }
        previous.is_some()
    }

    pub fn is_bounded(&self) -> bool {
        let max = saturating_cast::<usize>(limits::AUDIT_RECORDS_MAX);
        self.records.len() <= max && self.reserve.is_bounded() && self.window.is_bounded()
    }
}

impl State {
    pub fn audit_deletions(&self) -> Deletions {
        if !self.has(Feature::YearOfHistory) {
            return self.audit.deletions_at_level_7();
        }
        self.audit.deleted
    }

    /// The time of the newest audit record that has left the hash chain.
    pub fn audit_unchained_until(&self) -> LogTime {
        let newest_reserved = self.audit.reserve.before(u64::MAX).next_back();
        let reserved = newest_reserved.map_or(LogTime::NEVER, AuditRecord::time);
        self.audit_deletions().records_until.max(reserved)
    }
}

/// Number of links that the invariants verify. `muster audit verify` verifies the whole chain.
const VERIFIED_LINKS: u64 = 8;

pub fn rejection_name(kind: RejectionKind) -> &'static str {
    let name = kind.as_str_name();
    name.strip_prefix("REJECTION_KIND_").unwrap_or(name)
}

/// The caller's principal for the audit log, also if its token has expired.
pub(super) fn principal_name(auth: &AuthState, caller: Option<&Caller>) -> String {
    match caller.and_then(|caller| caller.who.as_ref()) {
        Some(Who::Internal(part)) => {
            Principal::Internal((*part).try_into().unwrap_or_default()).name().to_owned()
        }
        Some(Who::TokenDigest(bytes)) => Digest::try_from(bytes.as_ref())
            .ok()
            .and_then(|digest| auth.tokens().get(&digest))
            .map_or_else(|| ANONYMOUS.to_owned(), |token| token.subject.to_string()),
        Some(Who::Anonymous(_)) | None => ANONYMOUS.to_owned(),
    }
}

/// Whether the caller's token is known, valid or expired.
pub fn has_known_token(auth: &AuthState, caller: Option<&Caller>) -> bool {
    principal_name(auth, caller) != ANONYMOUS
}

/// The same call with its texts sanitized and truncated to the limits of a record.
pub fn sanitized(call: &ServedCall) -> ServedCall {
    let context = call.context.as_ref().map(|context| Context {
        rpc: texts::sanitized(&context.rpc, limits::AUDIT_RPC_BYTES_MAX),
        peer: texts::sanitized(&context.peer, limits::AUDIT_PEER_BYTES_MAX),
        request_id: texts::sanitized(&context.request_id, limits::REQUEST_ID_BYTES_MAX),
    });
    ServedCall {
        caller: call.caller.clone(),
        context,
        resource: texts::sanitized(&call.resource, limits::AUDIT_RESOURCE_BYTES_MAX),
        refusal: texts::sanitized(&call.refusal, limits::AUDIT_REFUSAL_BYTES_MAX),
        count: call.count,
    }
}

/// Records calls that have no log entry of their own. Repeated reads, and repeated successful calls
/// of unauthenticated callers, are aggregated.
impl ReplicatedCommand for RecordCalls {
    type Owner = owner::Audit;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let at = state.entry();
        let State { audit, auth, .. } = state;
        if self.calls.len() > limits::AUDIT_CALLS_MAX {
            let limit = saturating_cast::<u64>(limits::AUDIT_CALLS_MAX);
            return Err(rejection::limit_exceeded(RejectionKind::CommandTooLarge, limit));
        }

        for call in self.calls.iter().filter(|call| call.count > 0) {
            let call = sanitized(call);
            let context = call.context.unwrap_or_default();
            let is_served = call.refusal.is_empty();
            let event = AuditRecord {
                principal: principal_name(auth, call.caller.as_ref()),
                peer: context.peer,
                rpc: context.rpc,
                resource: call.resource,
                refusal: call.refusal,
                request_id: context.request_id,
                count: call.count,
                ..AuditRecord::default()
            };
            // A caller with the root token has received it, even if the call was rejected.
            auth.mark_root_used(call.caller.as_ref());
            if is_served {
                let policy = policy_of_call(at, &event);
                audit.record_success(at, event, policy);
            } else {
                audit.aggregate(at, event);
            }
        }
        Ok(())
    }
}

fn policy_of_call(at: AppliedEntry, call: &AuditRecord) -> RecordPolicy {
    if !at.has(Feature::LoginDetails) {
        return policy_of_call_at_level_6(at, call);
    }
    if call.principal == ANONYMOUS {
        RecordPolicy::Limited
    } else if is_read(&call.rpc) || call.rpc == crate::rpcs::AUTH_WHO_AM_I.path {
        RecordPolicy::LimitedPerResource
    } else {
        RecordPolicy::Always
    }
}

/// Replaces the retention; the next records delete what is beyond it.
impl ReplicatedCommand for ConfigureAudit {
    type Owner = owner::Audit;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("audit: {} records, {} seconds", self.records, self.seconds))
    }

    fn has_effect(&self, before: &State, after: &State) -> bool {
        before.audit.retention() != after.audit.retention()
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let default = Retention::default();
        // Zero in the command selects the default.
        let or_default = |given: u64, default: u64| if given == 0 { default } else { given };
        state.audit.retention = Retention {
            records: or_default(self.records, default.records).min(limits::AUDIT_RECORDS_MAX),
            seconds: or_default(self.seconds, default.seconds),
        };
        Ok(())
    }
}
