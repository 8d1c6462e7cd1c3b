//! Unfinished logins by client address. When there are too many, the oldest login of the address
//! with most of them is replaced.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::secret::Digest;
use crate::time::LogTime;

/// Logins of one address, ordered by expiry.
type AddressLogins = OrdSet<(LogTime, Digest)>;

/// The address with the most logins ranks highest. In a tie, the earlier expiry ranks higher.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    login_count: usize,
    first_expiry: Reverse<LogTime>,
    address: Arc<str>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct UnfinishedLogins {
    by_address: OrdMap<Arc<str>, AddressLogins>,
    /// The address with the highest rank has a login replaced first.
    replacement_order: OrdSet<Rank>,
}

impl UnfinishedLogins {
    pub(super) fn add(&mut self, address: &Arc<str>, expires: LogTime, digest: Digest) {
        self.change(address, |logins| logins.insert((expires, digest)));
    }

    pub(crate) fn remove(&mut self, address: &Arc<str>, expires: LogTime, digest: Digest) {
        self.change(address, |logins| logins.remove(&(expires, digest)));
    }

    pub(super) fn count(&self, address: &str, now: LogTime) -> usize {
        let logins = self.by_address.get(address);
        logins.map_or(0, |logins| logins.range((now, Digest::default())..).count())
    }

    /// The login to replace when the limit is reached.
    pub(super) fn replaceable(&self) -> Option<Digest> {
        let Rank { address, .. } = self.replacement_order.get_max()?;
        self.by_address.get(address)?.get_min().map(|(_, digest)| *digest)
    }

    /// Changes the logins of an address and updates its rank. An address without logins is deleted.
    fn change<T>(&mut self, address: &Arc<str>, change: impl FnOnce(&mut AddressLogins) -> T) {
        let mut logins = self.by_address.remove(address).unwrap_or_default();
        if let Some(rank) = rank_of(address, &logins) {
            self.replacement_order.remove(&rank);
        }
        change(&mut logins);
        if let Some(rank) = rank_of(address, &logins) {
            self.replacement_order.insert(rank);
            self.by_address.insert(Arc::clone(address), logins);
        }
    }
}

fn rank_of(address: &Arc<str>, logins: &AddressLogins) -> Option<Rank> {
    let (expires, _) = logins.get_min()?;
    Some(Rank {
        login_count: logins.len(),
        first_expiry: Reverse(*expires),
        address: Arc::clone(address),
    })
}
