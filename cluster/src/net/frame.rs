//! The frame format of peer connections.
//!
//! `length u32` (of the rest), `kind u8`, `CRC32C u32` (of kind and payload), `payload`; numbers
//! are big-endian. A payload is used only after its length and checksum are verified.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use muster_system::saturating_cast;
use tokio_util::codec::{Decoder, Encoder, LengthDelimitedCodec, LengthDelimitedCodecError};

const HEADER: usize = 5;
/// The bytes of a frame besides its payload.
pub(super) const OVERHEAD: usize = 4 + HEADER;

/// The type of a frame. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Identifies the dialler and the expected peer.
    Hello = 1,
    /// Accepts a hello: messages may follow.
    Welcome = 2,
    /// Rejects a hello, with the reason.
    Rejection = 3,
    /// A message between the cores of two replicas.
    Message = 4,
    /// A request for information instead of a hello; allowed for replicas that are not members.
    InfoRequest = 5,
    /// The response to such a request; the connection is closed after it.
    InfoResponse = 6,
    /// A compressed message, only for peers that announced support in their welcome.
    CompressedMessage = 7,
}

impl FrameKind {
    fn from_byte(byte: u8) -> Option<FrameKind> {
        Some(match byte {
            1 => FrameKind::Hello,
            2 => FrameKind::Welcome,
            3 => FrameKind::Rejection,
            4 => FrameKind::Message,
            5 => FrameKind::InfoRequest,
            6 => FrameKind::InfoResponse,
            7 => FrameKind::CompressedMessage,
            _ => return None,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub kind: FrameKind,
    pub payload: Bytes,
}

/// Why a frame is invalid. The connection must be closed.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The length exceeds the limit; the rest was not read.
    #[error("the frame is too long: does only one of the two replicas use TLS?")]
    TooLong,
    /// Shorter than kind and checksum.
    #[error("the frame is shorter than its header")]
    TooShort,
    /// Possibly of a newer release.
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    #[error("the frame has a wrong checksum")]
    Checksum,
    #[error("the frame cannot be decompressed")]
    Compression,
}

pub struct FrameCodec {
    lengths: LengthDelimitedCodec,
}

impl FrameCodec {
    /// Rejects payloads over `limit` bytes before memory is allocated for them.
    pub fn new(limit: usize) -> FrameCodec {
        FrameCodec {
            lengths: LengthDelimitedCodec::builder().max_frame_length(limit + HEADER).new_codec(),
        }
    }

    pub fn set_limit(&mut self, limit: usize) {
        self.lengths.set_max_frame_length(limit + HEADER);
    }
}

impl Decoder for FrameCodec {
    type Item = Frame;
    type Error = FrameError;

    fn decode(&mut self, source: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
        let body = match self.lengths.decode(source) {
            Ok(Some(body)) => body,
            Ok(None) => return Ok(None),
            Err(error) => return Err(too_long_or_io(error)),
        };
        let mut body = body.freeze();
        let kind = body.try_get_u8().map_err(|_| FrameError::TooShort)?;
        let checksum = body.try_get_u32().map_err(|_| FrameError::TooShort)?;
        if checksum != sum(kind, &body) {
            return Err(FrameError::Checksum);
        }
        let kind = FrameKind::from_byte(kind).ok_or(FrameError::UnknownKind(kind))?;
        Ok(Some(Frame { kind, payload: body }))
    }
}

impl Encoder<Frame> for FrameCodec {
    type Error = FrameError;

    fn encode(&mut self, frame: Frame, target: &mut BytesMut) -> Result<(), FrameError> {
        if frame.payload.len() + HEADER > self.lengths.max_frame_length() {
            return Err(FrameError::TooLong);
        }
        append(frame.kind, &frame.payload, target);
        Ok(())
    }
}

/// Appends a frame. The caller checks that the payload is at most `MAX_PAYLOAD` long.
pub fn append(kind: FrameKind, payload: &[u8], target: &mut BytesMut) {
    let length = saturating_cast::<u32>(payload.len() + HEADER);
    target.reserve(payload.len() + OVERHEAD);
    target.put_u32(length);
    target.put_u8(kind as u8);
    target.put_u32(sum(kind as u8, payload));
    target.put_slice(payload);
}

fn sum(kind: u8, payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload)
}

fn too_long_or_io(error: std::io::Error) -> FrameError {
    let too_long = error
        .get_ref()
        .is_some_and(<dyn std::error::Error + Send + Sync>::is::<LengthDelimitedCodecError>);
    if too_long { FrameError::TooLong } else { FrameError::Io(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(kind: FrameKind, payload: &[u8]) -> BytesMut {
        let mut bytes = BytesMut::new();
        append(kind, payload, &mut bytes);
        bytes
    }

    #[test]
    fn frames_round_trip() {
        let mut bytes = encoded(FrameKind::Message, b"append");
        let frame = FrameCodec::new(100).decode(&mut bytes).unwrap().unwrap();
        assert_eq!(
            frame,
            Frame { kind: FrameKind::Message, payload: Bytes::from_static(b"append") }
        );
        assert!(bytes.is_empty());
    }

    #[test]
    fn flipped_bits_are_detected() {
        let sound = encoded(FrameKind::Message, b"append");
        for bit in 0..sound.len() * 8 {
            let mut bytes = sound.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let decoded = FrameCodec::new(100).decode(&mut bytes);
            assert!(!matches!(decoded, Ok(Some(_))), "bit {bit} passed");
        }
    }

    #[test]
    fn long_frames_are_rejected_before_memory_is_allocated() {
        let mut bytes = BytesMut::from(&u32::MAX.to_be_bytes()[..]);
        let refused = FrameCodec::new(100).decode(&mut bytes);
        assert!(matches!(refused, Err(FrameError::TooLong)), "{refused:?}");
        assert!(bytes.capacity() < 1000);
    }

    #[test]
    fn incomplete_frames_are_not_decoded() {
        let sound = encoded(FrameKind::Hello, b"hello");
        for length in 0..sound.len() {
            let mut bytes = BytesMut::from(&sound[..length]);
            assert!(FrameCodec::new(100).decode(&mut bytes).unwrap().is_none());
        }
    }
}
