//! The device flow (RFC 8628). The user signs in with any browser, as for an application, and the
//! device code becomes the authorization code of that login.

use muster_base::secrets::entropy;
use muster_identity::pkce;
use muster_log::{DenyDeviceLogin, DeviceLogin, OidcClient, StartDeviceLogin};
use muster_state::limits;
use muster_state::secret::token_digest;
use rand::seq::IndexedRandom as _;
use serde::Serialize;

use super::authorization_request::AuthorizationRequest;
use super::scopes::Scopes;
use super::{
    BrowserContext, LoginError, Provider, ProviderView, TokenError, TokenRequest, TokenResponse,
};

/// Where the browser goes after the login.
const CALLBACK: &str = "/device/callback";
/// No vowels, so that a code is no word (RFC 8628, section 6.1).
const ALPHABET: &[u8] = b"BCDFGHJKLMNPQRSTVWXZ";
/// Letters before and after the hyphen: 34 bits together.
const HALF_CHARS: usize = 4;
const POLL_SECONDS: u64 = 5;

/// RFC 8628, section 3.2.
#[derive(Serialize)]
pub struct DeviceResponse {
    device_code: String,
    user_code: String,
    verification_uri: String,
    verification_uri_complete: String,
    expires_in: u64,
    interval: u64,
}

/// A user code as it is stored. Users may type it in any case, and without the hyphen.
fn canonical(typed: &str) -> String {
    let mut code: String = typed.chars().filter(char::is_ascii_alphanumeric).collect();
    code.insert(code.len().min(HALF_CHARS), '-');
    code.to_ascii_uppercase()
}

fn new_user_code() -> String {
    let mut random = <rand::rngs::StdRng as rand::SeedableRng>::from_seed(entropy::bytes());
    let letters = std::iter::repeat_with(|| ALPHABET.choose(&mut random).copied()).flatten();
    canonical(&letters.take(2 * HALF_CHARS).map(char::from).collect::<String>())
}

fn require_device_flow(client: &OidcClient) -> Result<(), TokenError> {
    let is_allowed = client.settings.as_ref().is_some_and(|it| it.allows_device_flow);
    is_allowed.then_some(()).ok_or(TokenError::UnauthorizedClient("device_flow"))
}

impl ProviderView {
    /// The device that waits with the code that a user has typed.
    pub fn device_login(&self, typed: &str) -> Option<&DeviceLogin> {
        let logins = &self.state.identity().sign_ins().device_logins;
        logins.get(&canonical(typed), self.now).filter(|login| !login.is_denied)
    }

    /// The authorization request of a device, after the user has confirmed it.
    pub fn device_request(&self, login: &DeviceLogin) -> AuthorizationRequest {
        AuthorizationRequest {
            client_id: login.client_id.clone(),
            redirect_uri: self.issuer.endpoint_url(CALLBACK),
            scope: login.scope.clone(),
            state: login.user_code.clone(),
            challenge: login.challenge.clone(),
            device_code_digest: Some(hex::encode(&login.code_digest)),
            ..AuthorizationRequest::default()
        }
    }
}

impl Provider {
    /// `address` is the network of the device.
    pub async fn start_device_login(
        &self,
        request: TokenRequest<'_>,
        address: String,
    ) -> Result<DeviceResponse, TokenError> {
        let view = self.current(request.deadline).await?.ok_or(TokenError::Unavailable)?;
        let client = self.authenticate_client(&view, &request)?;
        require_device_flow(client)?;

        let scopes = Scopes::parse(&format!("openid {}", request.form.get("scope")));
        let clients = view.state.identity().clients();
        if scopes.find_untrusting_peer(&client.id, |id| clients.get(id)).is_some() {
            return Err(TokenError::InvalidScope);
        }
        let challenge = request.form.get("code_challenge");
        let is_s256 =
            request.form.get("code_challenge_method") == "S256" && pkce::is_challenge(challenge);
        if !challenge.is_empty() && !is_s256 {
            return Err(TokenError::InvalidRequest("code_challenge must use the method S256"));
        }

        let user_code = new_user_code();
        let device_code = format!("{user_code}.{}", entropy::join_token());
        let login = DeviceLogin {
            user_code: user_code.clone(),
            code_digest: token_digest(&device_code).to_vec().into(),
            client_id: client.id.clone(),
            scope: scopes.text(),
            challenge: challenge.to_owned(),
            address,
            ..DeviceLogin::default()
        };
        let command = StartDeviceLogin { login: Some(login) };
        let started = self.execute(command, request.origin, request.deadline).await;
        started.map_err(|_| TokenError::Unavailable)?;

        let verification_uri = view.issuer.endpoint_url("/device");
        Ok(DeviceResponse {
            verification_uri_complete: format!("{verification_uri}?user_code={user_code}"),
            device_code,
            user_code,
            verification_uri,
            expires_in: limits::DEVICE_LOGIN_LIFETIME.as_secs(),
            interval: POLL_SECONDS,
        })
    }

    pub async fn deny_device_login(
        &self,
        user_code: &str,
        browser: &BrowserContext,
    ) -> Result<(), LoginError> {
        let command = DenyDeviceLogin { user_code: user_code.to_owned() };
        Ok(self.execute(command, &browser.origin, browser.deadline).await?)
    }

    /// Answers a device that asks for its tokens.
    pub(super) async fn poll_device(
        &self,
        view: &ProviderView,
        client: &OidcClient,
        request: &TokenRequest<'_>,
    ) -> Result<TokenResponse, TokenError> {
        require_device_flow(client)?;
        let code = request.form.get("device_code");
        let unknown = TokenError::InvalidGrant("the device code is unknown");
        let (user_code, _) = code.split_once('.').ok_or(unknown)?;
        let identity = view.state.identity();
        let digest = token_digest(code);

        // Once the user has signed in, the device code is an authorization code.
        if let Some(issued) = identity.codes().get(&digest) {
            let end = issued.issued() + limits::CODE_LIFETIME;
            if issued.attempt.is_empty() && end < view.now {
                return Err(TokenError::ExpiredToken);
            }
            let redirect_uri = view.issuer.endpoint_url(CALLBACK);
            return self.redeem_code(view, client, request, code, &redirect_uri).await;
        }

        Err(match identity.sign_ins().device_logins.get(user_code, view.now) {
            None => TokenError::ExpiredToken,
            Some(it) if it.client_id != client.id || *it.code_digest != digest => unknown,
            Some(it) if it.is_denied => TokenError::AccessDenied,
            Some(_) => TokenError::AuthorizationPending,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_codes_are_recognized_as_people_type_them() {
        for typed in ["BCDF-GHJK", "bcdfghjk", " bcdf ghjk\n", "BCDF–GHJK"] {
            assert_eq!(canonical(typed), "BCDF-GHJK");
        }
        assert_eq!(canonical("é"), "-");
        let code = new_user_code();
        assert_eq!((code.len(), canonical(&code)), (9, code));
    }
}
