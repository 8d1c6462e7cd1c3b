//! One request to the console: who sent it, its parameters, and the API on their behalf.

use std::cell::Cell;
use std::time::Duration;

use actix_web::http::header::{ContentType, LOCATION, SET_COOKIE};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse};
use askama::Template;
use muster_actors::context::ServerContext;
use muster_actors::context::console_sessions::{ConsoleSessions, OpenSession};
use muster_actors::context::local_api::{LocalApi, LocalChannel};
use muster_base::net::metadata::TOKEN;
use muster_base::secrets::entropy;
use muster_log::caller::Who;
use muster_log::{Caller, RejectionKind};
use muster_proto::v1::fleet_client::FleetClient;
use muster_proto::v1::incident_client::IncidentClient;
use muster_proto::v1::replica_client::ReplicaClient;
use muster_state::rpcs::Rpc;
use muster_state::{State, secret};
use muster_text::shorten;
use prost_types::Timestamp;
use tokio::time::Instant;
use tonic::codegen::http::HeaderValue;
use url::form_urlencoded;

use super::cookies::{Cookie, Cookies};
use super::download::compressed;
use crate::cross_site;

/// A page waits this long for a quorum, so that an election goes unnoticed.
pub(super) const QUORUM_TIMEOUT: Duration = Duration::from_secs(4);
/// Characters of a notice, which must fit into a cookie.
const NOTICE_CHARS_MAX: usize = 500;

pub(super) struct RequestContext {
    pub(super) server: &'static ServerContext,
    pub(super) request: HttpRequest,
    /// Current if there is a quorum. Only for sessions and permissions: data comes from the API.
    pub(super) state: State,
    pub(super) has_quorum: bool,
    pub(super) session: Option<OpenSession>,
    /// `None` without a valid session, and while auth is off.
    pub(super) principal: Option<String>,
    api: LocalApi,
    /// The value of [`Cookie::Session`], or a new one.
    secret: String,
    /// The parameters of the form, followed by the parameters of the query.
    parameters: Vec<(String, String)>,
    /// How many of the parameters belong to the form.
    form_parameters: usize,
    is_notice_shown: Cell<bool>,
}

impl RequestContext {
    pub(super) async fn new(
        server: &'static ServerContext,
        api: &LocalApi,
        request: HttpRequest,
        form: &[u8],
    ) -> RequestContext {
        let current = current_state(server).await;
        let has_quorum = current.is_some();
        let state = current.unwrap_or_else(|| server.reader.local());

        let secret = Cookies { server, request: &request }.get(Cookie::Session);
        let session =
            ConsoleSessions(server).find(&state, &secret).filter(|session| !session.record.is_link);
        let principal = session.as_ref().and_then(|session| principal_of(server, &state, session));

        let pairs = form_urlencoded::parse(form)
            .chain(form_urlencoded::parse(request.query_string().as_bytes()));
        let parameters = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        RequestContext {
            server,
            request,
            state,
            has_quorum,
            session,
            principal,
            api: api.clone(),
            secret: if secret.is_empty() { entropy::browser_secret() } else { secret },
            parameters,
            form_parameters: form_urlencoded::parse(form).count(),
            is_notice_shown: Cell::new(false),
        }
    }

    pub(super) fn needs_sign_in(&self) -> bool {
        self.state.auth().is_on() && self.principal.is_none()
    }

