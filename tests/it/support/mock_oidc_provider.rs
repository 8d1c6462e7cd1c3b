//! Mock of an external OpenID Connect provider. It has one user, and checks the client secret, the
//! code and PKCE.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use muster_base::runtime::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};
use url::{Url, form_urlencoded};

/// Client ID and secret of the connector.
pub(crate) const CLIENT_CREDENTIALS: (&str, &str) = ("muster", "the provider's secret");

type Parameters = BTreeMap<String, String>;

/// Runs until the process exits.
#[derive(Clone)]
pub(crate) struct MockOidcProvider {
    pub(crate) issuer: String,
    key: Arc<EcdsaKeyPair>,
    state: Arc<Mutex<MockProviderState>>,
}

/// Settings that tests change.
pub(crate) struct MockProviderState {
    /// Claims of every ID token. They replace the required claims of the same name.
    pub(crate) claims: Value,
    /// Response of the userinfo endpoint.
    pub(crate) userinfo: Value,
    /// The valid refresh token. Each use replaces it.
    pub(crate) refresh_token: Option<String>,
    /// Fields of the token endpoint's response; null removes a field.
    pub(crate) token_fields: Value,
    /// The same for the discovery document.
    pub(crate) discovery_fields: Value,
    /// Whether the client secret was in the body of the last token request.
    pub(crate) secret_in_body: bool,
    /// Number of requests for the discovery document.
    pub(crate) discoveries: usize,
    /// Authorization requests by code.
    codes: BTreeMap<String, Parameters>,
}

impl MockOidcProvider {
    pub(crate) fn start() -> MockOidcProvider {
        MockOidcProvider::start_as("127.0.0.1")
    }

