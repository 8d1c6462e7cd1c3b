//! Where the entries of users were seen last. A proxy that joins several directories answers a search with
//! success even if one of them is down. Only a request for the entry itself then fails.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// More than Muster has accounts.
const PLACES_MAX: usize = 200_000;

/// The DNs by the IDs of the users.
#[derive(Default)]
pub(super) struct Places(Mutex<BTreeMap<String, String>>);

impl Places {
    pub(super) fn note(&self, user_id: &str, dn: &str) {
        let mut places = self.0.lock();
        if places.len() < PLACES_MAX && places.get(user_id).is_none_or(|known| known != dn) {
            places.insert(user_id.to_owned(), dn.to_owned());
        }
    }

    pub(super) fn of(&self, user_id: &str) -> Option<String> {
        self.0.lock().get(user_id).cloned()
    }

    pub(super) fn forget(&self, user_id: &str) {
        self.0.lock().remove(user_id);
    }
}
