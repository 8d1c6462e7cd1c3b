//! Cross-origin requests of applications that run in a browser. No endpoint that allows them reads a
//! cookie.

use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{self, HeaderValue};
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage as _, HttpResponse};
use muster_login::provider::ProviderView;

/// Any origin may read these paths.
const DOCUMENTS: [&str; 2] = ["/.well-known/openid-configuration", "/keys"];
/// Only the origins of public clients may call these paths.
const ENDPOINTS: [&str; 4] = ["/token", "/token/revoke", "/userinfo", "/device/code"];

/// Middleware below the issuer's path.
pub(super) async fn allow_origins(
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, Error> {
    let path = request.match_info().as_str();
    let is_document = DOCUMENTS.contains(&path);
    let is_endpoint = ENDPOINTS.contains(&path);
    let is_of_client = |origin: &&HeaderValue| {
        let origin = origin.to_str().unwrap_or_default();
        request.extensions().get::<ProviderView>().is_some_and(|view| view.allows_origin(origin))
    };
    let allowed = if is_document {
        Some(HeaderValue::from_static("*"))
    } else if is_endpoint {
        request.headers().get(header::ORIGIN).filter(is_of_client).cloned()
    } else {
        None
    };
    let Some(allowed) = allowed else { return next.call(request).await };

    let mut response = if request.method() == Method::OPTIONS {
        let preflight = HttpResponse::NoContent()
            .insert_header((header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"))
            .insert_header((header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type"))
            .insert_header((header::ACCESS_CONTROL_MAX_AGE, "600"))
            .finish();
        request.into_response(preflight)
    } else {
        next.call(request).await?
    };

    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    if is_endpoint {
        let exposed = HeaderValue::from_static("retry-after, www-authenticate");
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        headers.insert(header::VARY, HeaderValue::from_static("origin"));
    }
    Ok(response)
}
