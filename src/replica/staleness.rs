//! Stale reads: with `staleness: 10s` in its metadata, a request is served from the local state of
//! the replica. The metadata of the response has the maximum age of that state under the same key.

use std::time::Duration;

use muster_text::go_duration;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use crate::ReadConsistency;

/// The metadata key in requests and responses.
const KEY: &str = "staleness";

/// The freshness that the caller requests.
pub fn requested_freshness(metadata: &MetadataMap) -> Result<ReadConsistency, Status> {
    let Some(value) = metadata.get(KEY) else { return Ok(ReadConsistency::Default) };
    let consistency = |max_age| match max_age {
        Duration::ZERO => ReadConsistency::Linearizable,
        _ => ReadConsistency::MaxStaleness(max_age),
    };
    let max_age = value.to_str().ok().and_then(|text| go_duration::parse(text).ok());
    max_age.map(consistency).ok_or_else(|| {
        Status::invalid_argument(format!(
            "{KEY} must be a number and a unit, such as 500ms, 10s, 5m or 1h"
        ))
    })
}

/// A response with the age of the state that it was read from.
pub fn response_with_age<T>(message: T, age: Option<Duration>) -> Response<T> {
    let mut response = Response::new(message);
    let age = age.and_then(|age| format!("{}ms", age.as_millis()).parse().ok());
    if let Some(age) = age {
        response.metadata_mut().insert(KEY, age);
    }
    response
}

/// The status if the state is older than the caller or the server allows.
pub(crate) fn too_old(age: Option<Duration>) -> Status {
    let age = age.map_or("of unknown age".to_owned(), |age| format!("{}ms old", age.as_millis()));
    Status::unavailable(format!(
        "the state of this replica is {age}, older than the {KEY} of the request or \
         --max-staleness allows: retry at another replica, or allow an older state"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Option<ReadConsistency> {
        let mut metadata = MetadataMap::new();
        metadata.insert(KEY, text.parse().unwrap());
        requested_freshness(&metadata).ok()
    }

    #[test]
    fn a_staleness_needs_a_number_and_a_unit() {
        let within = |ms| Some(ReadConsistency::MaxStaleness(Duration::from_millis(ms)));
        assert_eq!(of("500ms"), within(500));
        assert_eq!(of("10s"), within(10_000));
        assert_eq!(of("10 s"), within(10_000));
        assert_eq!(of("5m"), within(300_000));
        assert_eq!(of("1h"), within(3_600_000));
        assert_eq!(of("1.5s"), within(1_500));
        assert_eq!(of("1d"), within(86_400_000));
        for wrong in ["", "10", "s", "-1s", "any", "99999999999999999999s"] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
        assert_eq!(of("18446744073709551615h"), None);
        assert_eq!(of("0s"), Some(ReadConsistency::Linearizable));
        assert_eq!(requested_freshness(&MetadataMap::new()).unwrap(), ReadConsistency::Default);
    }

    #[test]
    fn only_stale_responses_have_an_age() {
        let age = |age| {
            response_with_age((), age)
                .metadata()
                .get(KEY)
                .map(|age| age.to_str().unwrap().to_owned())
        };
        assert_eq!(age(None), None);
        assert_eq!(age(Some(Duration::from_micros(1_234_567))).as_deref(), Some("1234ms"));
    }
}
