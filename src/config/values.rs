use std::net::SocketAddr;
use std::time::Duration;

use muster_base::net::rate_limits::Rate;
use muster_text::go_duration;

pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    go_duration::parse(text)
        .map_err(|_| "is not a duration such as 30s, 10m, 12h or 400d".to_owned())
}

/// Parses `NAME=COUNT/DURATION` or `NAME=off`.
pub(super) fn rate(text: &str) -> Result<(&str, Option<Rate>), String> {
    let wrong =
        || "is not of the form NAME=COUNT/DURATION or NAME=off, such as token=100/10m".to_owned();
    let (name, rate) = text.split_once('=').ok_or_else(wrong)?;
    if rate == "off" {
        return Ok((name, None));
    }
    let (count, duration) = rate.split_once('/').ok_or_else(wrong)?;
    let count: u32 = count.parse().map_err(|_| wrong())?;
    let span = parse_duration(duration)?;
    if count == 0 || span.is_zero() {
        return Err("must have a count of at least 1 and a duration above 0".to_owned());
    }
    Ok((name, Some(Rate { count, duration: span })))
}

pub(super) fn socket(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| {
        "is not an IP address with a port, such as 127.0.0.1:31650, or 0.0.0.0:31650 for all \
         interfaces"
            .to_owned()
    })
}

/// Checks `HOST:PORT`.
pub(super) fn address(text: &str) -> Result<(), String> {
    named_address(&format!("name={text}"))
        .map(drop)
        .map_err(|_| "is not of the form HOST:PORT".to_owned())
}

/// Parses `NAME=HOST:PORT`.
pub(super) fn named_address(text: &str) -> Result<(String, String), String> {
    let wrong = || "is not of the form NAME=HOST:PORT".to_owned();
    let (name, address) = text.split_once('=').ok_or_else(wrong)?;
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    port.parse::<u16>().map_err(|_| wrong())?;
    if name.is_empty() || host.is_empty() {
        return Err(wrong());
    }
    if text.contains(|c: char| c == ',' || c.is_whitespace()) || host.contains(['=', '/']) {
        return Err(
            "is not a single NAME=HOST:PORT: each one must be an item of its own".to_owned()
        );
    }
    Ok((name.to_owned(), address.to_owned()))
}

/// Parses `MAJOR.MINOR.MICRO` with an optional suffix.
pub(super) fn version(text: &str) -> Result<(u32, u32, u32, String), String> {
    let wrong = || "is not a version such as 2.11.6".to_owned();
    let mut parts = text.splitn(3, '.');
    let mut number = || parts.next().ok_or_else(wrong);
    let major = number()?;
    let minor = number()?;
    let rest = number()?;
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (micro, additional) = rest.split_at(digits);
    let parse = |digits: &str| digits.parse::<u32>().map_err(|_| wrong());
    Ok((parse(major)?, parse(minor)?, parse(micro)?, additional.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(parse_duration("150ms"), Ok(Duration::from_millis(150)));
        assert_eq!(parse_duration("2h"), Ok(Duration::from_hours(2)));
        assert_eq!(parse_duration("2d"), Ok(Duration::from_hours(48)));
        assert_eq!(parse_duration("1h30m"), Ok(Duration::from_mins(90)));
        assert_eq!(parse_duration("0.5s"), Ok(Duration::from_millis(500)));
        for bad in ["", "5", "s", "5 x", "-1s", "99999999999999999999s", "18446744073709551615h"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn rates_need_a_name_and_may_be_off() {
        let ten = Rate { count: 10, duration: Duration::from_mins(5) };
        assert_eq!(rate("token=10/5m"), Ok(("token", Some(ten))));
        assert_eq!(rate("token=off"), Ok(("token", None)));
        for bad in ["", "token", "token=", "token=10", "token=0/1m", "token=1/0s", "token=-1/1m"] {
            assert!(rate(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn named_addresses_need_all_parts() {
        assert_eq!(named_address("a=[::1]:5"), Ok(("a".into(), "[::1]:5".into())));
        for bad in
            ["", "a", "a=", "a=b", "a=b:", "=b:1", "a=:1", "a=b:66000", "a=b:1,c=d:2", "a=b=c:1"]
        {
            assert!(named_address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn versions_may_have_a_suffix() {
        assert_eq!(version("2.11.6"), Ok((2, 11, 6, String::new())));
        assert_eq!(version("2.12.0-rc.3"), Ok((2, 12, 0, "-rc.3".into())));
        for bad in ["", "2", "2.11", "2.11.x", "v2.11.6"] {
            assert!(version(bad).is_err(), "{bad}");
        }
    }
}
