//! Issues session tokens to users who logged in.

use std::time::Duration;

use muster_base::secrets::entropy;
use muster_identity::oidc_client::OidcError;
use muster_identity::oidc_config::DecryptedOidcConfig;
use muster_log::{Internal, IssueUserToken, RejectionKind};
use muster_replica::{ATTEMPT_TIMEOUT, Call, CallError, CallOrigin, NotDone, RETRY_DELAY};
use muster_state::State;
use muster_state::auth::logins::LoginProgress;
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::AccountRef;
use muster_state::rejection;
use muster_state::secret::{Digest, token_digest};
use tokio::time::Instant;

use super::error::LoginFlowError;
use super::flow::{LoginFlow, groups_claim, state_digest};

impl LoginFlow {
    /// Issues a token for the login of `state`. Waits until the user finishes the login, at most
    /// until `deadline` or the end of the login's lifetime. The audit log records `origin`.
    ///
    /// # Errors
    /// Fails immediately when the login is unknown or failed, or when the command is rejected.
    pub async fn issue_token_for_login(
        &self,
        state: &str,
        origin: &CallOrigin,
        deadline: Instant,
    ) -> Result<String, LoginFlowError> {
        let digest = state_digest(state)?;
        let mut current = self.current(deadline).await?;
        loop {
            match &self.login(&current, &digest)?.progress {
                LoginProgress::SignedIn { subject, .. } => {
                    let command = IssueUserToken {
                        subject: subject.clone(),
                        ttl_seconds: self.token_lifetime(&current, subject).as_secs(),
                        login_digest: digest.to_vec().into(),
                        ..IssueUserToken::default()
                    };
                    return Ok(self.issue_token(command, origin, deadline).await?);
                }
                LoginProgress::Failed => {
                    return Err(rejection_error(RejectionKind::LoginFailed).into());
                }
                LoginProgress::Started => (),
            }

            if self.0.replica.is_draining() {
                return Err(CallError::from(NotDone::Stopping).into());
            }
            if Instant::now() + RETRY_DELAY >= deadline {
                return Err(LoginFlowError::Pending);
            }
            tokio::time::sleep(RETRY_DELAY).await;
            // A stale read is sufficient, because it is repeated.
            current = self.0.reader.local();
        }
    }

    /// Issues a token for the user of an ID token. It expires with the ID token at the latest.
    pub async fn issue_token_for_id_token(
        &self,
        id_token: &str,
        origin: &CallOrigin,
        deadline: Instant,
    ) -> Result<String, LoginFlowError> {
        let state = self.current(deadline).await?;
        let DecryptedOidcConfig(configuration) = self.oidc_config(&state)?;
        let user = self.0.relying_party.user_from_id_token(&configuration, id_token);
        let user =
            tokio::time::timeout_at(deadline, user).await.unwrap_or(Err(OidcError::Timeout))?;
        self.report_groups_overage(&user, origin);

        let now = Duration::from_micros(self.0.now().as_micros());
        let remaining = Duration::from_secs(user.expires_at).saturating_sub(now);
        // A token without `iat` counts as older than any revocation.
        let issued_us = user.issued_at.saturating_mul(1_000_000).max(1);
        let subject = UserName::of_address(&user.email).into_principal();
        let command = IssueUserToken {
            ttl_seconds: remaining.min(self.token_lifetime(&state, &subject)).as_secs(),
            subject,
            groups: Some(groups_claim(&state, &user)),
            id_token_issued_us: issued_us,
            ..IssueUserToken::default()
        };

        match self.issue_token(command, origin, deadline).await {
            Err(CallError::Rejected(it)) if it.kind() == RejectionKind::TokenRevoked => {
                Err(OidcError::InvalidToken(
                    "it was revoked with all tokens of its user or of its session",
                )
                .into())
            }
            issued => Ok(issued?),
        }
    }

    /// One followed account is sufficient, because the lock of a directory covers the whole person.
    fn token_lifetime(&self, state: &State, subject: &str) -> Duration {
        let person = state.people().find_person(subject).unwrap_or_default();
        let accounts = state.accounts().accounts_of(&person);
        let is_followed = accounts.into_iter().any(|account| {
            let connector = AccountRef::of_row(account).connector;
            !account.is_reported && self.0.followed_connector(state, connector).is_some()
        });
        let config = &self.0.config;
        if is_followed { config.session_lifetime } else { config.unfollowed_session_lifetime }
    }

    /// Generates a token and issues it, with retries until `deadline`. When a response was lost,
    /// the token may have been issued: only this call knows it, so its digest in the state proves
    /// that.
    async fn issue_token(
        &self,
        command: IssueUserToken,
        origin: &CallOrigin,
        deadline: Instant,
    ) -> Result<String, CallError> {
        let token = entropy::uuid();
        let digest = token_digest(&token);
        let command = IssueUserToken { token_digest: digest.to_vec().into(), ..command };

        let mut is_uncertain = false;
        loop {
            let attempt_deadline = deadline.min(Instant::now() + ATTEMPT_TIMEOUT);
            let call = Call::internal(Internal::AuthServer, attempt_deadline);
            let call = Call { origin: origin.clone(), ..call };
            match self.0.session.send(call, command.clone()).await {
                Ok(_) => return Ok(token),
                Err(error @ CallError::Rejected(_)) => {
                    let is_issued = is_uncertain && self.is_issued(&digest, deadline).await?;
                    return if is_issued { Ok(token) } else { Err(error) };
                }
                Err(error) if self.0.replica.should_retry(&error, deadline) => {
                    is_uncertain |= error == CallError::MayBeDone;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn is_issued(&self, digest: &Digest, deadline: Instant) -> Result<bool, CallError> {
        Ok(self.current(deadline).await?.auth().tokens().get(digest).is_some())
    }
}

fn rejection_error(kind: RejectionKind) -> CallError {
    CallError::Rejected(rejection::new(kind))
}
