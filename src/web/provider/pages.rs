//! The templates and messages of the login pages.

use actix_web::http::StatusCode;
use askama::Template;
use muster_identity::connectors::ConnectorError;
use muster_identity::connectors::{INHERITED_ROLES, UNVERIFIED};
use muster_log::{DeviceLogin, RejectionKind};
use muster_login::provider::LoginError;
use muster_login::provider::authorization_request::{AuthorizationRejection, RequestError};
use muster_replica::CallError;

use crate::page::Message;

#[derive(Template)]
#[template(path = "connector_selection.html")]
pub(super) struct ConnectorSelection<'a> {
    pub(super) client: &'a str,
    /// The name and the link of each connector.
    pub(super) connectors: Vec<(&'a str, String)>,
    pub(super) is_first_last_used: bool,
}

/// Posts a request to an identity provider, or a response to an application.
#[derive(Template)]
#[template(path = "request_form.html")]
pub(super) struct RequestForm<'a> {
    pub(super) text: &'a str,
    pub(super) url: &'a str,
    pub(super) fields: &'a [(&'static str, String)],
}

#[derive(Template)]
#[template(path = "logout_form.html")]
pub(super) struct LogoutForm<'a> {
    pub(super) user: &'a str,
    pub(super) action: &'a str,
    pub(super) token: &'a str,
}

#[derive(Template)]
#[template(path = "device_code_form.html")]
pub(super) struct DeviceCodeForm<'a> {
    pub(super) issuer_path: &'a str,
    /// The wrong code of the previous attempt, or empty.
    pub(super) typed: &'a str,
}

#[derive(Template)]
#[template(path = "device_confirmation.html")]
pub(super) struct DeviceConfirmation<'a> {
    pub(super) issuer_path: &'a str,
    pub(super) client: &'a str,
    pub(super) login: &'a DeviceLogin,
    pub(super) token: &'a str,
}

#[derive(Template)]
#[template(path = "password_form.html")]
pub(super) struct PasswordForm<'a> {
    pub(super) client: &'a str,
    pub(super) connector: &'a str,
    pub(super) prompt: &'a str,
    pub(super) action: &'a str,
    /// Default of the user name; empty for none.
    pub(super) name: &'a str,
    /// Whether the previous attempt failed.
    pub(super) has_failed: bool,
}

const START_AGAIN: &str = "Start again from your application or terminal.";
const ADMIN: &str = "Contact your administrator.";
const RELOAD_LATER: &str = "Reload this page in a moment.";

pub(super) const NOT_FOUND: Message<'_> = Message::new(
    StatusCode::NOT_FOUND,
    "Page not found",
    "There is no page at this address.",
    START_AGAIN,
);
pub(super) const NOT_SET_UP: Message<'_> = Message::new(
    StatusCode::SERVICE_UNAVAILABLE,
    "This server is not configured for sign-in",
    "The issuer URL is missing.",
    "Administrators: set it with muster idp set-config",
);
pub(super) const NO_KEY: Message<'_> = Message::new(
    StatusCode::SERVICE_UNAVAILABLE,
    "The server is not ready",
    "There is no signing key yet. The leader creates it, and needs --data-key-file for that.",
    RELOAD_LATER,
);
pub(super) const NO_CONNECTORS: Message<'_> = Message::new(
    StatusCode::OK,
    "Sign-in is not possible yet",
    "No identity provider is configured on this server.",
    "Administrators: add one with muster connector create",
);
pub(super) const LOGIN_INVALID: Message<'_> = Message::new(
    StatusCode::BAD_REQUEST,
    "This sign-in is no longer valid",
    "The sign-in took too long, was already completed, or was started in another browser.",
    "Start again from your application or terminal. If you have scanned a key and entered no code \
     yet, delete that entry in your authenticator app: you will get a new key.",
);
pub(super) const CROSS_SITE: Message<'_> = Message::new(
    StatusCode::BAD_REQUEST,
    "This request was blocked",
    "Another website sent the sign-in form.",
    START_AGAIN,
);
pub(super) const TOO_MANY: Message<'_> = Message::new(
    StatusCode::TOO_MANY_REQUESTS,
    "Too many sign-ins from your network",
    "The server is temporarily rejecting sign-ins from your network.",
    "Wait a few minutes, then reload this page.",
);
pub(super) const TOO_MANY_PASSWORDS: Message<'_> = Message::new(
    StatusCode::TOO_MANY_REQUESTS,
    "Too many wrong passwords",
    "Too many wrong passwords were entered for this user name, or from your network.",
    "Wait a few minutes, or ask your administrator to unlock your name.",
);
pub(super) const NO_DATA_KEY: Message<'_> = Message::new(
    StatusCode::SERVICE_UNAVAILABLE,
    "Sign-in is not possible on this server",
    "The server's data key is missing or wrong (--data-key-file).",
    ADMIN,
);
pub(super) const NOT_STARTED_HERE: Message<'_> = Message::new(
    StatusCode::BAD_REQUEST,
    "This sign-in did not start here",
    "Your identity provider redirected you here, but this server does not know which application \
     you want to use.",
    "Open the application itself, and sign in from there.",
);
pub(super) const SIGNED_OUT: Message<'_> = Message::new(
    StatusCode::OK,
    "You are signed out",
    "You may also have to sign out of applications that are still open.",
    "You can close this page.",
);

