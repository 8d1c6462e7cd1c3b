//! Formats durations for people. Files have the format of `muster_views::configuration`.

/// A duration in its one or two largest units: `12ms`, `5s`, `1m07s`, `47h` or `2 days 4h`.
pub fn format_duration(milliseconds: u64) -> String {
    match milliseconds {
        1..1000 => format!("{milliseconds}ms"),
        _ => format_seconds(milliseconds / 1000),
    }
}

/// As [`format_duration`]. The replicated state stores texts with this format, so changing it needs
/// a feature level.
pub fn format_seconds(seconds: u64) -> String {
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86_400;
    let (large, small, small_text) = match seconds {
        0..60 => return format!("{seconds}s"),
        60..3600 => (format!("{minutes}m"), seconds % 60, format!("{:02}s", seconds % 60)),
        3600..172_800 => (format!("{hours}h"), minutes % 60, format!("{:02}m", minutes % 60)),
        _ => (format!("{days} days"), hours % 24, format!(" {}h", hours % 24)),
    };
    if small == 0 { large } else { large + &small_text }
}

/// Drops the smallest unit of an age or a remaining time, which would change whenever it is shown.
pub fn rounded_seconds(seconds: u64) -> u64 {
    let unit = match seconds {
        0..60 => 1,
        60..86_400 => 60,
        86_400..259_200 => 3600,
        _ => 86_400,
    };
    seconds - seconds % unit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_of_a_few_days_keeps_its_hours() {
        let ages = [115, 47 * 3600 + 61, 50 * 3600, 95 * 3600]
            .map(|it| format_seconds(rounded_seconds(it)));
        assert_eq!(ages, ["1m", "47h", "2 days 2h", "3 days"]);
    }

    #[test]
    fn durations_have_at_most_two_units_and_no_zeros() {
        let texts =
            [0, 12, 5_999, 300_000, 301_000, 3_600_000, 7_500_000, 172_800_000, 180_000_000]
                .map(format_duration);
        assert_eq!(
            texts,
            ["0s", "12ms", "5s", "5m", "5m01s", "1h", "2h05m", "2 days", "2 days 2h"]
        );
    }
}
