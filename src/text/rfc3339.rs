//! The format of times in input and output.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A time since 1970 in RFC 3339 and UTC; none if its year does not have four digits.
pub fn format_time(seconds: i64, nanoseconds: i128) -> Option<String> {
    let since = i128::from(seconds) * 1_000_000_000 + nanoseconds;
    OffsetDateTime::from_unix_timestamp_nanos(since).ok()?.format(&Rfc3339).ok()
}

/// Also reads an offset without a colon, such as the `+0100` that `date` prints.
pub fn parse_time(text: &str) -> Option<OffsetDateTime> {
    if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
        return Some(time);
    }
    let (start, minutes) = text.split_at_checked(text.len().checked_sub(2)?)?;
    OffsetDateTime::parse(&format!("{start}:{minutes}"), &Rfc3339).ok()
}
