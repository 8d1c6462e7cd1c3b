//! Reads the caller, the idempotency key and the deadline from the metadata of a request.

use std::time::Duration;

pub(super) use muster_base::net::metadata::TOKEN;
use muster_base::release::Release;
use muster_log::caller::Who;
use muster_log::{Anonymous, Caller};
use muster_replica::{Call, CallOrigin, staleness};
use muster_state::{limits, secret};
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::{MetadataMap, MetadataValue};

/// The metadata key of the idempotency key that the client chose.
pub(super) const REQUEST_ID: &str = "muster-request-id";
/// The gRPC timeout header.
const TIMEOUT: &str = "grpc-timeout";

/// The maximum duration of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestTimeout(pub(super) Duration);

impl RequestTimeout {
    /// Reads the metadata.
    ///
    /// # Errors
    /// If there is more than one token, or the request ID or the staleness is invalid.
    pub(super) fn read_metadata(self, metadata: &MetadataMap) -> Result<Call, Status> {
        Ok(Call {
            caller: caller(metadata)?,
            request_id: request_id(metadata)?,
            planned_request: None,
            deadline: Instant::now() + self.for_request(metadata),
            consistency: staleness::requested_freshness(metadata)?,
            origin: CallOrigin::default(),
        })
    }

    /// Slightly shorter than the client's timeout, so that the client receives the response in
    /// time.
    fn for_request(self, metadata: &MetadataMap) -> Duration {
        let given =
            metadata.get(TIMEOUT).and_then(|value| value.to_str().ok()).and_then(parse_timeout);
        let wait = given.map_or(self.0, |given| given.min(self.0));
        wait.saturating_sub((wait / 10).min(Duration::from_millis(250)))
    }
}

pub(super) fn client_release(metadata: &MetadataMap) -> Option<Release> {
    Release::of_user_agent(metadata.get("user-agent")?.to_str().ok()?)
}

fn caller(metadata: &MetadataMap) -> Result<Caller, Status> {
    caller_of(metadata.get_all(TOKEN).iter().map(MetadataValue::as_encoded_bytes))
}

/// The caller that sent these tokens.
///
/// # Errors
/// If there is more than one token.
pub(super) fn caller_of<'a>(mut tokens: impl Iterator<Item = &'a [u8]>) -> Result<Caller, Status> {
    let who = match (tokens.next(), tokens.next()) {
        (None, _) => Who::Anonymous(Anonymous {}),
        (Some(token), None) => Who::TokenDigest(secret::token_digest(token).to_vec().into()),
        (Some(_), Some(_)) => {
            return Err(Status::unknown("multiple authentication token keys found in context"));
        }
    };
    Ok(Caller { who: Some(who) })
}

/// The token of a request; `None` if it has several.
pub(super) fn token(headers: &HeaderMap) -> Option<&[u8]> {
    let mut tokens = headers.get_all(TOKEN).iter();
    let token = tokens.next()?;
    tokens.next().is_none().then(|| token.as_bytes())
}

fn request_id(metadata: &MetadataMap) -> Result<String, Status> {
    let Some(value) = metadata.get(REQUEST_ID) else { return Ok(String::new()) };
    let id = value.to_str().unwrap_or_default();
    if id.is_empty() || id.len() > limits::REQUEST_ID_BYTES_MAX {
        return Err(Status::invalid_argument(format!(
            "{REQUEST_ID} must have 1 to {} visible characters",
            limits::REQUEST_ID_BYTES_MAX
        )));
    }
    Ok(id.to_owned())
}

/// Parses a gRPC timeout such as `30S` or `500m`.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number.saturating_mul(3600))),
        "M" => Some(Duration::from_secs(number.saturating_mul(60))),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(pairs: &[(&'static str, &'static str)]) -> MetadataMap {
        let mut map = MetadataMap::new();
        for (key, value) in pairs {
            map.append(*key, value.parse().unwrap());
        }
        map
    }

    fn call(pairs: &[(&'static str, &'static str)]) -> Result<Call, Status> {
        RequestTimeout(Duration::from_secs(30)).read_metadata(&metadata(pairs))
    }

    #[test]
    fn requests_with_two_tokens_are_rejected() {
        assert!(matches!(call(&[]).unwrap().caller.who, Some(Who::Anonymous(_))));
        let one = call(&[("authn-token", "t")]).unwrap().caller.who;
        let digest = secret::token_digest("t").to_vec();
        assert_eq!(one, Some(Who::TokenDigest(digest.into())));
        let two = call(&[("authn-token", "t"), ("authn-token", "u")]).unwrap_err();
        assert_eq!(two.message(), "multiple authentication token keys found in context");
    }

    #[test]
    fn empty_request_ids_are_rejected() {
        assert_eq!(call(&[("muster-request-id", "r1")]).unwrap().request_id, "r1");
        assert!(call(&[("muster-request-id", "")]).is_err());
    }

    #[test]
    fn the_deadline_is_before_the_timeout_of_the_client() {
        let after =
            |pairs: &[_]| RequestTimeout(Duration::from_secs(30)).for_request(&metadata(pairs));
        assert_eq!(after(&[]), Duration::from_millis(29_750));
        assert_eq!(after(&[("grpc-timeout", "1S")]), Duration::from_millis(900));
        assert_eq!(after(&[("grpc-timeout", "99H")]), Duration::from_millis(29_750));
        assert_eq!(after(&[("grpc-timeout", "soon")]), Duration::from_millis(29_750));
    }
}
