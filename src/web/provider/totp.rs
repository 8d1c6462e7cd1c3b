//! The form for the one-time code, with the QR code at a user's first login.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use askama::Template;
use muster_identity::totp::TotpKey;
use muster_login::provider::{CodeRefusal, CodeRequest, PendingLogin};
use qrcode::QrCode;
use qrcode::render::svg;
use url::Url;

use super::request::ProviderRequest;
use crate::page::{form_policy, render};

#[derive(Template)]
#[template(path = "totp_form.html")]
struct TotpForm<'a> {
    action: &'a str,
    ticket: &'a str,
    email: &'a str,
    setup: Option<AppSetup<'a>>,
    refusal: Option<String>,
}

/// Three ways to get a new key into an app.
struct AppSetup<'a> {
    /// An `svg` element; empty if the URL is too long for a QR code.
    picture: String,
    url: String,
    key: &'a str,
}

impl<'a> AppSetup<'a> {
    fn new(key: &'a TotpKey, issuer: &str, email: &str) -> AppSetup<'a> {
        // The host tells two installations apart in the app.
        let issuer = Url::parse(issuer).ok();
        let url = key.url(issuer.as_ref().and_then(Url::host_str).unwrap_or("Muster"), email);

        let document = QrCode::new(&url).map(|code| code.render::<svg::Color<'_>>().build());
        let mut document = document.unwrap_or_default();
        let picture = document.split_off(document.find("<svg").unwrap_or_default());
        AppSetup { picture, url, key: key.text() }
    }
}

fn refusal_text(refusal: CodeRefusal, is_enrolling: bool) -> String {
    match refusal {
        CodeRefusal::Wrong if is_enrolling => {
            "The code is wrong. Scan the key on this page, which \
            replaces any earlier one, and check the clock of your device."
                .to_owned()
        }
        CodeRefusal::Wrong => {
            "The code is wrong. Check the clock of your device, and try again.".to_owned()
        }
        CodeRefusal::Used => "This code was already used. Wait for the next one.".to_owned(),
        CodeRefusal::Blocked(remaining) => {
            let wait = match remaining.as_secs().div_ceil(60) {
                0 | 1 => "one minute".to_owned(),
                minutes => format!("{minutes} minutes"),
            };
            format!(
                "Too many wrong codes were entered. Try again in {wait}. If you did not enter \
                 them, somebody else knows your password: change it."
            )
        }
    }
}

impl ProviderRequest {
    pub(super) fn code_form(&self, login: &PendingLogin, request: &CodeRequest) -> HttpResponse {
        let CodeRequest { ticket, email, new_key, refusal } = request;
        let connector = &login.transaction.connector;

        let (status, error) = match refusal {
            None => (StatusCode::OK, None),
            // The command that has counted it is audited.
            Some(CodeRefusal::Wrong) => (StatusCode::UNAUTHORIZED, None),
            Some(CodeRefusal::Used) => (StatusCode::UNAUTHORIZED, Some("TOTP_USED")),
            Some(CodeRefusal::Blocked(_)) => (StatusCode::TOO_MANY_REQUESTS, Some("TOTP_BLOCKED")),
        };
        if let Some(error) = error {
            self.audit_refusal(format!("login at {connector}: user:{email}"), error);
        }

        let form = TotpForm {
            action: &self.form_path(connector, &login.transaction.id),
            ticket,
            email,
            setup: new_key.as_ref().map(|key| AppSetup::new(key, self.view.issuer().text(), email)),
            refusal: refusal.map(|refusal| refusal_text(refusal, new_key.is_some())),
        };
        render(HttpResponse::build(status).insert_header(form_policy()), &form)
    }
}
