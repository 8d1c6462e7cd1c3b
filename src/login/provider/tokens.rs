//! Token and revocation requests.

use std::sync::Arc;
use std::time::Duration;

use muster_base::secrets::entropy;
use muster_identity::device_client::DEVICE_CODE_GRANT;
use muster_identity::keys::{TokenKind, TokenSigner};
use muster_identity::{keys, pkce, secrets};
use muster_log::{EndGrant, Grant, Granted, OidcClient, RedeemCode};
use muster_replica::RETRY_DELAY;
use muster_replica::{CallError, CallOrigin};
use muster_state::command::ReplicatedCommand;
use muster_state::identity::clients::is_public;
use muster_state::identity::connectors::is_for_jobs;
use muster_state::identity::keys::KeyUse;
use muster_state::limits;
use muster_state::owner;
use muster_state::secret::token_digest;
use muster_text::go_duration;
use serde::Serialize;
use tokio::time::Instant;

use super::authorization_request::Parameters;
use super::claims::{AccessTokenClaims, Audience, IdTokenClaims, UserClaims, token_hash};
use super::scopes::Scopes;
use super::transaction::{decode_refresh_token, encode_refresh_token};
use super::{Provider, ProviderView, client_auth};
use muster_identity::subject::subject;

/// Default lifetime of the refresh tokens of one login, including rotated ones.
const REFRESH_LIFETIME: Duration = Duration::from_hours(48);
/// A job has no refresh token, and a session that it gets for its ID token ends with that token.
const JOB_LIFETIME_MAX: Duration = Duration::from_hours(1);
/// Random ID of a code exchange, by which its retries are recognized.
pub(super) const ATTEMPT_BYTES: usize = 16;
/// Parameters that may occur only once.
const UNIQUE_PARAMETERS: [&str; 10] = [
    "device_code",
    "grant_type",
    "code",
    "redirect_uri",
    "code_verifier",
    "refresh_token",
    "scope",
    "client_id",
    "client_secret",
    "token",
];

/// A successful response (RFC 6749, section 5.1).
#[derive(Clone, Serialize)]
pub struct TokenResponse {
    pub(super) access_token: String,
    pub(super) token_type: &'static str,
    pub(super) expires_in: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) refresh_token: Option<String>,
    /// Empty if there is no user.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) id_token: String,
    /// The granted scopes, which may be fewer than requested.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) scope: String,
}

impl std::fmt::Debug for TokenResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenResponse")
    }
}

/// An error response (RFC 6749, section 5.2). The texts are for developers of applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// The client or its secret is wrong.
    #[error("unknown client or wrong client secret")]
    InvalidClient,
    /// The code or refresh token is invalid.
    #[error("{0}")]
    InvalidGrant(&'static str),
    #[error("scope exceeds the granted scopes")]
    InvalidScope,
    #[error("grant_type must be one of grant_types_supported in the discovery document")]
    UnsupportedGrantType,
    /// The client lacks this setting.
    #[error("an administrator must set {0} for this client")]
    UnauthorizedClient(&'static str),
    #[error("the user has not signed in yet")]
    AuthorizationPending,
    #[error("the user has cancelled the sign-in, or may not sign in")]
    AccessDenied,
    #[error("the device code has expired: start again")]
    ExpiredToken,
    /// A temporary error, or one of this replica only.
    #[error("temporarily unavailable, retry the request")]
    Unavailable,
}

impl From<CallError> for TokenError {
    fn from(error: CallError) -> TokenError {
        let CallError::Rejected(rejection) = error else {
            tracing::warn!(%error, "token request failed, the client should retry");
            return TokenError::Unavailable;
        };
        TokenError::InvalidGrant(match rejection.subject.as_str() {
            "redirect_uri" => "redirect_uri differs from the authorization request",
            "code_verifier" => "code_verifier does not match the code_challenge",
            _ => INVALID_GRANT,
        })
    }
}

/// Bytes of group names in an access token. It is sent in a header, and proxies limit all headers
/// to 4 to 8 KiB.
const ACCESS_TOKEN_GROUPS_BYTES_MAX: usize = 1024;
/// Lifetime of an access token whose groups are only in the record of the authorization code.
const ACCESS_WITHOUT_GROUPS_SECONDS: u64 =
    limits::CODE_RETENTION.as_secs() - limits::CODE_LIFETIME.as_secs();
pub(super) const INVALID_GRANT: &str =
    "the code or refresh token is unknown, expired, revoked or already used";
const REUSED_GRANT: &str =
    "the code or refresh token was used twice, so all tokens of this login are revoked";

/// A request to the token or revocation endpoint.
#[derive(Clone, Copy, Debug)]
pub struct TokenRequest<'a> {
    /// The `Authorization` header.
    pub authorization: Option<&'a str>,
    pub form: &'a Parameters,
    pub origin: &'a CallOrigin,
    pub deadline: Instant,
}

