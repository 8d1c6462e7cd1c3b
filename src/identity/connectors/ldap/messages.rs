//! Splits the LDAP server's data into messages and limits their size and nesting depth. In the
//! ldap3 crate, deep nesting would overflow the stack, and it allocates any announced length.

use std::io;

use bytes::{Bytes, BytesMut};
use muster_system::saturating_cast;
use tokio_util::codec::Decoder;

/// Bytes of one message. Searches request only a few attributes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const CONNECTION_BYTES_MAX: usize = 16 << 20;
/// Nesting depth of elements. The deepest in RFC 4511 are the attribute values of an entry, with
/// six.
const DEPTH_MAX: usize = 16;
/// Flag of constructed elements in their tag.
const CONSTRUCTED: u8 = 0x20;
/// Tag of a message's controls. The ldap3 crate also parses the values within them.
const CONTROLS: u8 = 0xa0;

/// Errors that close the connection.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("invalid LDAP message")]
    Invalid,
    #[error("response too large")]
    TooLarge,
    #[error("LDAP message nested too deeply")]
    TooDeep,
}

/// Decodes whole messages, unchanged.
#[derive(Debug)]
pub struct MessageDecoder {
    remaining_bytes: usize,
}

impl Default for MessageDecoder {
    fn default() -> MessageDecoder {
        MessageDecoder { remaining_bytes: CONNECTION_BYTES_MAX }
    }
}

impl Decoder for MessageDecoder {
    type Item = Bytes;
    type Error = MessageError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Bytes>, MessageError> {
        let Some(header) = parse_header(buffer) else { return Ok(None) };
        let length = header
            .content_length
            .checked_add(header.content_offset)
            .ok_or(MessageError::TooLarge)?;
        if length > MESSAGE_BYTES_MAX.min(self.remaining_bytes) {
            return Err(MessageError::TooLarge);
        }
        if buffer.len() < length {
            return Ok(None);
        }

        self.remaining_bytes -= length;
        let message = buffer.split_to(length).freeze();
        let in_controls = false;
        check_nesting(&message, DEPTH_MAX, in_controls)?;
        Ok(Some(message))
    }
}

/// Checks the structure of elements with at most `levels` nested ones. Values in controls need not
/// be elements.
fn check_nesting(mut bytes: &[u8], levels: usize, in_controls: bool) -> Result<(), MessageError> {
    while !bytes.is_empty() {
        let Some(Element { tag, content, following }) = first_element(bytes) else {
            return if in_controls { Ok(()) } else { Err(MessageError::Invalid) };
        };
        let in_controls = in_controls || tag == CONTROLS;
        if in_controls || tag & CONSTRUCTED != 0 {
            let levels = levels.checked_sub(1).ok_or(MessageError::TooDeep)?;
            check_nesting(content, levels, in_controls)?;
        }
        bytes = following;
    }
    Ok(())
}

struct Element<'a> {
    tag: u8,
    content: &'a [u8],
    /// The bytes after the element.
    following: &'a [u8],
}

/// None if the element is incomplete.
fn first_element(bytes: &[u8]) -> Option<Element<'_>> {
    let Header { tag, content_length, content_offset } = parse_header(bytes)?;
    let (content, following) = bytes.get(content_offset..)?.split_at_checked(content_length)?;
    Some(Element { tag, content, following })
}

struct Header {
    tag: u8,
    content_length: usize,
    content_offset: usize,
}

/// None if the header is incomplete. Parses invalid headers like the ldap3 crate: tags have one
/// byte, and only the last 64 bits of a length count.
fn parse_header(bytes: &[u8]) -> Option<Header> {
    let (&tag, rest) = bytes.split_first()?;
    let (&first, rest) = rest.split_first()?;
    if first < 0x80 {
        return Some(Header { tag, content_length: usize::from(first), content_offset: 2 });
    }

    let octets = usize::from(first & 0x7f);
    let length = rest.get(..octets)?.iter().fold(0, |sum, &octet| (sum << 8) | u64::from(octet));
    let content_length = saturating_cast::<usize>(length);
    Some(Header { tag, content_length, content_offset: 2 + octets })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = u32::try_from(content.len()).unwrap().to_be_bytes();
        [&[tag, 0x84], length.as_slice(), content].concat()
    }

    fn nested(tag: u8, levels: usize) -> Vec<u8> {
        (0..levels).fold(Vec::new(), |inner, _| element(tag, &inner))
    }

    fn read(bytes: &[u8]) -> Result<Option<Bytes>, MessageError> {
        MessageDecoder::default().decode(&mut BytesMut::from(bytes))
    }

    #[test]
    fn messages_are_decoded_unchanged() {
        let one = element(0x30, &[2, 1, 1, 0x61, 7, 10, 1, 0, 4, 0, 4, 0]);
        for cut in 0..one.len() {
            assert_eq!(read(&one[..cut]).unwrap(), None, "{cut}");
        }
        let mut came = BytesMut::from([one.as_slice(), &one[..5]].concat().as_slice());
        let mut messages = MessageDecoder::default();
        assert_eq!(messages.decode(&mut came).unwrap().unwrap(), one);
        assert_eq!(messages.decode(&mut came).unwrap(), None);
        assert_eq!(came.len(), 5);
    }

    #[test]
    fn deeply_nested_messages_are_rejected() {
        assert!(read(&nested(0x30, DEPTH_MAX)).is_ok());
        let error = read(&nested(0x30, DEPTH_MAX + 1)).unwrap_err();
        assert!(matches!(error, MessageError::TooDeep), "{error}");
        let oid = element(4, b"1.2.840.113556.1.4.319");
        let with_value = |value: &[u8]| {
            let control = element(0x30, &[oid.clone(), element(4, value)].concat());
            read(&element(0x30, &element(CONTROLS, &control)))
        };
        assert!(with_value(&[0x30, 5, 2, 1, 0, 4, 0]).is_ok());
        assert!(with_value(b"no element").is_ok());
        let error = with_value(&nested(0x30, DEPTH_MAX)).unwrap_err();
        assert!(matches!(error, MessageError::TooDeep), "{error}");
    }

    #[test]
    fn oversized_lengths_are_rejected_without_buffering() {
        let huge = [0x30, 0x84, 0x7f, 0xff, 0xff, 0xff];
        let largest = [&[0x30, 0x88], [0xff; 8].as_slice()].concat();
        for announced in [huge.as_slice(), &largest] {
            assert!(matches!(read(announced), Err(MessageError::TooLarge)));
        }
        let beyond = element(0x30, &[4, 9, 0]);
        assert!(matches!(read(&beyond), Err(MessageError::Invalid)));
        let mut tired = MessageDecoder { remaining_bytes: 10 };
        let error = tired.decode(&mut BytesMut::from(element(0x30, &[0; 8]).as_slice()));
        assert!(matches!(error, Err(MessageError::TooLarge)));
    }
}
