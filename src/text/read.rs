//! Reads text from files and streams.

use std::fs::File;
use std::io::{BufRead, Read};
use std::path::Path;

use crate::decode::{TextError, decode};

/// Maximum input size in bytes, far above the size of certificate bundles, settings and key files.
pub const TEXT_BYTES_MAX: u64 = 16 << 20;

/// Reads a text file.
pub fn read(path: &Path) -> Result<String, TextError> {
    decode(&read_bytes(path)?)
}

/// Reads text from a stream, such as standard input.
pub fn read_from(stream: impl Read) -> Result<String, TextError> {
    decode(&read_limited(stream)?)
}

pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, TextError> {
    let file = File::open(path)?;
    // A pipe has no length; `read_limited` limits it.
    if file.metadata()?.len() > TEXT_BYTES_MAX {
        return Err(TextError::TooLarge { max: TEXT_BYTES_MAX });
    }
    read_limited(file)
}

fn read_limited(stream: impl Read) -> Result<Vec<u8>, TextError> {
    let mut bytes = Vec::new();
    stream.take(TEXT_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > TEXT_BYTES_MAX {
        return Err(TextError::TooLarge { max: TEXT_BYTES_MAX });
    }
    Ok(bytes)
}

/// Reads the first line of a stream, without its line break and without waiting for more. `None` if
/// the stream is empty.
pub fn read_line(stream: impl BufRead) -> Result<Option<String>, TextError> {
    let mut stream = stream.take(TEXT_BYTES_MAX + 1);
    let mut bytes = Vec::new();
    stream.read_until(b'\n', &mut bytes)?;
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        // In UTF-16 this byte may be half of a line break or of another character.
        stream.read_to_end(&mut bytes)?;
    }
    if bytes.is_empty() {
        return Ok(None);
    }
    let text = read_from(&*bytes)?;
    Ok(Some(text.lines().next().unwrap_or_default().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_streams_over_the_limit_are_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        // A sparse file.
        file.as_file().set_len(64 << 30).unwrap();
        assert!(matches!(read(file.path()), Err(TextError::TooLarge { .. })));
        assert!(matches!(read_from(std::io::repeat(b'a')), Err(TextError::TooLarge { .. })));
    }

    #[test]
    fn only_one_line_is_read() {
        let mut stream: &[u8] = b"\xef\xbb\xbfone\r\ntwo";
        assert_eq!(read_line(&mut stream).unwrap().as_deref(), Some("one"));
        assert_eq!(read_line(&mut stream).unwrap().as_deref(), Some("two"));
        assert_eq!(read_line(&mut stream).unwrap(), None);
        let utf16 = b"\xff\xfea\0\n\0b\0";
        assert_eq!(read_line(&utf16[..]).unwrap().as_deref(), Some("a"));
    }

    #[test]
    fn io_errors_are_reported() {
        let folder = tempfile::tempdir().unwrap();
        assert!(matches!(read(folder.path()), Err(TextError::Io(_))));
        assert!(matches!(read(&folder.path().join("no")), Err(TextError::Io(_))));
    }
}