impl TokenRequest<'_> {
    /// The client ID, which is not verified; empty if absent.
    pub fn client_id(&self) -> String {
        client_auth::parse_credentials(self.authorization, self.form)
            .map_or_default(|it| it.client_id)
    }
}

/// The keys for the access token and for the ID token of one response.
#[derive(Clone, Copy)]
struct Signers<'a> {
    access: &'a TokenSigner,
    id: &'a TokenSigner,
}

impl Provider {
    pub async fn issue_tokens(
        &self,
        request: TokenRequest<'_>,
    ) -> Result<TokenResponse, TokenError> {
        let view = self.current(request.deadline).await?.ok_or(TokenError::Unavailable)?;
        let client = self.authenticate_client(&view, &request)?;
        match request.form.get("grant_type") {
            "authorization_code" => self.exchange_code(&view, client, &request).await,
            "refresh_token" => self.refresh_tokens(&view, client, &request).await,
            "client_credentials" => self.issue_client_token(&view, client, &request).await,
            DEVICE_CODE_GRANT => self.poll_device(&view, client, &request).await,
            "" => Err(TokenError::InvalidRequest("grant_type is missing")),
            _ => Err(TokenError::UnsupportedGrantType),
        }
    }

    /// Revokes all tokens of a login (RFC 7009). Succeeds for unknown tokens.
    pub async fn revoke(&self, request: TokenRequest<'_>) -> Result<(), TokenError> {
        let view = self.current(request.deadline).await?.ok_or(TokenError::Unavailable)?;
        let client = self.authenticate_client(&view, &request)?;
        let token = request.form.get("token");
        if token.is_empty() {
            return Err(TokenError::InvalidRequest("token is missing"));
        }
        let refresh = self.0.server.data_key().and_then(|key| decode_refresh_token(token, key));
        let grant_id = match refresh {
            Some((grant_id, _)) => Some(grant_id),
            None => self
                .verify_access_token(&view, token)
                .filter(|claims| claims.client_id == client.id)
                .map(|claims| grant_id_of(&claims).to_owned()),
        };
        let Some(grant_id) = grant_id else { return Ok(()) };
        let end = EndGrant { grant_id, client_id: client.id.clone() };
        Ok(self.execute(end, request.origin, request.deadline).await?)
    }

    /// Verifies an access token and returns its claims.
    pub(super) fn verify_access_token(
        &self,
        view: &ProviderView,
        token: &str,
    ) -> Option<AccessTokenClaims> {
        let keys = view.state.identity().all_keys();
        let claims: Option<AccessTokenClaims> = keys::verify_token(token, TokenKind::Access, keys);
        let keys = view.state.identity().all_keys();
        let claims =
            claims.or_else(|| keys::verify_token(token, TokenKind::AccessWithoutGroups, keys))?;
        (claims.iss == view.issuer.text() && self.now() < claims.exp).then_some(claims)
    }

