//! LOG-1: entries with the same index and term are equal in all logs, and so is the term of the
//! entry before them. STM-1: all replicas apply the same entry at the same index, without gaps.

use std::collections::BTreeMap;

use super::{Violation, require};
use crate::checks::log_model::EntryDigest;
use crate::simulation::network::NodeIndex;

#[derive(Debug, Default)]
pub(crate) struct Agreement {
    /// By index and term: the digest, and the term of the previous entry if known.
    written: BTreeMap<(u64, u64), (u64, Option<u64>)>,
    /// Applied entries, starting with index 1.
    applied: Vec<EntryDigest>,
    /// For each of them, a term in which it was committed already. It may be later than its own.
    commit_terms: Vec<u64>,
}

impl Agreement {
    /// `node` appends an entry after one of the term `before`.
    pub(crate) fn check_write(
        &mut self,
        node: NodeIndex,
        index: u64,
        sketch: EntryDigest,
        before: Option<u64>,
    ) -> Result<(), Violation> {
        let known = self.written.entry((index, sketch.term)).or_insert((sketch.digest, before));
        let same_past = match (known.1, before) {
            (Some(known), Some(before)) => known == before,
            (None, Some(_)) => {
                known.1 = before;
                true
            }
            _ => true,
        };
        require(known.0 == sketch.digest && same_past, "LOG-1", || {
            format!("replica {node} writes a different entry {index} of term {}", sketch.term)
        })
    }

    /// `node` applies the entry at `index` after the one at `before`, while it is in `term`. Returns
    /// whether it is the first replica to do so.
    pub(crate) fn check_apply(
        &mut self,
        node: NodeIndex,
        term: u64,
        before: u64,
        index: u64,
        sketch: EntryDigest,
    ) -> Result<bool, Violation> {
        require(index == before + 1, "STM-1", || {
            format!("replica {node} applies entry {index} after entry {before}")
        })?;
        if let Some(agreed) = self.get(index) {
            require(agreed == sketch, "STM-1", || {
                format!("replica {node} applies {sketch:?} at {index}, other replicas {agreed:?}")
            })?;
            return Ok(false);
        }
        require(index == self.last_index() + 1, "STM-1", || {
            format!("replica {node} applies entry {index}, which was not committed")
        })?;
        self.applied.push(sketch);
        self.commit_terms.push(self.commit_terms.last().map_or(term, |last| term.max(*last)));
        Ok(true)
    }

    pub(crate) fn get(&self, index: u64) -> Option<EntryDigest> {
        self.applied.get(usize::try_from(index.checked_sub(1)?).ok()?).copied()
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.applied.len() as u64
    }

    /// The last entry that was committed before `term`.
    pub(super) fn last_before_term(&self, term: u64) -> Option<(u64, EntryDigest)> {
        let count = self.commit_terms.partition_point(|committed| *committed < term);
        Some((count as u64, *self.applied.get(count.checked_sub(1)?)?))
    }
}
