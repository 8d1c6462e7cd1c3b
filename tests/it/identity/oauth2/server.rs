//! Mock of a service with OAuth 2 and a REST API. It checks the client, the code, PKCE and tokens.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use url::{Url, form_urlencoded};

pub(super) const CLIENT_ID: &str = "muster";
pub(super) const SECRET: &str = "se:cr&et";

pub(super) type Parameters = BTreeMap<String, String>;
type Handler = Box<dyn Fn(&Request) -> Reply + Send>;

pub(super) struct Request {
    pub(super) url: Url,
    pub(super) query: Parameters,
    pub(super) authorization: String,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn form(&self) -> Parameters {
        form_urlencoded::parse(&self.body).into_owned().collect()
    }

    /// The items of the requested page, and the URL of the next one.
    pub(super) fn page(&self, items: &[Value], size: usize) -> (Vec<Value>, Option<String>) {
        let number: usize = self.query.get("page").map_or(1, |number| number.parse().unwrap());
        let mut next = self.url.clone();
        next.set_query(Some(&format!("page={}", number + 1)));
        let page = items.iter().skip((number - 1) * size).take(size).cloned().collect();
        (page, (items.len() > number * size).then(|| next.into()))
    }
}

#[derive(Clone)]
pub(super) struct Reply {
    status: u16,
    headers: String,
    body: String,
}

impl Reply {
    pub(super) fn json(status: u16, body: &Value) -> Reply {
        Reply::text(status, &body.to_string())
    }

    pub(super) fn text(status: u16, body: &str) -> Reply {
        Reply { status, headers: String::new(), body: body.to_owned() }
    }

    pub(super) fn error(status: u16, code: &str, description: &str) -> Reply {
        Reply::json(status, &json!({"error": code, "error_description": description}))
    }

