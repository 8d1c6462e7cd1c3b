//! Decides who loses a record when a part of the reserve is full: the principal with the most records in
//! it, so that a principal that writes many records deletes only its own. One caller can create any number
//! of robots, so the kind of principal with the most records is chosen first.

use std::cmp::Reverse;

use imbl::{OrdMap, OrdSet, Vector};
use muster_log::AuditRecord;

#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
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

impl Shares {
    pub(super) fn records(&self) -> usize {
        self.by_kind.values().map(|kind| kind.records).sum()
    }

    /// Adds a record that is newer than all others.
    pub(super) fn add(&mut self, record: &AuditRecord) {
        let mut sequences = self.take_sequences(&record.principal);
        sequences.push_back(record.sequence);
        self.put_sequences(&record.principal, sequences);
    }

    pub(super) fn remove_oldest_of(&mut self, principal: &str) {
        let mut sequences = self.take_sequences(principal);
        sequences.pop_front();
        self.put_sequences(principal, sequences);
    }

    /// The sequence number of the record that must go, if there are more than `records_max`.
    pub(super) fn excess(&self, records_max: usize) -> Option<u64> {
        if self.records() <= records_max {
            return None;
        }
        let kind = self.by_kind.values().max_by_key(|kind| kind.records)?;
        kind.shares.get_max().map(|share| share.oldest.0)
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
