//! Until an upgrade to 0.14.0 is finalized, accounts cannot store the DNs of their entries. Without a DN, a user
//! whose directory is down behind a proxy looks like one who has left, so the process remembers them meanwhile.
//!
//! Delete this file in 0.15.0.

use std::collections::BTreeMap;

use muster_identity::connectors::directory::KnownAccount;
use muster_log::Account;
use muster_state::directory::findings::is_absent;
use parking_lot::Mutex;

/// By the IDs of the accounts, whose number is limited.
static DNS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

pub(super) fn remember(account: &Account, dn: &str) {
    DNS.lock().insert(account.id.clone(), dn.to_owned());
}

pub(super) fn known_account(account: &Account) -> KnownAccount {
    let mut known = KnownAccount::of(account);
    if known.dn.is_empty() && !is_absent(account) {
        known.dn = DNS.lock().get(&account.id).cloned().unwrap_or_default();
    }
    known
}
