//! Authorization URLs, code exchange and verification of ID tokens.

use std::fmt;
use std::sync::Arc;

use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::runtime::clock::Clock;
use muster_pachyderm::auth_v2::OidcConfig;
use muster_state::secret::Digest;
use openidconnect::core::{CoreAuthenticationFlow, CoreClientAuthMethod};
use openidconnect::{
    AuthType, ClientId, ClientSecret, CsrfToken, Nonce, PkceCodeChallenge, PkceCodeVerifier,
    RedirectUrl, Scope,
};
use url::Url;

use super::claims::{Claims, OidcUser, needs_userinfo, string_claim, user_from_claims};
use super::discovery::{ProviderCache, RemoteProvider};
use super::error::OidcError;
use super::exchange::{TokenSource, request_tokens, request_userinfo, verify_token};
use super::http_client::HttpClients;
use super::jwt;
use super::overrides::DiscoveryOverrides;
use super::types::{OauthClient, TokenEndpointResponse};

const OPENID: &str = "openid";
const TOKEN_BYTES_MAX: usize = 256 << 10;

pub struct AuthorizationUrl {
    pub url: String,
    /// Whether the request has a PKCE challenge, so that the code exchange needs the verifier.
    pub uses_pkce: bool,
}

/// An authorization response and the stored secrets of its login.
pub struct CodeExchange {
    pub code: String,
    /// The `iss` parameter (RFC 9207).
    pub issuer: Option<String>,
    /// Digest of the expected nonce, see `state::secret`.
    pub nonce: Digest,
    /// The PKCE verifier, if the request had a challenge.
    pub verifier: Option<String>,
}

/// Result of a code exchange, with verified claims.
pub(super) struct VerifiedTokens {
    pub(super) claims: Claims,
    pub(super) tokens: TokenEndpointResponse,
}

pub struct LoginSecrets {
    pub state: String,
    /// The nonce that the ID token must contain.
    pub nonce: String,
    /// The PKCE verifier.
    pub verifier: String,
}

/// A relying party of the issuer that a configuration names.
pub struct RelyingParty {
    pub(super) providers: ProviderCache,
    /// Send the client secret in the request body, regardless of the provider's metadata.
    secret_in_body: bool,
    pub(super) clock: Arc<dyn Clock>,
}

impl fmt::Debug for RelyingParty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RelyingParty")
    }
}

impl RelyingParty {
    /// For login to this server, which is itself reachable as a provider at `own_url`.
    pub fn new(
        roots: &TrustedRoots,
        own_url: &str,
        clock: Arc<dyn Clock>,
    ) -> Result<RelyingParty, String> {
        let own_url = Url::parse(own_url).map_err(|error| error.to_string())?;
        let clients = HttpClients::new(&ClientTlsOptions::with_roots(roots))?;
        let providers = ProviderCache::new(clients, Some(own_url), DiscoveryOverrides::default());
        Ok(RelyingParty { providers, secret_in_body: false, clock })
    }

    pub(crate) fn for_connector(
        trust: &ClientTlsOptions,
        secret_in_body: bool,
        overrides: DiscoveryOverrides,
        clock: Arc<dyn Clock>,
    ) -> Result<RelyingParty, String> {
        let providers = ProviderCache::new(HttpClients::new(trust)?, None, overrides);
        Ok(RelyingParty { providers, secret_in_body, clock })
    }

    /// Checks that there is a provider at the issuer's URL.
    pub async fn check_issuer(&self, configuration: &OidcConfig) -> Result<(), OidcError> {
        let scopes =
            self.providers.discover_uncached(configuration).await?.unlisted_scopes(configuration);
        if !scopes.is_empty() {
            tracing::warn!(
                ?scopes,
                "the identity provider does not list these scopes: if logins fail, remove them"
            );
        }
        Ok(())
    }

    /// Whether the issuer's discovery document has this scope.
    pub(crate) async fn lists_scope(
        &self,
        configuration: &OidcConfig,
        scope: &str,
    ) -> Result<bool, OidcError> {
        Ok(self.providers.get(configuration).await?.lists_scope(scope) == Some(true))
    }

