//! Indexes by a key that many rows share, such as their connector.

use std::collections::BTreeSet;

use imbl::{OrdMap, OrdSet};
use muster_log::Grant;

/// The IDs of the rows with each key. A key without rows is not listed.
#[derive(Clone, Debug)]
pub(crate) struct RowIndex<Id: Ord>(OrdMap<String, OrdSet<Id>>);

impl<Id: Ord> Default for RowIndex<Id> {
    fn default() -> RowIndex<Id> {
        RowIndex(OrdMap::new())
    }
}

impl<Id: Ord + Clone> RowIndex<Id> {
    pub(super) fn insert(&mut self, key: &str, id: Id) {
        self.0.entry(key.to_owned()).or_default().insert(id);
    }

    pub(super) fn remove(&mut self, key: &str, id: &Id) {
        let Some(ids) = self.0.get_mut(key) else { return };
        ids.remove(id);
        if ids.is_empty() {
            self.0.remove(key);
        }
    }

    pub(crate) fn of(&self, key: &str) -> BTreeSet<Id> {
        self.0.get(key).into_iter().flatten().cloned().collect()
    }

    /// The rows of all keys for which `is_skipped` is false, ordered by key and ID.
    pub(crate) fn except(&self, is_skipped: impl Fn(&str) -> bool) -> impl Iterator<Item = &Id> {
        self.0.iter().filter(move |(key, _)| !is_skipped(key)).flat_map(|(_, ids)| ids)
    }
}

/// The rows of a table of grants, by the client and by the connector of their grant.
#[derive(Clone, Debug, Default)]
pub(crate) struct GrantIndex<Id: Ord> {
    pub(crate) by_client: RowIndex<Id>,
    pub(crate) by_connector: RowIndex<Id>,
}

impl<Id: Ord + Clone> GrantIndex<Id> {
    pub(super) fn insert(&mut self, grant: Option<&Grant>, id: &Id) {
        if let Some(grant) = grant {
            self.by_client.insert(&grant.client_id, id.clone());
            self.by_connector.insert(&grant.connector_id, id.clone());
        }
    }

    pub(super) fn remove(&mut self, grant: Option<&Grant>, id: &Id) {
        if let Some(grant) = grant {
            self.by_client.remove(&grant.client_id, id);
            self.by_connector.remove(&grant.connector_id, id);
        }
    }
}
