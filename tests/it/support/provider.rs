//! Replicas that are an OpenID Connect provider, and a browser.

use std::collections::BTreeMap;
use std::path::Path;

use muster_pachyderm::identity_v2::{IdentityServerConfig, IdpConnector, OidcClient};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use url::{Url, form_urlencoded};

use super::auth::{owned, start_setup_with_auth};
use super::client::Client;
use super::identity_admin::IdentityAdmin;
use super::replicas::{Replicas, Setup};
use super::wait;

/// Redirect URI of the applications.
pub(crate) const REDIRECT_URI: &str = "http://app.example/callback?inline=true";
pub(crate) const CLIENT_SECRET: &str = "a secret of an application";
/// Email address of the only user of mock connectors.
pub(crate) const MOCK_EMAIL: &str = "kilgore@kilgore.trout";

/// Replicas with the issuer URL of the first one, the mock connector `test` and the applications
/// `app` and `console`.
pub(crate) async fn start_provider(size: usize) -> Replicas {
    start_provider_with_flags(size, &[]).await
}

/// The same with more flags.
pub(crate) async fn start_provider_with_flags(size: usize, flags: &[&str]) -> Replicas {
    let folder = tempfile::tempdir().unwrap().keep();
    start_provider_with_key(size, &folder.join("data-key"), flags).await
}

/// The same with a data key in this file.
pub(crate) async fn start_provider_with_key(size: usize, key: &Path, flags: &[&str]) -> Replicas {
    let replicas = start_provider_without_waiting(size, key, flags).await;
    wait_for_keys(&replicas).await;
    replicas
}

/// The same, possibly before the first signing key is generated.
pub(crate) async fn start_provider_without_waiting(
    size: usize,
    key: &Path,
    flags: &[&str],
) -> Replicas {
    std::fs::write(key, "a data key of more than thirty-two bytes").unwrap();
    let key = format!("--data-key-file={}", key.display());
    let flags = owned(&[&[key.as_str(), "--allow-mock-connectors"], flags].concat());
    let replicas = start_setup_with_auth(size, Setup { flags, ..Setup::default() }).await;
    let client = replicas.client(0);
    let issuer = provider_url(&replicas, 0, "");
    let administrator = IdentityAdmin::new(&client);
    administrator.set_config(IdentityServerConfig { issuer, ..Default::default() }).await.unwrap();
    create_connector(
        &client,
        "test",
        "mockPassword",
        r#"{"username":"admin","password":"password"}"#,
    )
    .await;
    for (id, peers) in [("app", &["console"][..]), ("console", &[][..])] {
        let application = OidcClient {
            id: id.to_owned(),
            name: format!("<{id}>"),
            redirect_uris: owned(&[REDIRECT_URI]),
            trusted_peers: owned(peers),
            secret: CLIENT_SECRET.to_owned(),
        };
        administrator.create_client(&application).await.unwrap();
    }
    replicas
}

/// Waits until every replica has a signing key. The first one is generated after the issuer is set.
pub(crate) async fn wait_for_keys(replicas: &Replicas) {
    for at in 0..replicas.len() {
        wait::until_ok("a signing key", || async {
            let response = Browser::default().get(&provider_url(replicas, at, "/keys")).await;
            if response.status == 200 { Ok(()) } else { Err(format!("{}", response.status)) }
        })
        .await;
    }
}

pub(crate) async fn create_connector(client: &Client, id: &str, kind: &str, config: &str) {
    let connector = IdpConnector {
        id: id.to_owned(),
        name: format!("The {id}"),
        r#type: kind.to_owned(),
        json_config: config.to_owned(),
        ..IdpConnector::default()
    };
    IdentityAdmin::new(client).create_connector(&connector).await.unwrap();
}

pub(crate) fn provider_url(replicas: &Replicas, at: usize, path: &str) -> String {
    format!("http://127.0.0.1:{}/dex{path}", replicas.replica(at).identity)
}

/// URL at the first replica that starts a login with a connector.
pub(crate) fn login_url(replicas: &Replicas, connector: &str, query: &str) -> String {
    provider_url(replicas, 0, &format!("/auth/{connector}?{query}"))
}

#[derive(Clone, Debug)]
pub(crate) struct BrowserResponse {
    pub(crate) status: u16,
    /// Absolute URL of the redirect; empty for none.
    pub(crate) location: String,
    /// Names are in lower case.
    headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl BrowserResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Empty for none.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// The value of a hidden field of the page's form.
    pub(crate) fn field(&self, name: &str) -> String {
        let rest = self.body.split(&format!("name=\"{name}\" value=\"")).nth(1);
        rest.unwrap_or_else(|| panic!("{name}: {self:?}")).split('"').next().unwrap().to_owned()
    }

    /// A query parameter of the redirect; empty for none.
    pub(crate) fn query_parameter(&self, name: &str) -> String {
        let url = Url::parse(&self.location).unwrap_or_else(|error| panic!("{error}: {self:?}"));
        let found = url.query_pairs().find(|(key, _)| key == name);
        found.map_or_default(|(_, value)| value.into_owned())
    }
}

/// Sends all cookies to every port, and follows no redirects.
#[derive(Clone, Default)]
pub(crate) struct Browser {
    cookies: BTreeMap<String, String>,
}

impl Browser {
    pub(crate) async fn get(&mut self, url: &str) -> BrowserResponse {
        self.request(url, None, &[]).await
    }

    pub(crate) async fn post(&mut self, url: &str, form: &[(&str, &str)]) -> BrowserResponse {
        self.request(url, Some(form), &[]).await
    }

