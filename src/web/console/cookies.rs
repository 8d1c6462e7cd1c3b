//! The console's cookies. Their names contain the group, as browsers share cookies between ports.

use actix_web::http::header::{COOKIE, HeaderValue, SET_COOKIE};
use actix_web::{HttpRequest, HttpResponse};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

use crate::context::ServerContext;

const YEAR_SECONDS: u32 = 365 * 24 * 60 * 60;

#[derive(Clone, Copy)]
pub(super) enum Cookie {
    /// The secret of the session, from which the tokens of forms are derived. Before the sign-in,
    /// it is a random value.
    Session,
    /// The `state` of a login at the provider, a space, and the page to continue with.
    Login,
    /// The result of a form, for the next page.
    Notice,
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
        let own = self.name(cookie);
        let lines = self.request.headers().get_all(COOKIE);
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
        let value = pairs.find(|(name, _)| *name == own).map_or("", |(_, value)| value);
        String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(value).unwrap_or_default())
            .unwrap_or_default()
    }

    /// An empty value deletes the cookie. `SameSite=Strict` would omit it when a user follows the
    /// link of a notification.
    pub(super) fn set(self, response: &mut HttpResponse, cookie: Cookie, value: &str) {
        let age = match cookie {
            _ if value.is_empty() => "; Max-Age=0".to_owned(),
            Cookie::Theme => format!("; Max-Age={YEAR_SECONDS}"),
            Cookie::Session | Cookie::Login | Cookie::Notice => String::new(),
        };
        let secure = if self.is_https() { "; Secure" } else { "" };
        let (name, value) = (self.name(cookie), BASE64_URL_SAFE_NO_PAD.encode(value));
        let line = format!("{name}={value}; Path=/{age}; HttpOnly; SameSite=Lax{secure}");
        if let Ok(line) = HeaderValue::from_str(&line) {
            response.headers_mut().append(SET_COOKIE, line);
        }
    }

    fn name(self, cookie: Cookie) -> String {
        let name = match cookie {
            Cookie::Session => "session",
            Cookie::Login => "login",
            Cookie::Notice => "notice",
            Cookie::Theme => "theme",
        };
        let prefix = if self.is_https() { "__Host-" } else { "" };
        format!("{prefix}muster-console-{name}-{:.8}", self.server.replica.group_id().to_string())
    }

    /// Also behind a proxy that ends TLS.
    fn is_https(self) -> bool {
        let connection = self.request.connection_info();
        let configured = self.server.config.console_url.as_deref();
        connection.scheme() == "https"
            || configured.and_then(|url| url.strip_prefix("https://")) == Some(connection.host())
    }
}
