//! Input documents of pachctl's commands: a file, or standard input for `-`.

use std::io;
use std::path::Path;

use muster_text::TextError;

use crate::format::go_format;

/// pachctl ignores unknown keys, so a misspelled setting would silently get its default.
pub(crate) fn refuse_unknown(keys: &[String]) -> Result<(), String> {
    if keys.is_empty() { Ok(()) } else { Err(format!("unknown settings: {}", keys.join(", "))) }
}

/// Reads a file. Errors are pachctl's messages.
pub(crate) fn read(file: &str) -> Result<String, String> {
    if file.is_empty() {
        return Err("must set input file (use \"-\" to read from stdin)".to_owned());
    }
    let text = if file == "-" {
        muster_text::read_from(io::stdin())
    } else {
        muster_text::read(Path::new(file))
    };
    text.map_err(|error| {
        let reason = match &error {
            TextError::Io(error) => go_format::open_error(file, error),
            TextError::TooLarge { .. } | TextError::NotText { .. } => error.to_string(),
        };
        format!("could not read config from {file:?}: {reason}")
    })
}