    /// `host` is that of its issuer, and must lead to this machine.
    pub(crate) fn start_as(host: &str) -> MockOidcProvider {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = MockProviderState {
            claims: json!({"name": "Ann", "email": "ann@example.com", "email_verified": true}),
            userinfo: json!({"sub": "ann-1"}),
            refresh_token: Some("refresh-0".to_owned()),
            token_fields: json!({}),
            discovery_fields: json!({}),
            secret_in_body: false,
            discoveries: 0,
            codes: BTreeMap::new(),
        };
        let provider = MockOidcProvider {
            issuer: format!("http://{host}:{}", listener.local_addr().unwrap().port()),
            key: Arc::new(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap()),
            state: Arc::new(Mutex::new(state)),
        };
        let own = provider.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                own.respond(stream);
            }
        });
        provider
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut MockProviderState) -> T) -> T {
        change(&mut self.state.lock().unwrap())
    }

    /// Grants the authorization request of this URL. Returns the parameters of the callback.
    pub(crate) fn authorize(&self, url: &str) -> Vec<(String, String)> {
        let request: Parameters = Url::parse(url).unwrap().query_pairs().into_owned().collect();
        assert_eq!(request["client_id"], CLIENT_CREDENTIALS.0);
        let mut state = self.state.lock().unwrap();
        let code = format!("code-{}", state.codes.len());
        let callback = vec![
            ("code".to_owned(), code.clone()),
            ("state".to_owned(), request["state"].clone()),
            ("iss".to_owned(), self.issuer.clone()),
        ];
        state.codes.insert(code, request);
        callback
    }

    fn respond(&self, mut stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line).unwrap_or(0) == 0 || line == "\r\n" {
                break;
            }
            lines.push(line.trim_end().to_owned());
        }
        let header = |name: &str| {
            let mut pairs = lines.iter().filter_map(|line| line.split_once(": "));
            let found = pairs.find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.to_owned())
        };
        let length = header("content-length").map_or(0, |length| length.parse().unwrap());
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let path = lines.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
        let response = match path {
            "/.well-known/openid-configuration" => Ok(self.discovery_document()),
            "/keys" => Ok(json!({"keys": [self.public_key()]})),
            // As the runner of GitHub Actions gives a job its token.
            _ if path.starts_with("/job?") => {
                let claims = self.state.lock().unwrap().claims.clone();
                let url = Url::parse(&format!("{}{path}", self.issuer)).unwrap();
                let audience =
                    url.query_pairs().into_owned().collect::<Parameters>().remove("audience");
                Ok(json!({"value": self.sign(&merge(claims, &json!({"aud": audience})))}))
            }
            "/info" => Ok(self.state.lock().unwrap().userinfo.clone()),
            "/token" => {
                let form = form_urlencoded::parse(&body).into_owned().collect();
                if self.is_client(&form, header("authorization")) {
                    self.token_response(&form).ok_or("invalid_grant")
                } else {
                    Err("invalid_client")
                }
            }
            _ => Err("invalid_request"),
        };
        let (status, body) = match response {
            Ok(response) => ("200 OK", response),
            Err(error) => ("400 Bad Request", json!({"error": error})),
        };
        let body = body.to_string();
        let head = format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\
             connection: close\r\n\r\n",
            body.len()
        );
        drop(stream.write_all(format!("{head}{body}").as_bytes()));
    }

    fn discovery_document(&self) -> Value {
        let at = |path: &str| format!("{}/{path}", self.issuer);
        let document = json!({
            "issuer": self.issuer,
            "authorization_endpoint": at("authorize"),
            "token_endpoint": at("token"),
            "userinfo_endpoint": at("info"),
            "jwks_uri": at("keys"),
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
            "code_challenge_methods_supported": ["S256"],
        });
        let mut state = self.state.lock().unwrap();
        state.discoveries += 1;
        merge(document, &state.discovery_fields)
    }

    pub(crate) fn public_key(&self) -> Value {
        // Uncompressed point: 4, x, y.
        let point = self.key.public_key().as_ref();
        let part = |range| BASE64_URL_SAFE_NO_PAD.encode(&point[range]);
        let (x, y) = (part(1..33), part(33..65));
        json!({"kty": "EC", "crv": "P-256", "use": "sig", "alg": "ES256", "kid": "1", "x": x, "y": y})
    }

    /// Whether a token request has the right client ID and secret.
    fn is_client(&self, form: &Parameters, authorization: Option<String>) -> bool {
        let basic = authorization.map(|header| {
            let pair = BASE64_STANDARD.decode(header.strip_prefix("Basic ").unwrap()).unwrap();
            // ID and secret are form-encoded (RFC 6749, section 2.3.1).
            let pair = String::from_utf8(pair).unwrap().replacen(':', "=", 1);
            form_urlencoded::parse(pair.as_bytes()).into_owned().next().unwrap()
        });
        self.state.lock().unwrap().secret_in_body = basic.is_none();
        let in_body = || Some((form.get("client_id")?.clone(), form.get("client_secret")?.clone()));
        let credentials = basic.or_else(in_body);
        credentials.is_some_and(|(id, secret)| (id.as_str(), secret.as_str()) == CLIENT_CREDENTIALS)
    }

    /// Response to a token request; none if its code or refresh token is invalid.
    fn token_response(&self, form: &Parameters) -> Option<Value> {
        let mut state = self.state.lock().unwrap();
        let mut claims = json!({"iss": self.issuer, "sub": "ann-1", "aud": CLIENT_CREDENTIALS.0});
        let now = SystemClock.now().0 / 1_000_000;
        (claims["iat"], claims["exp"]) = (json!(now), json!(now + 600));
        if form["grant_type"] == "refresh_token" {
            let known = state.refresh_token.as_ref()?;
            if *known != form["refresh_token"] {
                return None;
            }
            state.refresh_token = Some(format!("{known}'"));
        } else {
            let request = state.codes.remove(&form["code"])?;
            let shown = digest(&SHA256, form["code_verifier"].as_bytes());
            assert_eq!(request["code_challenge"], BASE64_URL_SAFE_NO_PAD.encode(shown));
            assert_eq!(request["redirect_uri"], form["redirect_uri"]);
            claims["nonce"] = json!(request["nonce"]);
        }
        claims.as_object_mut().unwrap().extend(state.claims.as_object().unwrap().clone());
        let tokens = json!({
            "access_token": "access",
            "token_type": "Bearer",
            "refresh_token": state.refresh_token,
            "id_token": self.sign(&claims),
        });
        Some(merge(tokens, &state.token_fields))
    }

    pub(crate) fn sign(&self, claims: &Value) -> String {
        self.sign_as(&json!({"alg": "ES256", "typ": "JWT", "kid": "1"}), claims)
    }

    pub(crate) fn sign_as(&self, header: &Value, claims: &Value) -> String {
        let part = |value: &Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
        let text = format!("{}.{}", part(header), part(claims));
        let signature = self.key.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
        format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }
}

/// Replaces fields of `base`; null removes a field.
fn merge(mut base: Value, more: &Value) -> Value {
    let object = base.as_object_mut().unwrap();
    object.extend(more.as_object().unwrap().clone());
    object.retain(|_, value| !value.is_null());
    base
}
