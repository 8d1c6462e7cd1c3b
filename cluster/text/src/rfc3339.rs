//! The format of times in all output.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A time since 1970 in RFC 3339 and UTC; none if its year does not have four digits.
pub fn format_time(seconds: i64, nanoseconds: i128) -> Option<String> {
    let since = i128::from(seconds) * 1_000_000_000 + nanoseconds;
    OffsetDateTime::from_unix_timestamp_nanos(since).ok()?.format(&Rfc3339).ok()
}
