//! HTML of the login pages.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use muster_proto::muster::log::v1::RejectionKind;

use super::super::page::{ANY_FORMS, NO_FORMS, document};
use crate::identity::connectors::ConnectorError;
use crate::identity::provider::authorization_request::{AuthorizationRejection, RequestError};
use crate::identity::provider::{ConnectorChoice, LoginError};
use crate::replica::CallError;

/// A page with a message.
#[derive(Clone, Copy)]
pub(super) struct MessagePage {
    status: StatusCode,
    title: &'static str,
    message: &'static str,
    action: &'static str,
}

/// Response extension: the request refers to an unknown object, which may have been created at
/// another replica just before.
pub(super) struct MaybeStale;

const START_AGAIN: &str = "Start again from your application or terminal.";
const ADMIN: &str = "Contact your administrator.";
const RELOAD_LATER: &str = "Reload this page in a moment.";

const fn message_page(
    status: StatusCode,
    title: &'static str,
    says: &'static str,
    next: &'static str,
) -> MessagePage {
    MessagePage { status, title, message: says, action: next }
}

pub(super) const NOT_FOUND: MessagePage = message_page(
    StatusCode::NOT_FOUND,
    "Page not found",
    "There is no page at this address.",
    START_AGAIN,
);
pub(super) const NOT_SET_UP: MessagePage = message_page(
    StatusCode::SERVICE_UNAVAILABLE,
    "This server is not configured for sign-in",
    "The issuer URL is missing.",
    "Administrators: set it with muster idp set-config",
);
pub(super) const NO_KEY: MessagePage = message_page(
    StatusCode::SERVICE_UNAVAILABLE,
    "The server is not ready",
    "There is no signing key yet. The leader creates it, and needs --data-key-file for that.",
    RELOAD_LATER,
);
pub(super) const NO_CONNECTORS: MessagePage = message_page(
    StatusCode::OK,
    "Sign-in is not possible yet",
    "No identity provider is configured on this server.",
    "Administrators: add one with muster idp create-connector",
);
pub(super) const LOGIN_INVALID: MessagePage = message_page(
    StatusCode::BAD_REQUEST,
    "This sign-in is no longer valid",
    "It took too long, was already completed, or was started in another browser.",
    START_AGAIN,
);
pub(super) const CROSS_SITE: MessagePage = message_page(
    StatusCode::BAD_REQUEST,
    "This request was blocked",
    "Another website sent the sign-in form.",
    START_AGAIN,
);
pub(super) const TOO_MANY: MessagePage = message_page(
    StatusCode::TOO_MANY_REQUESTS,
    "Too many sign-ins from your network",
    "The server accepts no more of them for now.",
    "Wait a few minutes, then reload this page.",
);

pub(super) fn error_page(error: &LoginError) -> MessagePage {
    let bad = StatusCode::BAD_REQUEST;
    match error {
        LoginError::InvalidRequest(AuthorizationRejection::ShowPage(
            RequestError::DuplicateParameter,
        )) => message_page(
            bad,
            "This link is invalid",
            "It contains the same parameter more than once.",
            START_AGAIN,
        ),
        LoginError::InvalidRequest(AuthorizationRejection::ShowPage(
            RequestError::UnknownClient,
        )) => message_page(
            bad,
            "This application is unknown",
            "The server does not know the application that sent you here (invalid client_id).",
            ADMIN,
        ),
        LoginError::InvalidRequest(
            AuthorizationRejection::ShowPage(RequestError::UnregisteredRedirectUri)
            | AuthorizationRejection::Redirect(_),
        ) => message_page(
            bad,
            "This application is not registered correctly",
            "The server must not redirect you to its address (unregistered redirect_uri).",
            ADMIN,
        ),
        LoginError::ConnectorUnknown => message_page(
            StatusCode::NOT_FOUND,
            "Unknown identity provider",
            "It may have been removed from this server.",
            START_AGAIN,
        ),
        LoginError::TooLong => message_page(
            bad,
            "This link is too long",
            "The request of the application does not fit into a browser cookie.",
            ADMIN,
        ),
        LoginError::NoDataKey => message_page(
            StatusCode::SERVICE_UNAVAILABLE,
            "Sign-in is not possible on this server",
            "Its data key is missing or wrong (--data-key-file).",
            ADMIN,
        ),
        LoginError::Connector(ConnectorError::Unavailable(_)) => message_page(
            StatusCode::BAD_GATEWAY,
            "The identity provider does not respond",
            "This server could not verify your sign-in.",
            RELOAD_LATER,
        ),
        LoginError::Connector(ConnectorError::CodeRejected) => message_page(
            StatusCode::BAD_GATEWAY,
            "The identity provider did not confirm your sign-in",
            "The provider rejected the sign-in code.",
            START_AGAIN,
        ),
        LoginError::Connector(_) => message_page(
            StatusCode::INTERNAL_SERVER_ERROR,
            "Sign-in with this identity provider failed",
            "The server's log contains the reason.",
            ADMIN,
        ),
        LoginError::Call(CallError::Rejected(no)) if no.kind() == RejectionKind::GrantInvalid => {
            LOGIN_INVALID
        }
        LoginError::Call(CallError::Rejected(_)) => message_page(
            StatusCode::INTERNAL_SERVER_ERROR,
            "This server cannot sign you in",
            "Your user data is too large, or there are too many sign-ins.",
            ADMIN,
        ),
        LoginError::Call(_) => message_page(
            StatusCode::SERVICE_UNAVAILABLE,
            "The server is not available right now",
            "Your sign-in could not be saved.",
            RELOAD_LATER,
        ),
    }
}

