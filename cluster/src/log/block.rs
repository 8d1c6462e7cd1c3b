//! Format of the log file: a file header, then extents of equal size, each a sequence of blocks.
//!
//! A block is the result of one write: a header and records, aligned to sectors. Its checksum
//! includes the checksum of the previous block, so it verifies all blocks before it. Each header
//! has the random ID of the log: other data in a sector, such as the data of an entry, cannot pass
//! for a block.

use super::LogError;
use super::fields::take;

/// Bytes that a disk writes atomically.
pub(super) const SECTOR: usize = 512;
pub(super) const EXTENTS_OFFSET: u64 = 4096;
pub(super) const BLOCK_HEADER_BYTES: usize = 48;

const MAGIC: [u8; 8] = *b"MUSTRLOG";
const FORMAT: u32 = 1;
const FILE_HEADER_BYTES: usize = 28;

const STARTS_COMMIT: u32 = 1;
const COMMIT_CONTINUES: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogFileHeader {
    pub(super) log_id: u64,
    pub(super) extent_bytes: usize,
}

impl LogFileHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(SECTOR);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&(self.extent_bytes as u64).to_le_bytes());
        out.extend_from_slice(&self.log_id.to_le_bytes());
        out.extend_from_slice(&crc32c::crc32c(&out).to_le_bytes());
        out.resize(SECTOR, 0);
        out
    }

    pub(super) fn decode(sector: &[u8]) -> Result<LogFileHeader, LogError> {
        let invalid = || corrupt("the file header has a wrong checksum");
        let (content, mut crc) = sector.split_at_checked(FILE_HEADER_BYTES).ok_or_else(invalid)?;
        if take(&mut crc).map(u32::from_le_bytes) != Some(crc32c::crc32c(content)) {
            return Err(invalid());
        }

        let mut fields = content;
        let magic = take(&mut fields).ok_or_else(invalid)?;
        let format = take(&mut fields).map(u32::from_le_bytes).ok_or_else(invalid)?;
        if magic != MAGIC || format != FORMAT {
            return Err(corrupt(format!("its format is {format}, this release supports {FORMAT}")));
        }

        let extent = take(&mut fields).map(u64::from_le_bytes).ok_or_else(invalid)?;
        let log_id = take(&mut fields).map(u64::from_le_bytes).ok_or_else(invalid)?;
        let extent = usize::try_from(extent).map_err(|_| invalid())?;
        if extent < 2 * SECTOR || !extent.is_multiple_of(SECTOR) {
            return Err(invalid());
        }
        Ok(LogFileHeader { log_id, extent_bytes: extent })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockHeader {
    pub(super) log_id: u64,
    pub(super) sequence: u64,
    /// Number of its extent, from 1 in order of use.
    pub(super) extent: u64,
    /// The oldest extent that is needed after this block is on disk.
    pub(super) oldest_needed: u64,
    pub(super) previous_crc: u32,
    /// Whether a commit starts here; an incomplete commit before it is void.
    pub(super) starts_commit: bool,
    /// Whether the commit continues in the next block.
    pub(super) commit_continues: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct LogBlock<'a> {
    pub(super) header: BlockHeader,
    pub(super) records: &'a [u8],
    pub(super) crc: u32,
}

pub(super) fn block_bytes(records: usize) -> usize {
    (BLOCK_HEADER_BYTES + records).next_multiple_of(SECTOR)
}

/// Encodes the block into `out` and returns its checksum. Little endian: the u64 fields in order,
/// length u32, flags u32, previous checksum u32, CRC32C, records, zeros to the end of the sector.
pub(super) fn encode(header: &BlockHeader, records: &[u8], out: &mut Vec<u8>) -> Option<u32> {
    let length = u32::try_from(records.len()).ok()?;
    let mut flags = 0;
    if header.starts_commit {
        flags |= STARTS_COMMIT;
    }
    if header.commit_continues {
        flags |= COMMIT_CONTINUES;
    }
    out.clear();
    for field in [header.log_id, header.sequence, header.extent, header.oldest_needed] {
        out.extend_from_slice(&field.to_le_bytes());
    }
    for field in [length, flags, header.previous_crc] {
        out.extend_from_slice(&field.to_le_bytes());
    }
    let crc = crc32c::crc32c_append(crc32c::crc32c(out), records);
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(records);
    out.resize(block_bytes(records.len()), 0);
    Some(crc)
}

/// Decodes the block at the start of `bytes`; `None` if it is invalid or of another log.
pub(super) fn decode(log_id: u64, bytes: &[u8]) -> Option<LogBlock<'_>> {
    let (content, body) = bytes.split_at_checked(BLOCK_HEADER_BYTES)?;
    let mut fields = content;
    if take(&mut fields).map(u64::from_le_bytes) != Some(log_id) {
        return None;
    }

    let mut next_u64 = || take(&mut fields).map(u64::from_le_bytes);
    let sequence = next_u64()?;
    let extent = next_u64()?;
    let oldest_needed = next_u64()?;
    let mut next_u32 = || take(&mut fields).map(u32::from_le_bytes);
    let length = next_u32()?;
    let flags = next_u32()?;
    let previous_crc = next_u32()?;
    let crc = next_u32()?;

    let records = body.get(..usize::try_from(length).ok()?)?;
    let (covered, _) = content.split_last_chunk::<4>()?;
    if crc32c::crc32c_append(crc32c::crc32c(covered), records) != crc {
        return None;
    }

    let header = BlockHeader {
        log_id,
        sequence,
        extent,
        oldest_needed,
        previous_crc,
        starts_commit: flags & STARTS_COMMIT != 0,
        commit_continues: flags & COMMIT_CONTINUES != 0,
    };
    Some(LogBlock { header, records, crc })
}

pub(super) fn corrupt(what: impl Into<String>) -> LogError {
    LogError::Corrupt { what: what.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_round_trip_and_flipped_bits_are_detected() {
        let header = BlockHeader {
            log_id: 1,
            sequence: 2,
            extent: 3,
            oldest_needed: 4,
            previous_crc: 5,
            starts_commit: true,
            commit_continues: false,
        };
        let mut bytes = Vec::new();
        let crc = encode(&header, &[7; 600], &mut bytes).unwrap();
        assert_eq!(bytes.len(), 2 * SECTOR);
        let block = decode(1, &bytes).unwrap();
        assert_eq!((block.header, block.records, block.crc), (header, &[7; 600][..], crc));
        assert!(decode(2, &bytes).is_none());
        for bit in 0..(BLOCK_HEADER_BYTES + 600) * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(1, &flipped).is_none(), "bit {bit}");
        }
        for length in 0..BLOCK_HEADER_BYTES + 600 {
            assert!(decode(1, &bytes[..length]).is_none(), "cut to {length}");
        }
    }

    #[test]
    fn file_headers_round_trip_and_unknown_formats_are_rejected() {
        let shape = LogFileHeader { log_id: 9, extent_bytes: 4096 };
        let bytes = shape.encode();
        assert_eq!(LogFileHeader::decode(&bytes).unwrap(), shape);
        for bit in 0..(FILE_HEADER_BYTES + 4) * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(LogFileHeader::decode(&flipped).is_err(), "bit {bit}");
        }
        let mut newer = bytes[..FILE_HEADER_BYTES].to_vec();
        newer[8] = 9;
        newer.extend_from_slice(&crc32c::crc32c(&newer).to_le_bytes());
        let error = LogFileHeader::decode(&newer).unwrap_err().to_string();
        assert!(error.contains("format is 9"), "{error}");
    }
}
