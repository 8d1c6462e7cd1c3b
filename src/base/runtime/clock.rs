//! The wall clock. Only [`SystemClock`] reads the machine's; all other code takes a [`Clock`], so
//! that tests can set the time.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use muster_system::{Timestamp, saturating_cast};

pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// Microseconds since the Unix epoch. May jump in either direction.
    fn now(&self) -> Timestamp;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the only place that reads the wall clock")]
    fn now(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(saturating_cast::<u64>(since.as_micros()))
    }
}

pub fn to_message(time: Timestamp) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: saturating_cast::<i64>(time.0 / 1_000_000),
        nanos: i32::try_from(time.0 % 1_000_000 * 1000).unwrap_or(0),
    }
}

/// The inverse of [`to_message`]; `None` for a time before the Unix epoch.
pub fn from_message(time: &prost_types::Timestamp) -> Option<Timestamp> {
    let micros = u64::try_from(time.nanos).ok()? / 1000;
    Some(Timestamp(u64::try_from(time.seconds).ok()?.checked_mul(1_000_000)?.checked_add(micros)?))
}

/// A time in microseconds since the Unix epoch as RFC 3339 in UTC.
pub fn rfc3339(micros: u64) -> String {
    muster_text::format_time(0, i128::from(micros) * 1000).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_conversion_preserves_microseconds() {
        let message = to_message(Timestamp(1_700_000_000_000_001));
        assert_eq!((message.seconds, message.nanos), (1_700_000_000, 1000));
        assert_eq!(from_message(&message), Some(Timestamp(1_700_000_000_000_001)));
        let before = prost_types::Timestamp { seconds: -1, nanos: 0 };
        assert_eq!(from_message(&before), None);
    }

    #[test]
    fn the_system_clock_is_past_the_epoch() {
        assert!(SystemClock.now() > Timestamp(0));
    }
}
