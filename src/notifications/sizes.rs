//! Fits texts into the size limits of receivers. Sizes are in bytes after escaping, in whichever
//! format takes the most.

/// Joins `items`, and starts a new text whenever the next item would exceed `bytes_max`.
pub(super) fn join(items: &[String], separator: &str, bytes_max: usize) -> Vec<String> {
    let mut texts = Vec::<String>::new();
    let mut used = 0;
    for item in items {
        let bytes = escaped_bytes(item);
        used += separator.len() + bytes;
        if let Some(last) = texts.last_mut()
            && used <= bytes_max
        {
            last.push_str(separator);
            last.push_str(item);
        } else {
            texts.push(item.clone());
            used = bytes;
        }
    }
    texts
}

/// One line of at most `bytes_max` after escaping.
pub(super) fn clip(text: &str, bytes_max: usize) -> String {
    let text: String = text.chars().map(space_if_control).collect();
    if escaped_bytes(&text) <= bytes_max {
        return text;
    }
    let mut used = '…'.len_utf8();
    let fitting = text.chars().take_while(|it| {
        used += char_bytes(*it);
        used <= bytes_max
    });
    fitting.chain(['…']).collect()
}

/// Replaces a character that breaks a line or changes its direction with a space.
pub(super) fn space_if_control(char: char) -> char {
    let is_layout = matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if char.is_control() || is_layout { ' ' } else { char }
}

fn escaped_bytes(text: &str) -> usize {
    text.chars().map(char_bytes).sum()
}

/// The most bytes that a character takes in any format. Slack needs entities such as `&amp;`, and
/// JSON escapes quotes and backslashes. For Teams, a space follows `{`, to disable `{{DATE(…)}}`.
fn char_bytes(char: char) -> usize {
    match char {
        '&' | '<' | '>' => "&amp;".len(),
        '"' | '\\' | '{' => 2,
        _ => char.len_utf8(),
    }
}
