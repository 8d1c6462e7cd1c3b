//! The forms in which records store texts and durations.

use std::time::Duration;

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

/// A duration in a sentence, such as `1.5s`, `1h` or `2 days 4h`.
pub fn duration_words(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (large, small) = match seconds {
        0..60 => {
            let fraction = format!(".{:03}", duration.subsec_millis());
            return format!("{seconds}{}s", fraction.trim_end_matches('0').trim_end_matches('.'));
        }
        60..3600 => (format!("{}m", seconds / 60), (seconds % 60, "s")),
        3600..172_800 => (format!("{}h", seconds / 3600), (seconds % 3600 / 60, "m")),
        _ => {
            let (days, hours) = (seconds / 86_400, seconds % 86_400 / 3600);
            return if hours == 0 {
                format!("{days} days")
            } else {
                format!("{days} days {hours}h")
            };
        }
    };
    match small {
        (0, _) => large,
        (number, unit) => format!("{large}{number:02}{unit}"),
    }
}

impl AppliedEntry {
    /// A duration in a stored text.
    pub(crate) fn seconds_text(self, seconds: u64) -> String {
        if !self.has(Feature::PlainRecords) {
            return format_seconds(seconds);
        }
        duration_words(Duration::from_secs(seconds))
    }

    /// The words of a stored text, or its `earlier` ones for the replay of older entries.
    pub(crate) fn words(self, words: &'static str, earlier: &'static str) -> &'static str {
        if self.has(Feature::PlainRecords) { words } else { earlier }
    }
}

/// Formats a duration in its one or two largest units.
pub fn format_seconds(seconds: u64) -> String {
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
    fn durations_in_sentences_have_no_zeros() {
        let words = [1500, 300_000, 301_000, 3_600_000, 7_500_000, 172_800_000, 180_000_000]
            .map(|milliseconds| duration_words(Duration::from_millis(milliseconds)));
        assert_eq!(words, ["1.5s", "5m", "5m01s", "1h", "2h05m", "2 days", "2 days 2h"]);
    }

    #[test]
    fn texts_are_truncated_at_characters_and_have_no_control_characters() {
        assert_eq!(sanitized("abc", 2), "ab");
        assert_eq!(sanitized("aé", 2), "a");
        assert_eq!(sanitized("a\nb", 9), "a\u{fffd}b");
    }
}
