//! Refreshes identities without losing refresh tokens that are valid once.
//!
//! A failed refresh stores nothing. So such a token is used only when the access token no longer
//! works, and if the API fails right after that, the refresh returns the known identity with the
//! new tokens. That never happens twice in a row: users can cause rate limits themselves.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::super::{ConnectorError, ConnectorIdentity, LoginRequirements, REQUEST_TIMEOUT};
use super::api::TOKEN_REJECTED;
use super::flow::OAuthConnector;
use super::tokens::Tokens;

/// Time to return new tokens before the whole refresh is cancelled.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct ConnectorData {
    tokens: Tokens,
    /// Whether the last refresh could not read the user.
    is_stale: bool,
}

impl OAuthConnector {
    /// None if no refresh is possible with these tokens.
    pub(super) fn connector_data(&self, tokens: Tokens) -> Option<String> {
        self.encode(ConnectorData { tokens, is_stale: false })
    }

    fn encode(&self, mut data: ConnectorData) -> Option<String> {
        if self.service.dialect().has_reusable_refresh_tokens {
            data.tokens.refresh_token.as_ref()?;
            // The access token may outlive the account.
            data.tokens.access_token.clear();
        }
        serde_json::to_string(&data).ok()
    }

    pub(super) async fn refresh_user(
        &self,
        known: ConnectorIdentity,
        requirements: LoginRequirements,
    ) -> Result<Option<ConnectorIdentity>, ConnectorError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT.saturating_sub(DEADLINE_MARGIN);
        // The data has another format if the connector had another type.
        let data = known.connector_data.as_deref().and_then(|it| serde_json::from_str(it).ok());
        let Some(ConnectorData { tokens: old, is_stale: was_stale }) = data else {
            return Ok(None);
        };
        if !old.access_token.is_empty() {
            let user = self.user(&old.access_token, requirements).await;
            if user != Err(TOKEN_REJECTED) {
                let connector_data = self.connector_data(old);
                return Ok(Some(ConnectorIdentity { connector_data, ..user? }));
            }
        }

        let Some(used) = old.refresh_token else { return Ok(None) };
        let form = [("grant_type", "refresh_token"), ("refresh_token", used.as_str())];
        let Some(mut new) = self.client("").grant(&form).await? else { return Ok(None) };
        let is_replaced = *new.refresh_token.get_or_insert_with(|| used.clone()) != used;
        let is_spent = is_replaced && !self.service.dialect().has_reusable_refresh_tokens;

        let user = timeout_at(deadline, self.user(&new.access_token, requirements)).await;
        let (user, is_stale) = match user.unwrap_or(Err(ConnectorError::Unavailable("timed out"))) {
            Ok(user) => (user, false),
            Err(error) if is_spent && !was_stale && !matches!(error, ConnectorError::Denied(_)) => {
                tracing::warn!(%error, "cannot fetch the user during a token refresh, keeping the previous identity");
                (known, true)
            }
            Err(error) => return Err(error),
        };
        let connector_data = self.encode(ConnectorData { tokens: new, is_stale });
        Ok(Some(ConnectorIdentity { connector_data, ..user }))
    }
}