    pub async fn authorization_url(
        &self,
        configuration: &OidcConfig,
        secrets: LoginSecrets,
    ) -> Result<AuthorizationUrl, OidcError> {
        let provider = self.providers.get(configuration).await?;
        let client = self.client(configuration, &provider)?;

        let LoginSecrets { state, nonce, verifier } = secrets;
        let state = CsrfToken::new(state);
        let nonce = Nonce::new(nonce);
        let mut request = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, || state, || nonce)
            .add_scopes(scopes(configuration));
        let uses_pkce = supports_pkce(&provider);
        if uses_pkce {
            let verifier = PkceCodeVerifier::new(verifier);
            request =
                request.set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier));
        }

        let (url, ..) = request.url();
        let url = with_accessible_host(
            with_sorted_query(url),
            &configuration.user_accessible_issuer_host,
        )?;
        Ok(AuthorizationUrl { url: url.into(), uses_pkce })
    }

    /// Exchanges the authorization code and returns the user.
    pub async fn user_from_code(
        &self,
        configuration: &OidcConfig,
        response: CodeExchange,
    ) -> Result<OidcUser, OidcError> {
        let provider = self.providers.get(configuration).await?;
        let VerifiedTokens { claims, tokens } =
            self.exchange_code(configuration, &provider, response).await?;
        if !needs_userinfo(&claims, configuration)
            || provider.metadata.userinfo_endpoint().is_none()
        {
            return user_from_claims(&claims, None, configuration);
        }
        let subject = string_claim(&claims, "sub").unwrap_or_default();
        let userinfo = request_userinfo(&provider, &tokens.access_token, subject).await?;
        user_from_claims(&claims, Some(&userinfo), configuration)
    }

    pub(super) async fn exchange_code(
        &self,
        configuration: &OidcConfig,
        provider: &RemoteProvider,
        response: CodeExchange,
    ) -> Result<VerifiedTokens, OidcError> {
        check_iss_parameter(provider, response.issuer.as_deref())?;
        let client = self.client(configuration, provider)?;
        let tokens = request_tokens(&client, provider, response.code, response.verifier).await?;

        let id_token = tokens.id_token.as_deref();
        let id_token =
            id_token.ok_or(OidcError::InvalidToken("the token response has no ID token"))?;
        let source = TokenSource::Login(response.nonce);
        let claims =
            self.verify_id_token(configuration, provider.clone(), id_token, source).await?;
        Ok(VerifiedTokens { claims, tokens })
    }

    /// The user of an ID token that a caller obtained elsewhere.
    pub async fn user_from_id_token(
        &self,
        configuration: &OidcConfig,
        token: &str,
    ) -> Result<OidcUser, OidcError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(OidcError::InvalidToken("the token is too long"));
        }
        if !jwt::is_well_formed(token) {
            return Err(OidcError::InvalidToken("not a JSON Web Token"));
        }
        let provider = self.providers.get(configuration).await?;
        let source = TokenSource::Caller;
        let claims = self.verify_id_token(configuration, provider, token, source).await?;
        user_from_claims(&claims, None, configuration)
    }

    /// Verifies an ID token. If its key is unknown, the issuer's keys are requested again.
    pub(super) async fn verify_id_token(
        &self,
        configuration: &OidcConfig,
        provider: RemoteProvider,
        token: &str,
        source: TokenSource,
    ) -> Result<Claims, OidcError> {
        let now = self.clock.now();
        let token: Arc<str> = Arc::from(token);
        let first = verify_token(configuration, provider.clone(), Arc::clone(&token), source, now);
        if let Some(claims) = first.await? {
            return Ok(claims);
        }

        // A lock replaces the keys of the built-in provider at once, and must not fail the next login.
        let is_limited = matches!(source, TokenSource::Caller) && !configuration.localhost_issuer;
        let claims = match self.providers.refresh_keys(configuration, &provider, is_limited).await?
        {
            Some(renewed) => verify_token(configuration, renewed, token, source, now).await?,
            None => None,
        };
        claims.ok_or(OidcError::InvalidToken("unknown signing key"))
    }

    pub(super) fn client(
        &self,
        configuration: &OidcConfig,
        provider: &RemoteProvider,
    ) -> Result<OauthClient, OidcError> {
        let secret = &configuration.client_secret;
        let mut client = OauthClient::from_provider_metadata(
            provider.metadata.as_ref().clone(),
            ClientId::new(configuration.client_id.clone()),
            (!secret.is_empty()).then(|| ClientSecret::new(secret.clone())),
        );
        let auth = if self.secret_in_body {
            AuthType::RequestBody
        } else {
            auth_type(provider.metadata.token_endpoint_auth_methods_supported())
        };
        // Refreshing tokens needs no redirect URI.
        if !configuration.redirect_uri.is_empty() {
            let redirect = RedirectUrl::new(configuration.redirect_uri.clone())
                .map_err(|_| OidcError::InvalidUrl("redirect_uri"))?;
            client = client.set_redirect_uri(redirect);
        }
        Ok(client.set_auth_type(auth).disable_openid_scope())
    }
}

