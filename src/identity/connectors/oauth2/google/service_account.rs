//! Access tokens of a service account that acts for an administrator (RFC 7523).

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use muster_base::runtime::clock::Clock;
use parking_lot::Mutex;
use reqwest::Url;
use serde::Deserialize;
use serde_json::json;

use super::super::tokens::{Rejection, request_tokens};
use crate::connectors::ConnectorError;
use crate::connectors::rest::{RestClient, RestRequest};

const SCOPE: &str = "https://www.googleapis.com/auth/admin.directory.group.readonly";
/// The same with a proxy.
const AUDIENCE: &str = "https://oauth2.googleapis.com/token";
const ASSERTION_SECONDS: u64 = 600;
/// Half of the lifetime of Google's tokens.
const REUSE_SECONDS: u64 = 1800;

pub(super) struct ServiceAccount {
    email: String,
    key: RsaKeyPair,
    key_id: Option<String>,
    token_url: Url,
    clock: Arc<dyn Clock>,
    /// A token and the time of its request, for each configured administrator.
    tokens: Mutex<BTreeMap<String, (String, u64)>>,
}

#[derive(Deserialize)]
struct KeyFile {
    client_email: String,
    private_key: String,
    private_key_id: Option<String>,
}

impl ServiceAccount {
    /// `text` is the content of a key file, or base64 of it.
    pub(super) fn parse(text: &str, token_url: &Url, clock: &Arc<dyn Clock>) -> Option<Self> {
        let decoded = BASE64_STANDARD.decode(text.split_ascii_whitespace().collect::<String>());
        let file: KeyFile =
            serde_json::from_slice(decoded.as_deref().unwrap_or(text.as_bytes())).ok()?;
        let key = muster_text::pem::private_key(&file.private_key).ok()?;
        Some(ServiceAccount {
            email: file.client_email,
            key: RsaKeyPair::from_pkcs8(key.secret_der()).ok()?,
            key_id: file.private_key_id,
            token_url: token_url.clone(),
            clock: Arc::clone(clock),
            tokens: Mutex::default(),
        })
    }

    pub(super) async fn token(
        &self,
        http: &RestClient,
        admin: &str,
    ) -> Result<String, ConnectorError> {
        let now = self.clock.now().0 / 1_000_000;
        let cached = self.tokens.lock().get(admin).cloned();
        if let Some((token, requested_at)) = cached
            && now.abs_diff(requested_at) < REUSE_SECONDS
        {
            return Ok(token);
        }
        let assertion = self.assertion(admin, now)?;
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
            ("assertion", assertion.as_str()),
        ];
        let request = RestRequest::post_form(self.token_url.clone(), &form);
        let token =
            request_tokens(http, request).await?.map_err(|it| token_error(&it))?.access_token;
        self.tokens.lock().insert(admin.to_owned(), (token.clone(), now));
        Ok(token)
    }

    pub(super) fn forget_token(&self, admin: &str) {
        self.tokens.lock().remove(admin);
    }

    fn assertion(&self, admin: &str, now: u64) -> Result<String, ConnectorError> {
        let header = match &self.key_id {
            Some(id) => json!({"alg": "RS256", "typ": "JWT", "kid": id}),
            None => json!({"alg": "RS256", "typ": "JWT"}),
        };
        let claims = json!({
            "iss": self.email, "sub": admin, "scope": SCOPE, "aud": AUDIENCE,
            "iat": now, "exp": now + ASSERTION_SECONDS,
        });
        let signed =
            [header, claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
        let mut signature = vec![0; self.key.public_modulus_len()];
        self.key
            .sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut signature)
            .map_err(|_| ConnectorError::InvalidConfig("serviceAccount cannot sign".to_owned()))?;
        Ok(format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature)))
    }
}

fn token_error(rejection: &Rejection) -> ConnectorError {
    let Rejection { code, description, .. } = rejection;
    let reason = match code.as_str() {
        "unauthorized_client" | "access_denied" => {
            format!("the service account needs domain-wide delegation for {SCOPE}")
        }
        "invalid_grant" | "invalid_client" | "disabled_client" => {
            "the key of serviceAccount is not valid, an address in domainToAdminEmail does not \
             exist, or this server's clock is wrong"
                .to_owned()
        }
        _ => return rejection.to_error(),
    };
    tracing::warn!(code, description, "identity provider rejected the service account");
    ConnectorError::InvalidConfig(reason)
}
