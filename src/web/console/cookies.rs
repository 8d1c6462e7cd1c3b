//! The console's cookies. Their names contain the group, as browsers share cookies between ports.

use actix_web::http::header::{HeaderValue, SET_COOKIE};
use actix_web::{HttpRequest, HttpResponse};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use muster_actors::context::ServerContext;

use crate::cookies::{YEAR_SECONDS, find, header};
use crate::server::is_https;

#[derive(Clone, Copy)]
pub(super) enum Cookie {
    /// The secret of the session, from which the tokens of forms are derived. Before the sign-in,
    /// it is a random value.
    Session,
    /// The `state` of a login at the provider, a space, and the page to continue with.
    Login,
    /// Set if that login replaces an expired one, which happens only once.
    RepeatedLogin,
    /// The result of a form, for the next page.
    Notice,
    /// The ID of the last form whose response had a secret. A reload of that page sends the form again.
    SentForm,
    Theme,
}

/// The cookies of one request.
#[derive(Clone, Copy)]
pub(super) struct Cookies<'a> {
    pub(super) server: &'static ServerContext,
    pub(super) request: &'a HttpRequest,
}

impl Cookies<'_> {
    /// Empty if the browser has not sent it.
    pub(super) fn get(self, cookie: Cookie) -> String {
        let value = find(self.request.headers(), &self.name(cookie)).unwrap_or_default();
        String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(value).unwrap_or_default())
            .unwrap_or_default()
    }

    /// An empty value deletes the cookie.
    pub(super) fn set(self, response: &mut HttpResponse, cookie: Cookie, value: &str) {
        let seconds = matches!(cookie, Cookie::Theme).then_some(YEAR_SECONDS);
        let value = BASE64_URL_SAFE_NO_PAD.encode(value);
        let line = header(&self.name(cookie), &value, "/", seconds, self.is_https());
        if let Ok(line) = HeaderValue::from_str(&line) {
            response.headers_mut().append(SET_COOKIE, line);
        }
    }

    fn name(self, cookie: Cookie) -> String {
        let name = match cookie {
            Cookie::Session => "session",
            Cookie::Login => "login",
            Cookie::RepeatedLogin => "repeated",
            Cookie::Notice => "notice",
            Cookie::SentForm => "sent",
            Cookie::Theme => "theme",
        };
        let prefix = if self.is_https() { "__Host-" } else { "" };
        format!("{prefix}muster-console-{name}-{:.8}", self.server.replica.group_id().to_string())
    }

    /// Also behind a proxy that ends TLS and does not say so, if a configured URL has its host.
    fn is_https(self) -> bool {
        if is_https(self.request) {
            return true;
        }
        let connection = self.request.connection_info();
        let has_host = |url: &str| {
            url.strip_prefix("https://").and_then(|rest| rest.split('/').next())
                == Some(connection.host())
        };
        self.server.config.console_url.as_deref().is_some_and(has_host)
            || self.server.reader.with_local(|state| {
                state.auth().configuration().is_some_and(|config| has_host(&config.redirect_uri))
            })
    }
}