/// HTTP Basic authentication, unless the provider supports only `client_secret_post`.
fn auth_type(methods: Option<&Vec<CoreClientAuthMethod>>) -> AuthType {
    let takes = |method| methods.is_none_or(|methods| methods.contains(&method));
    if takes(CoreClientAuthMethod::ClientSecretBasic)
        || !takes(CoreClientAuthMethod::ClientSecretPost)
    {
        AuthType::BasicAuth
    } else {
        AuthType::RequestBody
    }
}

/// The configured scopes and `openid`, without which there is no ID token.
fn scopes(configuration: &OidcConfig) -> Vec<Scope> {
    let mut scopes = configuration.scopes.clone();
    if !scopes.iter().any(|scope| scope == OPENID) {
        scopes.push(OPENID.to_owned());
    }
    scopes.into_iter().map(Scope::new).collect()
}

pub(super) fn supports_pkce(provider: &RemoteProvider) -> bool {
    let methods = &provider.metadata.additional_metadata().code_challenge_methods_supported;
    methods.as_ref().is_some_and(|methods| methods.iter().any(|method| method == "S256"))
}

/// Rejects authorization responses of other issuers (RFC 9207).
fn check_iss_parameter(provider: &RemoteProvider, iss: Option<&str>) -> Result<(), OidcError> {
    let metadata = provider.metadata.additional_metadata();
    let is_required = metadata.authorization_response_iss_parameter_supported == Some(true);
    match iss {
        Some(iss) if iss == provider.metadata.issuer().as_str() => Ok(()),
        None if !is_required => Ok(()),
        Some(_) | None => Err(OidcError::IssuerMismatch),
    }
}

/// Sorts the query, as in Pachyderm's URLs.
fn with_sorted_query(mut url: Url) -> Url {
    let mut pairs: Vec<(String, String)> = url.query_pairs().into_owned().collect();
    pairs.sort();
    url.query_pairs_mut().clear().extend_pairs(pairs);
    url
}

/// Takes the scheme, host and port from `user_accessible_issuer_host`, if it is set.
pub fn with_accessible_host(mut url: Url, host: &str) -> Result<Url, OidcError> {
    const INVALID_HOST: OidcError = OidcError::InvalidUrl("user_accessible_issuer_host");
    if host.is_empty() {
        return Ok(url);
    }
    let with_scheme =
        if host.contains("://") { host.to_owned() } else { format!("{}://{host}", url.scheme()) };
    let target = Url::parse(&with_scheme).map_err(|_| INVALID_HOST)?;
    url.set_scheme(target.scheme()).map_err(|()| INVALID_HOST)?;
    url.set_host(target.host_str()).map_err(|_| INVALID_HOST)?;
    url.set_port(target.port()).map_err(|()| INVALID_HOST)?;
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_accessible_issuer_host_replaces_the_host() {
        let url = || Url::parse("http://pachd:1658/dex/auth?a=b").unwrap();
        let sent = |host| with_accessible_host(url(), host).unwrap().to_string();
        assert_eq!(sent(""), "http://pachd:1658/dex/auth?a=b");
        assert_eq!(sent("https://login.example"), "https://login.example/dex/auth?a=b");
        assert_eq!(sent("http://localhost:30658/x"), "http://localhost:30658/dex/auth?a=b");
        assert_eq!(sent("login.example:99"), "http://login.example:99/dex/auth?a=b");
        assert!(with_accessible_host(url(), "http://").is_err());
    }

    #[test]
    fn openid_scope_is_always_requested() {
        let requested = |scopes: &[&str]| {
            let scopes: Vec<String> = scopes.iter().map(|&scope| scope.to_owned()).collect();
            let configuration = OidcConfig { scopes, ..OidcConfig::default() };
            super::scopes(&configuration).iter().map(|it| it.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(requested(&[]), ["openid"]);
        assert_eq!(requested(&["email", "openid"]), ["email", "openid"]);
        assert_eq!(requested(&["email"]), ["email", "openid"]);
    }

    #[test]
    fn client_authentication_follows_the_metadata() {
        let header = |methods: Option<Vec<CoreClientAuthMethod>>| {
            matches!(auth_type(methods.as_ref()), AuthType::BasicAuth)
        };
        assert!(header(None));
        let (basic, post) =
            (CoreClientAuthMethod::ClientSecretBasic, CoreClientAuthMethod::ClientSecretPost);
        assert!(header(Some(vec![post.clone(), basic])));
        assert!(!header(Some(vec![post])));
    }
}
