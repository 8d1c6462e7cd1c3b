//! Removes credentials from text that is shown to others.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex_lite::Regex;

/// The user and password of a URL. Up to the last `@`, because passwords are often not encoded.
static USERINFO: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r#"://[^\s"]*@"#).ok());
/// The query of a URL, where storage services and webhooks have their signatures and keys.
static QUERY: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r#"(://[^\s"?]*)\?[^\s"\\]+"#).ok());

/// The text without the user, password and query of its URLs.
pub fn url_credentials(text: &str) -> Cow<'_, str> {
    if !text.contains("://") {
        return Cow::Borrowed(text);
    }
    let Some(userinfo) = &*USERINFO else { return Cow::Borrowed("(secret)") };
    let Some(query) = &*QUERY else { return Cow::Borrowed("(secret)") };

    let text = userinfo.replace_all(text, "://(secret)@");
    Cow::Owned(query.replace_all(&text, "$1?(secret)").into_owned())
}

/// Like [`url_credentials`] for a value that is one URL, whose secrets may contain any character.
pub fn url(value: &str) -> Cow<'_, str> {
    let Some((scheme, rest)) = value.split_once("://") else { return Cow::Borrowed(value) };
    let (userinfo, rest) =
        rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("(secret)@", rest));
    let (place, query) = rest.split_once('?').map_or((rest, ""), |(place, _)| (place, "?(secret)"));
    Cow::Owned(format!("{scheme}://{userinfo}{place}{query}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_passwords_and_queries_are_removed() {
        for (text, redacted) in [
            ("https://ann:hush@h/x", "https://(secret)@h/x"),
            ("s3://key:hu/s@h?@bucket to a@b", "s3://(secret)@bucket to a@b"),
            (r#"url="http://h/?sig=hush" a=b"#, r#"url="http://h/?(secret)" a=b"#),
            (r#"{"m":"\"http://h?k=hush\""}"#, r#"{"m":"\"http://h?(secret)\""}"#),
            ("grpc://h:1 user:ann@example.com?", "grpc://h:1 user:ann@example.com?"),
        ] {
            assert_eq!(url_credentials(text), redacted);
        }
        assert_eq!(url("http://ann:a \"b@c@h/x?key=d e"), "http://(secret)@h/x?(secret)");
        assert_eq!(url("grpc://h:1"), "grpc://h:1");
    }
}
