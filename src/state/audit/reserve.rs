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
    /// One for each principal of this kind.
    shares: OrdSet<Share>,
}

/// What one principal has in the reserve. The greatest share loses a record first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    records: usize,
    /// The sequence number of the oldest record. Of two equal shares, the older one is the greater.
    oldest: Reverse<u64>,
}

impl Share {
    fn of(sequences: &Vector<u64>) -> Option<Share> {
        let oldest = *sequences.front()?;
        Some(Share { records: sequences.len(), oldest: Reverse(oldest) })
    }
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
        let mut sequences = self.take_sequences(&record.principal);
        sequences.push_back(record.sequence);
        self.put_sequences(&record.principal, sequences);
        self.records.insert(record.sequence, record);
    }

    /// Deletes expired records and those beyond `records_max`, at most as many as one new record
    /// can add.
    pub(super) fn trim(&mut self, records_max: usize, is_expired: impl Fn(&AuditRecord) -> bool) {
        for _ in 0..limits::AUDIT_DELETED_PER_RECORD_MAX {
            let Some(oldest) = self.records.values().next() else { return };
            if is_expired(oldest) {
                self.remove(oldest.sequence);
            } else if self.len() > records_max
                && let Some(Reverse(sequence)) = self.greatest_share().map(|share| share.oldest)
            {
                self.remove(sequence);
            } else {
                return;
            }
        }
    }

    /// The greatest share within the kind of principal that has the most records.
    fn greatest_share(&self) -> Option<&Share> {
        let kind = self.by_kind.values().max_by_key(|kind| kind.records)?;
        kind.shares.get_max()
    }

    /// Deletes a record, which must be the oldest one of its principal.
    fn remove(&mut self, sequence: u64) {
        let Some(record) = self.records.remove(&sequence) else { return };
        let mut sequences = self.take_sequences(&record.principal);
        sequences.pop_front();
        self.put_sequences(&record.principal, sequences);
    }

    /// Takes a principal out of both indexes, and returns the sequence numbers of its records.
    fn take_sequences(&mut self, principal: &str) -> Vector<u64> {
        let sequences = self.by_principal.remove(principal).unwrap_or_default();
        if let Some(share) = Share::of(&sequences) {
            let kind = self.kind_of(principal);
            kind.records -= share.records;
            kind.shares.remove(&share);
        }
        sequences
    }

    /// Puts a principal back into both indexes, unless it has no records.
    fn put_sequences(&mut self, principal: &str, sequences: Vector<u64>) {
        let Some(share) = Share::of(&sequences) else { return };
        let kind = self.kind_of(principal);
        kind.records += share.records;
        kind.shares.insert(share);
        self.by_principal.insert(principal.to_owned(), sequences);
    }

    fn kind_of(&mut self, principal: &str) -> &mut PrincipalKind {
        let prefix = principal.split_once(':').map_or(principal, |(prefix, _)| prefix);
        self.by_kind.entry(prefix.to_owned()).or_default()
    }
}
