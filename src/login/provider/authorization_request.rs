//! Authorization requests (OpenID Connect Core, section 3.1.2.1).
//!
//! Until the redirect URI is verified, errors are shown to the user on a page. After that, they are
//! sent to the application.

use muster_identity::connectors::BrowserRequest;
use muster_identity::issuer::Issuer;
use muster_identity::pkce;
use muster_log::OidcClient;
use muster_state::identity::clients::is_public;
use serde::{Deserialize, Serialize};
use url::{Url, form_urlencoded};

use super::scopes::Scopes;

/// A valid authorization request. Part of the login cookie, so its field names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent parameters of a request")]
pub struct AuthorizationRequest {
    pub client_id: String,
    pub redirect_uri: String,
    /// Separated by spaces.
    pub scope: String,
    /// Returned to the application unchanged.
    pub state: String,
    /// Copied to the ID token; empty if absent.
    pub nonce: String,
    /// PKCE challenge; empty if absent.
    pub challenge: String,
    /// Whether the user must authenticate again (`prompt=login`).
    pub anew: bool,
    /// Maximum seconds since the last authentication.
    pub max_age: Option<u64>,
    /// The user that the application expects; empty if absent.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub login_hint: String,
    /// Whether the user must select an account (`prompt=select_account`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub select_account: bool,
    /// Whether the response is a posted form (`response_mode=form_post`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_form_post: bool,
    /// Whether no page may be shown (`prompt=none`). Such a login needs no cookie.
    #[serde(skip)]
    pub is_silent: bool,
    /// The digest of the device code, if a device signs in. Then `state` is the user code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_code_digest: Option<String>,
}

/// Characters of `login_hint`, which is stored in a cookie.
const HINT_CHARS_MAX: usize = 200;

/// Why a request is rejected, and who is informed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthorizationRejection {
    /// Shown to the user, because the redirect URI is not verified.
    ShowPage(RequestError),
    /// Sent to the application.
    Redirect(BrowserRequest),
}

/// Errors that are shown to the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    DuplicateParameter,
    /// `client_id` is unknown.
    UnknownClient,
    /// `redirect_uri` is not registered for the client.
    UnregisteredRedirectUri,
    /// The login of a device has ended, or was not confirmed in this browser.
    UnknownUserCode,
}

const UNIQUE_PARAMETERS: [&str; 14] = [
    "client_id",
    "redirect_uri",
    "response_type",
    "scope",
    "state",
    "nonce",
    "code_challenge",
    "code_challenge_method",
    "prompt",
    "request",
    "request_uri",
    "registration",
    "connector_id",
    "max_age",
];

/// The decoded parameters of a query or form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub fn parse(text: &str) -> Parameters {
        Parameters(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// The first value; empty if absent.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.as_str())
    }

    /// Whether one of `names` occurs more than once.
    pub fn has_duplicate(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.0.iter().filter(|(key, _)| key == name).count() > 1)
    }

    pub fn into_pairs(self) -> Vec<(String, String)> {
        self.0
    }

    /// The query without this parameter.
    pub fn without(&self, name: &str) -> String {
        let remaining = self.0.iter().filter(|(key, _)| key != name);
        form_urlencoded::Serializer::new(String::new()).extend_pairs(remaining).finish()
    }
}

