//! Login with the authorization code flow. The pending login is replicated under a digest of its
//! `state`.

use std::fmt;
use std::time::Duration;

use muster_base::secrets::entropy;
use muster_identity::oidc_client::{
    AuthorizationError, CodeExchange, LoginSecrets, OidcError, OidcUser,
};
use muster_identity::oidc_config::DecryptedOidcConfig;
use muster_log::{Context, FinishLogin, GroupsClaim, Internal, RejectionKind, StartLogin};
use muster_pachyderm::auth_v2::OidcConfig;
use muster_replica::{Call, CallError, CallOrigin};
use muster_state::State;
use muster_state::auth::logins::{LoginProgress, OidcLogin};
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::auth::user_name::UserName;
use muster_state::secret::{Digest, nonce_digest, token_digest};
use tokio::time::Instant;

use super::error::LoginFlowError;
use muster_actors::audit::LoginProblem;
use muster_actors::context::ServerContext;
use muster_identity::subject::newest_groups;

/// Associated data of encrypted PKCE verifiers. Part of the stored format.
const VERIFIER_PURPOSE: &str = "verifier of a login";
/// Length of a `state` parameter.
const STATE_CHARS: usize = 31;
const SESSION_ID_CHARS_MAX: usize = 64;
/// The callback request in the audit log.
const CALLBACK: &str = "GET /authorization-code/callback";
/// For the whole callback request.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(30);

/// Logs users in to this server.
pub struct LoginFlow(pub &'static ServerContext);

/// A started login.
#[derive(Clone, PartialEq, Eq)]
pub struct StartedLogin {
    /// The provider's authorization URL.
    pub url: String,
    /// The `state` parameter, with which the client obtains its session token.
    pub state: String,
}

/// The provider's authorization response (RFC 6749, section 4.1.2).
#[derive(Clone, Default)]
pub struct AuthorizationResponse {
    pub state: String,
    /// The authorization code, or none for an error response.
    pub code: Option<String>,
    /// The code of an error response.
    pub error: Option<String>,
    /// The `iss` parameter (RFC 9207).
    pub issuer: Option<String>,
}

/// Result of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginOutcome {
    SignedIn,
    /// The provider or the user denied the login.
    Denied,
    /// This server rejected the provider's response.
    Rejected,
    /// The provider has not verified the address.
    EmailUnverified,
}

impl fmt::Debug for StartedLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StartedLogin")
    }
}

impl fmt::Debug for AuthorizationResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthorizationResponse")
    }
}

impl LoginFlow {
    /// Checks that there is a provider at the issuer's URL. With `localhost_issuer` this server is
    /// the provider, which may be configured before it is reachable, so it is not contacted.
    pub async fn check_issuer(&self, configuration: &OidcConfig) -> Result<(), OidcError> {
        if configuration.localhost_issuer {
            return Ok(());
        }
        self.0.relying_party.check_issuer(configuration).await
    }

    /// Starts a login. `address` is the client's network, for the limit of pending logins per
    /// network.
    pub async fn start_login(
        &self,
        address: String,
        deadline: Instant,
    ) -> Result<StartedLogin, LoginFlowError> {
        let current = self.0.reader.read_linearizable(deadline).await?;
        let DecryptedOidcConfig(configuration) = self.oidc_config(&current)?;

        let state = entropy::url_secret();
        let nonce = entropy::url_secret();
        let verifier = entropy::pkce_verifier();
        let secrets =
            LoginSecrets { state: state.clone(), nonce: nonce.clone(), verifier: verifier.clone() };
        let authorization = self.0.relying_party.authorization_url(&configuration, secrets);
        let authorization = match tokio::time::timeout_at(deadline, authorization).await {
            Ok(authorization) => authorization?,
            Err(_) => return Err(OidcError::Timeout.into()),
        };

        let pkce_verifier_sealed =
            if authorization.uses_pkce { self.encrypt_verifier(&verifier)? } else { Vec::new() };
        let login = StartLogin {
            login_digest: token_digest(&state).to_vec().into(),
            nonce_digest: nonce_digest(&nonce).to_vec().into(),
            pkce_verifier_sealed: pkce_verifier_sealed.into(),
            ttl_seconds: self.0.config.login_lifetime.as_secs(),
            address,
            ..StartLogin::default()
        };
        let call = Call::internal(Internal::AuthServer, deadline);
        self.0.session.send(call, login).await?;
        Ok(StartedLogin { url: authorization.url, state })
    }