    /// Why the state may be outdated. An overloaded replica can miss the deadline despite a quorum.
    pub(super) fn quorum_problem(&self) -> &'static str {
        if self.server.replica.group().status().leader.is_some() {
            "The leader has not responded in time"
        } else {
            "This replica has no quorum"
        }
    }

    /// The instant that the page shows. Without a quorum, that is when the state was last confirmed.
    pub(super) fn shown_time(&self) -> Option<Timestamp> {
        let age = if self.has_quorum { None } else { self.server.reader.max_age() };
        self.server.time_of(&self.state, age).to_proto()
    }

    pub(super) fn is_post(&self) -> bool {
        self.request.method() == Method::POST
    }

    /// Whether the page asks for itself, and not the user.
    pub(super) fn is_update(&self) -> bool {
        self.request.headers().contains_key("hx-request")
    }

    /// A parameter of the form or the query; empty if there is none.
    pub(super) fn get(&self, name: &str) -> &str {
        self.parameters.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    pub(super) fn was_sent(&self, name: &str) -> bool {
        self.parameters.iter().any(|(key, _)| key == name)
    }

    /// All values of a parameter that are not empty.
    pub(super) fn all(&self, name: &str) -> Vec<String> {
        let pairs = self.parameters.iter().filter(|(key, value)| key == name && !value.is_empty());
        pairs.map(|(_, value)| value.clone()).collect()
    }

    /// The checked boxes of a field. A browser does not send the others, so the query that has filled
    /// in a form must not count once the form is sent.
    pub(super) fn checked(&self, name: &str) -> Vec<String> {
        let relevant = if self.is_post() { self.form_parameters } else { self.parameters.len() };
        let pairs = self.parameters.iter().take(relevant);
        pairs.filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect()
    }

    /// Path and query of the request.
    pub(super) fn url(&self) -> &str {
        self.request.uri().path_and_query().map_or("/console", |target| target.as_str())
    }

    /// `path` with the query of this request, in which these parameters are replaced, or removed by
    /// an empty value.
    pub(super) fn url_with(&self, path: &str, changes: &[(&str, &str)]) -> String {
        let kept = self
            .parameters
            .iter()
            .filter(|(key, _)| changes.iter().all(|(changed, _)| changed != key));
        let mut pairs: Vec<(&str, &str)> =
            kept.map(|(key, value)| (key.as_str(), value.as_str())).collect();
        pairs.extend(changes);
        url(path, &pairs)
    }

    /// Whether the visitor may call an RPC. Pages omit
    /// what would fail, which would also be a denial in the audit log.
    pub(super) fn may(&self, rpc: Rpc) -> bool {
        let caller = self.session.as_ref().map(|session| caller(&session.token));
        self.state.check_access(caller.as_ref(), rpc.access, self.server.now()).is_ok()
    }

    /// The API as the visitor. Without a quorum, reads accept the local state, and others fail soon.
    pub(super) fn channel(&self) -> LocalChannel {
        self.channel_as(self.session.as_ref().map(|session| session.token.as_str()))
    }

    pub(super) fn channel_as(&self, token: Option<&str>) -> LocalChannel {
        let mut metadata = cross_site::forwarded(&self.request);
        if let Some(token) = token.and_then(|token| HeaderValue::from_str(token).ok()) {
            metadata.insert(TOKEN, token);
        }
        if !self.has_quorum {
            // The setting `max-staleness` still applies.
            metadata.insert("staleness", HeaderValue::from_static("365d"));
            metadata.insert("grpc-timeout", HeaderValue::from_static("1S"));
        }
        self.api.channel(self.request.peer_addr(), metadata)
    }

    pub(super) fn fleet(&self) -> FleetClient<LocalChannel> {
        FleetClient::new(self.channel())
    }

    pub(super) fn incident(&self) -> IncidentClient<LocalChannel> {
        IncidentClient::new(self.channel())
    }

    pub(super) fn replica(&self) -> ReplicaClient<LocalChannel> {
        ReplicaClient::new(self.channel())
    }

    pub(super) fn cookies(&self) -> Cookies<'_> {
        Cookies { server: self.server, request: &self.request }
    }

    /// The token against CSRF. Every form contains it, and other websites cannot know it.
    pub(super) fn form_token(&self) -> String {
        hex::encode(secret::token_digest(format!("form {}", self.secret)))
    }

    pub(super) fn has_form_token(&self) -> bool {
        let sent = self.get("form-token");
        let expected = self.form_token();
        secret::is_same(&secret::token_digest(sent), &secret::token_digest(expected))
    }

    /// The result of the last form, which is shown once.
    pub(super) fn take_notice(&self) -> String {
        let notice =
            if self.is_update() { String::new() } else { self.cookies().get(Cookie::Notice) };
        self.is_notice_shown.set(!notice.is_empty());
        notice
    }

    pub(super) fn show(&self, page: &impl Template) -> HttpResponse {
        self.respond(StatusCode::OK, page.render())
    }

    pub(super) fn respond(&self, status: StatusCode, html: askama::Result<String>) -> HttpResponse {
        match html {
            Ok(html) => {
                let mut response = HttpResponse::build(status);
                compressed(&self.request, response.content_type(ContentType::html()), html)
            }
            Err(error) => {
                tracing::error!(%error, "cannot render a page");
                HttpResponse::InternalServerError().finish()
            }
        }
    }

    /// Continues with another page, which shows `notice`.
    pub(super) fn done(&self, location: &str, notice: &str) -> HttpResponse {
        let mut response = redirect(location);
        let notice = shorten::first_chars(notice, NOTICE_CHARS_MAX);
        self.cookies().set(&mut response, Cookie::Notice, notice);
        response
    }

    pub(super) fn finish(&self, mut response: HttpResponse) -> HttpResponse {
        let is_page =
            !response.headers().contains_key(SET_COOKIE) && !response.status().is_redirection();
        if is_page && self.cookies().get(Cookie::Session).is_empty() {
            self.cookies().set(&mut response, Cookie::Session, &self.secret);
        }
        if self.is_notice_shown.get() {
            self.cookies().set(&mut response, Cookie::Notice, "");
        }
        response
    }
}

async fn current_state(server: &ServerContext) -> Option<State> {
    // A replica that has just started has no confirmation yet.
    let age = server.reader.max_age().unwrap_or_default();
    let deadline = Instant::now() + QUORUM_TIMEOUT.saturating_sub(age).max(QUORUM_TIMEOUT / 10);
    server.replica.retry(deadline, |attempt| server.reader.read_linearizable(attempt)).await.ok()
}

fn principal_of(server: &ServerContext, state: &State, session: &OpenSession) -> Option<String> {
    match state.authenticate(Some(&caller(&session.token)), server.now()) {
        Ok(token) => Some(token.subject.to_string()),
        // The user stays signed in, so that the pages can say that the license has expired.
        Err(rejection) if rejection.kind() == RejectionKind::GateClosed => Some(rejection.subject),
        Err(_) => None,
    }
}

pub(super) fn caller(token: &str) -> Caller {
    Caller { who: Some(Who::TokenDigest(secret::token_digest(token).to_vec().into())) }
}

pub(super) fn redirect(location: &str) -> HttpResponse {
    HttpResponse::SeeOther().insert_header((LOCATION, location)).finish()
}

/// A path with those parameters that are not empty.
pub(super) fn url(path: &str, parameters: &[(&str, &str)]) -> String {
    let pairs = parameters.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

/// `text` if it is a page of the console, else the overview: a link must not lead elsewhere.
pub(super) fn own_page(text: &str) -> &str {
    let Some(suffix) = text.strip_prefix("/console") else { return "/console" };
    let is_below = suffix.is_empty() || suffix.starts_with(['/', '?']);
    let is_own = is_below && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_own { text } else { "/console" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_of_the_console_follow_a_sign_in() {
        assert_eq!(own_page("/console/cluster?id=a%20b"), "/console/cluster?id=a%20b");
        for other in ["", "//a.example", "https://a.example/console", "/consoles", "/console/\r\n"]
        {
            assert_eq!(own_page(other), "/console");
        }
    }
}
