//! File names in messages.

use std::borrow::Cow;
use std::path::Path;

/// Minimum length of keys and tokens.
const SECRET_CHARS_MIN: usize = 24;

/// The file name for a message; a placeholder if the user has passed the content instead of the
/// name.
pub fn file_name(path: &Path) -> Cow<'_, str> {
    let name = path.to_string_lossy();
    if is_content(&name) {
        Cow::Borrowed("(the content of a file instead of its name)")
    } else {
        name
    }
}

/// Whether `name` looks like file content and there is no file of that name.
pub fn is_content(name: &str) -> bool {
    let is_one_word = name.chars().all(|c| c.is_ascii_alphanumeric() || "+=-_".contains(c));
    let has_digit = name.contains(|c: char| c.is_ascii_digit());
    let is_like_content = name.contains("-----BEGIN ")
        || name.contains('\n')
        || (is_one_word && has_digit && name.len() >= SECRET_CHARS_MIN);
    is_like_content && !Path::new(name).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_shown_and_secrets_are_not() {
        for name in ["data-key", "/etc/muster/tls.key", "0123456789abcdef0123456789abcdef.key"] {
            assert_eq!(file_name(Path::new(name)), name);
        }
        let pem = "-----BEGIN PRIVATE KEY----- MII -----END PRIVATE KEY-----";
        for secret in [pem, "0123456789abcdef0123456789abcdef", "key\n"] {
            assert!(!file_name(Path::new(secret)).contains(secret), "{secret}");
        }
    }
}
