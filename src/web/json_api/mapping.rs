//! Translates between JSON and encoded messages, with the JSON mapping of protobuf.

use actix_web::http::StatusCode;
use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tonic::Status;

use super::ambiguity::Shape;
use super::body::Body;
use super::error::ApiError;

/// Longer input is translated on another thread, because the server's threads also serve logins.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Such translations at the same time. Each needs many times the size of its input.
static LARGE_TRANSLATIONS: Semaphore = Semaphore::const_new(2);
/// Services decode 100 levels of protobuf, and a level of a connector's config takes three of them.
const DEPTH_MAX: usize = 32;
/// Characters of an error of the parser, which may repeat a whole value.
const ERROR_CHARS_MAX: usize = 300;

pub(super) async fn encode(descriptor: MessageDescriptor, body: Body) -> Result<Bytes, ApiError> {
    let encoded = run(body.json().len(), move || parse(&descriptor, body.json())).await?;
    encoded.map(Bytes::from).map_err(|message| {
        ApiError::new(StatusCode::BAD_REQUEST, "JSON_INVALID", Status::invalid_argument(message))
    })
}

/// One line of JSON. It includes fields with default values, so that scripts need not know them.
pub(super) async fn decode(
    descriptor: MessageDescriptor,
    encoded: Bytes,
) -> Result<String, Status> {
    let length = encoded.len();
    let translate = move || -> Result<String, Box<dyn std::error::Error + Send + Sync>> {
        let mut json = serde_json::Serializer::new(Vec::new());
        let options = SerializeOptions::new().skip_default_fields(false);
        DynamicMessage::decode(descriptor, encoded)?.serialize_with_options(&mut json, &options)?;
        Ok(String::from_utf8(json.into_inner())?)
    };
    let json = run(length, translate).await?;
    json.map_err(|error| Status::internal(format!("cannot write the response as JSON: {error}")))
}

async fn run<T: Send + 'static>(
    bytes: usize,
    translate: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    if bytes <= INLINE_BYTES_MAX {
        return Ok(translate());
    }
    let permit = LARGE_TRANSLATIONS.acquire().await;
    let translated = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        translate()
    });
    translated
        .await
        .map_err(|_| Status::internal("the conversion between JSON and protobuf was aborted"))
}

fn parse(descriptor: &MessageDescriptor, json: &[u8]) -> Result<Vec<u8>, String> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let message = DynamicMessage::deserialize(descriptor.clone(), &mut reader);
    let mut message =
        message.and_then(|message| reader.end().map(|()| message)).map_err(|error| {
            // The search takes several times as long as the parser.
            let value = serde_json::from_slice(json.get(..INLINE_BYTES_MAX).unwrap_or(json)).ok();
            let field = value.and_then(|value| invalid_field(descriptor, &value));
            let place = field.map_or_default(|field| format!(" in the field {field}"));
            let error: String = error.to_string().chars().take(ERROR_CHARS_MAX).collect();
            format!("invalid JSON for {}{place}: {error}", descriptor.full_name())
        })?;
    let shape: Shape = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    if shape.depth() > DEPTH_MAX {
        return Err(format!("the JSON has more than {DEPTH_MAX} levels of nesting"));
    }
    shape.resolve(&mut message)?;
    Ok(message.encode_to_vec())
}

/// The path of a known field with an invalid value, such as `filter.states`.
fn invalid_field(descriptor: &MessageDescriptor, value: &Value) -> Option<String> {
    value.as_object()?.iter().find_map(|(key, value)| {
        let field =
            descriptor.get_field_by_json_name(key).or_else(|| descriptor.get_field_by_name(key))?;
        DynamicMessage::deserialize(descriptor.clone(), json!({key: value})).err()?;
        let Kind::Message(inner) = field.kind() else { return Some(key.clone()) };
        if field.is_map() {
            return Some(key.clone());
        }

        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let inner = items.iter().find_map(|item| invalid_field(&inner, item));
        Some(inner.map_or_else(|| key.clone(), |inner| format!("{key}.{inner}")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_api::methods;

    #[test]
    fn nesting_that_a_service_cannot_decode_is_refused() {
        use muster_pachyderm::identity_v2::CreateIdpConnectorRequest;
        let input =
            methods::find("/identity_v2.API/CreateIDPConnector").unwrap().descriptor.input();
        let results = (1..140).map(|depth| {
            let config = format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
            let json = format!(r#"{{"connector":{{"config":{config}}}}}"#);
            let encoded = parse(&input, json.as_bytes()).ok()?;
            Some(CreateIdpConnectorRequest::decode(encoded.as_slice()).unwrap())
        });
        assert!((20..50).contains(&results.flatten().count()));
    }
}
