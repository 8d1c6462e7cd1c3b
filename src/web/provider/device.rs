//! The pages on which a user signs in a device.

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use muster_log::DeviceLogin;

use super::login::{add_cookie, mark_as_stale, too_many};
use super::pages::{self, DeviceCodeForm, DeviceConfirmation};
use super::request::ProviderRequest;
use crate::page::{form_policy, render};

impl ProviderRequest {
    /// `/device`: asks for the user code, and then for a confirmation. A link from another person
    /// must never sign in their device by itself.
    pub(super) fn device_page(&self) -> HttpResponse {
        let query = self.query();
        let typed = query.get("user_code");
        let issuer_path = self.view.issuer().path();
        let code_form = |status| {
            let form = DeviceCodeForm { issuer_path, typed };
            render(HttpResponse::build(status).insert_header(form_policy()), &form)
        };

        if typed.is_empty() {
            return code_form(StatusCode::OK);
        }
        let login = match self.guess_device(typed) {
            Ok(Some(login)) => login,
            Ok(None) => return mark_as_stale(code_form(StatusCode::BAD_REQUEST)),
            Err(seconds) => return too_many(pages::TOO_MANY, seconds),
        };

        let Some((token, cookie)) = self.new_form_token(&login.user_code) else {
            return pages::NO_DATA_KEY.response();
        };
        let client = &self.view.client_name(&login.client_id);
        let page = DeviceConfirmation { issuer_path, client, login, token: &token };
        let mut response = render(HttpResponse::Ok().insert_header(form_policy()), &page);
        add_cookie(&mut response, &cookie);
        response
    }

    /// `/device/callback`: the result of the login, or its cancellation.
    pub(super) async fn device_result(&self) -> HttpResponse {
        let query = self.query();
        if query.get("state").is_empty() {
            return pages::LOGIN_INVALID.response();
        }
        if query.get("error").is_empty() {
            return pages::DEVICE_SIGNED_IN.response();
        }
        let login = match self.guess_device(query.get("state")) {
            Ok(Some(login)) => login,
            Ok(None) => return pages::LOGIN_INVALID.response(),
            Err(seconds) => return too_many(pages::TOO_MANY, seconds),
        };
        match self.provider().deny_device_login(&login.user_code, &self.browser()).await {
            Ok(()) => pages::DEVICE_DENIED.response(),
            Err(error) => self.error_response(&error, pages::error_message(&error)),
        }
    }

    /// Looks up a user code; wrong ones count for the address. The error is the number of seconds
    /// until a retry.
    fn guess_device(&self, typed: &str) -> Result<Option<&DeviceLogin>, u64> {
        let attempt = self.check_guess_limit()?;
        Ok(self.view.device_login(typed).inspect(|_| attempt.succeeded()))
    }
}