    pub(super) fn header(mut self, name: &str, value: &str) -> Reply {
        self.headers.extend([name, ": ", value, "\r\n"]);
        self
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum RefreshTokens {
    None,
    SingleUse,
    Reusable,
}

/// How the token endpoint behaves.
pub(super) struct TokenEndpoint {
    pub(super) path: &'static str,
    pub(super) wants_secret_in_header: bool,
    /// Required if true, rejected if false.
    pub(super) has_pkce: bool,
    pub(super) refresh_tokens: RefreshTokens,
    pub(super) wrong_client: Reply,
    pub(super) wrong_code: Reply,
    pub(super) wrong_refresh_token: Reply,
}

impl TokenEndpoint {
    pub(super) fn standard(path: &'static str) -> TokenEndpoint {
        TokenEndpoint {
            path,
            wants_secret_in_header: false,
            has_pkce: true,
            refresh_tokens: RefreshTokens::SingleUse,
            wrong_client: Reply::error(401, "invalid_client", ""),
            wrong_code: Reply::error(400, "invalid_grant", ""),
            wrong_refresh_token: Reply::error(400, "invalid_grant", ""),
        }
    }
}

pub(super) struct State {
    pub(super) endpoint: TokenEndpoint,
    /// The end of each access token.
    pub(super) token_suffix: String,
    /// Replaces the responses of all paths that need an access token.
    pub(super) outage: Option<Reply>,
    /// Answers token requests with other grant types.
    pub(super) other_grants: Option<Handler>,
    /// The paths of all requests.
    pub(super) requests: Vec<String>,
    access_token: Option<String>,
    refresh_tokens: Vec<String>,
    codes: BTreeMap<String, Parameters>,
    /// With whether they need the user's access token.
    routes: BTreeMap<String, (bool, Handler)>,
}

/// Runs until the process exits.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

impl Server {
    pub(super) fn start(endpoint: TokenEndpoint) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = State {
            endpoint,
            token_suffix: String::new(),
            outage: None,
            other_grants: None,
            requests: Vec::new(),
            access_token: None,
            refresh_tokens: Vec::new(),
            codes: BTreeMap::new(),
            routes: BTreeMap::new(),
        };
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Server { url, state: Arc::new(Mutex::new(state)) };
        let own = server.clone();
        thread::spawn(move || listener.incoming().flatten().for_each(|it| own.respond(&it)));
        server
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Adds a path that needs the user's access token.
    pub(super) fn route(&self, path: &str, handler: impl Fn(&Request) -> Reply + Send + 'static) {
        self.state().routes.insert(path.to_owned(), (true, Box::new(handler)));
    }

    pub(super) fn open_route(
        &self,
        path: &str,
        handler: impl Fn(&Request) -> Reply + Send + 'static,
    ) {
        self.state().routes.insert(path.to_owned(), (false, Box::new(handler)));
    }

    pub(super) fn reply(&self, path: &str, reply: Reply) {
        self.route(path, move |_| reply.clone());
    }

    pub(super) fn json(&self, path: &str, body: &Value) {
        self.reply(path, Reply::json(200, body));
    }

    /// A list in pages of two items, with the header `Link`.
    pub(super) fn list(&self, path: &str, items: Vec<Value>) {
        self.route(path, move |request| {
            let (page, next) = request.page(&items, 2);
            let mut link = format!("<{}>; rel=\"prev\"", request.url);
            if let Some(next) = next {
                link = format!("{link}, <{next}>; rel=\"next\"");
            }
            Reply::json(200, &json!(page)).header("link", &link)
        });
    }

    pub(super) fn expire_access_token(&self) {
        self.state().access_token = None;
    }

    pub(super) fn revoke_tokens(&self) {
        self.expire_access_token();
        self.state().refresh_tokens.clear();
    }

    /// Grants the authorization request of this URL, and returns the code.
    pub(super) fn authorize(&self, url: &str) -> String {
        assert!(url.starts_with(&self.url), "{url}");
        let request: Parameters = Url::parse(url).unwrap().query_pairs().into_owned().collect();
        assert_eq!((&*request["client_id"], &*request["response_type"]), (CLIENT_ID, "code"));
        let mut state = self.state();
        let code = format!("code-{}", state.requests.len());
        state.codes.insert(code.clone(), request);
        code
    }

    fn respond(&self, mut stream: &TcpStream) {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let Some(target) = lines.first().and_then(|line| line.split(' ').nth(1)) else { return };
        let header = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
        reader.read_exact(&mut body).unwrap();
        let url = Url::parse(&format!("{}{target}", self.url)).unwrap();
        let query = url.query_pairs().into_owned().collect();
        let authorization = header("authorization: ").unwrap_or_default().to_owned();
        let Reply { status, headers, body } =
            self.state().answer(&Request { url, query, authorization, body });
        let length = body.len();
        let head = format!("{headers}content-length: {length}\r\nconnection: close\r\n");
        drop(stream.write_all(format!("HTTP/1.1 {status} Status\r\n{head}\r\n{body}").as_bytes()));
    }
}

impl State {
    fn answer(&mut self, request: &Request) -> Reply {
        let path = request.url.path();
        self.requests.push(path.to_owned());
        let bearer = self.access_token.as_ref().map(|token| format!("Bearer {token}"));
        match self.routes.get(path) {
            None if path == self.endpoint.path => self.token_reply(request),
            None => Reply::json(404, &json!({"message": "Not Found"})),
            Some((false, handler)) => handler(request),
            Some(_) if bearer.as_ref() != Some(&request.authorization) => {
                Reply::json(401, &json!({"message": "Bad credentials"}))
            }
            Some((true, handler)) => self.outage.clone().unwrap_or_else(|| handler(request)),
        }
    }

    fn token_reply(&mut self, request: &Request) -> Reply {
        let form = request.form();
        let field = |name: &str| form.get(name).map_or("", String::as_str);
        let grant = field("grant_type");
        if let Some(handler) = &self.other_grants
            && !["authorization_code", "refresh_token"].contains(&grant)
        {
            return handler(request);
        }
        let is_client = if self.endpoint.wants_secret_in_header {
            let credentials = BASE64_STANDARD.encode("muster:se%3Acr%26et");
            request.authorization == format!("Basic {credentials}")
        } else {
            (field("client_id"), field("client_secret")) == (CLIENT_ID, SECRET)
        };
        if !is_client {
            return self.endpoint.wrong_client.clone();
        }
        if grant == "refresh_token" {
            if !self.refresh_tokens.iter().any(|token| token == field("refresh_token")) {
                return self.endpoint.wrong_refresh_token.clone();
            }
        } else {
            let challenge = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(field("code_verifier")));
            let has_pkce = self.endpoint.has_pkce;
            let is_valid = self.codes.remove(field("code")).is_some_and(|granted| {
                granted["redirect_uri"] == field("redirect_uri")
                    && form.contains_key("code_verifier") == has_pkce
                    && granted.get("code_challenge") == has_pkce.then_some(&challenge)
            });
            if !is_valid {
                return self.endpoint.wrong_code.clone();
            }
        }
        self.issue_tokens()
    }

    fn issue_tokens(&mut self) -> Reply {
        let serial = self.requests.len();
        self.access_token = Some(format!("access-{serial}{}", self.token_suffix));
        let mut body = json!({"access_token": self.access_token, "token_type": "bearer"});
        if self.endpoint.refresh_tokens == RefreshTokens::SingleUse {
            self.refresh_tokens.clear();
        }
        if self.endpoint.refresh_tokens != RefreshTokens::None {
            self.refresh_tokens.push(format!("refresh-{serial}"));
            body["refresh_token"] = json!(self.refresh_tokens.last());
        }
        Reply::json(200, &body)
    }
}
