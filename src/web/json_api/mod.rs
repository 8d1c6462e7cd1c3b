//! Every RPC as JSON over HTTP: `POST /api/SERVICE/METHOD`. Requests are translated with the
//! descriptors and sent to the gRPC services of this process, so a new RPC needs no code here.

mod ambiguity;
mod body;
mod error;
mod events;
mod headers;
mod mapping;
mod methods;
mod openapi;
mod schemas;

use std::future::ready;
use std::sync::LazyLock;

use actix_web::http::Method as HttpMethod;
use actix_web::http::header::{self, ContentType};
use actix_web::middleware::DefaultHeaders;
use actix_web::web::{self, Payload, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use muster_actors::context::ServerContext;
use muster_actors::context::local_api::LocalApi;
use muster_proto_support::Encoded;
use serde_json::json;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;

use self::error::ApiError;
use super::cross_site;

pub(super) const PREFIX: &str = "/api";
const DOCUMENT_PATH: &str = "/openapi.json";

/// Adds the routes below `/api`, unless the JSON API is disabled.
pub(super) fn configure(app: &mut ServiceConfig, server: &'static ServerContext, api: LocalApi) {
    if !server.config.json_api {
        return;
    }
    let headers = DefaultHeaders::new()
        .add((header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"))
        .add((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .add((header::CACHE_CONTROL, "no-store"));
    let call = move |request, payload| call(server, api.clone(), request, payload);
    let routes = web::scope(PREFIX)
        .service(web::resource(["", "/"]).to(|request| ready(get(&request, &INDEX))))
        .service(web::resource(DOCUMENT_PATH).to(|request| ready(get(&request, &DOCUMENT))))
        .default_service(web::to(call));
    app.service(routes.wrap(headers));
}

static DOCUMENT: LazyLock<String> = LazyLock::new(|| openapi::document().to_string());

static INDEX: LazyLock<String> = LazyLock::new(|| {
    let index = json!({
        "description": openapi::USAGE,
        "openapi": format!("{PREFIX}{DOCUMENT_PATH}"),
        "paths": methods::all().iter().map(methods::Method::url_path).collect::<Vec<_>>(),
    });
    format!("{index:#}\n")
});

fn get(request: &HttpRequest, json: &'static str) -> Result<HttpResponse, ApiError> {
    if ![HttpMethod::GET, HttpMethod::HEAD].contains(request.method()) {
        return Err(ApiError::wrong_method("GET, HEAD"));
    }
    Ok(HttpResponse::Ok().content_type(ContentType::json()).body(json))
}

async fn call(
    server: &'static ServerContext,
    api: LocalApi,
    request: HttpRequest,
    payload: Payload,
) -> Result<HttpResponse, ApiError> {
    let method = request.path().strip_prefix(PREFIX).and_then(methods::find);
    let method = method.ok_or_else(ApiError::unknown_rpc)?;
    if request.method() != HttpMethod::POST {
        return Err(ApiError::wrong_method("POST"));
    }
    cross_site::check(server, &request).map_err(ApiError::cross_site)?;
    // An ignored filter could change more than the caller wants.
    if !request.query_string().is_empty() {
        return Err(ApiError::invalid("the URL must have no query: send the fields as JSON"));
    }
    let channel = api.channel(request.peer_addr(), headers::metadata(&request)?);
    let json = body::read(&request, payload, method.rpc, server.config.request_timeout).await?;
    let message = tonic::Request::new(mapping::encode(method.descriptor.input(), json).await?);

    // The services limit the size of their responses.
    let mut client = Grpc::new(channel).max_decoding_message_size(usize::MAX);
    let path = PathAndQuery::from_static(method.rpc.path);
    let output = method.descriptor.output();
    let mut response = HttpResponse::Ok();
    if method.descriptor.is_server_streaming() {
        let messages = client.server_streaming(message, path, Encoded).await?;
        headers::add_metadata(&mut response, messages.metadata());
        Ok(events::respond(response, output, messages.into_inner()))
    } else {
        let message = client.unary(message, path, Encoded).await?;
        headers::add_metadata(&mut response, message.metadata());
        let json = mapping::decode(output, message.into_inner()).await?;
        Ok(response.content_type(ContentType::json()).body(json + "\n"))
    }
}
