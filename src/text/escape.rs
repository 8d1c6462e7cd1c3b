//! Escapes text from other users and servers. Control characters can forge lines and control a
//! terminal. With invisible characters and those that change the text direction, two different texts
//! can look the same.

use std::borrow::Cow;

/// Whether a character is invisible or changes the text direction. The replicated state uses this
/// list, so a change needs a new feature level.
pub fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{ad}'
            | '\u{34f}'
            | '\u{61c}'
            | '\u{115f}'..='\u{1160}'
            | '\u{17b4}'..='\u{17b5}'
            | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}'
            | '\u{ffa0}'
            | '\u{fff9}'..='\u{fffb}'
            | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0000}'..='\u{e0fff}'
    )
}

/// Whether a text has invisible characters other than those that compose an emoji. The replicated
/// state uses this rule, too.
pub fn has_hidden_characters(text: &str) -> bool {
    let mut is_in_emoji = false;
    let mut characters = text.chars().peekable();
    while let Some(c) = characters.next() {
        if !is_invisible(c) {
            is_in_emoji =
                matches!(c, '©' | '®' | '\u{203c}'..='\u{2bff}' | '\u{1f000}'..='\u{1faff}');
            continue;
        }

        // These are the joiner, the selectors of a style, and the tags of a region's flag.
        let composes =
            matches!(c, '\u{200d}' | '\u{fe0e}' | '\u{fe0f}' | '\u{e0061}'..='\u{e007f}');
        let is_keycap = characters.peek() == Some(&'\u{20e3}');
        if !composes || !(is_in_emoji || is_keycap) {
            return true;
        }
    }
    false
}

/// Escapes these characters as `\u{202e}`, and control characters except line breaks and tabs.
pub fn escape(text: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| is_invisible(c) || (c.is_control() && c != '\n' && c != '\t');
    replace_chars(text, needs_escape, |c| c.escape_unicode().collect())
}

/// Like [`escape`], and also line breaks and tabs. Composed emoji stay as they are.
pub fn escape_line(text: &str) -> Cow<'_, str> {
    let is_suspect = has_hidden_characters(text);
    replace_chars(
        text,
        |c| (is_suspect && is_invisible(c)) || c.is_control(),
        |c| c.escape_default().collect(),
    )
}

/// Like [`escape_line`], but JSON keeps its meaning.
pub fn escape_log_line(text: &str) -> Cow<'_, str> {
    replace_chars(text, |c| is_invisible(c) || c.is_control(), json_escape)
}

/// Escapes only the characters that control a terminal. JSON keeps its meaning.
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    replace_chars(text, |c| c.is_control() && c != '\n' && c != '\t', json_escape)
}

fn json_escape(c: char) -> String {
    if ['\n', '\r', '\t'].contains(&c) {
        return c.escape_default().collect();
    }
    c.encode_utf16(&mut [0; 2])
        .iter()
        .fold(String::new(), |escaped, unit| format!("{escaped}\\u{unit:04x}"))
}

fn replace_chars(
    text: &str,
    needs_escape: impl Fn(char) -> bool,
    escape: impl Fn(char) -> String,
) -> Cow<'_, str> {
    if !text.chars().any(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) { escaped.push_str(&escape(c)) } else { escaped.push(c) }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_emoji_may_have_joiners() {
        for emoji in ["👩\u{200d}💻 team", "⚠\u{fe0f}", "1\u{fe0f}\u{20e3}"] {
            assert_eq!(escape_line(emoji), emoji);
        }
        assert!(has_hidden_characters("ad\u{200d}min") && has_hidden_characters("👩\u{202e}"));
    }

    #[test]
    fn only_invisible_characters_are_escaped() {
        assert_eq!(escape("Zürich 集群"), "Zürich 集群");
        assert_eq!(escape("a\u{202e}b\u{200b}"), "a\\u{202e}b\\u{200b}");
        assert_eq!(escape("a\u{1b}[2J\nb"), "a\\u{1b}[2J\nb");
    }

    #[test]
    fn lines_have_no_breaks() {
        let text = "a\r\nb\t\u{1b}[2J\u{9b}\u{2028}é";
        assert_eq!(escape_line(text), r"a\r\nb\t\u{1b}[2J\u{9b}\u{2028}é");
        assert_eq!(escape_log_line(text), r"a\r\nb\t\u001b[2J\u009b\u2028é");
        assert_eq!(escape_controls(text), "a\\r\nb\t\\u001b[2J\\u009b\u{2028}é");
    }

    #[test]
    fn escaped_json_is_equivalent() {
        let json = serde_json::json!({ "id": "Zürich\u{202e}\u{e0041}\n\u{1b}\u{7f}\\\u{85}" });
        let text = json.to_string();
        for escaped in [escape_log_line(&text), escape_controls(&text)] {
            assert!(!escaped.contains(char::is_control), "{escaped}");
            assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), json);
        }
    }
}
