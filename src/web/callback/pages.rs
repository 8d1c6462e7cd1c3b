//! The results of a callback, as pages for browsers and as texts for other HTTP clients.

use actix_web::http::StatusCode;
use actix_web::http::header::{ACCEPT, ContentType};
use actix_web::{HttpRequest, HttpResponse};

use crate::page::Message;

const START_AGAIN: &str = "Start again from your terminal or application.";
const RELOAD_LATER: &str =
    "Reload this page in a moment. If that does not help, start again from your terminal.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Page {
    SignedIn,
    Denied,
    Rejected,
    EmailUnverified,
    LoginUnknown,
    Invalid,
    IssuerUnavailable,
    Unavailable,
    Busy,
    TooMany,
    NotFound,
}

impl Page {
    pub(super) fn response(self, request: &HttpRequest) -> HttpResponse {
        let message = Message { has_mark: true, ..self.message() };
        let accept = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok());
        if accept.is_some_and(|accept| accept.contains("text/html")) {
            return message.response();
        }
        let mut response = HttpResponse::build(message.status);
        response.content_type(ContentType::plaintext()).body(self.plain_text())
    }

    /// Value of the metric label `outcome`.
    pub(super) fn metric_label(self) -> &'static str {
        match self {
            Page::SignedIn => "signed_in",
            Page::Denied => "denied",
            Page::Rejected => "refused",
            Page::EmailUnverified => "email_unverified",
            Page::LoginUnknown => "unknown",
            Page::Invalid => "invalid",
            Page::IssuerUnavailable => "issuer_away",
            Page::Unavailable => "away",
            Page::Busy => "busy",
            Page::TooMany => "too_many",
            Page::NotFound => "nothing_here",
        }
    }

    fn message(self) -> Message<'static> {
        match self {
            Page::SignedIn => Message::new(
                StatusCode::OK,
                "You are signed in",
                "You are now logged in. Go back to the terminal to use Pachyderm!",
                "You can close this window. If you did not start this sign-in, contact your \
                 administrator now.",
            ),
            Page::Denied => Message::new(
                StatusCode::UNAUTHORIZED,
                "You are not signed in",
                "The sign-in was cancelled, or your identity provider rejected it.",
                START_AGAIN,
            ),
            Page::Rejected => Message::new(
                StatusCode::UNAUTHORIZED,
                "You are not signed in",
                "This server could not verify the response from your identity provider.",
                "Start again. If it fails again, ask your administrator to check the server's log.",
            ),
            Page::EmailUnverified => Message::new(
                StatusCode::UNAUTHORIZED,
                "Your e-mail address is not verified",
                "This server accepts only e-mail addresses that the identity provider has \
                 verified.",
                "Verify your address with your identity provider, then start again.",
            ),
            Page::LoginUnknown => Message::new(
                StatusCode::BAD_REQUEST,
                "This sign-in is no longer valid",
                "The sign-in took too long, was already completed, or was started on another \
                 server.",
                "Start again from your terminal or application. If you have just set up an \
                 authenticator app, that app is ready.",
            ),
            Page::Invalid => Message::new(
                StatusCode::BAD_REQUEST,
                "This link is incomplete",
                "The link does not contain a valid response from your identity provider.",
                START_AGAIN,
            ),
            Page::IssuerUnavailable => Message::new(
                StatusCode::BAD_GATEWAY,
                "The identity provider does not respond",
                "This server could not verify your sign-in.",
                RELOAD_LATER,
            ),
            Page::Unavailable => Message::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "The server is not available right now",
                "Your sign-in could not be saved.",
                RELOAD_LATER,
            ),
            Page::Busy => Message::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "Too many sign-ins at the moment",
                "The server cannot accept your sign-in right now.",
                RELOAD_LATER,
            ),
            Page::TooMany => Message::new(
                StatusCode::TOO_MANY_REQUESTS,
                "Too many sign-ins from your network",
                "The server is temporarily rejecting sign-ins from your network.",
                RELOAD_LATER,
            ),
            Page::NotFound => Message::new(
                StatusCode::NOT_FOUND,
                "Page not found",
                "There is no page at this address.",
                START_AGAIN,
            ),
        }
    }

    /// Some of these texts are Pachyderm's.
    fn plain_text(self) -> &'static str {
        match self {
            Page::SignedIn => "You are now logged in. Go back to the terminal to use Pachyderm!",
            Page::Denied => "authorization failed: denied by the user or the identity provider\n",
            Page::Rejected => "authorization failed: Pachyderm logs may contain more information\n",
            Page::EmailUnverified => {
                "authorization failed: email_verified claim was false, and require_email_verified \
                 was set\n"
            }
            Page::LoginUnknown => {
                "authorization failed: this login is unknown, completed or expired\n"
            }
            Page::Invalid => {
                "invalid OIDC callback request: missing OIDC state token or authorization code\n"
            }
            Page::IssuerUnavailable => {
                "temporary error during authorization: the identity provider does not respond\n"
            }
            Page::Unavailable => "temporary error during authorization: retry in a moment\n",
            Page::Busy => "temporary error during authorization: too many sign-ins at the moment\n",
            Page::TooMany => {
                "temporary error during authorization: too many sign-ins from your network\n"
            }
            Page::NotFound => "not found\n",
        }
    }
}
