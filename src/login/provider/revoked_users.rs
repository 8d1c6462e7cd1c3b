//! Applies the revocation of all tokens of a user to signed tokens, by the time of their issue.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use muster_log::Grant;
use muster_state::LogTime;
use muster_state::auth::user_name::UserName;
use muster_state::identity::grants::user_of;

use super::claims::AccessTokenClaims;
use super::{Provider, ProviderView, TokenError};

/// Associated data of the encrypted principal in an access token. Part of the token's format.
const PRINCIPAL_PURPOSE: &str = "user of an access token";

impl Provider {
    /// Times in tokens are whole seconds, so a token from the second of a revocation is revoked.
    /// Waits for the end of this second, so that a new login gets valid tokens.
    pub(super) async fn wait_after_revocation(&self, view: &ProviderView, grant: &Grant) {
        let revoked = view.state.identity().revoked_grants().user_revoked_at(&user_of(grant));
        let Some(revoked) = revoked else { return };
        let next_second = LogTime::from_seconds(revoked.as_seconds() + 1);
        let remaining = next_second - LogTime::from_micros(self.0.server.replica.time().0);
        tokio::time::sleep(remaining.min(Duration::from_secs(1))).await;
    }

    /// The claim `principal` of an access token.
    pub(super) fn encrypt_principal(&self, grant: &Grant) -> Result<String, TokenError> {
        let key = self.0.server.data_key().ok_or(TokenError::Unavailable)?;
        let encrypted = key.encrypt(PRINCIPAL_PURPOSE, &user_of(grant));
        Ok(URL_SAFE_NO_PAD.encode(encrypted.map_err(|_| TokenError::Unavailable)?))
    }

    /// Whether all tokens of its user were revoked after an access token was issued.
    pub(super) fn is_user_revoked(&self, view: &ProviderView, claims: &AccessTokenClaims) -> bool {
        let email = claims.user.get("email").and_then(serde_json::Value::as_str);
        let user = email.map(|email| UserName::of_address(email).into_principal()).or_else(|| {
            let encrypted = URL_SAFE_NO_PAD.decode(&claims.principal).ok()?;
            self.0.server.data_key()?.decrypt(PRINCIPAL_PURPOSE, &encrypted).ok()
        });
        let issued = LogTime::from_seconds(claims.iat);
        user.is_some_and(|user| {
            view.state.identity().revoked_grants().covers(&user, issued)
                || view.state.management().locks().covers(&user, issued)
        })
    }
}