impl MessagePage {
    /// The page for a callback. Reloading it cannot help, because the authorization code is valid
    /// only once.
    pub(super) fn without_reload(self) -> MessagePage {
        let next = if self.action == RELOAD_LATER { START_AGAIN } else { self.action };
        MessagePage { action: next, ..self }
    }

    pub(super) fn response(self) -> HttpResponse {
        self.render("")
    }

    /// The page with the error number of the log.
    pub(super) fn response_with_reference(self, reference: &str) -> HttpResponse {
        self.render(&format!("\n<p class=\"next\">Error number: {}</p>", escape_html(reference)))
    }

    fn render(self, more: &str) -> HttpResponse {
        let MessagePage { status, title, message: says, action: next } = self;
        let tone = if status == StatusCode::OK { "plain" } else { "bad" };
        let main = format!("<h1>{title}</h1>\n<p>{says}</p>\n<p class=\"next\">{next}</p>{more}");
        document(status, title, (tone, &main), NO_FORMS)
    }

    /// The page, marked with [`MaybeStale`].
    pub(super) fn stale_response(self) -> HttpResponse {
        mark_as_stale(self.response())
    }
}

/// Marks a response with [`MaybeStale`].
pub(super) fn mark_as_stale(mut answer: HttpResponse) -> HttpResponse {
    answer.extensions_mut().insert(MaybeStale);
    answer
}

pub(super) fn connector_selection(
    client: &str,
    choices: &[(ConnectorChoice, String)],
) -> HttpResponse {
    let mut ways = String::new();
    for (choice, link) in choices {
        let (link, name) = (escape_html(link), escape_html(&choice.name));
        ways.extend(["<li><a href=\"", &link, "\">", &name, "</a></li>\n"]);
    }
    let main = format!(
        "<h1>Sign in</h1>\n<p>Choose how to sign in to {}.</p>\n\
         <ul class=\"ways\">\n{ways}</ul>",
        escape_html(client)
    );
    document(StatusCode::OK, "Sign in", ("plain", &main), NO_FORMS)
}

pub(super) struct PasswordForm<'a> {
    pub(super) client: &'a str,
    pub(super) connector: &'a str,
    pub(super) prompt: &'a str,
    pub(super) action: &'a str,
    /// The user name of a failed attempt.
    pub(super) failed_name: Option<&'a str>,
    /// Default of the user name; empty for none.
    pub(super) default_name: &'a str,
}

impl PasswordForm<'_> {
    pub(super) fn response(&self) -> HttpResponse {
        let wrong = self.failed_name.map_or(
            "",
            |_| "<p class=\"wrong\" role=\"alert\">Wrong user name or password. Try again.</p>\n",
        );
        let name = self.failed_name.unwrap_or(self.default_name);
        // The first empty field gets the focus.
        let (at_name, at_password) =
            if name.is_empty() { (" autofocus", "") } else { ("", " autofocus") };
        let main = format!(
            "<h1>Sign in</h1>\n<p>Sign in to {} with your {} account.</p>\n{wrong}\
             <form method=\"post\" action=\"{}\">\n<label for=\"login\">{}</label>\n\
             <input id=\"login\" name=\"login\" value=\"{}\" autocomplete=\"username\" \
             autocapitalize=\"none\" spellcheck=\"false\" required{at_name}>\n\
             <label for=\"password\">Password</label>\n<input id=\"password\" name=\"password\" \
             type=\"password\" autocomplete=\"current-password\" required{at_password}>\n\
             <button type=\"submit\">Sign in</button>\n</form>",
            escape_html(self.client),
            escape_html(self.connector),
            escape_html(self.action),
            escape_html(self.prompt),
            escape_html(name),
        );
        let status =
            if self.failed_name.is_some() { StatusCode::UNAUTHORIZED } else { StatusCode::OK };
        document(status, "Sign in", ("plain", &main), ANY_FORMS)
    }
}

/// Escapes a text for HTML, including attribute values.
fn escape_html(text: &str) -> String {
    let mut safe = String::new();
    for c in text.chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '"' => safe.push_str("&quot;"),
            '\'' => safe.push_str("&#39;"),
            c => safe.push(c),
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callback_errors_do_not_suggest_a_reload() {
        let away = LoginError::Connector(ConnectorError::Unavailable("away"));
        assert_eq!(
            (error_page(&away).action, error_page(&away).without_reload().action),
            (RELOAD_LATER, START_AGAIN)
        );
    }

    #[test]
    fn html_is_escaped() {
        assert_eq!(
            escape_html("<a b=\"c\" d='e'>&"),
            "&lt;a b=&quot;c&quot; d=&#39;e&#39;&gt;&amp;"
        );
    }
}