    pub(crate) async fn request(
        &mut self,
        url: &str,
        form: Option<&[(&str, &str)]>,
        headers: &[(&str, &str)],
    ) -> BrowserResponse {
        let url = Url::parse(url).unwrap();
        let cookies: Vec<String> =
            self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let cookies = cookies.join("; ");
        let mut headers = headers.to_vec();
        if !cookies.is_empty() {
            headers.push(("cookie", &cookies));
        }
        let (head, body) = send_request(&url, form.map(encode_form), &headers).await;
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let lines = head.lines().skip(1).filter_map(|line| line.split_once(": "));
        let headers: Vec<(String, String)> =
            lines.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect();
        for (_, cookie) in headers.iter().filter(|(name, _)| name == "set-cookie") {
            let (name, rest) = cookie.split_once('=').unwrap();
            match rest.split(';').next().unwrap() {
                "" => self.cookies.remove(name),
                value => self.cookies.insert(name.to_owned(), value.to_owned()),
            };
        }
        let location = headers.iter().find(|(name, _)| name == "location");
        let location = location.map_or_else(String::new, |(_, to)| url.join(to).unwrap().into());
        BrowserResponse { status, location, headers, body }
    }

    pub(crate) fn clear_cookies(&mut self) {
        self.cookies.clear();
    }
}

/// Sends a request and returns the head and the body of the response.
async fn send_request(
    url: &Url,
    form: Option<String>,
    headers: &[(&str, &str)],
) -> (String, String) {
    let to = (url.host_str().unwrap(), url.port_or_known_default().unwrap());
    let mut stream = TcpStream::connect(to).await.unwrap();
    let query = url.query().map_or_default(|query| format!("?{query}"));
    let method = if form.is_some() { "POST" } else { "GET" };
    let form = form.unwrap_or_default();
    let mut request = format!(
        "{method} {}{query} HTTP/1.1\r\nhost: {}:{}\r\nconnection: close\r\ncontent-length: {}\r\n",
        url.path(),
        to.0,
        to.1,
        form.len()
    );
    for (name, value) in headers {
        request.extend([name, ": ", value, "\r\n"]);
    }
    stream.write_all(format!("{request}\r\n{form}").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) =
        response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{url}: {response}"));
    (head.to_owned(), body.to_owned())
}

pub(crate) fn encode_form(form: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish()
}

/// Query of an authorization request, with more parameters at the end.
pub(crate) fn authorization_query(client: &str, scope: &str, more: &[(&str, &str)]) -> String {
    let usual = [
        ("client_id", client),
        ("redirect_uri", REDIRECT_URI),
        ("response_type", "code"),
        ("scope", scope),
        ("state", "a b&c=#%"),
    ];
    encode_form(&[&usual, more].concat())
}

/// Signs the mock user in, each step at the next replica, and returns the last response.
pub(crate) async fn sign_in(replicas: &Replicas, query: &str) -> BrowserResponse {
    sign_in_as(replicas, query, ("admin", "password")).await
}

/// The same with another login name and password.
pub(crate) async fn sign_in_as(
    replicas: &Replicas,
    query: &str,
    (name, password): (&str, &str),
) -> BrowserResponse {
    let mut browser = Browser::default();
    let redirect = browser.get(&provider_url(replicas, 0, &format!("/auth?{query}"))).await;
    let redirect = browser.get(&at_replica(&redirect.location, replicas, 1)).await;
    let form = browser.get(&at_replica(&redirect.location, replicas, 2)).await;
    assert_eq!(form.status, 200, "{form:?}");
    let filled = [("login", name), ("password", password)];
    browser.post(&at_replica(&redirect.location, replicas, 3), &filled).await
}

/// The same URL at another replica.
pub(crate) fn at_replica(url: &str, replicas: &Replicas, step: usize) -> String {
    let mut url = Url::parse(url).unwrap();
    url.set_port(Some(replicas.replica(step % replicas.len()).identity)).unwrap();
    url.into()
}

/// Sends a request to the token endpoint.
pub(crate) async fn request_tokens(
    replicas: &Replicas,
    at: usize,
    client: &str,
    more: &[(&str, &str)],
) -> BrowserResponse {
    let form = [&[("client_id", client), ("client_secret", CLIENT_SECRET)], more].concat();
    Browser::default().post(&provider_url(replicas, at, "/token"), &form).await
}

/// Redeems an authorization code.
pub(crate) async fn redeem_code(
    replicas: &Replicas,
    at: usize,
    client: &str,
    code: &str,
) -> BrowserResponse {
    let more =
        [("grant_type", "authorization_code"), ("code", code), ("redirect_uri", REDIRECT_URI)];
    request_tokens(replicas, at, client, &more).await
}

/// Uses a refresh token.
pub(crate) async fn refresh_tokens(
    replicas: &Replicas,
    at: usize,
    client: &str,
    token: &Value,
) -> BrowserResponse {
    let token = token.as_str().unwrap_or_default();
    let more = [("grant_type", "refresh_token"), ("refresh_token", token)];
    request_tokens(replicas, at, client, &more).await
}

/// Sends an access token to the userinfo endpoint.
pub(crate) async fn userinfo(replicas: &Replicas, at: usize, token: &Value) -> BrowserResponse {
    let bearer = format!("Bearer {}", token.as_str().unwrap());
    let url = provider_url(replicas, at, "/userinfo");
    Browser::default().request(&url, None, &[("authorization", &bearer)]).await
}

/// The claims of a token, without a check of the signature.
pub(crate) fn claims(token: &Value) -> Value {
    use base64::Engine as _;
    let claims = token.as_str().unwrap().split('.').nth(1).unwrap();
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(claims).unwrap();
    serde_json::from_slice(&claims).unwrap()
}
