//! The `OpenAPI` 3.1 document.

use std::collections::BTreeMap;

use muster_state::access::AccessRule;
use muster_state::limits::REQUEST_ID_BYTES_MAX;
use serde_json::{Map, Value, json};

use super::headers::{TIMEOUT, WARNING};
use super::methods::{self, Method};
use super::schemas::{Schemas, comment, described, reference};

pub(super) const USAGE: &str = "Each RPC of Muster is a POST with `Content-Type: application/json` \
    and the JSON mapping of protobuf. While auth is on, send `Authorization: Bearer TOKEN`.";

const STREAM: &str = "Server-sent events. The data of each event without a name is one message, see \
    `x-message`. The last event is `end`, or `error` with an `Error` as its data.";

pub(super) fn document() -> Value {
    let mut schemas = Schemas::default();
    let mut paths = Map::new();
    let mut tags = BTreeMap::new();
    for method in methods::all() {
        paths.insert(method.url_path(), json!({"post": operation(method, &mut schemas)}));
        let service = method.descriptor.parent_service();
        tags.entry(service.full_name().to_owned()).or_insert_with(|| {
            let description = comment(&service.parent_file(), service.path());
            described(json!({"name": service.full_name()}), &description)
        });
    }
    schemas.0.insert("Error".to_owned(), error_schema());

    json!({
        "openapi": "3.1.0",
        "info": {"title": "Muster", "version": env!("CARGO_PKG_VERSION"), "description": USAGE},
        "servers": [{"url": "/"}],
        "tags": tags.into_values().collect::<Vec<_>>(),
        "paths": paths,
        "components": {
            "schemas": schemas.0,
            "parameters": parameters(),
            "headers": response_headers(),
            "responses": {"Error": {
                "description": "The request has failed.",
                "headers": {"retry-after": component("headers/retry-after")},
                "content": {"application/json": {"schema": reference("Error")}},
            }},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    })
}

fn operation(method: &Method, schemas: &mut Schemas) -> Value {
    let descriptor = &method.descriptor;
    let input = schemas.message(&descriptor.input());
    let output = schemas.message(&descriptor.output());
    let (description, content) = if descriptor.is_server_streaming() {
        (STREAM, json!({"text/event-stream": {"x-message": output}}))
    } else {
        ("The response.", json!({"application/json": {"schema": output}}))
    };
    // While auth is off, no RPC needs a token.
    let is_open = method.rpc.access == AccessRule::Open;
    let security = if is_open { json!([]) } else { json!([{"token": []}]) };
    let parameters = ["muster-request-id", TIMEOUT, "staleness"];

    let operation = json!({
        "operationId": descriptor.full_name().replace('.', "_"),
        "summary": descriptor.name(),
        "tags": [descriptor.parent_service().full_name()],
        "security": security,
        "parameters": parameters.map(|name| component(&format!("parameters/{name}"))),
        "requestBody": {"required": true, "content": {"application/json": {"schema": input}}},
        "responses": {
            "200": {
                "description": description,
                "headers": {
                    WARNING: component(&format!("headers/{WARNING}")),
                    "staleness": component("headers/staleness"),
                },
                "content": content,
            },
            "default": component("responses/Error"),
        },
    });
    described(operation, &comment(&descriptor.parent_file(), descriptor.path()))
}

fn component(path: &str) -> Value {
    json!({"$ref": format!("#/components/{path}")})
}

fn parameters() -> Map<String, Value> {
    let duration = json!({"type": "string", "examples": ["10s"]});
    let id = json!({"type": "string", "minLength": 1, "maxLength": REQUEST_ID_BYTES_MAX});
    let headers = [
        (
            "muster-request-id",
            &id,
            "An idempotency key: a change that is repeated with the same ID is applied only once.",
        ),
        (TIMEOUT, &duration, "A time limit below the server's request-timeout."),
        (
            "staleness",
            &duration,
            "Allows a read from a state of at most this age, without a quorum.",
        ),
    ];
    let parameter = |(name, schema, description): (&str, &Value, &str)| {
        let header = json!({"name": name, "in": "header", "schema": schema});
        (name.to_owned(), described(header, description))
    };
    headers.into_iter().map(parameter).collect()
}

fn response_headers() -> Value {
    let header = |kind: &str, text: &str| json!({"schema": {"type": kind}, "description": text});
    json!({
        WARNING: header("string", "One header for each warning, with percent-encoding."),
        "staleness": header("string", "For a stale read, the maximum age of the returned data, such as 120ms."),
        "retry-after": header("integer", "Seconds until a rate limit allows the request."),
    })
}

fn error_schema() -> Value {
    json!({
        "type": "object",
        "required": ["code", "message", "reason"],
        "properties": {
            "code": {"type": "integer", "description": "The code that a gRPC client gets."},
            "message": {"type": "string", "description": "What happened, for people."},
            "reason": {
                "type": "string",
                "description": "What happened, for programs.",
                "examples": ["CLUSTER_UNKNOWN"],
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn references(value: &Value) -> Vec<&str> {
        let items = value.as_array().into_iter().flatten();
        let children = items.chain(value.as_object().into_iter().flat_map(Map::values));
        children.flat_map(references).chain(value["$ref"].as_str()).collect()
    }

    #[test]
    fn all_references_resolve_and_all_types_have_their_mapping() {
        let document = document();
        for reference in references(&document) {
            assert!(
                document.pointer(reference.trim_start_matches('#')).is_some_and(Value::is_object),
                "{reference}"
            );
            // Any other of these types needs a case in `schemas::well_known`.
            assert!(!reference.contains("google.protobuf.") || reference.ends_with(".Empty"));
        }
        assert!(methods::all().iter().all(|it| !it.descriptor.is_client_streaming()));
    }
}
