//! The history of access in a restored group. It grows by itself, so it must begin with the saved one.

use std::collections::BTreeMap;

use muster_log::record::Kind;
use muster_log::{AccessChange, Record};
use muster_state::management::history::changes_in;
use prost::Message as _;

/// The changes of each cluster, and those of Muster itself, oldest first.
#[derive(Debug, Default)]
pub(super) struct History(BTreeMap<String, Vec<AccessChange>>);

impl History {
    pub(super) fn take_from(records: &mut Vec<Record>) -> History {
        let mut history = History::default();
        records.retain(|record| {
            let Some(Kind::Management(management)) = &record.kind else { return true };
            for part in &management.history_parts {
                history.0.entry(part.cluster.clone()).or_default().extend(changes_in(part));
            }
            management.history.is_none() && management.history_parts.is_empty()
        });
        // A snapshot has the newest changes before the blocks with the older ones.
        for changes in history.0.values_mut() {
            changes.sort_by_cached_key(|change| (change.time_us, change.encode_to_vec()));
        }
        history
    }

    pub(super) fn check_continues(&self, saved: &History) -> Result<(), String> {
        for (scope, changes) in &saved.0 {
            if !self.0.get(scope).is_some_and(|restored| restored.starts_with(changes)) {
                return Err(format!("the restored group lacks a part of the history of {scope:?}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_history_may_only_grow() {
        let history = |times: &[u64]| {
            let changes = times.iter().map(|&time_us| AccessChange { time_us, ..<_>::default() });
            History(BTreeMap::from([("a".to_owned(), changes.collect())]))
        };
        let saved = history(&[1, 2]);
        assert_eq!(history(&[1, 2, 3]).check_continues(&saved), Ok(()));
        for wrong in [history(&[1]), history(&[2, 3]), History::default()] {
            assert!(wrong.check_continues(&saved).is_err());
        }
    }
}
