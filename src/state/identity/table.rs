//! A table of records that expire, with indexes by expiry, owner and name.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::limits;
use crate::time::LogTime;

pub trait Row: Clone {
    /// Rows in the table.
    const MAX: usize;
    /// Rows of one owner.
    const PER_OWNER_MAX: usize = usize::MAX;

    fn id(&self) -> &str;

    fn ends(&self) -> LogTime;

    /// Whose rows count together.
    fn owner(&self) -> Option<String> {
        None
    }

    /// The keys by which `Table::named` finds it.
    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    /// Its size for `Table::shrink_to`.
    fn bytes(&self) -> usize {
        0
    }
}

#[derive(Clone, Debug, Default)]
pub struct Table<R> {
    rows: OrdMap<Arc<str>, Arc<R>>,
    by_expiry: OrdSet<(LogTime, Arc<str>)>,
    by_owner: OrdSet<(Arc<str>, LogTime, Arc<str>)>,
    by_name: OrdSet<(String, Arc<str>)>,
    bytes: usize,
}

impl<R: Row> Table<R> {
    /// The row, unless it has expired.
    pub fn get(&self, id: &str, now: LogTime) -> Option<&R> {
        self.rows.get(id).map(Arc::as_ref).filter(|row| now <= row.ends())
    }

    /// All rows by ID, including expired ones that are not deleted yet.
    pub fn iter(&self) -> impl Iterator<Item = &R> {
        self.rows.values().map(Arc::as_ref)
    }

    /// The IDs of an owner's rows by expiry, including expired ones.
    pub fn of_owner(&self, owner: &str) -> impl Iterator<Item = &Arc<str>> {
        let from: (Arc<str>, _, Arc<str>) = (Arc::from(owner), LogTime::NEVER, Arc::from(""));
        self.by_owner.range(from..).take_while(move |(it, ..)| **it == *owner).map(|(.., id)| id)
    }

    /// The rows with this name by ID, including expired ones.
    pub(super) fn named(&self, name: &str) -> Vec<&R> {
        let from: (String, Arc<str>) = (name.to_owned(), Arc::from(""));
        let keys = self.by_name.range(from..).take_while(|(key, _)| key == name);
        keys.filter_map(|(_, id)| self.rows.get(id)).map(Arc::as_ref).collect()
    }

    /// Deletes the rows that expire first, but only as many as one log entry may.
    pub(super) fn shrink_to(&mut self, bytes_max: usize) {
        for _ in 0..limits::DELETED_PER_ENTRY_MAX {
            if self.bytes <= bytes_max {
                return;
            }
            let Some((_, id)) = self.by_expiry.get_min().cloned() else { return };
            self.remove(&id);
        }
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether a new row would not displace another one.
    pub(super) fn has_room_for(&self, row: &R) -> bool {
        let own = row.owner().map_or(0, |owner| self.of_owner(&owner).count());
        self.len() < R::MAX && own < R::PER_OWNER_MAX
    }

    /// The rows of which one must make room for a new one, by expiry.
    pub(super) fn displaceable(&self, row: &R) -> Vec<&R> {
        let owner = row.owner();
        let mut ids: Vec<_> = owner.iter().flat_map(|owner| self.of_owner(owner)).collect();
        if ids.len() < R::PER_OWNER_MAX {
            if self.len() < R::MAX {
                return Vec::new();
            }
            ids = self.by_expiry.get_min().map(|(_, id)| id).into_iter().collect();
        }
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
        self.by_expiry.insert((row.ends(), Arc::clone(&id)));
        self.by_owner.extend(owner.map(|it| (Arc::<str>::from(it), row.ends(), Arc::clone(&id))));
        self.by_name.extend(row.names().into_iter().map(|name| (name, Arc::clone(&id))));
        self.bytes += row.bytes();
        self.rows.insert(id, Arc::new(row));
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Arc<R>> {
        let (id, row) = self.rows.remove_with_key(id)?;
        if let Some(owner) = row.owner() {
            self.by_owner.remove(&(Arc::from(owner), row.ends(), Arc::clone(&id)));
        }
        for name in row.names() {
            self.by_name.remove(&(name, Arc::clone(&id)));
        }
        self.bytes = self.bytes.saturating_sub(row.bytes());
        self.by_expiry.remove(&(row.ends(), id));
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

        fn ends(&self) -> LogTime {
            LogTime(self.2)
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
        assert!(table.get("b", LogTime(3)).is_some() && table.get("b", LogTime(4)).is_none());
        table.delete_expired(LogTime(4));
        assert_eq!((ids(&table), table.of_owner("bob").count()), ("de".to_owned(), 1));
    }
}
