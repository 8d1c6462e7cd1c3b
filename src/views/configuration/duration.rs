//! Durations in files.

use std::borrow::Cow;
use std::fmt::Write as _;

use muster_system::saturating_cast;
use muster_text::go_duration;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// In whole milliseconds, as the server stores it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Duration(u64);

impl Duration {
    pub(crate) fn new(exact: std::time::Duration) -> Duration {
        Duration(saturating_cast::<u64>(exact.as_nanos().div_ceil(1_000_000)))
    }

    pub fn from_message(message: Option<prost_types::Duration>) -> Option<Duration> {
        message?.try_into().ok().map(Duration::new)
    }

    pub fn to_message(self) -> Option<prost_types::Duration> {
        std::time::Duration::from_millis(self.0).try_into().ok()
    }
}

impl TryFrom<String> for Duration {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Duration, &'static str> {
        let parsed = go_duration::parse(&text).map(Duration::new);
        parsed.map_err(|_| "expected a duration with a unit, such as 30s, 1h30m or 7d")
    }
}

impl From<Duration> for String {
    fn from(Duration(mut rest): Duration) -> String {
        let mut text = if rest == 0 { "0s".to_owned() } else { String::new() };
        for (unit, length) in [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)] {
            if rest >= length {
                let _ = write!(text, "{}{unit}", rest / length);
                rest %= length;
            }
        }
        text
    }
}

impl JsonSchema for Duration {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Such as 30s, 1h30m or 7d.",
            "anyOf": [
                {"type": "string", "pattern": "^(0|([0-9.]+(ns|us|ms|s|m|h|d))+)$"},
                {"const": 0},
            ],
        })
    }
}