impl AuthorizationRequest {
    /// Validates an authorization request. `clients` looks up a client by ID.
    pub fn parse<'a>(
        parameters: &Parameters,
        issuer: &Issuer,
        clients: impl Fn(&str) -> Option<&'a OidcClient>,
    ) -> Result<AuthorizationRequest, AuthorizationRejection> {
        if parameters.has_duplicate(&UNIQUE_PARAMETERS) {
            return Err(AuthorizationRejection::ShowPage(RequestError::DuplicateParameter));
        }
        let client = clients(parameters.get("client_id"))
            .ok_or(AuthorizationRejection::ShowPage(RequestError::UnknownClient))?;
        let redirect_uri = parameters.get("redirect_uri");
        if !is_registered(client, redirect_uri) {
            return Err(AuthorizationRejection::ShowPage(RequestError::UnregisteredRedirectUri));
        }

        let scopes = Scopes::parse(parameters.get("scope"));
        let request = AuthorizationRequest {
            client_id: client.id.clone(),
            redirect_uri: redirect_uri.to_owned(),
            scope: scopes.text(),
            state: parameters.get("state").to_owned(),
            nonce: parameters.get("nonce").to_owned(),
            challenge: parameters.get("code_challenge").to_owned(),
            anew: has_prompt(parameters, "login"),
            max_age: parameters.get("max_age").parse().ok(),
            login_hint: hint(parameters.get("login_hint")),
            select_account: has_prompt(parameters, "select_account"),
            is_silent: has_prompt(parameters, "none"),
            wants_form_post: parameters.get("response_mode") == "form_post",
            device_code_digest: None,
        };

        // The redirect URI is verified, so further errors can be sent to the application.
        let first_error = find_error(parameters, &request, &scopes).or_else(|| {
            if is_public(client) && request.challenge.is_empty() {
                return Some(("invalid_request", "a public client needs PKCE".to_owned()));
            }
            let peer = scopes.find_untrusting_peer(&client.id, clients)?;
            Some(("invalid_scope", format!("{} does not trust this client", error_text(peer))))
        });
        match first_error {
            Some((error, reason)) => Err(AuthorizationRejection::Redirect(
                request.error_response(issuer, error, &reason),
            )),
            None => Ok(request),
        }
    }

    /// Whether the redirect URI is still registered: the client may have changed during the login.
    pub fn has_registered_redirect_uri(&self, client: Option<&OidcClient>) -> bool {
        client.is_some_and(|client| match self.device_code_digest {
            None => is_registered(client, &self.redirect_uri),
            Some(_) => client.settings.as_ref().is_some_and(|it| it.allows_device_flow),
        })
    }

    pub fn success_response(&self, issuer: &Issuer, code: &str) -> BrowserRequest {
        self.response(issuer, &[("code", code)])
    }

    pub fn error_response(&self, issuer: &Issuer, error: &str, reason: &str) -> BrowserRequest {
        self.response(issuer, &[("error", error), ("error_description", reason)])
    }

    /// Sends parameters to the redirect URI, which is otherwise unchanged. Clients of several providers
    /// need `iss` (RFC 9207).
    fn response(&self, issuer: &Issuer, more: &[(&'static str, &str)]) -> BrowserRequest {
        let mut fields: Vec<_> =
            more.iter().map(|&(name, value)| (name, value.to_owned())).collect();
        if !self.state.is_empty() {
            fields.push(("state", self.state.clone()));
        }
        fields.push(("iss", issuer.text().to_owned()));

        if self.wants_form_post {
            return BrowserRequest::Post { url: self.redirect_uri.clone(), fields };
        }
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        BrowserRequest::Redirect(with_query(&self.redirect_uri, &query))
    }
}

/// Adds `query` to a URI, which is otherwise unchanged.
pub(super) fn with_query(uri: &str, query: &str) -> String {
    let separator = match uri.split_once('?') {
        None => "?",
        Some((_, query_of_uri)) if query_of_uri.is_empty() || query_of_uri.ends_with('&') => "",
        Some(_) => "&",
    };
    format!("{uri}{separator}{query}")
}

/// With a fragment, the application would not receive the code. As in Dex, a public client without
/// redirect URIs may use any on loopback, unless it is for devices, which need a confirmation.
fn is_registered(client: &OidcClient, redirect_uri: &str) -> bool {
    let is_any = accepts_any_loopback(client) && split_loopback(redirect_uri).is_some();
    !redirect_uri.contains('#')
        && (is_any || is_one_of(&client.redirect_uris, redirect_uri, is_public(client)))
}

fn accepts_any_loopback(client: &OidcClient) -> bool {
    let settings = client.settings.as_ref();
    client.redirect_uris.is_empty()
        && settings.is_some_and(|it| it.is_public && !it.allows_device_flow)
}

/// Exact comparison, including the query. A public client may listen on any port of a loopback
/// address (RFC 8252, section 7.3).
pub(super) fn is_one_of(uris: &[String], uri: &str, is_public: bool) -> bool {
    let loopback = if is_public { split_loopback(uri) } else { None };
    uris.iter().any(|it| it == uri || (loopback.is_some() && split_loopback(it) == loopback))
}

/// Whether a redirect URI that a public client may use has this origin.
pub(super) fn has_origin(client: &OidcClient, origin: &str) -> bool {
    let host = |uri| split_loopback(uri).map(|(host, _)| host);
    let is_same = |uri: &String| {
        let found = Url::parse(uri).map(|url| url.origin());
        found.is_ok_and(|it| it.is_tuple() && it.ascii_serialization() == origin)
    };
    let uris = &client.redirect_uris;
    let is_loopback = host(origin).is_some()
        && (accepts_any_loopback(client) || uris.iter().any(|uri| host(uri) == host(origin)));
    is_loopback || uris.iter().any(is_same)
}

/// The host of an HTTP URI on loopback, and what follows its port.
fn split_loopback(uri: &str) -> Option<(&'static str, &str)> {
    let authority = uri.strip_prefix("http://").filter(|it| !it.contains(char::is_control))?;
    let mut hosts = ["127.0.0.1", "[::1]", "localhost"].into_iter();
    let (host, rest) = hosts.find_map(|host| Some((host, authority.strip_prefix(host)?)))?;
    let port = rest.strip_prefix(':');
    let rest = port.map_or(rest, |port| port.trim_start_matches(|c: char| c.is_ascii_digit()));
    (rest.is_empty() || rest.starts_with(['/', '?'])).then_some((host, rest))
}

/// The first error of a request with a verified redirect URI, as OAuth error code and description.
fn find_error(
    parameters: &Parameters,
    request: &AuthorizationRequest,
    scopes: &Scopes,
) -> Option<(&'static str, String)> {
    let error_response = |error, reason: &str| Some((error, reason.to_owned()));
    for (name, error) in [
        ("request", "request_not_supported"),
        ("request_uri", "request_uri_not_supported"),
        ("registration", "registration_not_supported"),
    ] {
        if !parameters.get(name).is_empty() {
            return error_response(error, "request parameters must be in the query");
        }
    }

    match parameters.get("response_type") {
        "code" => (),
        "" => return error_response("invalid_request", "response_type is missing"),
        _ => return error_response("unsupported_response_type", "response_type must be code"),
    }

    if !["", "query", "form_post"].contains(&parameters.get("response_mode")) {
        return error_response("invalid_request", "response_mode must be query or form_post");
    }

    let method = parameters.get("code_challenge_method");
    if !request.challenge.is_empty() || !method.is_empty() {
        if method != "S256" {
            return error_response("invalid_request", "code_challenge_method must be S256");
        }
        if !pkce::is_challenge(&request.challenge) {
            return error_response(
                "invalid_request",
                "code_challenge must be a SHA-256 digest in URL-safe base64",
            );
        }
    }

    if !scopes.is_openid() {
        return error_response("invalid_scope", "scope must contain openid");
    }
    if !parameters.get("max_age").is_empty() && request.max_age.is_none() {
        return error_response("invalid_request", "max_age must be a number of seconds");
    }
    if request.is_silent && parameters.get("prompt").split_whitespace().count() > 1 {
        return error_response("invalid_request", "prompt=none excludes other values");
    }
    None
}

/// Drops hints that are too long or contain control characters.
fn hint(text: &str) -> String {
    let is_name = text.chars().count() <= HINT_CHARS_MAX && !text.contains(char::is_control);
    if is_name { text.to_owned() } else { String::new() }
}

fn has_prompt(parameters: &Parameters, wanted: &str) -> bool {
    parameters.get("prompt").split(' ').any(|word| word == wanted)
}

/// Removes characters that are not allowed in `error_description` (RFC 6749, section 4.1.2.1).
fn error_text(text: &str) -> String {
    let is_allowed = |c: &char| (' '..='~').contains(c) && !['"', '\\'].contains(c);
    text.chars().filter(is_allowed).take(100).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONSOLE: &str = "http://localhost:30650/oauth/callback/?inline=true";

    fn client() -> OidcClient {
        OidcClient {
            id: "console".to_owned(),
            redirect_uris: vec![CONSOLE.to_owned(), "http://h/cb".to_owned()],
            ..OidcClient::default()
        }
    }

    fn read(query: &str) -> Result<AuthorizationRequest, AuthorizationRejection> {
        let client = client();
        let issuer = Issuer::new("http://i/dex").unwrap();
        AuthorizationRequest::parse(&Parameters::parse(query), &issuer, |id| {
            (id == "console").then_some(&client)
        })
    }

    fn error(query: &str) -> String {
        match read(&format!("client_id=console&redirect_uri=http://h/cb&state=s&{query}")) {
            Err(AuthorizationRejection::Redirect(BrowserRequest::Redirect(url))) => {
                Parameters::parse(url.split_once('?').unwrap().1).get("error").to_owned()
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn unencoded_request_of_console_is_accepted() {
        let request = read(&format!(
            "client_id=console&redirect_uri={CONSOLE}&response_type=code&scope=openid+email&state=abc&connection=x"
        ))
        .unwrap();
        assert_eq!(request.redirect_uri, CONSOLE);
        let BrowserRequest::Redirect(back) =
            request.success_response(&Issuer::new("http://i/dex").unwrap(), "c/1")
        else {
            panic!("no redirect")
        };
        assert_eq!(back, format!("{CONSOLE}&code=c%2F1&state=abc&iss=http%3A%2F%2Fi%2Fdex"));
    }

    #[test]
    fn unregistered_redirect_uris_are_rejected() {
        for nasty in [
            "",
            "http://h",
            "http://h/cb/",
            "http://h/CB",
            "http://H/cb",
            "https://h/cb",
            "http://h:80/cb",
            "http://h:81/cb",
            "http://h/cb%3Fa=b",
            "http://h/cb%23",
            "http://h/cb%23x",
            "http://h/%2563b",
            "http://h/./cb",
            "http://h/x/../cb",
            "http://h//cb",
            "http://h/cb%00",
            "http://h/cb%20",
            "%20http://h/cb",
            "http://a@h/cb",
            "http://h@evil/cb",
            "//h/cb",
            "/cb",
            "http://evil/?http://h/cb",
            "http://h.evil/cb",
            "http:h/cb",
            "http:\\\\h/cb",
            "javascript:alert(1)",
            "data:text/html,x",
            "urn:ietf:wg:oauth:2.0:oob",
            "http://h/cb%0d%0aa:b",
        ] {
            let query =
                format!("client_id=console&response_type=code&scope=openid&redirect_uri={nasty}");
            assert_eq!(
                read(&query),
                Err(AuthorizationRejection::ShowPage(RequestError::UnregisteredRedirectUri)),
                "{nasty}"
            );
        }
    }

    #[test]
    fn only_public_clients_may_choose_their_loopback_port() {
        let client = |is_public, uris: &[&str]| OidcClient {
            redirect_uris: uris.iter().map(|&uri| uri.to_owned()).collect(),
            settings: Some(muster_log::ClientSettings { is_public, ..Default::default() }),
            ..OidcClient::default()
        };
        let (public, open) = (client(true, &["http://127.0.0.1/cb"]), client(true, &[]));
        assert!(is_registered(&public, "http://127.0.0.1:4711/cb"));
        assert!(is_registered(&open, "http://[::1]:4711/any"));
        assert!(!is_registered(&public, "http://127.0.0.1:4711/other"));
        assert!(!is_registered(&client(false, &["http://127.0.0.1/cb"]), "http://127.0.0.1:1/cb"));
        assert!(!is_registered(&client(false, &[]), "http://127.0.0.1/cb"));
        for nasty in [
            "http://127.0.0.1:1@evil/cb",
            "http://127.0.0.1.evil/cb",
            "http://localhost.evil/cb",
            "http://127.0.0.1:1\\@evil/cb",
            "http://127.0.0.10/cb",
            "http://127.0.0.1:1/cb#x",
            "https://evil/cb",
        ] {
            assert!(!is_registered(&public, nasty) && !is_registered(&open, nasty), "{nasty}");
        }
    }

    #[test]
    fn duplicate_parameters_are_rejected_without_redirect() {
        for twice in UNIQUE_PARAMETERS {
            let query = format!(
                "client_id=console&redirect_uri=http://h/cb&response_type=code&scope=openid&{twice}=a&{twice}=a"
            );
            assert_eq!(
                read(&query),
                Err(AuthorizationRejection::ShowPage(RequestError::DuplicateParameter)),
                "{twice}"
            );
        }
        assert_eq!(
            read("client_id=nobody"),
            Err(AuthorizationRejection::ShowPage(RequestError::UnknownClient))
        );
    }

    #[test]
    fn other_errors_are_sent_to_the_application() {
        for (query, expected) in [
            ("scope=openid", "invalid_request"),
            ("scope=openid&response_type=token", "unsupported_response_type"),
            ("scope=openid&response_type=code+id_token", "unsupported_response_type"),
            ("scope=email&response_type=code", "invalid_scope"),
            ("response_type=code", "invalid_scope"),
            ("scope=openid&response_type=code&request=x", "request_not_supported"),
            ("scope=openid&response_type=code&request_uri=x", "request_uri_not_supported"),
            ("scope=openid&response_type=code&code_challenge=x", "invalid_request"),
            (
                "scope=openid&response_type=code&code_challenge=x&code_challenge_method=plain",
                "invalid_request",
            ),
            ("scope=openid&response_type=code&code_challenge_method=S256", "invalid_request"),
            ("scope=openid&response_type=code&prompt=none+login", "invalid_request"),
            ("scope=openid&response_type=code&max_age=soon", "invalid_request"),
            ("scope=openid+audience:server:client_id:pachd&response_type=code", "invalid_scope"),
        ] {
            assert_eq!(error(query), expected, "{query}");
        }
    }

    #[test]
    fn state_is_returned_unchanged() {
        let request = read(
            "client_id=console&redirect_uri=http://h/cb&response_type=code&scope=openid&state=a%20b%26c%3D%23%25",
        );
        let BrowserRequest::Redirect(back) =
            request.unwrap().success_response(&Issuer::new("http://i").unwrap(), "c")
        else {
            panic!("no redirect")
        };
        let query = Parameters::parse(back.split_once('?').unwrap().1);
        assert_eq!(
            (query.get("state"), query.get("code"), query.get("iss")),
            ("a b&c=#%", "c", "http://i")
        );
    }
}
