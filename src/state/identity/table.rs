//! A table of records that expire, with indexes by expiry, owner, name and connector.
//!
//! The *owner* of a row is whose limit the row counts towards, such as a user. Adding a row never
//! fails: at a limit, the new row *displaces* another row, which is deleted.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::row_index::RowIndex;
use crate::limits;
use crate::time::LogTime;

pub trait Row: Clone {
    /// The limit of rows in the table.
    const MAX: usize;
    /// The limit of rows with the same owner.
    const PER_OWNER_MAX: usize = usize::MAX;

    fn id(&self) -> &str;

    /// The row expires after this time.
    fn kept_until(&self) -> LogTime;

    /// Rows with the same owner count together towards `PER_OWNER_MAX`.
    fn owner(&self) -> Option<String> {
        None
    }

    /// The keys by which `Table::named` finds the row.
    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    /// The connector with whose deletion the row ends.
    fn connector(&self) -> Option<&str> {
        None
    }

    /// The size of the row, for `Table::shrink_to`.
    fn bytes(&self) -> usize {
        0
    }
}

#[derive(Clone, Debug, Default)]
pub struct Table<R> {
    /// The rows by ID. Each entry of the indexes below ends with such an ID.
    rows: OrdMap<Arc<str>, Arc<R>>,
    by_expiry: OrdSet<(LogTime, Arc<str>)>,
    by_owner: OrdSet<(Arc<str>, LogTime, Arc<str>)>,
    by_name: OrdSet<(String, Arc<str>)>,
    by_connector: RowIndex<Arc<str>>,
    /// The sum of `Row::bytes` over all rows.
    bytes: usize,
}

impl<R: Row> Table<R> {
    /// The row, unless it has expired.
    pub fn get(&self, id: &str, now: LogTime) -> Option<&R> {
        self.rows.get(id).map(Arc::as_ref).filter(|row| now <= row.kept_until())
    }

    /// All rows, ordered by ID, including expired ones that are not deleted yet.
    pub fn iter(&self) -> impl Iterator<Item = &R> {
        self.rows.values().map(Arc::as_ref)
    }

    /// As `iter`, but only the rows whose ID begins with `prefix`.
    pub(crate) fn with_id_prefix(&self, prefix: String) -> impl Iterator<Item = &R> {
        let rows = self.rows.range(Arc::<str>::from(prefix.as_str())..);
        rows.take_while(move |(id, _)| id.starts_with(&prefix)).map(|(_, row)| row.as_ref())
    }

    pub(crate) fn by_connector(&self) -> &RowIndex<Arc<str>> {
        &self.by_connector
    }

    /// The IDs of an owner's rows, ordered by expiry, including expired rows.
    pub fn of_owner(&self, owner: &str) -> impl Iterator<Item = &Arc<str>> {
        let lowest_key: (Arc<str>, _, Arc<str>) = (Arc::from(owner), LogTime::NEVER, Arc::from(""));
        self.by_owner
            .range(lowest_key..)
            .take_while(move |(it, ..)| **it == *owner)
            .map(|(.., id)| id)
    }

    /// The rows with this name, ordered by ID, including expired ones.
    pub(crate) fn named(&self, name: &str) -> Vec<&R> {
        let lowest_key: (String, Arc<str>) = (name.to_owned(), Arc::from(""));
        let keys = self.by_name.range(lowest_key..).take_while(|(key, _)| key == name);
        keys.filter_map(|(_, id)| self.rows.get(id)).map(Arc::as_ref).collect()
    }

