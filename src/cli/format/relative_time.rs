//! Times relative to the server's time. This machine's clock may differ.

use muster_text::format_duration;
use prost_types::Timestamp;

use super::go_format;

/// The age of `time` at `now`, such as `5s ago`; `-` if a time is not known.
pub(crate) fn ago(time: Option<&Timestamp>, now: Option<&Timestamp>) -> String {
    let Some((time, now)) = time.zip(now) else { return "-".to_owned() };
    format!("{} ago", format_duration(milliseconds_between(time, now)))
}

/// The time from `now` to `time`, such as `in 5s`; `-` if a time is not known.
pub(crate) fn in_future(time: Option<&Timestamp>, now: Option<&Timestamp>) -> String {
    let Some((time, now)) = time.zip(now) else { return "-".to_owned() };
    match milliseconds_between(now, time) {
        0 => "now".to_owned(),
        left => format!("in {}", format_duration(left)),
    }
}

/// 0 if `end` is before `start`.
pub(crate) fn milliseconds_between(start: &Timestamp, end: &Timestamp) -> u64 {
    let seconds = end.seconds.saturating_sub(start.seconds);
    let milliseconds =
        seconds.saturating_mul(1000).saturating_add(i64::from(end.nanos - start.nanos) / 1_000_000);
    u64::try_from(milliseconds).unwrap_or(0)
}

/// The time in RFC 3339 without fractions of seconds, for people; `-` if it is not known.
pub fn whole_seconds(time: Option<&Timestamp>) -> String {
    let time = time.map(|time| Timestamp { nanos: 0, ..*time });
    time.map_or_else(|| "-".to_owned(), |time| go_format::rfc3339_or_nil(Some(&time)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_relative_to_now() {
        let at = |seconds, nanos| Timestamp { seconds, nanos };
        let now = at(1_000, 500_000_000);
        assert_eq!(ago(Some(&at(995, 0)), Some(&now)), "5s ago");
        assert_eq!(ago(Some(&at(2_000, 0)), Some(&now)), "0s ago", "a clock was set back");
        assert_eq!(ago(None, Some(&now)), "-");
        assert_eq!(in_future(Some(&at(4_601, 0)), Some(&now)), "in 1h");
        assert_eq!(in_future(Some(&at(995, 0)), Some(&now)), "now");
        assert_eq!(
            milliseconds_between(&at(i64::MIN, 0), &at(i64::MAX, 0)),
            9_223_372_036_854_775_807
        );
        assert_eq!(whole_seconds(Some(&now)), "1970-01-01T00:16:40Z");
    }
}
