//! Access tokens for a client itself, without a user (RFC 6749, section 4.4).

use muster_base::secrets::entropy;
use muster_identity::keys::TokenKind;
use muster_log::OidcClient;
use muster_state::identity::keys::KeyUse;
use muster_state::limits;

use super::claims::AccessTokenClaims;
use super::scopes::Scopes;
use super::tokens::signing_error;
use super::{Provider, ProviderView, TokenError, TokenRequest, TokenResponse};

impl Provider {
    /// Stores nothing. The token has no connector, so no endpoint takes it for a user's.
    pub(super) async fn issue_client_token(
        &self,
        view: &ProviderView,
        client: &OidcClient,
        request: &TokenRequest<'_>,
    ) -> Result<TokenResponse, TokenError> {
        let settings = client.settings.as_ref();
        let is_allowed = settings.is_some_and(|it| it.allows_client_credentials && !it.is_public);
        if !is_allowed {
            return Err(TokenError::UnauthorizedClient("client_credentials"));
        }
        let scopes = Scopes::parse(request.form.get("scope")).only_audiences();
        let clients = view.state.identity().clients();
        if scopes.find_untrusting_peer(&client.id, |id| clients.get(id)).is_some() {
            return Err(TokenError::InvalidScope);
        }

        let signer = self.wait_for_signer(view, KeyUse::Applications, request.deadline).await?;
        let mut audience = scopes.audience(&client.id);
        audience.retain(|peer| *peer != client.id);
        audience.push(view.issuer.text().to_owned());
        let now = self.now();
        let claims = AccessTokenClaims {
            iss: view.issuer.text().to_owned(),
            sub: client.id.clone(),
            aud: audience.into(),
            client_id: client.id.clone(),
            scope: scopes.text(),
            jti: entropy::uuid(),
            iat: now,
            exp: now.saturating_add(limits::ACCESS_TOKEN_LIFETIME.as_secs()),
            ..AccessTokenClaims::default()
        };

        Ok(TokenResponse {
            access_token: signer.sign(TokenKind::Access, &claims).map_err(signing_error)?,
            token_type: "bearer",
            expires_in: limits::ACCESS_TOKEN_LIFETIME.as_secs(),
            refresh_token: None,
            id_token: String::new(),
            scope: claims.scope,
        })
    }
}
