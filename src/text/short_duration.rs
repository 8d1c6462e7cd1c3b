//! Formats durations for people.

/// A duration in its one or two largest units: `5s`, `3h12m`, `42d`.
pub fn format_duration(milliseconds: u64) -> String {
    let seconds = milliseconds / 1000;
    match seconds {
        0 => format!("{milliseconds}ms"),
        1..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_at_most_two_units() {
        let table = [(12, "12ms"), (5_000, "5s"), (61_000, "1m01s"), (11_520_000, "3h12m")];
        for (milliseconds, text) in table {
            assert_eq!(format_duration(milliseconds), text);
        }
        assert_eq!(format_duration(42 * 86_400_000), "42d");
    }
}
