//! All claims of a user, for OIDC connectors with a configurable claim mapping.

use std::time::Duration;

use muster_pachyderm::auth_v2::OidcConfig;
use openidconnect::RefreshToken;
use serde_json::{Map, Value};

use super::claims::string_claim;
use super::error::OidcError;
use super::exchange::{TokenSource, refresh_tokens, request_userinfo};
use super::relying_party::{CodeExchange, RelyingParty, VerifiedTokens, supports_pkce};

/// For the userinfo request of a refresh.
const USERINFO_TIMEOUT: Duration = Duration::from_secs(3);

/// A user with all verified claims.
pub struct Account {
    /// The `sub` claim.
    pub subject: String,
    /// The claims of the ID token, overridden by the userinfo.
    pub claims: Map<String, Value>,
    /// False if the userinfo request of a refresh failed, so that any claim may be missing.
    pub is_complete: bool,
    /// A new refresh token, if the provider issued one.
    pub refresh_token: Option<String>,
}

impl RelyingParty {
    /// Exchanges the authorization code and returns the user. If `with_userinfo` is set, the
    /// userinfo is requested as well.
    pub(crate) async fn account_from_code(
        &self,
        configuration: &OidcConfig,
        mut response: CodeExchange,
        with_userinfo: bool,
    ) -> Result<Account, OidcError> {
        let provider = self.providers.get(configuration).await?;
        if !supports_pkce(&provider) {
            response.verifier = None;
        }
        let VerifiedTokens { mut claims, tokens } =
            self.exchange_code(configuration, &provider, response).await?;

        let subject = string_claim(&claims, "sub").unwrap_or_default().to_owned();
        if with_userinfo {
            merge_userinfo(
                &mut claims,
                request_userinfo(&provider, &tokens.access_token, &subject).await?,
            );
        }
        let refresh_token = tokens.refresh_token.map(RefreshToken::into_secret);
        Ok(Account { subject, claims, is_complete: true, refresh_token })
    }

    /// Refreshes the claims of a user. None if the provider rejects the refresh token.
    pub(crate) async fn refresh_account(
        &self,
        configuration: &OidcConfig,
        subject: &str,
        refresh_token: &str,
        with_userinfo: bool,
    ) -> Result<Option<Account>, OidcError> {
        let provider = self.providers.get(configuration).await?;
        let client = self.client(configuration, &provider)?;
        let old = RefreshToken::new(refresh_token.to_owned());
        let Some(tokens) = refresh_tokens(&client, &provider, &old).await? else { return Ok(None) };

        let mut claims = Map::new();
        if let Some(token) = &tokens.id_token {
            let source = TokenSource::Refresh;
            claims = self.verify_id_token(configuration, provider.clone(), token, source).await?;
            if string_claim(&claims, "sub") != Some(subject) {
                return Err(OidcError::InvalidToken("sub does not match"));
            }
        }

        let refresh_token = tokens.refresh_token.map(RefreshToken::into_secret);
        let mut is_complete = true;
        // A refresh may return no ID token (OpenID Connect Core, section 12.2).
        if with_userinfo || claims.is_empty() {
            let userinfo = request_userinfo(&provider, &tokens.access_token, subject);
            let userinfo = tokio::time::timeout(USERINFO_TIMEOUT, userinfo).await;
            match userinfo.unwrap_or(Err(OidcError::Timeout)) {
                Ok(info) => merge_userinfo(&mut claims, info),
                // The previous refresh token may be invalid now, so the new one must be stored.
                Err(error)
                    if refresh_token.is_some() && !matches!(error, OidcError::InvalidToken(_)) =>
                {
                    tracing::warn!(%error, "userinfo request failed, keeping the previous claims");
                    is_complete = false;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Some(Account { subject: subject.to_owned(), claims, is_complete, refresh_token }))
    }
}

/// Adds the userinfo to the claims. `email_verified` applies only to the address from the same
/// source.
fn merge_userinfo(claims: &mut Map<String, Value>, userinfo: Map<String, Value>) {
    if userinfo.get("email").is_some_and(|email| claims.get("email") != Some(email)) {
        claims.remove("email_verified");
    }
    claims.extend(userinfo.into_iter().filter(|(_, value)| !value.is_null()));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn email_verified_does_not_apply_to_another_address() {
        let merged = |info: Value| {
            let claims = json!({"sub": "1", "email": "a", "email_verified": true, "name": "Ann"});
            let mut claims = claims.as_object().unwrap().clone();
            merge_userinfo(&mut claims, info.as_object().unwrap().clone());
            Value::Object(claims)
        };
        let (other, same) =
            (merged(json!({"email": "b"})), merged(json!({"email": "a", "name": null})));
        assert_eq!(other, json!({"sub": "1", "email": "b", "name": "Ann"}));
        assert_eq!(same, json!({"sub": "1", "email": "a", "email_verified": true, "name": "Ann"}));
    }
}
