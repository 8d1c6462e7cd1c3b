//! Times in the past as arguments.

use std::time::Duration;

use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_text::go_duration;
use muster_text::parse_time;
use prost_types::Timestamp;

use crate::license_authority::to_message;

/// A time, or an age relative to now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PastTime {
    At(Timestamp),
    Ago(Duration),
}

impl PastTime {
    /// Parses a time in RFC 3339, a date, which means its start in UTC, or an age such as `24h`.
    pub(crate) fn parse(text: &str) -> Result<PastTime, String> {
        if let Some(time) = parse_time(text).or_else(|| parse_time(&format!("{text}T00:00:00Z"))) {
            return Ok(PastTime::At(to_message(time)));
        }
        go_duration::parse(text).map(PastTime::Ago).map_err(|_| {
            "is neither a time such as 2030-01-31 or 2030-01-31T12:00:00Z nor a duration such as 24h"
                .to_owned()
        })
    }

    /// Relative to this machine's clock.
    pub(crate) fn to_timestamp(self) -> Timestamp {
        match self {
            PastTime::At(time) => time,
            PastTime::Ago(age) => {
                let now = SystemClock.now();
                let micros = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
                clock::to_message(muster_cluster::types::Timestamp(now.0.saturating_sub(micros)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_absolute_or_relative() {
        let at = PastTime::parse("2030-01-31T12:00:00Z").unwrap();
        assert_eq!(at, PastTime::At(Timestamp { seconds: 1_896_091_200, nanos: 0 }));
        assert_eq!(PastTime::parse("24h"), Ok(PastTime::Ago(Duration::from_hours(24))));
        assert_eq!(PastTime::parse("2030-01-31"), PastTime::parse("2030-01-31T00:00:00Z"));
        assert!(PastTime::parse("yesterday").is_err() && PastTime::parse("2030-02-30").is_err());
    }
}
