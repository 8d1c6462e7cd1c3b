//! Checks of an issuer and of the client credentials that need no user.

use muster_pachyderm::auth_v2::OidcConfig;
use openidconnect::RequestTokenError;

use super::error::OidcError;
use super::exchange::{code_request, token_error};
use super::relying_party::{RelyingParty, supports_pkce};

/// Long enough to be a valid PKCE verifier as well.
const UNKNOWN_CODE: &str = "muster-checks-its-client-credentials-with-this-code";
/// Errors of the token endpoint for an unknown code. Only the first one follows RFC 6749.
const CODE_ERRORS: [&str; 2] = ["invalid_grant", "invalid_request"];

impl RelyingParty {
    /// Checks the discovery document, and that the issuer has a key for ID tokens. Returns the
    /// configured scopes that the document does not list.
    pub(crate) async fn check_discovery(
        &self,
        configuration: &OidcConfig,
    ) -> Result<Vec<String>, OidcError> {
        let provider = self.providers.get(configuration).await?;
        if provider.keys.keys().is_empty() {
            return Err(OidcError::Discovery("the issuer publishes no supported signing key"));
        }
        Ok(provider.unlisted_scopes(configuration))
    }

    /// Sends a token request with a code that does not exist, and expects an error about the code.
    /// Providers that check the code first do not reveal wrong client credentials.
    pub(crate) async fn check_client(&self, configuration: &OidcConfig) -> Result<(), OidcError> {
        let provider = self.providers.get(configuration).await?;
        let client = self.client(configuration, &provider)?;
        let verifier = supports_pkce(&provider).then(|| UNKNOWN_CODE.to_owned());
        let request = code_request(&client, UNKNOWN_CODE.to_owned(), verifier)?;
        let error = match request.request_async(&provider.http).await {
            Err(RequestTokenError::ServerResponse(it))
                if CODE_ERRORS.contains(&it.error.as_str()) =>
            {
                return Ok(());
            }
            Err(error) => token_error(error),
            Ok(_) => {
                return Err(OidcError::Discovery(
                    "the token endpoint accepted an invalid authorization code that was sent as a test",
                ));
            }
        };
        if matches!(error, OidcError::CodeRejected) {
            return Err(OidcError::Discovery(
                "unexpected response of the token endpoint: check the client's settings at the provider",
            ));
        }
        Err(error)
    }
}
