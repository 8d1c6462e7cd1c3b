//! An answer that is not gRPC, such as the error page of a proxy. It comes from no server, so it is a
//! failure whatever its status says.

use std::error::Error as _;
use std::sync::Arc;

use tonic::Status;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{Response, StatusCode};

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("a proxy or web server has answered with the HTTP status {0}")]
pub struct ProxyAnswer(pub(super) StatusCode);

impl ProxyAnswer {
    /// `None` for a response of gRPC.
    pub(super) fn of_response<B>(response: &Response<B>) -> Option<ProxyAnswer> {
        let headers = response.headers();
        let has_grpc_type = headers
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
        let is_grpc = has_grpc_type && response.status() == StatusCode::OK;
        if is_grpc || headers.contains_key(Status::GRPC_STATUS) {
            return None;
        }
        Some(ProxyAnswer(response.status()))
    }

    /// The answer that has caused this failure, if one has.
    pub fn behind(status: &Status) -> Option<ProxyAnswer> {
        status.source()?.downcast_ref().copied()
    }
}

impl From<ProxyAnswer> for Status {
    fn from(answer: ProxyAnswer) -> Status {
        let mut status = Status::unavailable(answer.to_string());
        status.set_source(Arc::new(answer));
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_no_answer_of_a_server_whatever_its_status() {
        for code in [200, 302, 401, 403, 404, 429, 502, 503, 504] {
            let page = Response::builder().status(code).header(CONTENT_TYPE, "text/html").body(());
            let status = Status::from(ProxyAnswer::of_response(&page.unwrap()).unwrap());
            assert!(status.message().contains(&format!("HTTP status {code}")), "{status}");
            assert!(ProxyAnswer::behind(&status).is_some());
        }

        let refusal = Status::not_found("no such cluster");
        assert!(ProxyAnswer::behind(&refusal).is_none());
        assert!(ProxyAnswer::of_response(&refusal.into_http::<()>()).is_none());
    }
}
