//! The forms in which records store texts and durations.

use muster_text::format_seconds;

use crate::level::{AppliedEntry, Feature};

/// Truncates a text and replaces control characters, which could forge lines.
pub(crate) fn sanitized(text: &str, bytes_max: usize) -> String {
    let mut sanitized = String::with_capacity(text.len().min(bytes_max));
    for c in text.chars().map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c }) {
        if sanitized.len() + c.len_utf8() > bytes_max {
            break;
        }
        sanitized.push(c);
    }
    sanitized
}

/// A heartbeat interval in a stored text, which keeps its fraction, such as `1.5s`.
pub(crate) fn interval_text(milliseconds: u64) -> String {
    let seconds = milliseconds / 1000;
    let fraction = milliseconds % 1000;
    if seconds >= 60 || fraction == 0 {
        return format_seconds(seconds);
    }
    format!("{seconds}.{}s", format!("{fraction:03}").trim_end_matches('0'))
}

impl AppliedEntry {
    /// A duration in a stored text.
    pub(crate) fn seconds_text(self, seconds: u64) -> String {
        if !self.has(Feature::PlainRecords) {
            return seconds_with_zeros(seconds);
        }
        format_seconds(seconds)
    }

    /// The words of a stored text, or its `earlier` ones for the replay of older entries.
    pub(crate) fn words(self, words: &'static str, earlier: &'static str) -> &'static str {
        if self.has(Feature::PlainRecords) { words } else { earlier }
    }
}

/// The format of durations in older stored texts, such as `1h00m`.
pub(crate) fn seconds_with_zeros(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        _ => format!("{}h{:02}m", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_keeps_its_fraction() {
        assert_eq!([500, 1500, 2000, 301_500].map(interval_text), ["0.5s", "1.5s", "2s", "5m01s"]);
    }

    #[test]
    fn texts_are_truncated_at_characters_and_have_no_control_characters() {
        assert_eq!(sanitized("abc", 2), "ab");
        assert_eq!(sanitized("aé", 2), "a");
        assert_eq!(sanitized("a\nb", 9), "a\u{fffd}b");
    }
}