    /// Deletes the rows that expire first until the table has at most `bytes_max`, and returns them. One
    /// call deletes a limited number of rows, so the table can stay larger for a while.
    pub(crate) fn shrink_to(&mut self, bytes_max: usize) -> Vec<R> {
        let mut deleted = Vec::new();
        while self.bytes > bytes_max
            && deleted.len() < limits::DELETED_PER_ENTRY_MAX
            && let Some((_, id)) = self.by_expiry.get_min().cloned()
            && let Some(row) = self.remove(&id)
        {
            deleted.push(Arc::unwrap_or_clone(row));
        }
        deleted
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether a new row would not displace another one.
    pub(super) fn has_room_for(&self, row: &R) -> bool {
        let owner_rows = row.owner().map_or(0, |owner| self.of_owner(&owner).count());
        self.len() < R::MAX && owner_rows < R::PER_OWNER_MAX
    }

    /// The rows of which one must be deleted before `row` is added, ordered by expiry:
    ///
    /// 1. If the owner is at its limit, all rows of that owner.
    /// 2. Otherwise, if the table is full, the row that expires first.
    /// 3. Otherwise, no row.
    pub(crate) fn displaceable(&self, row: &R) -> Vec<&R> {
        let owner = row.owner();
        let owner_ids: Vec<_> = owner.iter().flat_map(|owner| self.of_owner(owner)).collect();
        let ids = if owner_ids.len() >= R::PER_OWNER_MAX {
            owner_ids
        } else if self.len() >= R::MAX {
            self.by_expiry.get_min().map(|(_, id)| id).into_iter().collect()
        } else {
            Vec::new()
        };
        ids.into_iter().filter_map(|id| self.rows.get(id)).map(Arc::as_ref).collect()
    }

    /// Adds or replaces a row. Beyond a limit, it displaces the row that expires first.
    pub(crate) fn set(&mut self, row: R) {
        self.remove(row.id());
        let owner = row.owner();
        if let Some(id) = self.displaceable(&row).first().map(|first| first.id().to_owned()) {
            self.remove(&id);
        }

        let id: Arc<str> = Arc::from(row.id());
        self.by_expiry.insert((row.kept_until(), Arc::clone(&id)));
        if let Some(owner) = owner {
            self.by_owner.insert((Arc::from(owner), row.kept_until(), Arc::clone(&id)));
        }
        self.by_name.extend(row.names().into_iter().map(|name| (name, Arc::clone(&id))));
        if let Some(connector) = row.connector() {
            self.by_connector.insert(connector, Arc::clone(&id));
        }
        self.bytes += row.bytes();
        self.rows.insert(id, Arc::new(row));
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Arc<R>> {
        let (id, row) = self.rows.remove_with_key(id)?;
        if let Some(owner) = row.owner() {
            self.by_owner.remove(&(Arc::from(owner), row.kept_until(), Arc::clone(&id)));
        }
        for name in row.names() {
            self.by_name.remove(&(name, Arc::clone(&id)));
        }
        if let Some(connector) = row.connector() {
            self.by_connector.remove(connector, &id);
        }
        self.bytes = self.bytes.saturating_sub(row.bytes());
        self.by_expiry.remove(&(row.kept_until(), id));
        Some(row)
    }

    pub(super) fn has_expired(&self, now: LogTime) -> bool {
        self.by_expiry.get_min().is_some_and(|(end, _)| *end < now)
    }

    pub(super) fn delete_expired(&mut self, now: LogTime) {
        let expired = self.by_expiry.iter().take_while(|(end, _)| *end < now);
        let expired: Vec<_> = expired.take(limits::DELETED_PER_ENTRY_MAX).cloned().collect();
        for (_, id) in expired {
            self.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Default)]
    struct Item(&'static str, &'static str, u64);

    impl Row for Item {
        const MAX: usize = 3;
        const PER_OWNER_MAX: usize = 2;

        fn id(&self) -> &str {
            self.0
        }

        fn kept_until(&self) -> LogTime {
            LogTime::from_micros(self.2)
        }

        fn owner(&self) -> Option<String> {
            Some(self.1.to_owned())
        }

        fn names(&self) -> Vec<String> {
            vec![self.1.to_owned()]
        }

        fn bytes(&self) -> usize {
            self.1.len()
        }
    }

    #[test]
    fn the_oldest_rows_make_room_for_large_ones() {
        let mut table = Table::default();
        for item in
            [Item("a", "ann", 2), Item("b", "bob", 1), Item("c", "cy", 3), Item("c", "carl", 3)]
        {
            table.set(item);
        }
        table.shrink_to(7);
        assert_eq!(["ann", "bob", "cy", "carl"].map(|name| table.named(name).len()), [1, 0, 0, 1]);
    }

    #[test]
    fn an_owner_displaces_its_own_rows_first() {
        let mut table = Table::default();
        let ids = |table: &Table<Item>| table.iter().map(|it| it.0).collect::<String>();
        for item in [Item("a", "ann", 1), Item("b", "bob", 3), Item("c", "bob", 2)] {
            table.set(item);
        }
        table.set(Item("c", "bob", 2));
        assert_eq!(ids(&table), "abc");
        table.set(Item("d", "bob", 4));
        assert_eq!(ids(&table), "abd");
        table.set(Item("e", "eve", 5));
        assert_eq!(ids(&table), "bde");
        assert!(
            table.get("b", LogTime::from_micros(3)).is_some()
                && table.get("b", LogTime::from_micros(4)).is_none()
        );
        table.delete_expired(LogTime::from_micros(4));
        assert_eq!((ids(&table), table.of_owner("bob").count()), ("de".to_owned(), 1));
    }
}
