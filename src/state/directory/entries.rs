//! Gives an account the address and the ID that its LDAP entry has now, without waiting for a login.

use muster_log::{Account, EntryChange};

use super::AccountHandler;
use crate::auth::user_name::{UserName, check_user};
use crate::identity::accounts::AccountRef;
use crate::identity::addresses::{add_address, current_address};
use crate::level::Feature;
use crate::time::TICK;
use crate::{LogTime, limits};

impl AccountHandler<'_> {
    pub(super) fn follow_entry(&mut self, connector: &str, change: &EntryChange) {
        let key = AccountRef { connector, user_id: &change.user_id };
        let Some(mut account) = self.accounts().stored_account(key).cloned() else { return };
        let name = UserName::of_address(&change.address).into_principal();
        if check_user(&name).is_err() || change.entry_id.len() > limits::TEXT_BYTES_MAX {
            return;
        }

        account.entry_id.clone_from(&change.entry_id);
        if self.entry.has(Feature::EntryPlaces)
            && (1..=limits::TEXT_BYTES_MAX).contains(&change.dn.len())
        {
            account.entry_dn.clone_from(&change.dn);
        }
        // An address that a colleague still has is a typing error, and must not make them one person.
        let is_free = !self.has_present_holder(connector, &name);
        let has_moved = is_free && move_to(&mut account, &change.address, self.entry.time);
        self.people_handler().set_account(account);
        if !has_moved {
            return;
        }

        // The same follows from a login with this address.
        self.people_handler().hand_over_address(&change.address);
        self.extend_lock(&name, key.to_id());
        self.add_addresses_to_lock(key);
    }
}

/// Makes `email` the current address, unless it is that already.
fn move_to(account: &mut Account, email: &str, now: LogTime) -> bool {
    let Some(current) = current_address(account) else { return false };
    if UserName::are_same(&current.email, email) {
        return false;
    }

    // The current address is the one that was seen last, and its time stands for the last login.
    let last_login = current.seen() + TICK;
    add_address(account, email, true, last_login);
    for address in &mut account.addresses {
        if address.email == email && address.first_seen() == LogTime::NEVER {
            address.set_first_seen(now);
        }
    }
    account.set_gained(now);
    true
}
