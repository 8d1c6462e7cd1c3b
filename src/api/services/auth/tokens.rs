//! Auth tokens: activation of auth, the root token, robot tokens, revocation, extract and restore.

use muster_actors::session::{
    ActivateWithRootToken, CreateRobotToken, DeleteExpired, ReplaceRootToken, RevokePrincipal,
};
use muster_base::net::error_reason::ErrorReason;
use muster_log::caller::Who;
use muster_log::{DeactivateAuth, RejectionKind, RestoreToken, RevokeToken};
use muster_log::{EndSessions, Internal};
use muster_pachyderm::auth_v2::{
    ActivateRequest, ActivateResponse, DeactivateRequest, DeactivateResponse,
    DeleteExpiredAuthTokensRequest, DeleteExpiredAuthTokensResponse, ExtractAuthTokensRequest,
    ExtractAuthTokensResponse, GetRobotTokenRequest, GetRobotTokenResponse,
    RestoreAuthTokenRequest, RestoreAuthTokenResponse, RevokeAuthTokenRequest,
    RevokeAuthTokenResponse, RevokeAuthTokensForUserRequest, RevokeAuthTokensForUserResponse,
    RotateRootTokenRequest, RotateRootTokenResponse, TokenInfo,
};
use muster_replica::health::Declared;
use muster_replica::status::require_expanded;
use muster_replica::status::required;
use muster_replica::{Call, CallError};
use muster_state::auth::user_name::UserName;
use muster_state::limits;
use muster_state::secret::token_digest;
use muster_system::saturating_cast;
use prost_types::Timestamp;
use tonic::{Request, Response, Status};

use super::{AuthService, pagination};
use crate::owners::refuse_if_owned;
use crate::services::with_user_prefix;
use crate::times::{check_time, check_ttl};
use crate::warnings::with_warnings;

/// Shorter root tokens may be guessed.
const ROOT_TOKEN_BYTES_SAFE: usize = 22;
const STORE_ROTATED_TOKEN: &str = "the replicas also have a root token in a file: write the new token to that file. With the \
     Helm chart, update the key root-token in the chart's Secret, which helm upgrade, helm test \
     and kubectl exec use";

impl AuthService {
    pub(super) async fn activate_auth(
        &self,
        call: Call,
        request: Request<ActivateRequest>,
    ) -> Result<ActivateResponse, Status> {
        let given = request.into_inner().root_token;
        check_root_token(&given)?;
        let pach_token = self.server.session.send(call, ActivateWithRootToken(given)).await?;
        tracing::info!("auth activated");
        Ok(ActivateResponse { pach_token })
    }

    pub(super) async fn deactivate_auth(
        &self,
        call: Call,
        _request: Request<DeactivateRequest>,
    ) -> Result<DeactivateResponse, Status> {
        self.server.session.send(call, DeactivateAuth {}).await?;
        tracing::info!("auth deactivated");
        Ok(DeactivateResponse {})
    }

    pub(super) async fn rotate_root(
        &self,
        call: Call,
        request: Request<RotateRootTokenRequest>,
    ) -> Result<Response<RotateRootTokenResponse>, Status> {
        let given = request.into_inner().root_token;
        let environment = &self.server.config.environment;
        // Pachyderm's rule. A token in a file without `ACTIVATE_AUTH` applies only when it changes.
        let text =
            "RotateRootToken() is disabled when the root token is configured in the environment";
        if let Err(wrong) = refuse_if_owned(self.server, &Declared::RootToken, text) {
            return self.reject_if_authorized(&call, wrong).await;
        }
        if let Err(wrong) = check_root_token(&given) {
            return self.reject_if_authorized(&call, wrong).await;
        }

        let configured = environment.root_token.as_ref().map(|token| token_digest(token.expose()));
        let replacement = ReplaceRootToken { token: given, configured };
        let replaced = self.server.session.send(call, replacement).await;
        let root_token = replaced.map_err(rotation_error)?;
        let warning = configured.map(|_| STORE_ROTATED_TOKEN.to_owned());
        Ok(with_warnings(RotateRootTokenResponse { root_token }, warning))
    }

