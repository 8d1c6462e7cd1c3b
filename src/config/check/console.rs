//! Validates the address of the console.

use url::Url;

use super::Check;
use crate::definitions as setting;

impl Check<'_> {
    pub(super) fn console_url(&mut self) -> Option<String> {
        self.text(setting::CONSOLE_URL)?;
        self.read(setting::CONSOLE_URL, origin)
    }
}

/// As browsers write it in `Origin`.
fn origin(text: &str) -> Result<String, String> {
    let url = Url::parse(text).ok().filter(|it| ["https", "http"].contains(&it.scheme()));
    let url = url.ok_or("is not a URL such as https://muster.example:31657")?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must not have a user name or password".to_owned());
    }
    let has_path = !["", "/console"].contains(&url.path().trim_end_matches('/'));
    if has_path || url.query().is_some() || url.fragment().is_some() {
        return Err(
            "must end after the host and port: the console is always at /console".to_owned()
        );
    }
    Ok(url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_is_reduced_to_its_origin() {
        for (text, expected) in [
            ("https://Muster.example:443/", "https://muster.example"),
            ("http://muster.example:31657/console/", "http://muster.example:31657"),
            ("http://[::1]:1/console", "http://[::1]:1"),
        ] {
            assert_eq!(origin(text).as_deref(), Ok(expected));
        }
        for text in ["a.example", "a:1", "ftp://a", "http://u:p@a", "http://a/b", "http://a?b"] {
            assert!(origin(text).is_err(), "{text}");
        }
    }
}
