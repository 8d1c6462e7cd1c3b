//! The arithmetic on which all rules rely.

use std::time::Duration;

use muster_state::time::{DurationExt as _, LogTime, TICK};
use prost_types::Timestamp;

#[test]
fn arithmetic_saturates() {
    let time = LogTime::from_seconds(7);
    assert_eq!(time + Duration::MAX, LogTime::MAX);
    assert_eq!(time - Duration::from_secs(8), LogTime::NEVER);
    assert_eq!(time - LogTime::from_seconds(8), Duration::ZERO);
    assert_eq!(Duration::from_secs(1).times(u64::MAX).to_micros(), u64::MAX);
}

#[test]
fn divisions_round_to_microseconds() {
    let second = Duration::from_secs(1);
    assert_eq!(second.divided_by(12), Duration::from_micros(83_333));
    assert_eq!((second + TICK).whole(second), 1);
    assert_eq!((second + TICK).started(second), 2);
    assert_eq!((second + TICK).remainder(second), TICK);
    assert_eq!(TICK.whole(Duration::ZERO), 1);
}

#[test]
fn midnight_belongs_to_the_day_that_it_starts() {
    let midnight = LogTime::from_seconds(86_400);
    assert_eq!((midnight - TICK).next_midnight(), midnight);
    assert_eq!(midnight.next_midnight(), midnight + Duration::from_hours(24));
}

#[test]
fn is_after_is_strict() {
    let instant = Timestamp { seconds: 7, nanos: 1_000 };
    assert!(!LogTime::from_micros(7_000_001).is_after(&instant));
    assert!(LogTime::from_micros(7_000_002).is_after(&instant));
}

#[test]
fn never_has_no_protobuf_timestamp() {
    assert_eq!(LogTime::NEVER.to_proto(), None);
    assert_eq!(
        LogTime::from_micros(1_500_000).to_proto(),
        Some(Timestamp { seconds: 1, nanos: 500_000_000 })
    );
}
