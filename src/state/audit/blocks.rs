//! Holds the records of the hash chain. A year of logins is most of the state, so the older records are
//! compressed in blocks.
//!
//! A block starts after a multiple of `BLOCK_RECORDS`. So the blocks depend only on the first and the
//! last sequence number, and are the same whether or not a replica has loaded a snapshot.

use std::sync::Arc;

use imbl::Vector;
use muster_log::record::Kind;
use muster_log::{AuditBlock, AuditRecord, AuditRecords};
use prost::Message as _;

use super::search::BlockFilter;
use crate::limits;
use crate::snapshot::RecordChunks;

/// Even the longest records of a block fit into one record of a snapshot.
const BLOCK_RECORDS: usize = 256;
/// Each new record is compared with this many, so they are not compressed.
const NEWEST_MIN: usize = limits::AUDIT_SEARCHED_MAX;

/// Each part is ordered from its oldest record.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChainRecords {
    /// The rest of a block whose first records have been deleted.
    oldest: Vector<Arc<AuditRecord>>,
    blocks: Vector<AuditBlock>,
    newest: Vector<Arc<AuditRecord>>,
}

impl ChainRecords {
    pub(crate) fn len(&self) -> usize {
        self.oldest.len() + self.blocks.len() * BLOCK_RECORDS + self.newest.len()
    }

    pub(crate) fn first(&self) -> Option<Arc<AuditRecord>> {
        self.from(0).next()
    }

    pub(super) fn last(&self) -> Option<&AuditRecord> {
        self.newest.last().or(self.oldest.last()).map(AsRef::as_ref)
    }

    /// The newest records, at least [`NEWEST_MIN`] if there are that many, newest first.
    pub(super) fn recent(&self) -> impl Iterator<Item = &AuditRecord> {
        // Blocks lie between the oldest and the newest records.
        let adjacent = if self.blocks.is_empty() { self.oldest.len() } else { 0 };
        self.oldest.iter().take(adjacent).chain(&self.newest).rev().map(AsRef::as_ref)
    }

    /// The records from this position on.
    pub(super) fn from(
        &self,
        position: usize,
    ) -> impl DoubleEndedIterator<Item = Arc<AuditRecord>> + Send + use<> {
        self.range(position, self.len())
    }

    /// The records from the position `start` up to, but without, `end`. Decompresses only the blocks that the
    /// caller reads.
    pub(super) fn range(
        &self,
        start: usize,
        end: usize,
    ) -> impl DoubleEndedIterator<Item = Arc<AuditRecord>> + Send + use<> {
        self.range_with(start, end, BlockFilter::default())
    }

    /// As [`ChainRecords::range`], for a search. Of a block that the filter rules out, it
    /// decodes only the first record, which shows how far back in time the search has come.
    pub(super) fn range_with(
        &self,
        start: usize,
        end: usize,
        filter: BlockFilter,
    ) -> impl DoubleEndedIterator<Item = Arc<AuditRecord>> + Send + use<> {
        let within = move |offset: usize, len: usize| {
            start.saturating_sub(offset).min(len)..end.saturating_sub(offset).min(len)
        };
        let plain = |records: &Vector<Arc<AuditRecord>>, offset: usize| {
            let records = records.clone();
            within(offset, records.len()).filter_map(move |at| records.get(at).cloned())
        };

        let offset = self.oldest.len();
        let packed = within(offset, self.blocks.len() * BLOCK_RECORDS);
        let blocks = self.blocks.clone();
        let numbers = packed.start / BLOCK_RECORDS..packed.end.div_ceil(BLOCK_RECORDS);
        let unpacked = numbers.flat_map(move |number| {
            let wanted = within(offset + number * BLOCK_RECORDS, BLOCK_RECORDS);
            let records =
                blocks.get(number).and_then(|it| unpack_with(it, &filter)).unwrap_or_default();
            records.into_iter().take(wanted.end).skip(wanted.start).map(Arc::new)
        });
        plain(&self.oldest, 0)
            .chain(unpacked)
            .chain(plain(&self.newest, self.len() - self.newest.len()))
    }

    pub(super) fn push(&mut self, record: Arc<AuditRecord>) {
        self.newest.push_back(record);
        // Only a chain without blocks can start in the middle of one.
        while self.blocks.is_empty() && self.newest.front().is_some_and(|it| !starts_block(it)) {
            self.oldest.extend(self.newest.pop_front());
        }

        if self.newest.len() >= NEWEST_MIN + BLOCK_RECORDS {
            let records = (0..BLOCK_RECORDS).filter_map(|_| self.newest.pop_front());
            self.blocks.push_back(pack(records.map(Arc::unwrap_or_clone).collect()));
        }
    }

    /// Removes the oldest record if it `is_excess`.
    pub(super) fn pop_if(
        &mut self,
        is_excess: impl Fn(&AuditRecord) -> bool,
    ) -> Option<Arc<AuditRecord>> {
        // The first block is opened early, because each new record asks for the oldest one.
        if self.oldest.is_empty()
            && let Some(block) = self.blocks.pop_front()
        {
            self.oldest =
                unpack(&block).into_iter().flatten().map(own_hash).map(Arc::new).collect();
        }

        let part = if self.oldest.is_empty() { &mut self.newest } else { &mut self.oldest };
        if is_excess(part.front()?) { part.pop_front() } else { None }
    }