pub(super) const SIGNED_OUT_WITHOUT_REDIRECT: Message<'_> = Message::new(
    StatusCode::OK,
    "You are signed out, but cannot return to the application",
    "The application's address is not registered here (unregistered post_logout_redirect_uri).",
    "You can close this page. Tell your administrator about this error.",
);

pub(super) const APP_READY: Message<'_> = Message::new(
    StatusCode::OK,
    "Your authenticator app is ready",
    "Keep its new entry. Your cluster waits only three minutes for a login, and has stopped waiting.",
    "Run pachctl auth login again. You do not have to set up the app again.",
);
pub(super) const LOGOUT_FAILED: Message<'_> = Message::new(
    StatusCode::SERVICE_UNAVAILABLE,
    "You are still signed in",
    "The server could not save your sign-out.",
    RELOAD_LATER,
);
pub(super) const LOGOUT_HINT_INVALID: Message<'_> = Message::new(
    StatusCode::BAD_REQUEST,
    "This sign-out link is invalid",
    "The application sent a token that was issued to another application (invalid id_token_hint).",
    ADMIN,
);
pub(super) const LOGOUT_URI_UNREGISTERED: Message<'_> = Message::new(
    StatusCode::BAD_REQUEST,
    "This application is not registered correctly",
    "The server must not redirect you to the application's address (unregistered \
     post_logout_redirect_uri).",
    ADMIN,
);
pub(super) const DEVICE_SIGNED_IN: Message<'_> = Message::new(
    StatusCode::OK,
    "Your device is signed in",
    "Your device completes the sign-in in a few seconds.",
    "You can close this page.",
);
pub(super) const DEVICE_DENIED: Message<'_> = Message::new(
    StatusCode::OK,
    "The device is not signed in",
    "You cancelled, or your account may not sign in.",
    "You can close this page.",
);

pub(super) fn error_message(error: &LoginError) -> Message<'static> {
    let bad = StatusCode::BAD_REQUEST;
    match error {
        LoginError::InvalidRequest(AuthorizationRejection::ShowPage(
            RequestError::DuplicateParameter,
        )) => Message::new(
            bad,
            "This link is invalid",
            "The link contains the same parameter more than once.",
            START_AGAIN,
        ),
        LoginError::InvalidRequest(AuthorizationRejection::ShowPage(
            RequestError::UnknownClient,
        )) => Message::new(
            bad,
            "This application is unknown",
            "The server does not know the application that sent you here (invalid client_id).",
            ADMIN,
        ),
        LoginError::InvalidRequest(
            AuthorizationRejection::ShowPage(RequestError::UnregisteredRedirectUri)
            | AuthorizationRejection::Redirect(_),
        ) => Message::new(
            bad,
            "This application is not registered correctly",
            "The server must not redirect you to the application's address (unregistered \
             redirect_uri).",
            ADMIN,
        ),
        LoginError::ConnectorUnknown => Message::new(
            StatusCode::NOT_FOUND,
            "Unknown identity provider",
            "The identity provider may have been removed from this server.",
            START_AGAIN,
        ),
        LoginError::TooLong => Message::new(
            bad,
            "This link is too long",
            "The application's sign-in request is too large to be stored in a browser cookie.",
            ADMIN,
        ),
        LoginError::Denied { reason: UNVERIFIED, .. } => Message::new(
            StatusCode::FORBIDDEN,
            "Your e-mail address is not verified",
            "This server accepts only e-mail addresses that the identity provider has verified.",
            "Verify your address with your identity provider, and sign in again.",
        ),
        LoginError::Denied { reason: INHERITED_ROLES, .. } => Message::new(
            StatusCode::FORBIDDEN,
            "Your e-mail address belonged to another account",
            "The address still has the roles of that account.",
            "Ask an administrator to run muster user release for your address. If that account was yours, they add --force, which gives you its roles.",
        ),
        LoginError::Denied { reason, .. } => connector_message(&ConnectorError::Denied(reason)),
        LoginError::NoDataKey => NO_DATA_KEY,
        LoginError::InvalidRequest(AuthorizationRejection::ShowPage(
            RequestError::UnknownUserCode,
        ))
        | LoginError::TicketInvalid => LOGIN_INVALID,
        LoginError::Connector(error) => connector_message(error),
        LoginError::Call(CallError::Rejected(no)) if no.kind() == RejectionKind::GrantInvalid => {
            LOGIN_INVALID
        }
        LoginError::Call(CallError::Rejected(no)) if no.kind() == RejectionKind::UserLocked => {
            Message::new(
                StatusCode::FORBIDDEN,
                "Your account is locked",
                "An administrator or your company's directory has locked your account on this server.",
                ADMIN,
            )
        }
        LoginError::Call(CallError::Rejected(_)) => Message::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "This server cannot sign you in",
            "Your user data is too large, or there are too many sign-ins.",
            ADMIN,
        ),
        LoginError::Call(_) => Message::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "The server is not available right now",
            "Your sign-in could not be saved.",
            RELOAD_LATER,
        ),
    }
}