    pub(super) fn authenticate_client<'v>(
        &self,
        view: &'v ProviderView,
        request: &TokenRequest<'_>,
    ) -> Result<&'v OidcClient, TokenError> {
        if request.form.has_duplicate(&UNIQUE_PARAMETERS) {
            return Err(TokenError::InvalidRequest("a parameter occurs more than once"));
        }
        let credentials = client_auth::parse_credentials(request.authorization, request.form)?;

        let client = view.state.identity().clients().get(&credentials.client_id);
        let secret = match (client, self.0.server.data_key()) {
            (Some(client), Some(key)) => {
                secrets::decrypt_client_secret(client, key).map_err(|_| TokenError::Unavailable)?
            }
            (Some(_), None) => return Err(TokenError::Unavailable),
            (None, _) => String::new(),
        };
        let previous = client
            .filter(|it| view.now <= it.previous_secret_until())
            .and_then(|it| secrets::decrypt_previous_client_secret(it, self.0.server.data_key()?));

        let mut valid_secrets = previous.iter().chain([&secret]);
        let has_valid_secret =
            valid_secrets.any(|secret| client_auth::is_authenticated(&credentials, client, secret));
        match client {
            Some(client)
                if has_valid_secret || (is_public(client) && credentials.has_no_secret()) =>
            {
                Ok(client)
            }
            _ => Err(TokenError::InvalidClient),
        }
    }

    async fn exchange_code(
        &self,
        view: &ProviderView,
        client: &OidcClient,
        request: &TokenRequest<'_>,
    ) -> Result<TokenResponse, TokenError> {
        let code = request.form.get("code");
        if code.is_empty() {
            return Err(TokenError::InvalidRequest("code is missing"));
        }
        // The code may be from before the client became public.
        if is_public(client) && request.form.get("code_verifier").is_empty() {
            return Err(TokenError::InvalidGrant("a public client needs a code_verifier"));
        }
        self.redeem_code(view, client, request, code, request.form.get("redirect_uri")).await
    }

    pub(super) async fn redeem_code(
        &self,
        view: &ProviderView,
        client: &OidcClient,
        request: &TokenRequest<'_>,
        code: &str,
        redirect_uri: &str,
    ) -> Result<TokenResponse, TokenError> {
        let digest = token_digest(code);
        // Unknown codes are rejected without a Raft command.
        let grant = view.state.identity().codes().get(&digest).and_then(|it| it.grant.as_ref());
        let grant = grant.ok_or(TokenError::InvalidGrant(INVALID_GRANT))?;
        let challenge = match request.form.get("code_verifier") {
            "" => String::new(),
            verifier => pkce::challenge_of(verifier).ok_or(TokenError::InvalidGrant(
                "code_verifier must have 43 to 128 unreserved characters",
            ))?,
        };
        self.wait_after_revocation(view, grant).await;

        let attempt_bytes = entropy::bytes::<ATTEMPT_BYTES>().to_vec();
        let scopes = Scopes::stored(&grant.scopes);
        // No refresh token if the connector cannot refresh the identity.
        let is_refreshable = grant.person.as_ref().is_some_and(|it| !it.memory_sealed.is_empty());
        let has_refresh_token = scopes.has("offline_access") && is_refreshable;
        let refresh_seconds = if has_refresh_token { refresh_lifetime(view).as_secs() } else { 0 };

        let command = RedeemCode {
            code_digest: digest.to_vec().into(),
            client_id: client.id.clone(),
            redirect_uri: redirect_uri.to_owned(),
            challenge,
            attempt: attempt_bytes.into(),
            refresh_seconds,
        };
        self.grant_tokens(view, command, request, &scopes, Some(code)).await
    }

    /// Executes an idempotent command that returns a grant, and signs its tokens with the key from before
    /// that command. So a later lock of the user withdraws this key.
    pub(super) async fn grant_tokens<C>(
        &self,
        view: &ProviderView,
        command: C,
        request: &TokenRequest<'_>,
        scopes: &Scopes,
        code: Option<&str>,
    ) -> Result<TokenResponse, TokenError>
    where
        C: ReplicatedCommand<Owner = owner::Identity, Reply = Option<Granted>> + Clone,
    {
        let mut for_applications =
            self.wait_for_signer(view, KeyUse::Applications, request.deadline).await?;
        let mut for_clusters = self.signer(view, KeyUse::Clusters);
        loop {
            let now = self.now();
            let granted = self.execute(command.clone(), request.origin, request.deadline);
            let granted = granted.await?.ok_or(TokenError::InvalidGrant(REUSED_GRANT))?;

            let after = self.view().ok_or(TokenError::Unavailable)?;
            let key_use = after
                .state
                .people()
                .key_use(granted.grant.as_ref().ok_or(TokenError::Unavailable)?);
            let is_published = |signer: &TokenSigner| {
                after.state.identity().published_keys().any(|key| key.kid == signer.kid())
            };
            let id_signer = match key_use {
                KeyUse::Applications => Some(&for_applications),
                KeyUse::Clusters => for_clusters.as_ref(),
            };
            if let Some(id) = id_signer
                && is_published(id)
                && is_published(&for_applications)
            {
                let signers = Signers { access: &for_applications, id };
                return self.sign_tokens(view, signers, granted, scopes, code, now);
            }

            for_applications =
                self.wait_for_signer(&after, KeyUse::Applications, request.deadline).await?;
            if key_use == KeyUse::Clusters {
                for_clusters = Some(self.wait_for_signer(&after, key_use, request.deadline).await?);
            }
        }
    }

    /// The signing key. Waits until `deadline` if the leader has yet to generate it.
    pub(super) async fn wait_for_signer(
        &self,
        view: &ProviderView,
        key_use: KeyUse,
        deadline: Instant,
    ) -> Result<Arc<TokenSigner>, TokenError> {
        let has_key = |view: &ProviderView| view.state.identity().keys(key_use).current().is_some();
        if has_key(view) {
            return self.signer(view, key_use).ok_or(TokenError::Unavailable);
        }
        while Instant::now() + RETRY_DELAY <= deadline {
            tokio::time::sleep(RETRY_DELAY).await;
            if let Some(view) = self.view().filter(has_key) {
                return self.signer(&view, key_use).ok_or(TokenError::Unavailable);
            }
        }
        Err(TokenError::Unavailable)
    }

    /// `now` is from before the command that returned `granted`, so that a revocation after that
    /// command covers the tokens.
    fn sign_tokens(
        &self,
        view: &ProviderView,
        signers: Signers<'_>,
        granted: Granted,
        scopes: &Scopes,
        code: Option<&str>,
        now: u64,
    ) -> Result<TokenResponse, TokenError> {
        let Granted { grant, grant_id, generation } = granted;
        let grant = grant.ok_or(TokenError::Unavailable)?;
        check_still_permitted(view, &grant, scopes)?;
        if let Some(reason) = self.outdated_admission(view, &grant) {
            return Err(TokenError::InvalidGrant(reason));
        }
        if self.lacks_one_time_code(view, &grant) {
            return Err(TokenError::InvalidGrant(
                "the user must sign in again with a one-time code",
            ));
        }
        let id_lifetime = id_lifetime_for(view, &grant);

        let principal =
            if scopes.has("email") { String::new() } else { self.encrypt_principal(&grant)? };
        let person = grant.person.unwrap_or_default();
        let user_claims = UserClaims::new(&person, &grant.connector_id, scopes);
        let sub = subject(&person.user_id, &grant.connector_id);

        let groups_omitted = user_claims.groups_bytes() > ACCESS_TOKEN_GROUPS_BYTES_MAX;
        let (kind, access_claims) = if groups_omitted {
            (TokenKind::AccessWithoutGroups, user_claims.without_groups())
        } else {
            (TokenKind::Access, user_claims.clone())
        };
        let expires_in = match generation {
            0 if groups_omitted => ACCESS_WITHOUT_GROUPS_SECONDS,
            _ => limits::ACCESS_TOKEN_LIFETIME.as_secs(),
        };
        let access = AccessTokenClaims {
            iss: view.issuer.text().to_owned(),
            sub: sub.clone(),
            aud: Audience::One(view.issuer.text().to_owned()),
            client_id: grant.client_id.clone(),
            connector_id: grant.connector_id.clone(),
            scope: scopes.text(),
            jti: format!("{grant_id}.{}", entropy::uuid()),
            iat: now,
            exp: now.saturating_add(expires_in),
            groups_omitted,
            principal,
            user: access_claims.into_map(),
        };
        let access_token = signers.access.sign(kind, &access).map_err(signing_error)?;

        let audience = scopes.audience(&grant.client_id);
        let auth_time = (grant.signed_in_us / 1_000_000).min(now);
        let id = IdTokenClaims {
            iss: view.issuer.text().to_owned(),
            sub,
            azp: (audience.len() > 1).then(|| grant.client_id.clone()),
            aud: audience.into(),
            exp: now.saturating_add(id_lifetime.as_secs()),
            iat: now,
            auth_time: (auth_time > 0).then_some(auth_time),
            amr: grant.has_one_time_code.then_some(["pwd", "otp", "mfa"]),
            claims_time_us: (person.claimed_us > 0).then_some(person.claimed_us),
            nonce: grant.nonce,
            sid: grant.session_id,
            at_hash: token_hash(&access_token),
            c_hash: code.map(token_hash),
            user: user_claims,
        };
        let id_token = signers.id.sign(TokenKind::Id, &id).map_err(signing_error)?;

        let refresh_token = self.refresh_token_of(&grant_id, generation)?;
        let scope = match &refresh_token {
            Some(_) => scopes.text(),
            None => scopes.without("offline_access").text(),
        };
        let token_type = "bearer";
        Ok(TokenResponse { access_token, token_type, expires_in, refresh_token, id_token, scope })
    }

    /// The refresh token of a grant. Generation 0 means that the grant has none.
    fn refresh_token_of(
        &self,
        grant_id: &str,
        generation: u64,
    ) -> Result<Option<String>, TokenError> {
        if generation == 0 {
            return Ok(None);
        }
        let Some(key) = self.0.server.data_key() else { return Ok(None) };
        encode_refresh_token(grant_id, generation, key)
            .map(Some)
            .map_err(|_| TokenError::Unavailable)
    }

    /// Seconds since the Unix epoch, from this replica's clock: if the leader's clock is ahead, its
    /// tokens would not be valid yet at other replicas.
    pub(super) fn now(&self) -> u64 {
        self.0.server.replica.time().0 / 1_000_000
    }
}

