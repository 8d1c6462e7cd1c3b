//! Parses libpq's connection strings: a URL, `key=value` pairs, or the name of a database. Errors
//! contain no value, because a password that is not encoded or quoted may continue in any later part.

use std::collections::BTreeMap;

use super::SettingError;
use super::parameters::is_parameter;

/// By name. A password need not be UTF-8.
pub(super) type Values = BTreeMap<String, Vec<u8>>;

pub(super) fn parse(text: &str) -> Result<Values, SettingError> {
    let mut values = Values::new();
    let url = ["postgres://", "postgresql://"].into_iter().find_map(|it| text.strip_prefix(it));
    // Other text may be a mistyped URL with a password, and errors show the name of the database.
    let is_name = text.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'));
    match url {
        Some(url) => parse_url(url, &mut values)?,
        None if is_name && !text.is_empty() => set(&mut values, "dbname", text.into())?,
        None => parse_pairs(text, &mut values)?,
    }
    Ok(values)
}

fn invalid(reason: &str) -> SettingError {
    SettingError(format!("the connection string is not valid: {reason}"))
}

fn set(values: &mut Values, name: &str, value: Vec<u8>) -> Result<(), SettingError> {
    if is_parameter(name) {
        values.insert(name.to_owned(), value);
        Ok(())
    } else if values.contains_key("password") {
        Err(invalid("an option after the password is unknown"))
    } else if name.chars().all(|c| c.is_ascii_alphabetic() || c == '_') {
        Err(invalid(&format!("there is no option {name:?}")))
    } else {
        Err(invalid("it is neither a postgres:// URL nor key=value pairs"))
    }
}

fn parse_url(url: &str, values: &mut Values) -> Result<(), SettingError> {
    // A password may contain `?`, and the value of an option `@`.
    let has_option = |text: &str| {
        let mut queries = text.split('?').skip(1);
        queries.any(|query| query.split_once('=').is_some_and(|(name, _)| is_parameter(name)))
    };
    let (credentials, rest) =
        url.split_once('@').filter(|(before, _)| !has_option(before)).unwrap_or(("", url));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (addresses, database) = place.split_once('/').unwrap_or((place, ""));
    if addresses.contains('@') || (database.contains('@') && !password.is_empty()) {
        return Err(invalid("it has more than one @: write %40 for an @ in a password or name"));
    }

    let (hosts, ports): (Vec<&str>, Vec<&str>) = addresses.split(',').map(split_port).unzip();
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    for (name, value) in [
        ("user", user),
        ("password", password),
        ("host", &hosts),
        ("port", if ports.bytes().all(|it| it == b',') { "" } else { &ports }),
        ("dbname", database),
    ] {
        if !value.is_empty() {
            set(values, name, percent_decode(value))?;
        }
    }
    parse_query(query, values)
}

fn parse_query(query: &str, values: &mut Values) -> Result<(), SettingError> {
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let (name, value) = option
            .split_once('=')
            .ok_or_else(|| invalid("an option is not of the form key=value"))?;
        match (String::from_utf8_lossy(&percent_decode(name)).as_ref(), value) {
            // As in URLs for JDBC.
            ("ssl", "true") => set(values, "sslmode", b"require".to_vec())?,
            (name, value) => set(values, name, percent_decode(value))?,
        }
    }
    Ok(())
}

/// The port may be empty.
fn split_port(address: &str) -> (&str, &str) {
    match address.strip_prefix('[').and_then(|it| it.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or(rest)),
        None => address.split_once(':').unwrap_or((address, "")),
    }
}

/// A `%` without two hexadecimal digits is kept.
fn percent_decode(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let decoded =
            part.split_at_checked(2).and_then(|(code, rest)| Some((hex::decode(code).ok()?, rest)));
        let (byte, rest) = decoded.unwrap_or_else(|| (vec![b'%'], part));
        bytes.extend(byte);
        bytes.extend(rest.as_bytes());
    }
    bytes
}

fn parse_pairs(text: &str, values: &mut Values) -> Result<(), SettingError> {
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, after) = rest
            .split_once('=')
            .ok_or_else(|| invalid("it is neither a postgres:// URL nor key=value pairs"))?;
        let after = after.trim_start();
        let quoted = after.strip_prefix('\'');
        let mut chars = quoted.unwrap_or(after).chars();
        let mut value = String::new();
        loop {
            match (chars.next(), quoted.is_some()) {
                (None, true) => return Err(invalid("a quote is not closed")),
                (None, false) | (Some('\''), true) => break,
                (Some(c), false) if c.is_whitespace() => break,
                (Some('\\'), _) => value.extend(chars.next()),
                (Some(c), _) => value.push(c),
            }
        }
        set(values, name.trim_end(), value.into_bytes())?;
        rest = chars.as_str().trim_start();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> String {
        let values = parse(text).unwrap().into_iter();
        let pairs = values.map(|(name, it)| format!("{name}={}", String::from_utf8_lossy(&it)));
        pairs.collect::<Vec<_>>().join("|")
    }

    #[test]
    fn urls_and_pairs_are_read_as_libpq_does() {
        for (text, expected) in [
            ("", ""),
            ("postgres://", ""),
            ("es_2-old", "dbname=es_2-old"),
            ("postgresql://h", "host=h"),
            ("postgres://u:p%40%2F%@h:1/d", "dbname=d|host=h|password=p@/%|port=1|user=u"),
            ("postgres://u:a/b?c=d#:@h", "host=h|password=a/b?c=d#:|user=u"),
            ("postgres://[::1]:1,b/?ssl=true", "host=::1,b|port=1,|sslmode=require"),
            ("postgres://h/d?password=a@b&host=%2Ftmp", "dbname=d|host=/tmp|password=a@b"),
            ("postgres://u@h/a@b", "dbname=a@b|host=h|user=u"),
            (r" host = h password='a \'b' user=c\ d ", "host=h|password=a 'b|user=c d"),
            ("sslmode=disable sslmode=require password=''", "password=|sslmode=require"),
        ] {
            assert_eq!(parsed(text), expected, "{text}");
        }
    }

    #[test]
    fn errors_name_unknown_options_but_no_part_of_a_password() {
        assert!(parse("sslmod=require").unwrap_err().0.ends_with("no option \"sslmod\""));
        for text in [
            "postgres://u:x@hush@h",
            "postgres://u:x@h/hush@h/d",
            "postgres://u:x@h?hush@h",
            "postgres://u:x@h?hush=hush@h",
            "postgres://h?password=x&hush=hush",
            "postgre://u:hush@h?sslmode=require",
            "postgre://u:hush@h",
            "u:hush@h/d",
            "password=x hush=hush",
            "password=x hush",
            "password='hush",
        ] {
            let error = parse(text).unwrap_err().0;
            assert!(!error.contains("hush"), "{text}: {error}");
        }
    }
}