    /// The records of a snapshot. The first block is never compressed, because it may have been opened.
    pub(super) fn stored(&self) -> impl Iterator<Item = Kind> + Send + use<> {
        let opened = usize::from(self.oldest.is_empty()).min(self.blocks.len());
        let blocks_start = self.oldest.len() + opened * BLOCK_RECORDS;
        let blocks = self.blocks.skip(opened);
        let blocks_end = blocks_start + blocks.len() * BLOCK_RECORDS;

        // Without a block between them, the border of the other two parts depends on the past.
        let (first_end, last_start) =
            if blocks.is_empty() { (0, 0) } else { (blocks_start, blocks_end) };
        chunks(self.range(0, first_end))
            .chain(blocks.into_iter().map(Kind::AuditBlock))
            .chain(chunks(self.from(last_start)))
    }
}

/// Uncompressed records of a snapshot.
pub(crate) fn chunks(
    records: impl Iterator<Item = Arc<AuditRecord>>,
) -> impl Iterator<Item = Kind> {
    RecordChunks::of(records.map(Arc::unwrap_or_clone))
        .map(|records| Kind::AuditRecords(AuditRecords { records, are_displaced: false }))
}

fn starts_block(record: &AuditRecord) -> bool {
    usize::try_from(record.sequence).is_ok_and(|sequence| sequence % BLOCK_RECORDS == 1)
}

fn pack(records: Vec<AuditRecord>) -> AuditBlock {
    let last_hash = records.last().map_or_default(|record| record.hash.clone());
    let encoded = AuditRecords { records, are_displaced: false }.encode_to_vec();
    let compressed = lz4_flex::block::compress_prepend_size(&encoded).into_boxed_slice().into();
    AuditBlock { compressed, last_hash }
}

/// None if the block is damaged.
pub fn unpack(block: &AuditBlock) -> Option<Vec<AuditRecord>> {
    unpack_with(block, &BlockFilter::default())
}

fn unpack_with(block: &AuditBlock, filter: &BlockFilter) -> Option<Vec<AuditRecord>> {
    let (size, compressed) = lz4_flex::block::uncompressed_size(&block.compressed).ok()?;
    let encoded =
        lz4_flex::block::decompress(compressed, size.min(limits::AUDIT_BLOCK_BYTES_MAX)).ok()?;
    if !filter.may_match(&encoded) {
        // The first byte is the tag of the field `records`.
        return Some(vec![AuditRecord::decode_length_delimited(encoded.get(1..)?).ok()?]);
    }
    Some(AuditRecords::decode(bytes::Bytes::from(encoded)).ok()?.records)
}

/// A decoded hash would keep all that was decoded with it in memory.
pub(super) fn own_hash(record: AuditRecord) -> AuditRecord {
    AuditRecord { hash: record.hash.to_vec().into(), ..record }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(sequence: u64) -> Arc<AuditRecord> {
        Arc::new(AuditRecord { sequence, ..AuditRecord::default() })
    }

    fn sequences(records: impl Iterator<Item = Arc<AuditRecord>>) -> Vec<u64> {
        records.map(|record| record.sequence).collect()
    }

    #[test]
    fn a_search_decodes_only_the_blocks_that_may_match() {
        let mut chain = ChainRecords::default();
        for sequence in 1..=2000 {
            let resource = if sequence == 300 { "user:Ann" } else { "other" }.to_owned();
            let refusal = if sequence == 600 { "denied" } else { "" }.to_owned();
            let record = AuditRecord { sequence, resource, refusal, ..AuditRecord::default() };
            chain.push(Arc::new(record));
        }
        let search = |texts, needs_refusal| {
            sequences(chain.range_with(0, 768, BlockFilter::new(texts, needs_refusal)))
        };
        assert_eq!(search(&["USER:ann"], false), Vec::from_iter([1].into_iter().chain(257..=513)));
        assert_eq!(search(&[], true), Vec::from_iter([1, 257].into_iter().chain(513..=768)));
        assert_eq!(search(&["user:ann"], true), [1, 257, 513]);
    }

    #[test]
    fn what_is_read_and_stored_depends_only_on_the_records() {
        for kept in [1, 200, 700, 1000, 1500] {
            let mut chain = ChainRecords::default();
            for last in 1..=2600 {
                chain.push(record(last));
                while chain.pop_if(|oldest| oldest.sequence + kept <= last).is_some() {}
                if last % 37 != 0 && last % 256 > 1 {
                    continue;
                }

                let all: Vec<u64> = (last.saturating_sub(kept) + 1..=last).collect();
                assert_eq!(sequences(chain.from(0)), all);
                let (start, end) = (all.len() / 3, all.len() * 3 / 4);
                let backwards: Vec<u64> = all[start..end].iter().rev().copied().collect();
                assert_eq!(sequences(chain.range(start, end).rev()), backwards);
                assert!(chain.recent().count() >= all.len().min(NEWEST_MIN));
                assert_eq!(chain.last().unwrap().sequence, last);

                let mut loaded = ChainRecords::default();
                for sequence in &all {
                    loaded.push(record(*sequence));
                }
                assert!(loaded.stored().eq(chain.stored()), "{kept} up to {last}");
            }
        }
    }
}
