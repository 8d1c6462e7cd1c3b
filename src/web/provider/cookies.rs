//! The provider's cookies. Each pending login has its own, so that concurrent logins in
//! one browser are independent.

use actix_web::http::header::HeaderMap;
use muster_identity::issuer::Issuer;

use crate::cookies::{YEAR_SECONDS, all, find, header};

const PREFIX: &str = "muster-login-";
/// Additional prefix, with which browsers restrict a cookie to this host and to HTTPS.
const HOST: &str = "__Host-";
/// Characters of the login's ID in the cookie name.
const NAME_CHARS: usize = 12;
/// Pending logins of one browser, including the new one.
const LOGINS_MAX: usize = 5;
/// Lifetime of a login, in seconds.
const MAX_AGE_SECONDS: u32 = 15 * 60;

/// The cookies of which a browser has one each.
#[derive(Clone, Copy)]
pub(super) enum Cookie {
    /// Ends when the browser is closed, which matters on a shared computer.
    Session,
    /// The secret from which the tokens in forms are derived, so that other sites cannot send them.
    Form,
    /// The ID of the connector that was used last, in hexadecimal.
    LastConnector,
    /// A digest of the last form whose one-time code was refused. A reload sends that form again.
    RefusedCode,
}

impl Cookie {
    /// Empty if the browser has not sent it.
    pub(super) fn get<'a>(self, headers: &'a HeaderMap, issuer: &Issuer) -> &'a str {
        find(headers, &self.name(issuer)).unwrap_or_default()
    }

    /// The `Set-Cookie` header; an empty value deletes the cookie.
    pub(super) fn set(self, issuer: &Issuer, value: &str) -> String {
        let age = matches!(self, Cookie::LastConnector).then_some(YEAR_SECONDS);
        cookie_with_age(issuer, &self.name(issuer), value, age)
    }

    fn name(self, issuer: &Issuer) -> String {
        let name = match self {
            Cookie::Session => "session",
            Cookie::Form => "form",
            Cookie::RefusedCode => "code",
            Cookie::LastConnector => "connector",
        };
        format!("{}muster-{name}", host_prefix(issuer))
    }
}

/// The `Set-Cookie` header with which a browser loses its session, even if the group cannot end it.
pub(crate) fn sign_out(issuer: &Issuer) -> String {
    Cookie::Session.set(issuer, muster_login::provider::SIGNED_OUT)
}

/// `Set-Cookie` headers that store the login `id`, and delete other logins if there are too many.
pub(super) fn store_login(
    headers: &HeaderMap,
    issuer: &Issuer,
    id: &str,
    sealed: &str,
) -> Vec<String> {
    let own = name(issuer, id);
    let prefix = name(issuer, "");
    let others = all(headers).map(|(name, _)| name);
    let others: Vec<&str> =
        others.filter(|name| name.starts_with(&prefix) && *name != own).collect();
    let excess = (others.len() + 1).saturating_sub(LOGINS_MAX);
    let deleted = others.into_iter().take(excess).map(|name| cookie(issuer, name, ""));
    deleted.chain([cookie(issuer, &own, sealed)]).collect()
}

/// The encrypted pending logins.
pub(super) fn logins(headers: &HeaderMap, issuer: &Issuer) -> Vec<String> {
    let prefix = name(issuer, "");
    let logins = all(headers).filter(|(name, _)| name.starts_with(&prefix));
    logins.take(LOGINS_MAX).map(|(_, sealed)| sealed.to_owned()).collect()
}

/// The encrypted login `id`.
pub(super) fn find_login<'a>(headers: &'a HeaderMap, issuer: &Issuer, id: &str) -> Option<&'a str> {
    find(headers, &name(issuer, id))
}

/// The `Set-Cookie` header that deletes the login `id`.
pub(super) fn delete_login(issuer: &Issuer, id: &str) -> String {
    cookie(issuer, &name(issuer, id), "")
}

fn name(issuer: &Issuer, id: &str) -> String {
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || ['-', '_'].contains(c);
    let short: String = id.chars().filter(is_allowed).take(NAME_CHARS).collect();
    format!("{}{PREFIX}{short}", host_prefix(issuer))
}

fn host_prefix(issuer: &Issuer) -> &'static str {
    if issuer.is_https() && issuer.path().is_empty() { HOST } else { "" }
}

fn cookie(issuer: &Issuer, name: &str, value: &str) -> String {
    cookie_with_age(issuer, name, value, Some(MAX_AGE_SECONDS))
}

fn cookie_with_age(issuer: &Issuer, name: &str, value: &str, seconds: Option<u32>) -> String {
    let path = if issuer.path().is_empty() { "/" } else { issuer.path() };
    header(name, value, path, seconds, issuer.is_https())
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::{COOKIE, HeaderValue};

    use super::*;

    fn headers_with_cookies(cookies: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, HeaderValue::from_str(cookies).unwrap());
        headers
    }

    #[test]
    fn cookie_attributes_follow_the_issuer_url() {
        let set_cookie = |issuer: &str| {
            let issuer = Issuer::new(issuer).unwrap();
            store_login(&HeaderMap::new(), &issuer, "abcdefghijklmnop", "v").concat()
        };
        assert_eq!(
            set_cookie("http://h/dex"),
            "muster-login-abcdefghijkl=v; Path=/dex; Max-Age=900; HttpOnly; SameSite=Lax"
        );
        assert_eq!(
            set_cookie("https://h/"),
            "__Host-muster-login-abcdefghijkl=v; Path=/; Max-Age=900; HttpOnly; SameSite=Lax; Secure"
        );
        assert!(set_cookie("https://h/dex").starts_with("muster-login-"));
    }

    #[test]
    fn logins_are_found_by_their_full_id() {
        let issuer = Issuer::new("http://h").unwrap();
        let headers = headers_with_cookies("x=y; muster-login-abc=v;muster-login-abcd=w");
        assert_eq!(find_login(&headers, &issuer, "abc"), Some("v"));
        assert_eq!(find_login(&headers, &issuer, "ab"), None);
        assert_eq!(find_login(&headers, &issuer, ""), None);
    }

    #[test]
    fn old_logins_are_deleted() {
        let issuer = Issuer::new("http://h").unwrap();
        let seven: Vec<String> = (0..7).map(|number| format!("muster-login-{number}=v")).collect();
        let headers = store_login(&headers_with_cookies(&seven.join("; ")), &issuer, "new", "v");
        assert_eq!(headers.iter().filter(|cookie| cookie.contains("Max-Age=0")).count(), 3);
        assert!(headers.last().unwrap().starts_with("muster-login-new=v;"));
    }
}
