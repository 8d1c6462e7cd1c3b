//! Formats of Go's standard library, which pachctl prints and scripts match.

use std::io::{self, ErrorKind};

use base64::DecodeError;
use prost_types::Timestamp;
use time::OffsetDateTime;
use tonic::{Code, Status};

/// Go's message for a file that cannot be read.
pub(crate) fn open_error(path: &str, error: &io::Error) -> String {
    let reason = match error.kind() {
        ErrorKind::NotFound => "no such file or directory",
        ErrorKind::PermissionDenied => "permission denied",
        ErrorKind::IsADirectory => return format!("read {path}: is a directory"),
        ErrorKind::InvalidData => return format!("{path} is not a text file"),
        _ => return format!("open {path}: {error}"),
    };
    format!("open {path}: {reason}")
}

/// Go's message for invalid base64.
pub(crate) fn base64_error(error: &DecodeError) -> String {
    let place = match error {
        DecodeError::InvalidByte(place, _)
        | DecodeError::InvalidLastSymbol { offset: place, .. } => *place,
        DecodeError::InvalidLength(length) => *length,
        DecodeError::InvalidPadding => return "illegal base64 padding".to_owned(),
    };
    format!("illegal base64 data at input byte {place}")
}

/// The time as Go prints it: `2030-12-31 00:00:00.072156 +0000 UTC`. An unset time is the epoch.
pub(crate) fn time_text(time: Option<&Timestamp>) -> String {
    let time = to_utc(time.copied().unwrap_or_default());
    let date = time.date();
    let clock = time.time();
    let mut fraction = String::new();
    if time.nanosecond() != 0 {
        fraction = format!(".{:09}", time.nanosecond());
        fraction.truncate(fraction.trim_end_matches('0').len());
    }
    let (hour, minute, second) = clock.as_hms();
    format!("{date} {hour:02}:{minute:02}:{second:02}{fraction} +0000 UTC")
}

/// The time in RFC 3339, or Go's `<nil>` if it is not set.
pub fn rfc3339_or_nil(time: Option<&Timestamp>) -> String {
    time.map_or_else(
        || "<nil>".to_owned(),
        |time| {
            muster_text::format_time(time.seconds, time.nanos.into())
                .unwrap_or_else(|| time_text(Some(time)))
        },
    )
}

/// A time in JSON output: RFC 3339, or `null`.
pub(crate) fn time_json(time: Option<&Timestamp>) -> Option<String> {
    time.map(|time| rfc3339_or_nil(Some(time)))
}

/// The time in Go's RFC 822 format: `31 Dec 30 00:00 UTC`.
pub(crate) fn rfc822(time: &Timestamp) -> String {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let time = to_utc(*time);
    let month = MONTHS.get(usize::from(u8::from(time.month())) - 1).copied().unwrap_or_default();
    let (hour, minute, _) = time.time().as_hms();
    let year = time.year().rem_euclid(100);
    format!("{:02} {month} {year:02} {hour:02}:{minute:02} UTC", time.day())
}

/// The time in UTC; a value out of range becomes the epoch.
fn to_utc(time: Timestamp) -> OffsetDateTime {
    let nanos = i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
    OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// An RPC error as Go prints it: `rpc error: code = NotFound desc = …`.
pub fn rpc_error(status: &Status) -> String {
    let code = status.code();
    let code = if code == Code::Cancelled { "Canceled".to_owned() } else { format!("{code:?}") };
    format!("rpc error: code = {code} desc = {}", status.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_gos_format() {
        let at = |seconds, nanos| Some(Timestamp { seconds, nanos });
        assert_eq!(time_text(at(1_924_905_600, 0).as_ref()), "2030-12-31 00:00:00 +0000 UTC");
        assert_eq!(
            time_text(at(1_621_622_256, 72_156_000).as_ref()),
            "2021-05-21 18:37:36.072156 +0000 UTC"
        );
        assert_eq!(time_text(None), "1970-01-01 00:00:00 +0000 UTC");
        assert_eq!(time_text(at(i64::MAX, 5).as_ref()), "1970-01-01 00:00:00 +0000 UTC");
        assert_eq!(
            rfc3339_or_nil(at(1_621_622_256, 72_156_000).as_ref()),
            "2021-05-21T18:37:36.072156Z"
        );
        assert_eq!(rfc3339_or_nil(None), "<nil>");
        assert_eq!(rfc822(&at(1_924_905_600, 0).unwrap_or_default()), "31 Dec 30 00:00 UTC");
    }

    #[test]
    fn rpc_errors_have_gos_format() {
        assert_eq!(rpc_error(&Status::cancelled("x")), "rpc error: code = Canceled desc = x");
        assert_eq!(
            rpc_error(&Status::unimplemented("cluster ID is not unique")),
            "rpc error: code = Unimplemented desc = cluster ID is not unique"
        );
    }
}
