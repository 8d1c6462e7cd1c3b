//! Unfinished logins by client address. When there are too many, the oldest login of the address
//! with most of them is replaced.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::secret::Digest;
use crate::time::LogTime;

/// Logins of one address, ordered by expiry.
type AddressLogins = OrdSet<(LogTime, Digest)>;

#[derive(Clone, Debug, Default)]
pub(super) struct UnfinishedLogins {
    by_address: OrdMap<Arc<str>, AddressLogins>,
    /// Number of logins and earliest expiry of each address. The last entry is replaced first.
    replacement_order: OrdSet<(usize, Reverse<LogTime>, Arc<str>)>,
}

impl UnfinishedLogins {
    pub(super) fn add(&mut self, address: &Arc<str>, end: LogTime, digest: Digest) {
        self.change(address, |logins| logins.insert((end, digest)));
    }

    pub(super) fn remove(&mut self, address: &Arc<str>, end: LogTime, digest: Digest) {
        self.change(address, |logins| logins.remove(&(end, digest)));
    }

    pub(super) fn count(&self, address: &str) -> usize {
        self.by_address.get(address).map_or(0, OrdSet::len)
    }

    /// The login to replace when the limit is reached.
    pub(super) fn replaceable(&self) -> Option<Digest> {
        let (.., address) = self.replacement_order.get_max()?;
        self.by_address.get(address)?.get_min().map(|(_, digest)| *digest)
    }

    fn change<T>(&mut self, address: &Arc<str>, change: impl FnOnce(&mut AddressLogins) -> T) {
        let mut logins = self.by_address.remove(address).unwrap_or_default();
        if let Some(key) = key(address, &logins) {
            self.replacement_order.remove(&key);
        }
        change(&mut logins);
        if let Some(key) = key(address, &logins) {
            self.replacement_order.insert(key);
            self.by_address.insert(Arc::clone(address), logins);
        }
    }
}

fn key(address: &Arc<str>, logins: &AddressLogins) -> Option<(usize, Reverse<LogTime>, Arc<str>)> {
    let (end, _) = logins.get_min()?;
    Some((logins.len(), Reverse(*end), Arc::clone(address)))
}
