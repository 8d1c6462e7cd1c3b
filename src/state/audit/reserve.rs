//! Audit records that the records of others have displaced from the hash chain. When the reserve is
//! full, the principal with the most records in it loses its oldest one, so a principal that writes
//! many records deletes only its own. One caller can create any number of robots, so the kind of
//! principal with the most records is chosen first.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use muster_log::AuditRecord;

use crate::limits;

#[derive(Clone, Debug, Default)]
pub(super) struct Reserve {
    /// By sequence number.
    records: OrdMap<u64, Arc<AuditRecord>>,
    /// The sequence numbers of each principal, oldest first.
    by_principal: OrdMap<String, Vector<u64>>,
    /// By the prefix of the principal, such as `robot`.
    by_kind: OrdMap<String, PrincipalKind>,
}

#[derive(Clone, Debug, Default)]
struct PrincipalKind {
    records: usize,
    /// For each principal, its number of records and its oldest one, which decides between equals.
    ranks: OrdSet<(usize, Reverse<u64>)>,
}

impl Reserve {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// The records before a sequence number, oldest first.
    pub(super) fn before(&self, sequence: u64) -> impl DoubleEndedIterator<Item = &AuditRecord> {
        self.records.range(..sequence).map(|(_, record)| record.as_ref())
    }

    /// Adds a record that is newer than all others.
    pub(super) fn insert(&mut self, record: Arc<AuditRecord>) {
        self.change(&record.principal, |numbers| numbers.push_back(record.sequence));
        self.records.insert(record.sequence, record);
    }

    /// Deletes expired records and those beyond `records_max`, at most as many as one new record
    /// can add.
    pub(super) fn trim(&mut self, records_max: usize, is_expired: impl Fn(&AuditRecord) -> bool) {
        for _ in 0..limits::AUDIT_DELETED_PER_RECORD_MAX {
            let expired = self.records.get_min().filter(|(_, oldest)| is_expired(oldest));
            let kind = self.by_kind.values().max_by_key(|kind| kind.records);
            let largest = if self.len() > records_max {
                kind.and_then(|it| it.ranks.get_max())
            } else {
                None
            };
            let sequence = expired.map(|(it, _)| *it).or(largest.map(|(_, oldest)| oldest.0));
            let Some(record) = sequence.and_then(|it| self.records.remove(&it)) else { return };
            self.change(&record.principal, |numbers| {
                numbers.pop_front();
            });
        }
    }

    fn change(&mut self, principal: &str, change: impl FnOnce(&mut Vector<u64>)) {
        let rank = |numbers: &Vector<u64>| Some((numbers.len(), Reverse(*numbers.front()?)));
        let mut numbers = self.by_principal.remove(principal).unwrap_or_default();
        let prefix = principal.split(':').next().unwrap_or_default();
        let kind = self.by_kind.entry(prefix.to_owned()).or_default();
        if let Some(old) = rank(&numbers) {
            kind.ranks.remove(&old);
        }
        kind.records -= numbers.len();
        change(&mut numbers);
        kind.records += numbers.len();
        if let Some(new) = rank(&numbers) {
            kind.ranks.insert(new);
            self.by_principal.insert(principal.to_owned(), numbers);
        }
    }
}
