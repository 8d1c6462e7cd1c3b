//! Compresses changes with LZ4. A snapshot has checksums, so a block is never damaged.

use muster_log::{AccessChange, AccessChangeBlock, AccessChanges};
use prost::Message as _;

/// More than the longest changes of a block need.
const BLOCK_BYTES_MAX: usize = 1 << 20;

pub(crate) fn pack(changes: Vec<AccessChange>) -> AccessChangeBlock {
    let last_us = changes.last().map_or(0, |change| change.time_us);
    let encoded = AccessChanges { changes }.encode_to_vec();
    let compressed = lz4_flex::block::compress_prepend_size(&encoded).into_boxed_slice().into();
    AccessChangeBlock { compressed, last_us }
}

pub(crate) fn unpack(block: &AccessChangeBlock) -> Vec<AccessChange> {
    AccessChanges::decode(uncompressed(block).as_slice()).unwrap_or_default().changes
}

pub(crate) fn uncompressed(block: &AccessChangeBlock) -> Vec<u8> {
    let (size, compressed) =
        lz4_flex::block::uncompressed_size(&block.compressed).unwrap_or_default();
    lz4_flex::block::decompress(compressed, size.min(BLOCK_BYTES_MAX)).unwrap_or_default()
}

pub(super) fn uncompressed_size(block: &AccessChangeBlock) -> usize {
    lz4_flex::block::uncompressed_size(&block.compressed).map_or(0, |(size, _)| size)
}

#[cfg(test)]
mod tests {
    use muster_log::AccessFact;
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// The rules and digests of feature level 13 depend on these bytes. If an update of `lz4_flex`
    /// changes them, hold it back: replicas of two releases would disagree, and so would a replay.
    #[test]
    fn the_compressor_writes_the_bytes_of_feature_level_13() {
        let mut hash = Sha256::new();
        // The compressor treats inputs above 64 KiB differently.
        for name_bytes in [1, 8, 30, 64, 320] {
            let change = |number: u64| {
                let random = hex::encode(Sha256::digest(number.to_be_bytes())).repeat(5);
                let random: String = random.chars().take(name_bytes).collect();
                let fact = AccessFact {
                    principal: format!("user:{random}@example.com"),
                    name: "group:engineering".repeat(name_bytes / 17),
                    project: format!("project-{}", number % 7),
                    repo: random.chars().rev().collect(),
                    role: "repoReader".to_owned(),
                    author: "a".repeat(name_bytes),
                    ..AccessFact::default()
                };
                AccessChange {
                    time_us: number << 30,
                    begins: !number.is_multiple_of(3),
                    fact: Some(fact),
                }
            };
            let changes: Vec<_> = (0..64).map(change).collect();
            let block = pack(changes.clone());
            assert_eq!(unpack(&block), changes);
            hash.update(&block.compressed);
        }
        assert_eq!(
            hex::encode(hash.finalize()),
            "778bc71dd2bf04693e7308e1f1403207f4bf950ef169ecc8f92573bdfd30689b"
        );
    }
}
