//! The forms in which records store texts and durations.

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
    fn texts_are_truncated_at_characters_and_have_no_control_characters() {
        assert_eq!(sanitized("abc", 2), "ab");
        assert_eq!(sanitized("aé", 2), "a");
        assert_eq!(sanitized("a\nb", 9), "a\u{fffd}b");
    }
}
