//! Errors as JSON: `code` and `message` of `google.rpc.Status`, and a `reason` for programs.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, WWW_AUTHENTICATE};
use actix_web::{HttpResponse, ResponseError};
use serde_json::json;
use tonic::Status;

use super::headers;
use crate::http_status;

#[derive(Debug)]
pub(super) struct ApiError {
    http: StatusCode,
    reason: &'static str,
    status: Status,
    /// The HTTP methods of the path, if the request has another one.
    allow: Option<&'static str>,
}

impl ApiError {
    pub(super) fn new(http: StatusCode, reason: &'static str, status: Status) -> ApiError {
        ApiError { http, reason, status, allow: None }
    }

    pub(super) fn invalid(message: impl Into<String>) -> ApiError {
        Status::invalid_argument(message).into()
    }

    pub(super) fn unknown_rpc() -> ApiError {
        let status = Status::unimplemented("there is no RPC with this path: GET /api lists them");
        ApiError::new(StatusCode::NOT_FOUND, "RPC_UNKNOWN", status)
    }

    pub(super) fn wrong_method(allow: &'static str) -> ApiError {
        let status = Status::unimplemented(format!("this path accepts only {allow}"));
        let error = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", status);
        ApiError { allow: Some(allow), ..error }
    }

    pub(super) fn cross_site(message: &str) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "CROSS_SITE", Status::permission_denied(message))
    }
}

impl From<Status> for ApiError {
    fn from(status: Status) -> ApiError {
        ApiError::new(http_status::of(&status), http_status::reason(&status), status)
    }
}

/// The JSON, in one line.
impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = i32::from(self.status.code());
        let message = self.status.message();
        write!(f, "{}", json!({"code": code, "message": message, "reason": self.reason}))
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        self.http
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.http);
        headers::add_metadata(&mut response, self.status.metadata());
        if let Some(allow) = self.allow {
            response.insert_header((ALLOW, allow));
        }
        if self.http == StatusCode::UNAUTHORIZED {
            response.insert_header((WWW_AUTHENTICATE, "Bearer"));
        }
        response.content_type("application/json").body(format!("{self}\n"))
    }
}
