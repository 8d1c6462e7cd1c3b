//! As much of a browser as a login needs, and requests with JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_base::net::client_tls::{ClientTlsOptions, TrustedRoots};
use muster_base::net::http_client::{HttpClient, read_body};
use muster_cli::output::Failure;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, COOKIE, HeaderName, LOCATION, SET_COOKIE};
use reqwest::{Method, Response, StatusCode};
use serde_json::Value;
use url::{Url, form_urlencoded};

/// More than a login through two providers has.
const REDIRECTS_MAX: usize = 10;
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// The client needs a limit, but the demo waits for a slow machine.
const REQUEST_TIMEOUT: Duration = Duration::from_hours(1);

pub(super) struct Browser {
    http: HttpClient,
    /// All servers of the demo are on one host, so they share the cookies.
    cookies: BTreeMap<String, String>,
}

/// Where a chain of redirects has ended.
pub(super) enum Landing {
    Destination(Url),
    Page(StatusCode),
}

impl Browser {
    pub(super) fn new() -> Result<Browser, Failure> {
        let http = TrustedRoots::load(&[])
            .and_then(|roots| HttpClient::without_proxy(&ClientTlsOptions::with_roots(&roots)))
            .map_err(|reason| Failure::new("cannot create an HTTP client").cause(reason))?;
        Ok(Browser { http: http.with_timeout(REQUEST_TIMEOUT), cookies: BTreeMap::new() })
    }

    pub(super) fn set_cookie(&mut self, name: &str, value: &str) {
        self.cookies.insert(name.to_owned(), value.to_owned());
    }

    /// Follows redirects from `start`. It does not open a URL that begins with `destination`.
    pub(super) async fn follow(
        &mut self,
        start: &str,
        destination: &str,
    ) -> Result<Landing, Failure> {
        let mut url = start.to_owned();
        for _ in 0..REDIRECTS_MAX {
            let cookies: Vec<String> =
                self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let headers = [(COOKIE, cookies.join("; "))];
            let response = self.send(Method::GET, &url, &headers, String::new()).await?;
            self.keep_cookies(&response);

            let location = response.headers().get(LOCATION).and_then(|it| it.to_str().ok());
            let Some(next) = location.and_then(|it| response.url().join(it).ok()) else {
                return Ok(Landing::Page(response.status()));
            };
            if next.as_str().starts_with(destination) {
                return Ok(Landing::Destination(next));
            }
            url = next.into();
        }
        Err(Failure::new("a login has too many redirects"))
    }

    fn keep_cookies(&mut self, response: &Response) {
        for header in response.headers().get_all(SET_COOKIE) {
            let pair = header.to_str().unwrap_or_default().split(';').next();
            if let Some((name, value)) = pair.and_then(|pair| pair.split_once('=')) {
                self.set_cookie(name, value);
            }
        }
    }

    pub(super) async fn post_form(
        &self,
        url: &str,
        fields: &[(&str, &str)],
    ) -> Result<Value, Failure> {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let headers = [(CONTENT_TYPE, "application/x-www-form-urlencoded".to_owned())];
        json_of(self.send(Method::POST, url, &headers, body).await?).await
    }

    /// A request with a bearer token.
    pub(super) async fn call(
        &self,
        method: Method,
        url: &str,
        token: &str,
        body: Option<Value>,
    ) -> Result<Value, Failure> {
        let headers = [
            (AUTHORIZATION, format!("Bearer {token}")),
            (CONTENT_TYPE, "application/json".to_owned()),
        ];
        let body = body.map_or_default(|value| value.to_string());
        json_of(self.send(method, url, &headers, body).await?).await
    }

    async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &[(HeaderName, String)],
        body: String,
    ) -> Result<Response, Failure> {
        let failure = || Failure::new("a request to the identity provider has failed");
        let url = Url::parse(url).map_err(|error| failure().caused_by(&error))?;
        let headers =
            headers.iter().filter_map(|(name, value)| Some((name.clone(), value.parse().ok()?)));
        let sent = self.http.send(method, url, headers.collect(), body.into_bytes()).await;
        sent.map_err(|error| failure().caused_by(&error))
    }
}

async fn json_of(mut response: Response) -> Result<Value, Failure> {
    let status = response.status();
    let failure = Failure::new(format!("{} has answered with {status}", response.url().path()));
    let body = read_body(&mut response, RESPONSE_BYTES_MAX).await.unwrap_or_default();
    if !status.is_success() {
        return Err(failure.cause(String::from_utf8_lossy(&body)));
    }
    Ok(serde_json::from_slice(&body).unwrap_or_default())
}

/// The value of a parameter in a query or a form; empty if it is missing.
pub(super) fn parameter(encoded: &[u8], name: &str) -> String {
    let found = form_urlencoded::parse(encoded).find(|(key, _)| key == name);
    found.map_or_default(|(_, value)| value.into_owned())
}
