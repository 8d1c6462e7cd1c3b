//! The time of the log. It has no way to read a clock.
//!
//! All replicas must compute the same results, so the arithmetic never panics: it saturates at
//! [`LogTime::NEVER`] and [`LogTime::MAX`], and rounds down to whole microseconds.

use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

use prost_types::Timestamp;

/// The smallest difference between two log times.
pub const TICK: Duration = Duration::from_micros(1);

/// The leader's timestamp of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogTime(u64);

impl LogTime {
    /// The Unix epoch, which is earlier than all events.
    pub const NEVER: LogTime = LogTime(0);
    pub const MAX: LogTime = LogTime(u64::MAX);

    /// From microseconds since the Unix epoch, as records and clocks have them.
    pub const fn from_micros(micros: u64) -> LogTime {
        LogTime(micros)
    }

    /// Microseconds since the Unix epoch, for a record or a message.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// From seconds since the Unix epoch.
    pub const fn from_seconds(seconds: u64) -> LogTime {
        LogTime(seconds.saturating_mul(1_000_000))
    }

    /// Whole seconds since the Unix epoch, as tokens have them.
    pub const fn as_seconds(self) -> u64 {
        self.since_epoch().as_secs()
    }

    /// `None` for [`LogTime::NEVER`].
    pub fn known(self) -> Option<LogTime> {
        if self == LogTime::NEVER { None } else { Some(self) }
    }

    /// The start of the next day in UTC.
    #[must_use]
    pub fn next_midnight(self) -> LogTime {
        let day = Duration::from_hours(24);
        self - self.since_epoch().remainder(day) + day
    }

    /// As a protobuf timestamp; none for [`LogTime::NEVER`].
    pub fn to_proto(self) -> Option<Timestamp> {
        self.known().map(LogTime::timestamp)
    }

    /// Whether this is strictly later than `instant`.
    pub fn is_after(self, instant: &Timestamp) -> bool {
        let own = self.timestamp();
        (own.seconds, own.nanos) > (instant.seconds, instant.nanos)
    }

    const fn since_epoch(self) -> Duration {
        Duration::from_micros(self.0)
    }

    fn timestamp(self) -> Timestamp {
        Timestamp {
            seconds: i64::try_from(self.as_seconds()).unwrap_or(i64::MAX),
            nanos: i32::try_from(self.since_epoch().subsec_nanos()).unwrap_or(0),
        }
    }
}

impl Add<Duration> for LogTime {
    type Output = LogTime;

    fn add(self, duration: Duration) -> LogTime {
        LogTime(self.0.saturating_add(duration.to_micros()))
    }
}

impl AddAssign<Duration> for LogTime {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for LogTime {
    type Output = LogTime;

    fn sub(self, duration: Duration) -> LogTime {
        LogTime(self.0.saturating_sub(duration.to_micros()))
    }
}

/// The time since an earlier moment, or zero if that moment is later.
impl Sub for LogTime {
    type Output = Duration;

    fn sub(self, earlier: LogTime) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// Arithmetic in the resolution of the log. The operators of [`Duration`] would keep nanoseconds, and
/// panic at an overflow. A divisor of zero counts as the smallest one.
pub trait DurationExt {
    /// For a record or a message.
    fn to_micros(self) -> u64;

    fn times(self, factor: u64) -> Duration;

    fn divided_by(self, divisor: u64) -> Duration;

    /// How many intervals fit into this time, rounded down.
    fn whole(self, interval: Duration) -> u64;

    /// How many intervals fit into this time, rounded up.
    fn started(self, interval: Duration) -> u64;

    /// The seconds, rounded up.
    fn started_seconds(self) -> u64;

    /// What is left after the whole intervals.
    fn remainder(self, interval: Duration) -> Duration;
}

impl DurationExt for Duration {
    fn to_micros(self) -> u64 {
        u64::try_from(self.as_micros()).unwrap_or(u64::MAX)
    }

    fn times(self, factor: u64) -> Duration {
        Duration::from_micros(self.to_micros().saturating_mul(factor))
    }

    fn divided_by(self, divisor: u64) -> Duration {
        Duration::from_micros(self.to_micros() / divisor.max(1))
    }

    fn whole(self, interval: Duration) -> u64 {
        self.to_micros() / interval.max(TICK).to_micros()
    }

    fn started(self, interval: Duration) -> u64 {
        self.to_micros().div_ceil(interval.max(TICK).to_micros())
    }

    fn started_seconds(self) -> u64 {
        self.started(Duration::from_secs(1))
    }

    fn remainder(self, interval: Duration) -> Duration {
        Duration::from_micros(self.to_micros() % interval.max(TICK).to_micros())
    }
}
