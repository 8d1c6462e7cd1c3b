//! The syntax of all durations in flags, settings and documents: Go's format, `d` for 24 hours,
//! and `w` for 7 days.
//! For example `1h30m`, `1.5s`, `300ms` and `7d`. Units may also be words, as in `30min` and `2 hours`.

use std::time::Duration;

/// Longer durations count as this one, about 584 years, which can be added to any time.
const LONGEST: Duration = Duration::from_nanos(u64::MAX);

/// Parses a non-negative duration of less than 2^64 seconds. The errors are Go's texts.
pub fn parse(text: &str) -> Result<Duration, String> {
    let invalid = || format!("time: invalid duration {text:?}");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut unparsed = text.strip_prefix('+').unwrap_or(text);
    if unparsed.is_empty() {
        return Err(invalid());
    }

    let mut nanos: u128 = 0;
    while !unparsed.is_empty() {
        let number_end = unparsed.find(|c: char| !(c.is_ascii_digit() || c == '.'));
        let (number, tail) = unparsed.split_at(number_end.unwrap_or(unparsed.len()));
        let unit_end = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_end);

        let unit_nanos = match unit.trim_matches(' ') {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" | "sec" | "secs" | "second" | "seconds" => 1_000_000_000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000_000_000,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000_000_000,
            "d" | "day" | "days" => 86_400_000_000_000,
            "w" | "week" | "weeks" => 604_800_000_000_000,
            "" if !number.is_empty() => {
                return Err(format!("time: missing unit in duration {text:?}"));
            }
            _ if number.is_empty() => return Err(invalid()),
            _ => return Err(format!("time: unknown unit {unit:?} in duration {text:?}")),
        };
        let part = scale(number, unit_nanos).ok_or_else(invalid)?;
        nanos = nanos.checked_add(part).ok_or_else(invalid)?;
        unparsed = tail;
    }

    if nanos > Duration::MAX.as_nanos() {
        return Err(invalid());
    }
    Ok(u64::try_from(nanos).map_or(LONGEST, Duration::from_nanos))
}

/// The same duration without days, weeks, words and spaces, for texts that Pachyderm and older replicas read.
pub fn without_days(text: String) -> String {
    // Go's own units have none of these characters, and every other unit has one.
    if !text.contains(['d', 'w', 'e', 'i', 'r', ' ']) {
        return text;
    }
    let Ok(span) = parse(&text) else { return text };

    let hours = span.as_secs() / 3600;
    if span == Duration::from_hours(hours) { format!("{hours}h") } else { format!("{span:?}") }
}

/// Multiplies a decimal number by `unit` nanoseconds, rounded down.
fn scale(number: &str, unit: u128) -> Option<u128> {
    let (integral, fraction) = number.split_once('.').unwrap_or((number, ""));
    if integral.is_empty() && fraction.is_empty() {
        return None;
    }
    let integer = if integral.is_empty() { 0 } else { integral.parse::<u128>().ok()? };
    let mut nanos = integer.checked_mul(unit)?;
    let mut place = unit;
    for digit in fraction.chars() {
        place /= 10;
        nanos = nanos.checked_add(u128::from(digit.to_digit(10)?) * place)?;
    }
    Some(nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_like_go() {
        let read = |text: &str| parse(text).map(|duration| duration.as_micros());
        assert_eq!(read("1h2m3.5s"), Ok(3_723_500_000));
        assert_eq!(read("300ms"), Ok(300_000));
        assert_eq!(read("1.5h"), Ok(5_400_000_000));
        assert_eq!(read(".5us"), Ok(0));
        assert_eq!(read("7.µs"), Ok(7));
        assert_eq!(read("0"), Ok(0));
        assert_eq!(read("+1m"), Ok(60_000_000));
        for bad in ["", "+", "abc", "-1s", ".s", "1.2.3s", "s", " 1s"] {
            assert_eq!(read(bad), Err(format!("time: invalid duration {bad:?}")));
        }
        assert_eq!(read("5"), Err("time: missing unit in duration \"5\"".to_owned()));
        assert_eq!(read("5w"), read("35d"));
        assert_eq!(read("5y"), Err("time: unknown unit \"y\" in duration \"5y\"".to_owned()));
        assert!(read(&format!("{}h", "9".repeat(300))).is_err());
    }

    #[test]
    fn a_day_has_24_hours() {
        for (days, hours) in [("7d", "168h"), ("1.5d", "36h"), ("1d12h", "36h"), ("1d1s", "86401s")]
        {
            assert_eq!(parse(days), parse(hours));
            assert_eq!(without_days(days.to_owned()), hours);
        }
        for text in ["", "90m", "1fortnight"] {
            assert_eq!(without_days(text.to_owned()), text);
        }
    }

    #[test]
    fn very_long_durations_are_shortened_or_rejected() {
        for long in ["999999d", "9999999999h", "18446744073709551615s", "18446744073709551615ms"] {
            assert_eq!(parse(long), Ok(LONGEST), "{long}");
        }
        assert!(parse("18446744073709551616s").is_err());
    }
}