    pub(super) async fn issue_robot_token(
        &self,
        call: Call,
        request: Request<GetRobotTokenRequest>,
    ) -> Result<GetRobotTokenResponse, Status> {
        let request = request.into_inner();
        if let Err(wrong) = check_ttl(request.ttl) {
            return self.reject_if_authorized(&call, wrong).await;
        }
        let issued = self
            .server
            .session
            .send(call, CreateRobotToken { robot: request.robot, ttl_seconds: request.ttl })
            .await;
        Ok(GetRobotTokenResponse { token: issued? })
    }

    pub(super) async fn revoke(
        &self,
        call: Call,
        request: Request<RevokeAuthTokenRequest>,
    ) -> Result<RevokeAuthTokenResponse, Status> {
        let digest = token_digest(&request.get_ref().token);
        // Whoever revokes the token of the request signs out. The browser's session ends first, because the
        // request cannot be repeated without the token.
        if matches!(&call.caller.who, Some(Who::TokenDigest(own)) if *own == digest[..]) {
            let (state, _) = self.admission.current_state(&call).await?;
            if let Some(id) =
                state.auth().tokens().get(&digest).and_then(|it| it.browser_session.as_deref())
            {
                let own = Call::internal(Internal::AuthServer, call.deadline);
                self.server
                    .identity
                    .send(own, EndSessions { ids: vec![id.to_owned()], user: String::new() })
                    .await?;
            }
        }
        let removed = self
            .server
            .session
            .send(call, RevokeToken { token_digest: digest.to_vec().into() })
            .await?;
        Ok(RevokeAuthTokenResponse { number: number_message(removed.number) })
    }

    pub(super) async fn revoke_user_tokens(
        &self,
        call: Call,
        request: Request<RevokeAuthTokensForUserRequest>,
    ) -> Result<Response<RevokeAuthTokensForUserResponse>, Status> {
        let subject = with_user_prefix(request.into_inner().username);
        let removed = self.server.session.send(call, RevokePrincipal(subject.clone())).await?;
        let number = number_message(removed.number);
        let refresh_tokens = removed.refresh_tokens;
        let is_unmatched = UserName::is_user(&subject) && number == 0 && refresh_tokens == 0;
        let unmatched =
            is_unmatched.then(|| "no stored token has this name: check the spelling".to_owned());
        let warnings = unmatched.into_iter().chain(revocation_warning(&subject, refresh_tokens));
        Ok(with_warnings(RevokeAuthTokensForUserResponse { number }, warnings))
    }

    pub(super) async fn delete_expired_tokens(
        &self,
        call: Call,
        _request: Request<DeleteExpiredAuthTokensRequest>,
    ) -> Result<DeleteExpiredAuthTokensResponse, Status> {
        self.server.session.send(call, DeleteExpired).await?;
        Ok(DeleteExpiredAuthTokensResponse {})
    }

    pub(super) async fn extract(
        &self,
        call: Call,
        request: Request<ExtractAuthTokensRequest>,
    ) -> Result<Response<ExtractAuthTokensResponse>, Status> {
        call.origin.set_secret_read("auth tokens");
        let (state, _) = self.admission.current_state(&call).await?;
        let extract = move |search: &_| {
            pagination::extract(search, state.auth().tokens(), request.metadata())
        };
        self.admission.search(&call, extract).await?
    }

    pub(super) async fn restore(
        &self,
        call: Call,
        request: Request<RestoreAuthTokenRequest>,
    ) -> Result<RestoreAuthTokenResponse, Status> {
        match restore_command(request.into_inner().token) {
            Ok(token) => self.server.session.send(call, token).await?,
            Err(wrong) => {
                return self.reject_if_authorized(&call, wrong).await;
            }
        }
        Ok(RestoreAuthTokenResponse {})
    }
}

