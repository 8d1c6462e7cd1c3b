//! Shortens texts, without splitting a character.

use std::borrow::Cow;

pub fn first_chars(text: &str, chars_max: usize) -> &str {
    let end = text.char_indices().nth(chars_max).map_or(text.len(), |(at, _)| at);
    first_bytes(text, end)
}

pub fn first_bytes(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max)).unwrap_or(text)
}

/// For people: if something is left out, the last of the `chars_max` characters is `…`.
pub fn with_ellipsis(text: &str, chars_max: usize) -> Cow<'_, str> {
    if first_chars(text, chars_max) == text {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("{}…", first_chars(text, chars_max.saturating_sub(1))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_character_is_split() {
        assert_eq!([0, 2, 9].map(|max| first_chars("äöü", max)), ["", "äö", "äöü"]);
        assert_eq!([1, 3, 9].map(|max| first_bytes("äöü", max)), ["", "ä", "äöü"]);
        assert_eq!([2, 3].map(|max| with_ellipsis("äöü", max)), ["ä…", "äöü"]);
    }
}
