//! Compresses messages to other regions with LZ4: snapshots and batches of entries shrink, and
//! traffic between regions costs money. Within a region it would only cost processor time.

use bytes::Bytes;

use super::MAX_PAYLOAD;
use super::frame::FrameError;

/// Shorter messages have no repetitions.
const COMPRESSED_BYTES_MIN: usize = 256;

/// The payload of a compressed frame: the original length as 4 bytes, little-endian, and an LZ4
/// block. `None` if it would save less than an eighth.
pub(super) fn compress(payload: &[u8]) -> Option<Vec<u8>> {
    if payload.len() < COMPRESSED_BYTES_MIN {
        return None;
    }
    let compressed = lz4_flex::block::compress_prepend_size(payload);
    (compressed.len() <= payload.len() - payload.len() / 8).then_some(compressed)
}

/// Checks the announced length before memory is allocated for it.
pub(super) fn decompress(payload: &[u8]) -> Result<Bytes, FrameError> {
    let (length, block) =
        lz4_flex::block::uncompressed_size(payload).map_err(|_| FrameError::Compression)?;
    if length > MAX_PAYLOAD {
        return Err(FrameError::Compression);
    }
    let original = lz4_flex::block::decompress(block, length).ok();
    original.filter(|it| it.len() == length).map(Bytes::from).ok_or(FrameError::Compression)
}

#[cfg(test)]
mod tests {
    use rand::Rng as _;

    use super::*;

    #[test]
    fn only_messages_that_shrink_are_compressed() {
        let text = b"grpc://cluster.example:30650".repeat(100);
        let compressed = compress(&text).unwrap();
        assert!(compressed.len() < text.len() / 10);
        assert_eq!(decompress(&compressed).unwrap(), text);
        assert_eq!(compress(&text[..255]), None);
        let mut random = vec![0; 4096];
        rand::rng().fill_bytes(&mut random);
        assert_eq!(compress(&random), None);
    }

    #[test]
    fn wrong_lengths_are_rejected() {
        let compressed = compress(&[7; 1000]).unwrap();
        for length in [0, 999, 1001, u32::MAX] {
            let changed = [&length.to_le_bytes(), &compressed[4..]].concat();
            assert!(decompress(&changed).is_err(), "{length}");
        }
        assert!(decompress(&compressed[..3]).is_err());
    }
}
