//! The issuer URL and the endpoint URLs below it.

use url::Url;

/// What `pachctl auth activate` sets without `--issuer`, also when it is repeated.
pub const DEFAULT_ISSUER: &str = "http://pachd:1658/";

/// The configured issuer URL. Its text is used unchanged, because applications compare it exactly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issuer {
    text: String,
    url: Url,
    path: String,
}

impl Issuer {
    /// None if `text` is not an HTTP URL.
    pub fn new(text: &str) -> Option<Issuer> {
        let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()))?;
        let segments = url.path().split('/').filter(|segment| !segment.is_empty());
        let path = segments.flat_map(|segment| ["/", segment]).collect();
        Some(Issuer { text: text.to_owned(), url, path })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Path prefix of all endpoints: empty, or with a slash at the start and none at the end.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The URL of a path, which starts with a slash.
    pub fn endpoint_url(&self, place: &str) -> String {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{place}", self.path));
        url.into()
    }

    /// Whether to send `Strict-Transport-Security`. The header applies to all ports of the host, so
    /// with another port than 443 it could block HTTP servers on the same host.
    pub fn allows_hsts(&self) -> bool {
        self.is_https() && self.url.port().is_none()
    }

    pub fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_text_is_unchanged_and_endpoints_have_no_double_slashes() {
        for (text, path, auth) in [
            ("http://pachd:1658/", "", "http://pachd:1658/auth"),
            ("http://pachd:1658", "", "http://pachd:1658/auth"),
            ("http://h/dex", "/dex", "http://h/dex/auth"),
            ("https://h:8443/a//b/", "/a/b", "https://h:8443/a/b/auth"),
            ("http://[::1]:31658/dex/", "/dex", "http://[::1]:31658/dex/auth"),
        ] {
            let issuer = Issuer::new(text).unwrap();
            assert_eq!(issuer.text(), text);
            assert_eq!(issuer.path(), path);
            assert_eq!(issuer.endpoint_url("/auth"), auth);
        }
        for bad in ["", "pachd:1658", "/dex", "ftp://h"] {
            assert_eq!(Issuer::new(bad), None, "{bad}");
        }
    }
}