    /// Handles the provider's authorization response. The first result of a login is final.
    ///
    /// # Errors
    /// Fails when the login is unknown, or for a temporary error.
    pub async fn finish_login(
        &self,
        callback: AuthorizationResponse,
    ) -> Result<LoginOutcome, LoginFlowError> {
        let deadline = Instant::now() + CALLBACK_TIMEOUT;
        match tokio::time::timeout_at(deadline, self.finish_login_before(callback, deadline)).await
        {
            Ok(outcome) => outcome,
            Err(_) => Err(OidcError::Timeout.into()),
        }
    }

    async fn finish_login_before(
        &self,
        callback: AuthorizationResponse,
        deadline: Instant,
    ) -> Result<LoginOutcome, LoginFlowError> {
        let digest = state_digest(&callback.state)?;
        let state = self.current(deadline).await?;
        let login = self.login(&state, &digest)?.clone();
        match login.progress {
            LoginProgress::SignedIn { .. } => return Ok(LoginOutcome::SignedIn),
            LoginProgress::Failed => return Ok(LoginOutcome::Rejected),
            LoginProgress::Started => (),
        }

        let user = match callback.code {
            None => match AuthorizationError::from_code(&callback.error.unwrap_or_default()) {
                AuthorizationError::Denied => Err(LoginOutcome::Denied),
                error @ (AuthorizationError::Temporary | AuthorizationError::Config { .. }) => {
                    tracing::warn!(%error, "login failed");
                    Err(LoginOutcome::Rejected)
                }
            },
            Some(code) => self.user_from_code(&state, &login, code, callback.issuer).await?,
        };
        let (outcome, command) = match user {
            Err(rejection) => (rejection, failed_login(&digest)),
            Ok(user) => (LoginOutcome::SignedIn, successful_login(&state, &digest, &user)),
        };

        match self.store_result(command, deadline).await {
            Ok(()) => Ok(outcome),
            // For example an e-mail address that is too long for a principal.
            Err(CallError::Rejected(rejection))
                if rejection.kind() != RejectionKind::LoginUnknown =>
            {
                let rejection = rejection.kind();
                tracing::warn!(?rejection, "login failed: the user is locked or has invalid data");
                self.store_result(failed_login(&digest), deadline).await?;
                Ok(LoginOutcome::Rejected)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The user of an authorization code. Only temporary errors are returned as an error.
    async fn user_from_code(
        &self,
        state: &State,
        login: &OidcLogin,
        code: String,
        issuer: Option<String>,
    ) -> Result<Result<OidcUser, LoginOutcome>, LoginFlowError> {
        let DecryptedOidcConfig(configuration) = self.oidc_config(state)?;
        let verifier = match login.pkce_verifier_sealed.as_ref() {
            [] => None,
            sealed => Some(self.decrypt_verifier(sealed)?),
        };
        let response = CodeExchange { code, issuer, nonce: login.nonce, verifier };
        let user = self.0.relying_party.user_from_code(&configuration, response).await;

        let origin = CallOrigin::new(Context { rpc: CALLBACK.to_owned(), ..Context::default() });
        match &user {
            Ok(user) => self.report_groups_overage(user, &origin),
            Err(error) => {
                let resource = format!("login: {error}");
                self.0.auditor.report_login(LoginProblem::Failed, &origin, resource);
            }
        }

        match user {
            Ok(person) => Ok(Ok(person)),
            Err(error) if error.is_temporary() => Err(error.into()),
            Err(error) => {
                tracing::warn!(%error, "login failed");
                let unverified = matches!(error, OidcError::EmailUnverified);
                Ok(Err(if unverified {
                    LoginOutcome::EmailUnverified
                } else {
                    LoginOutcome::Rejected
                }))
            }
        }
    }

    /// The browser session in which the login of `state` was finished; empty if there is none.
    pub async fn browser_session(
        &self,
        state: &str,
        deadline: Instant,
    ) -> Result<String, CallError> {
        let current = self.current(deadline).await?;
        Ok(match &self.login(&current, &state_digest(state)?)?.progress {
            LoginProgress::SignedIn { groups: Some(claim), .. } => claim.session_id.clone(),
            LoginProgress::SignedIn { .. } | LoginProgress::Started | LoginProgress::Failed => {
                String::new()
            }
        })
    }

    pub(super) fn report_groups_overage(&self, user: &OidcUser, origin: &CallOrigin) {
        if user.has_groups_overage {
            let resource = format!("login: user:{}", user.email);
            self.0.auditor.report_login(LoginProblem::GroupsOverage, origin, resource);
        }
    }

    async fn store_result(&self, command: FinishLogin, deadline: Instant) -> Result<(), CallError> {
        let call = |attempt| Call::internal(Internal::AuthServer, attempt);
        self.0.replica.retry(deadline, |at| self.0.session.send(call(at), command.clone())).await
    }

    /// A linearizable read, with retries until `deadline`.
    pub(super) async fn current(&self, deadline: Instant) -> Result<State, CallError> {
        self.0.replica.retry(deadline, |attempt| self.0.reader.read_linearizable(attempt)).await
    }

    pub(super) fn oidc_config(&self, state: &State) -> Result<DecryptedOidcConfig, LoginFlowError> {
        let stored = state.auth().configuration().ok_or(LoginFlowError::NotConfigured)?;
        Ok(DecryptedOidcConfig::decrypt(stored, self.0.data_key())?)
    }

    pub(super) fn login<'a>(
        &self,
        state: &'a State,
        digest: &Digest,
    ) -> Result<&'a OidcLogin, CallError> {
        state.auth().logins().find(digest, self.0.now()).map_err(CallError::Rejected)
    }

    fn encrypt_verifier(&self, verifier: &str) -> Result<Vec<u8>, LoginFlowError> {
        let key = self.0.data_key().ok_or(LoginFlowError::NoKeyForVerifier)?;
        let sealed = key.encrypt(VERIFIER_PURPOSE, verifier);
        Ok(sealed.map_err(muster_base::secrets::data_key::SecretEncryptionError::NotEncrypted)?)
    }

    fn decrypt_verifier(&self, sealed: &[u8]) -> Result<String, LoginFlowError> {
        let key = self.0.data_key().ok_or(LoginFlowError::NoKeyForVerifier)?;
        Ok(key
            .decrypt(VERIFIER_PURPOSE, sealed)
            .map_err(muster_base::secrets::data_key::SecretEncryptionError::NotDecrypted)?)
    }
}

/// Key of a login in the state. A digest of the whole `state` parameter, so that neither a part of
/// it nor the duration of the lookup helps to guess one.
pub(super) fn state_digest(state: &str) -> Result<Digest, CallError> {
    let is_ours = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if state.len() == STATE_CHARS && state.chars().all(is_ours) {
        return Ok(token_digest(state));
    }
    Err(CallError::Rejected(muster_state::rejection::new(RejectionKind::LoginUnknown)))
}

/// The provider's groups as principals.
pub(super) fn groups_claim(state: &State, user: &OidcUser) -> GroupsClaim {
    let issuers = state.auth().configuration().zip(state.identity().config());
    let is_built_in = issuers.is_some_and(|(used, own)| used.issuer == own.issuer);
    let newest = if is_built_in { newest_groups(state, &user.subject) } else { None };
    let groups =
        user.groups.iter().filter(|name| newest.is_none_or(|newest| newest.contains(name)));
    let groups = groups.map(|name| format!("{GROUP_PREFIX}{name}")).collect();
    // The session ID of another provider may be longer, and names no session here.
    let session_id = user.session_id.chars().take(SESSION_ID_CHARS_MAX).collect();
    GroupsClaim { groups, claimed_us: user.claimed_us, session_id }
}

fn successful_login(state: &State, digest: &Digest, user: &OidcUser) -> FinishLogin {
    FinishLogin {
        login_digest: digest.to_vec().into(),
        subject: UserName::of_address(&user.email).into_principal(),
        groups: Some(groups_claim(state, user)),
    }
}

fn failed_login(digest: &Digest) -> FinishLogin {
    FinishLogin { login_digest: digest.to_vec().into(), ..FinishLogin::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_states_are_rejected() {
        state_digest(&entropy::url_secret()).unwrap();
        for bad in
            ["", ".", "a", &"a".repeat(30), &"a".repeat(32), &"=".repeat(31), &"é".repeat(31)]
        {
            state_digest(bad).unwrap_err();
        }
    }
}
