//! The command that records a refused login.

use muster_log::{Account, RecordRefusal, Rejection};
use prost::Message as _;

use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::level::Feature;
use crate::rpcs::Rpc;
use crate::texts::sanitized;
use crate::{State, limits, owner};

/// Records that the identity provider, the connector's restrictions or a lock has refused a user.
///
/// The browser sessions of the account expire. Its refresh tokens are kept, and work again once the
/// provider accepts the user: otherwise a short misconfiguration would sign all users out.
impl ReplicatedCommand for RecordRefusal {
    type Owner = owner::Identity;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    /// A user without any role can cause a refusal.
    const NEEDS_ROLE: bool = false;

    /// The audit log merges the refusals of all users, so a reason also gets a record of its user.
    fn audited_resource(&self, _: &State) -> Option<String> {
        if self.reason.is_empty() {
            return None;
        }
        Some(format!(
            "refused login by connector:{}: {}",
            self.account.as_ref()?.connector_id,
            self.reason
        ))
    }

    fn audited_user(&self, _: &State) -> Option<String> {
        Some(UserName::of_address(&self.email).principal().to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        state.require(Feature::Accounts)?;
        limits::check_size("account", self.encoded_len(), limits::TEXT_BYTES_MAX)?;

        if self.is_heir {
            state.require(Feature::InheritedRoles)?;
            state.people_handler().note_denied_heir(&self.email);
            return Ok(());
        }

        let key = self.account.as_ref().map_or_default(AccountRef::of_id);
        // A locked person may have come with another account, which the lock must then cover, too.
        let user = UserName::of_address(&self.email).into_principal();
        state.account_handler().extend_lock(&user, key.to_id());

        let mut account = state.accounts().account_or_new(key);
        // A locked account may have come with a new address. It is stored so that an operator
        // who asks about that address finds the lock.
        if state.has(Feature::People) && state.management.locks.is_account_locked(key) {
            account.refused_address.clone_from(&self.email);
        }

        let emails = account.addresses.iter().map(|address| &address.email).chain([&self.email]);
        state.people_handler().expire_sessions(key, emails);

        // A user who has never logged in gets no account, which could displace another account.
        let has_logged_in = !account.addresses.is_empty();
        if has_logged_in {
            account.refusal_reason = sanitized(&self.reason, limits::NOTE_BYTES_MAX);
            state.identity.sign_ins.accounts.set(Account { is_refused: true, ..account });
        }
        Ok(())
    }
}
