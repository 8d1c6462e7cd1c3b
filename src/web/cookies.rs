//! The syntax of cookies (RFC 6265). Muster's names and values need no quoting.
//!
//! A cookie is `Secure` if the client uses TLS, if any proxy reports `https`, or if the console URL or
//! Muster's own redirect URI is an `https` URL for the requested host.

use actix_web::http::header::{COOKIE, HeaderMap};

/// The lifetime of a preference.
pub(super) const YEAR_SECONDS: u32 = 365 * 24 * 60 * 60;

/// Names and values. Other applications of the host may have set cookies with any bytes.
pub(super) fn all(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let pairs = headers.get_all(COOKIE).flat_map(|line| line.as_bytes().split(|it| *it == b';'));
    pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
}

pub(super) fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    all(headers).find(|it| it.0 == name).map(|(_, value)| value)
}

/// A `Set-Cookie` header; an empty value deletes the cookie. `SameSite=Strict` would omit it when
/// an identity provider redirects back, or a user follows the link of a notification.
pub(super) fn header(
    name: &str,
    value: &str,
    path: &str,
    seconds: Option<u32>,
    is_https: bool,
) -> String {
    let seconds = if value.is_empty() { Some(0) } else { seconds };
    let age = seconds.map_or_default(|seconds| format!("; Max-Age={seconds}"));
    let secure = if is_https { "; Secure" } else { "" };
    format!("{name}={value}; Path={path}{age}; HttpOnly; SameSite=Lax{secure}")
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::HeaderValue;

    use super::*;

    #[test]
    fn cookies_of_other_applications_hide_none() {
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, HeaderValue::from_bytes(b"city=K\xf6ln; flag; own=1").unwrap());
        assert_eq!(find(&headers, "own"), Some("1"));
    }
}
