//! What all pages share: rendering, the message page and the security headers.

use actix_web::http::StatusCode;
use actix_web::http::header::{self, ContentType, HeaderName};
use actix_web::middleware::DefaultHeaders;
use actix_web::{HttpResponse, HttpResponseBuilder};
use askama::Template;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use sha2::{Digest as _, Sha256};

use super::theme::theme;

/// Every page with a form that changes something has this script.
pub(super) const SUBMIT_ONCE_SCRIPT: &str = include_str!("submit_once.js");

/// Without this script, the user presses the button of the form.
pub(super) const SUBMIT_SCRIPT: &str = "document.forms[0].submit()";

/// Completes a response with the HTML of `page`.
pub(super) fn render(response: &mut HttpResponseBuilder, page: &impl Template) -> HttpResponse {
    match page.render() {
        Ok(html) => response.content_type(ContentType::html()).body(html),
        Err(error) => {
            tracing::error!(%error, "cannot render a page");
            HttpResponse::InternalServerError().finish()
        }
    }
}

/// A page that states what happened and what to do.
#[derive(Clone, Copy, Template)]
#[template(path = "message.html")]
pub(super) struct Message<'a> {
    pub(super) status: StatusCode,
    pub(super) title: &'a str,
    pub(super) text: &'a str,
    pub(super) action: &'a str,
    /// Whether a symbol shows success or failure.
    pub(super) has_mark: bool,
    /// The error number, which is also in the log.
    pub(super) reference: Option<&'a str>,
    /// Where the user can start a new sign-in.
    pub(super) console_url: Option<&'a str>,
}

impl<'a> Message<'a> {
    pub(super) const fn new(
        status: StatusCode,
        title: &'a str,
        text: &'a str,
        action: &'a str,
    ) -> Message<'a> {
        Message { status, title, text, action, has_mark: false, reference: None, console_url: None }
    }

    pub(super) fn response(&self) -> HttpResponse {
        render(&mut HttpResponse::build(self.status), self)
    }
}

/// Middleware that adds these headers to each response that does not set them. There is no
/// `Cross-Origin-Opener-Policy`, because applications open the login in a separate window and wait
/// for it.
pub(super) fn security_headers() -> DefaultHeaders {
    DefaultHeaders::new()
        .add(policy("form-action 'none'; "))
        .add((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .add((header::X_FRAME_OPTIONS, "DENY"))
        .add((header::REFERRER_POLICY, "no-referrer"))
        .add((header::CACHE_CONTROL, "no-store"))
}

/// The `Content-Security-Policy` of a page with a form. It has no `form-action`, which also applies
/// to the redirects after the form, and the redirects of applications are unknown.
pub(super) fn form_policy() -> (HeaderName, String) {
    policy(&script_source(SUBMIT_ONCE_SCRIPT))
}

/// As [`form_policy`], for a form with [`SUBMIT_SCRIPT`].
pub(super) fn submitting_form_policy() -> (HeaderName, String) {
    policy(&script_source(SUBMIT_SCRIPT))
}

fn script_source(script: &str) -> String {
    format!("script-src 'sha256-{}'; ", BASE64_STANDARD.encode(Sha256::digest(script)))
}

/// Allows only the theme, and what `more` allows.
fn policy(more: &str) -> (HeaderName, String) {
    let sources = &theme().sources;
    let policy =
        format!("default-src 'none'; {sources}base-uri 'none'; {more}frame-ancestors 'none'");
    (header::CONTENT_SECURITY_POLICY, policy)
}
