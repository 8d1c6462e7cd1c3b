//! Which clusters the last log entries changed. Not part of the stored state.

use std::sync::Arc;

use imbl::Vector;

use crate::limits;

#[derive(Clone, Debug, Default)]
pub struct ChangeLog {
    /// Index of the current entry.
    index: u64,
    /// All changes after this index are known.
    known_after: u64,
    /// The index of each entry with the ID of a cluster that it changed, oldest first.
    changes: Vector<(u64, Arc<str>)>,
}

impl ChangeLog {
    pub(crate) fn start_entry(&mut self, index: u64) {
        self.index = index;
    }

    /// Starts an empty log, after a state with this index was loaded.
    pub(crate) fn start_after(&mut self, index: u64) {
        *self = ChangeLog { index, known_after: index, ..ChangeLog::default() };
    }

    pub(crate) fn add(&mut self, id: &Arc<str>) {
        self.changes.push_back((self.index, Arc::clone(id)));
        if self.changes.len() > limits::CLUSTER_CHANGES_MAX
            && let Some((index, _)) = self.changes.pop_front()
        {
            self.known_after = index;
        }
    }

    /// Notes that the current entry may affect any cluster.
    pub(crate) fn add_all(&mut self) {
        self.changes.clear();
        self.known_after = self.index;
    }

    /// The index of the last entry.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// IDs of clusters that entries after `index` changed, newest first, with duplicates. `None` if
    /// more may have changed.
    pub fn after(&self, index: u64) -> Option<impl Iterator<Item = &Arc<str>>> {
        if index < self.known_after || index > self.index {
            return None;
        }

        let newest_first = self.changes.iter().rev();
        Some(newest_first.take_while(move |(entry, _)| *entry > index).map(|(_, id)| id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_after_an_index_are_known_until_there_are_too_many() {
        let mut log = ChangeLog::default();
        log.start_after(5);
        let ids = |log: &ChangeLog, index| {
            log.after(index).map(|ids| ids.map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(ids(&log, 4), None);
        for (index, id) in [(6, "a"), (6, "b"), (8, "c")] {
            log.start_entry(index);
            log.add(&Arc::from(id));
        }
        assert_eq!(ids(&log, 6), Some(vec!["c".to_owned()]));
        assert_eq!(ids(&log, 5).unwrap().len(), 3);
        assert_eq!(ids(&log, 9), None, "an index of another state");
        for _ in 0..limits::CLUSTER_CHANGES_MAX {
            log.add(&Arc::from("d"));
        }
        assert_eq!(ids(&log, 6), None);
        log.start_entry(9);
        log.add_all();
        assert_eq!(ids(&log, 8), None);
        assert_eq!(ids(&log, 9), Some(Vec::new()));
    }
}
