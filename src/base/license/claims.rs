use prost_types::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::CodeError;

/// The supported claims. Others are signed too, but ignored.
#[derive(Clone, Debug, PartialEq)]
pub struct Claims {
    /// The end of the license; the code cannot be activated later.
    pub expiry: Timestamp,
    /// The customer's name; may be empty.
    pub customer: String,
    /// The maximum number of registered clusters; with `None`, only the state's limit applies.
    pub max_clusters: Option<u64>,
    /// The grace period after the expiry, in days.
    pub grace_days: Option<u32>,
}

#[derive(Serialize)]
struct TokenJson<'a> {
    expiry: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    customer: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_clusters: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    grace_days: Option<u32>,
}

impl Claims {
    /// Invalid numbers are an error, as ignoring one would remove a limit. A `customer` that is not
    /// a string is ignored, as it may be another authority's claim.
    pub fn parse(token: &str) -> Result<Claims, CodeError> {
        let claims: Map<String, Value> =
            serde_json::from_str(token).map_err(|_| CodeError::TokenNotJson)?;
        let expiry = match claim(&claims, "expiry") {
            Some(Value::String(text)) => text.as_str(),
            None | Some(Value::Null) => "",
            Some(_) => return Err(CodeError::TokenNotJson),
        };
        let max_clusters = integer(claim(&claims, "max_clusters"))?;
        let grace_days = integer(claim(&claims, "grace_days"))?
            .map(|days| u32::try_from(days).map_err(|_| CodeError::TokenNotJson))
            .transpose()?;
        let customer = claim(&claims, "customer").and_then(Value::as_str).unwrap_or_default();
        Ok(Claims {
            expiry: parse_time(expiry).ok_or(CodeError::ExpiryInvalid)?,
            customer: customer.to_owned(),
            max_clusters,
            grace_days,
        })
    }

    pub(super) fn to_json(&self) -> Option<String> {
        let token = TokenJson {
            expiry: format_time(&self.expiry)?,
            customer: &self.customer,
            max_clusters: self.max_clusters,
            grace_days: self.grace_days,
        };
        serde_json::to_string(&token).ok()
    }

    /// Whether `now` is strictly later than the signed expiry.
    pub fn is_expired(&self, now: &Timestamp) -> bool {
        is_later(now, &self.expiry)
    }
}

pub fn earlier_expiry(signed: Timestamp, requested: Option<Timestamp>) -> Timestamp {
    match requested {
        Some(requested) if is_later(&signed, &requested) => requested,
        _ => signed,
    }
}

fn is_later(left: &Timestamp, right: &Timestamp) -> bool {
    (left.seconds, left.nanos) > (right.seconds, right.nanos)
}

/// A claim by its case-insensitive name; an exact match has precedence.
fn claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let mut others = claims.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        others.next().map(|(_, value)| value)
    })
}

fn integer(claim: Option<&Value>) -> Result<Option<u64>, CodeError> {
    match claim {
        None | Some(Value::Null) => Ok(None),
        Some(value) => value.as_u64().map(Some).ok_or(CodeError::TokenNotJson),
    }
}

fn parse_time(text: &str) -> Option<Timestamp> {
    let instant = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(Timestamp {
        seconds: instant.unix_timestamp(),
        nanos: i32::try_from(instant.nanosecond()).ok()?,
    })
}

fn format_time(instant: &Timestamp) -> Option<String> {
    let nanos = i64::from(instant.nanos);
    let seconds = OffsetDateTime::from_unix_timestamp(instant.seconds).ok()?;
    seconds.checked_add(time::Duration::nanoseconds(nanos))?.format(&Rfc3339).ok()
}