fn connector_message(error: &ConnectorError) -> Message<'static> {
    if error.is_missing_second_factor() {
        return Message::new(
            StatusCode::FORBIDDEN,
            "A second factor is required",
            "Your identity provider has not confirmed that you signed in with a second factor.",
            "Sign out of your identity provider, and sign in again with your second factor. If \
             you already used one, tell your administrator.",
        );
    }
    match error {
        ConnectorError::Unavailable(_) => Message::new(
            StatusCode::BAD_GATEWAY,
            "The identity provider does not respond",
            "This server could not verify your sign-in.",
            RELOAD_LATER,
        ),
        ConnectorError::CodeRejected => Message::new(
            StatusCode::BAD_GATEWAY,
            "The identity provider did not confirm your sign-in",
            "The provider rejected the sign-in code.",
            START_AGAIN,
        ),
        ConnectorError::Replayed => LOGIN_INVALID,
        ConnectorError::AdmitsNobody => Message::new(
            StatusCode::FORBIDDEN,
            "This identity provider is turned off",
            "Its settings on this server must be corrected. muster doctor says how.",
            ADMIN,
        ),
        ConnectorError::Denied(_) | ConnectorError::SecondFactorMissing { .. } => Message::new(
            StatusCode::FORBIDDEN,
            "You may not sign in",
            "The identity provider has denied the sign-in.",
            ADMIN,
        ),
        ConnectorError::PasswordExpired => Message::new(
            StatusCode::FORBIDDEN,
            "Your password must be changed",
            "Your password is correct, but it has expired or was set for one use only.",
            "Change your password where you usually do, such as on your computer. Then sign in \
             again.",
        ),
        ConnectorError::AccountExpired => Message::new(
            StatusCode::FORBIDDEN,
            "Your account has expired",
            "Your password is correct, but the account can no longer be used.",
            ADMIN,
        ),
        ConnectorError::InvalidConfig(_)
        | ConnectorError::InvalidResponse(_)
        | ConnectorError::WrongAuthnContext { .. }
        | ConnectorError::SamlStatus { .. }
        | ConnectorError::Mismatch { .. } => Message::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "Sign-in with this identity provider failed",
            "The server's log contains the reason.",
            ADMIN,
        ),
    }
}

/// The message for a callback. Reloading it cannot help, because the authorization code is valid
/// only once.
pub(super) fn callback_error_message(error: &LoginError) -> Message<'static> {
    let message = error_message(error);
    if message.action == RELOAD_LATER {
        Message { action: START_AGAIN, ..message }
    } else {
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callback_errors_do_not_suggest_a_reload() {
        let error = LoginError::Connector(ConnectorError::Unavailable("timed out"));
        assert_eq!(
            (error_message(&error).action, callback_error_message(&error).action),
            (RELOAD_LATER, START_AGAIN)
        );
    }
}
