//! Translates between HTTP headers and gRPC metadata.

use actix_web::http::header::AUTHORIZATION;
use actix_web::{HttpRequest, HttpResponseBuilder};
use muster_base::net::metadata::{TOKEN, WARNINGS};
use muster_text::go_duration;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use tonic::Status;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};
use tonic::metadata::MetadataMap;

use super::error::ApiError;
use crate::cross_site;

pub(super) const TIMEOUT: &str = "muster-timeout";
pub(super) const WARNING: &str = "muster-warning";

/// Besides these, all bytes that are not ASCII are escaped.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// `grpc-timeout` has at most eight digits.
const TIMEOUT_MILLISECONDS_MAX: u128 = 99_999_999;

/// Whether a key has the same name and value in both protocols.
fn is_shared(key: &str) -> bool {
    key.starts_with("muster-") || ["staleness", "retry-after"].contains(&key)
}

pub(super) fn metadata(request: &HttpRequest) -> Result<HeaderMap, ApiError> {
    let mut metadata = cross_site::forwarded(request);
    let mut add = |name: &str, value: &[u8]| {
        let invalid = || ApiError::invalid(format!("the header {name} is invalid"));
        let key = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
        let value = HeaderValue::from_bytes(value).map_err(|_| invalid())?;
        metadata.try_append(key, value).map_err(|_| invalid())
    };
    for (name, value) in request.headers() {
        if name == AUTHORIZATION {
            // An empty token is usually a variable that is not set.
            let token = bearer_token(value.as_bytes())?;
            if !token.is_empty() {
                add(TOKEN, token)?;
            }
        } else if name == TIMEOUT {
            add("grpc-timeout", grpc_timeout(value.to_str().unwrap_or_default())?.as_bytes())?;
        } else if is_shared(name.as_str()) {
            add(name.as_str(), value.as_bytes())?;
        }
    }
    Ok(metadata)
}

fn bearer_token(authorization: &[u8]) -> Result<&[u8], Status> {
    let mut parts = authorization.splitn(2, |byte| *byte == b' ');
    if !parts.next().is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer")) {
        return Err(Status::unauthenticated("send the token as `Authorization: Bearer TOKEN`"));
    }
    Ok(parts.next().unwrap_or_default().trim_ascii())
}

fn grpc_timeout(text: &str) -> Result<String, ApiError> {
    let milliseconds = go_duration::parse(text).ok().map(|it| it.as_millis()).filter(|it| *it > 0);
    let invalid =
        || ApiError::invalid(format!("{TIMEOUT} must be a duration such as 500ms or 10s"));
    Ok(format!("{}m", milliseconds.ok_or_else(invalid)?.min(TIMEOUT_MILLISECONDS_MAX)))
}

/// Adds the metadata of a response or an error. Warnings become readable text.
pub(super) fn add_metadata(response: &mut HttpResponseBuilder, metadata: &MetadataMap) {
    for warning in metadata.get_all_bin(WARNINGS).iter().filter_map(|it| it.to_bytes().ok()) {
        response.append_header((WARNING, percent_encode(&warning, ESCAPED).to_string()));
    }
    for (key, value) in &metadata.clone().into_headers() {
        if is_shared(key.as_str()) && key != WARNINGS {
            response.append_header((key.as_str(), value.as_bytes()));
        }
    }
}

#[cfg(test)]
mod tests {
    use actix_web::HttpResponse;
    use tonic::metadata::MetadataValue;

    use super::*;

    #[test]
    fn a_warning_stays_one_header() {
        let mut metadata = MetadataMap::new();
        metadata.append_bin(WARNINGS, MetadataValue::from_bytes("ä 5%\r\na: b".as_bytes()));
        metadata.insert("grpc-status", 0.into());
        let mut response = HttpResponse::Ok();
        add_metadata(&mut response, &metadata);
        let response = response.finish();
        assert_eq!(response.headers().len(), 1);
        assert_eq!(response.headers().get(WARNING).unwrap(), "%C3%A4 5%25%0D%0Aa: b");
    }
}
