//! The count of wrong passwords that all replicas share, for the lockout against brute force.

use std::time::Duration;

use muster_base::net::rate_limits::{GroupCount, canonical_login_name};
use muster_base::secrets::data_key::DataKey;
use muster_log::CountWrongPassword;
use muster_state::secret::token_digest;
use muster_system::saturating_cast;
use tokio::time::Instant;

use super::{BrowserContext, Provider, ProviderView};

/// Associated data of the IDs of counts.
const PURPOSE: &str = "login name";
/// Without a leader, the user gets the answer after this time, and only this replica counts.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

/// The ID of a login name's count. It depends on the data key, because the name may be a password
/// in the wrong field.
pub fn count_id(connector: &str, name: &str, key: &DataKey) -> Option<String> {
    let text = format!("{connector}\n{}", canonical_login_name(name));
    Some(hex::encode(token_digest(key.encrypt_deterministic(PURPOSE, &text).ok()?)))
}

impl Provider {
    pub fn wrong_passwords(&self, view: &ProviderView, connector: &str, name: &str) -> GroupCount {
        let id = self.0.server.data_key().and_then(|key| count_id(connector, name, key));
        let counts = &view.state.identity().sign_ins().wrong_passwords;
        id.and_then(|id| counts.get(&id, view.now)).map_or_else(GroupCount::default, |it| {
            GroupCount {
                remaining: Duration::from_micros(
                    it.forgotten_us.saturating_sub(view.now.as_micros()),
                ),
                epoch: it.unlocked_us,
            }
        })
    }

    /// Counts a wrong password, which is forgotten after `interval`.
    pub async fn count_wrong_password(
        &self,
        connector: &str,
        name: &str,
        interval: Duration,
        browser: &BrowserContext,
    ) {
        let key = self.0.server.data_key();
        let Some(id) = key.and_then(|key| count_id(connector, name, key)) else { return };
        let interval_us = saturating_cast::<u64>(interval.as_micros());
        let command = CountWrongPassword { id, interval_us };
        let deadline = Instant::now() + COUNT_TIMEOUT;
        if let Err(error) = self.execute(command, &browser.origin, deadline).await {
            tracing::debug!(%error, "cannot record a failed login attempt in the group");
        }
    }
}
