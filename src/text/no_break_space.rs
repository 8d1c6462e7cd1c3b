//! Text from a wiki or a chat often has no-break spaces. They look like spaces, so the errors that
//! they cause in any parser seem absurd. A program notes them in its input, and names them if it fails.

use std::sync::OnceLock;

pub const NO_BREAK_SPACES: [char; 2] = ['\u{a0}', '\u{202f}'];

static FIRST_PLACE: OnceLock<String> = OnceLock::new();

pub(crate) fn note_in_file(text: &str) {
    if let Some((before, _)) = text.split_once(NO_BREAK_SPACES) {
        FIRST_PLACE
            .get_or_init(|| format!("line {} of an input", before.matches('\n').count() + 1));
    }
}

pub fn note_in_arguments(arguments: &[String]) {
    if let Some(index) = arguments.iter().position(|word| word.contains(NO_BREAK_SPACES)) {
        FIRST_PLACE.get_or_init(|| format!("argument {}", index + 1));
    }
}

/// A line to print after an error; none if no input had such a space.
pub fn note() -> Option<String> {
    let place = FIRST_PLACE.get()?;
    Some(format!(
        "note: {place} has a no-break space, which only looks like a space: type it again"
    ))
}
