//! Makes the stored log consistent with the newest snapshot before the core starts.

use muster_hooks::mutant;

use super::CoreError;
use crate::log::{EntryId, HardState, LoadedLog, LogBatch};
use crate::snapshot::SnapshotMeta;

/// Combines the log with the newest snapshot. If the second result is `Some`, it must be written to
/// the log before the core starts.
///
/// A crash may happen after a received snapshot was persisted and before the log was reset. The
/// snapshot is then newer than the log or contradicts it, and replaces it. It contains only
/// committed entries, so no acknowledged write is lost.
pub fn reconcile(
    mut log: LoadedLog,
    snapshot: Option<&SnapshotMeta>,
) -> Result<(LoadedLog, Option<LogBatch>), CoreError> {
    let covered =
        snapshot.map_or(EntryId::default(), |meta| EntryId { index: meta.index, term: meta.term });
    if log.compacted.index > covered.index {
        return Err(CoreError::Corrupt(format!(
            "the log starts after entry {}, but the newest snapshot ends at {}",
            log.compacted.index, covered.index
        )));
    }

    let repair = if term_at(&log, covered.index) == Some(covered.term) || mutant!(SnapshotIgnored) {
        None
    } else {
        let term = log.hard_state.term.max(covered.term);
        let vote = if term == log.hard_state.term { log.hard_state.vote } else { 0 };
        let hard_state = HardState { term, vote, commit: covered.index };
        log = LoadedLog { compacted: covered, entries: Vec::new(), hard_state, conf: log.conf };
        Some(LogBatch {
            reset: Some(covered),
            hard_state: Some(hard_state),
            conf: snapshot.map(|meta| meta.conf.clone()),
            sync: true,
            ..LogBatch::default()
        })
    };

    // The commit index is not persisted immediately, but a snapshot contains only committed
    // entries.
    log.hard_state.commit = log.hard_state.commit.max(covered.index);
    let last = log.compacted.index + log.entries.len() as u64;
    if log.hard_state.commit > last {
        return Err(CoreError::Corrupt(format!(
            "the log ends at entry {last}, but entry {} is committed",
            log.hard_state.commit
        )));
    }
    Ok((log, repair))
}

fn term_at(log: &LoadedLog, index: u64) -> Option<u64> {
    if index == log.compacted.index {
        return Some(log.compacted.term);
    }
    let place = usize::try_from(index.checked_sub(log.compacted.index + 1)?).ok()?;
    log.entries.get(place).map(|entry| entry.term)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::log::LogEntry;
    use crate::types::{GroupId, Timestamp};

    fn log(mark: (u64, u64), terms: &[u64], commit: u64) -> LoadedLog {
        LoadedLog {
            compacted: EntryId { index: mark.0, term: mark.1 },
            entries: (mark.0 + 1..)
                .zip(terms)
                .map(|(index, &term)| LogEntry { index, term, ..LogEntry::default() })
                .collect(),
            hard_state: HardState { term: 9, vote: 3, commit },
            conf: None,
        }
    }

    fn snapshot(index: u64, term: u64) -> SnapshotMeta {
        SnapshotMeta {
            group: GroupId(1),
            index,
            term,
            conf: Bytes::new(),
            time: Timestamp(0),
            digest: 0,
        }
    }

    #[test]
    fn pitfall11_an_old_commit_index_is_raised_to_the_snapshot() {
        let (log, repair) = reconcile(log((0, 0), &[1, 1, 2], 1), Some(&snapshot(2, 1))).unwrap();
        assert_eq!(log.hard_state.commit, 2);
        assert_eq!(log.entries.len(), 3);
        assert_eq!(repair, None);
    }

    #[test]
    fn a_snapshot_that_is_newer_than_the_log_replaces_it() {
        let (log, repair) = reconcile(log((0, 0), &[1, 1], 2), Some(&snapshot(7, 4))).unwrap();
        assert_eq!(log.compacted, EntryId { index: 7, term: 4 });
        assert!(log.entries.is_empty());
        assert_eq!(log.hard_state, HardState { term: 9, vote: 3, commit: 7 });
        assert_eq!(repair.unwrap().reset, Some(EntryId { index: 7, term: 4 }));
    }

    #[test]
    fn a_snapshot_replaces_a_log_that_contradicts_it() {
        let (log, repair) = reconcile(log((0, 0), &[1, 2, 2], 1), Some(&snapshot(2, 3))).unwrap();
        assert_eq!(log.compacted, EntryId { index: 2, term: 3 });
        assert!(repair.is_some());
    }

    #[test]
    fn a_compacted_log_without_its_snapshot_is_corrupt() {
        assert!(matches!(reconcile(log((5, 1), &[1], 5), None), Err(CoreError::Corrupt(_))));
    }

    #[test]
    fn a_log_that_ends_before_its_commit_index_is_corrupt() {
        assert!(matches!(reconcile(log((0, 0), &[1], 2), None), Err(CoreError::Corrupt(_))));
    }
}