/// Checks that all audiences still trust the client.
fn check_still_permitted(
    view: &ProviderView,
    grant: &Grant,
    scopes: &Scopes,
) -> Result<(), TokenError> {
    let clients = view.state.identity().clients();
    if scopes.find_untrusting_peer(&grant.client_id, |id| clients.get(id)).is_some() {
        return Err(TokenError::InvalidGrant("a requested audience no longer trusts this client"));
    }
    Ok(())
}

pub(super) fn grant_id_of(claims: &AccessTokenClaims) -> &str {
    claims.jti.split('.').next().unwrap_or_default()
}

pub(super) fn signing_error(error: keys::SigningKeyError) -> TokenError {
    tracing::error!(%error, "cannot sign a token");
    TokenError::Unavailable
}

pub(super) fn id_lifetime(view: &ProviderView) -> Duration {
    Duration::from_secs(view.state.identity().id_token_seconds())
}

pub(super) fn id_lifetime_for(view: &ProviderView, grant: &Grant) -> Duration {
    let connector = view.state.identity().connectors().get(&grant.connector_id);
    if connector.is_some_and(is_for_jobs) {
        id_lifetime(view).min(JOB_LIFETIME_MAX)
    } else {
        id_lifetime(view)
    }
}

pub(super) fn refresh_lifetime(view: &ProviderView) -> Duration {
    let configured = view.state.identity().config().map(|it| it.rotation_token_expiry.as_str());
    duration_or(configured.unwrap_or_default(), REFRESH_LIFETIME)
}

/// The configured duration, which was validated before.
fn duration_or(configured: &str, default: Duration) -> Duration {
    go_duration::parse(configured)
        .ok()
        .filter(|span| *span >= Duration::from_secs(1))
        .unwrap_or(default)
}