/// What the revocation of a principal's tokens has not ended. `refresh_tokens` is the number of
/// revoked ones; none if the feature level does not revoke them.
fn revocation_warning(subject: &str, refresh_tokens: u64) -> Option<String> {
    const CLUSTERS: &str = "tokens that Pachyderm clusters have issued stay valid: muster user lock revokes them in \
         all managed clusters";
    if !subject.contains(':') {
        return Some("this name has no prefix: use user:ADDRESS or robot:NAME".to_owned());
    }
    UserName::is_user(subject).then(|| match refresh_tokens {
        1 => format!(
            "also revoked 1 refresh token that an application held for this user, but {CLUSTERS}"
        ),
        count => {
            format!(
                "also revoked {count} refresh tokens that applications held for this user, but \
                 {CLUSTERS}"
            )
        }
    })
}

/// A root token chosen by the caller must fit into the metadata of a request.
fn check_root_token(token: &str) -> Result<(), Status> {
    if token.len() > limits::SECRET_BYTES_MAX || !token.chars().all(|c| c.is_ascii_graphic()) {
        return Err(Status::invalid_argument(format!(
            "a root token must have at most {} visible ASCII characters",
            limits::SECRET_BYTES_MAX
        )));
    }
    require_expanded("the root token", token)?;
    if !token.is_empty() && token.len() < ROOT_TOKEN_BYTES_SAFE {
        tracing::warn!("the given root token is short and may be guessed: rotate it");
    }
    Ok(())
}

fn rotation_error(error: CallError) -> Status {
    let is_taken =
        matches!(&error, CallError::Rejected(no) if no.kind() == RejectionKind::TokenTaken);
    if is_taken {
        ErrorReason::TokenTaken
            .attach_to(Status::unknown("cannot overwrite existing token with same hash"))
    } else {
        error.into()
    }
}

fn restore_command(token: Option<TokenInfo>) -> Result<RestoreToken, Status> {
    let token = token.ok_or_else(|| required("RestoreAuthTokenRequest", "Token"))?;
    check_time("expiration", token.expiration.as_ref())?;
    let digest = hex::decode(&token.hashed_token).unwrap_or_default();
    if digest.len() != 32 {
        return Err(Status::invalid_argument("hashed_token must have 64 hexadecimal digits"));
    }
    Ok(RestoreToken {
        subject: token.subject,
        token_digest: digest.into(),
        expires_us: token.expiration.as_ref().map_or(0, micros),
    })
}

/// The time in microseconds. Times before the epoch become 1, because 0 means that a token never
/// expires.
fn micros(time: &Timestamp) -> u64 {
    let seconds = u64::try_from(time.seconds).unwrap_or(0);
    let micros = u64::try_from(time.nanos / 1000).unwrap_or(0);
    seconds.saturating_mul(1_000_000).saturating_add(micros).max(1)
}

fn number_message(number: u64) -> i64 {
    saturating_cast::<i64>(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_before_the_epoch_does_not_mean_never() {
        assert_eq!(micros(&Timestamp { seconds: 0, nanos: 0 }), 1);
        assert_eq!(micros(&Timestamp { seconds: -5, nanos: 0 }), 1);
        assert_eq!(micros(&Timestamp { seconds: 2, nanos: 3_000 }), 2_000_003);
    }

    #[test]
    fn a_restored_token_needs_a_complete_hash() {
        let token = |hash: &str| {
            let hashed_token = hash.to_owned();
            restore_command(Some(TokenInfo { hashed_token, ..TokenInfo::default() }))
        };
        assert!(token(&"ab".repeat(32)).is_ok());
        for bad in ["", "ab", &"zz".repeat(32), &"ab".repeat(33)] {
            assert!(token(bad).is_err(), "{bad}");
        }
        assert_eq!(
            restore_command(None).unwrap_err().message(),
            "validate request: invalid RestoreAuthTokenRequest.Token: value is required"
        );
    }

    #[test]
    fn a_revocation_during_an_upgrade_must_be_repeated() {
        assert_eq!(revocation_warning("robot:a", 0), None);
    }

    #[test]
    fn d51_root_tokens_must_fit_into_metadata() {
        assert!(check_root_token("iamroot").is_ok());
        for bad in ["a b", "a\nb", "ä", &"x".repeat(5000)] {
            assert!(check_root_token(bad).is_err(), "{bad}");
        }
    }
}
