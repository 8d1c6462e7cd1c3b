//! Reads a log: follows the chain of blocks, replays them from the oldest extent in use, and
//! distinguishes damage from a torn write.
//!
//! A block is written only after the previous one is durable. So a crash can tear only the last
//! block, which was not acknowledged: it is dropped. An invalid block with a valid one of a higher
//! sequence anywhere after it was acknowledged: the log is damaged.

use std::collections::{BTreeMap, VecDeque};

use muster_system::saturating_cast;

use super::block::{EXTENTS_OFFSET, LogFileHeader, SECTOR, block_bytes, corrupt, decode};
use super::entry_table::EntryTable;
use super::record::{self, WalRecord};
use super::{EntryId, LoadedLog, LogDisk, LogEntry, LogError};

#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    /// From 1, in order of use.
    pub(super) number: u64,
    /// Its position in the file, in extents.
    pub(super) slot: u64,
    /// Whether it starts within a commit.
    pub(super) starts_within_commit: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastBlock {
    /// Its sequence number; 0 before the first.
    pub(super) sequence: u64,
    pub(super) crc: u32,
    /// Its offset in the current extent.
    pub(super) start: usize,
    /// Offset of the next block in the current extent.
    pub(super) end: usize,
}

#[derive(Debug)]
pub(super) struct RecoveredLog {
    pub(super) header: LogFileHeader,
    pub(super) slots: u64,
    /// The extents in use, without gaps; blocks are written to the last one.
    pub(super) extents: VecDeque<Extent>,
    pub(super) last_block: LastBlock,
    pub(super) entries: EntryTable,
    pub(super) loaded: LoadedLog,
}

/// Reads and verifies the log; `None` if the disk is empty, or contains only zeros because of a
/// crash during the creation of the log.
pub(super) fn recover(disk: &dyn LogDisk) -> Result<Option<RecoveredLog>, LogError> {
    let size = disk.size().map_err(read_error)?;
    let mut first_sector = vec![0; usize::try_from(size.min(SECTOR as u64)).unwrap_or(SECTOR)];
    disk.read_at(0, &mut first_sector).map_err(read_error)?;
    if is_zero(&first_sector) && is_zero_from(disk, 0, size)? {
        return Ok(None);
    }

    let header = LogFileHeader::decode(&first_sector)?;
    let extent_bytes = header.extent_bytes as u64;
    let slots = size.saturating_sub(EXTENTS_OFFSET) / extent_bytes;
    if slots == 0 || !is_zero_from(disk, EXTENTS_OFFSET + slots * extent_bytes, size)? {
        return Err(corrupt("the file is truncated"));
    }

    let reader = LogReader { disk, header };
    let scan = reader.scan(slots)?;
    let (extents, last_block, replay) = match scan.newest {
        Some(newest) => reader.replay(&scan, newest)?,
        None => (
            VecDeque::new(),
            LastBlock { end: header.extent_bytes, ..LastBlock::default() },
            LogReplay::default(),
        ),
    };
    if scan.last_sequence > last_block.sequence {
        return Err(corrupt(format!(
            "block {} has a wrong checksum, but the later block {} is valid",
            last_block.sequence + 1,
            scan.last_sequence
        )));
    }

    let (entries, loaded) = replay.finish()?;
    Ok(Some(RecoveredLog { header, slots, extents, last_block, entries, loaded }))
}

struct LogReader<'a> {
    disk: &'a dyn LogDisk,
    header: LogFileHeader,
}

#[derive(Default)]
struct ExtentScan {
    /// The extents with a valid first block, by number.
    extents: BTreeMap<u64, Extent>,
    newest: Option<Extent>,
    last_sequence: u64,
}

impl LogReader<'_> {
    fn read(&self, slot: u64, content: &mut Vec<u8>) -> Result<(), LogError> {
        content.resize(self.header.extent_bytes, 0);
        let offset = EXTENTS_OFFSET + slot * self.header.extent_bytes as u64;
        self.disk.read_at(offset, content).map_err(read_error)
    }

    /// Looks for blocks in every sector of every extent.
    fn scan(&self, slots: u64) -> Result<ExtentScan, LogError> {
        let mut scan = ExtentScan::default();
        let mut content = Vec::new();
        for slot in 0..slots {
            self.read(slot, &mut content)?;
            let mut at = 0;
            while let Some(unread) = content.get(at..).filter(|unread| !unread.is_empty()) {
                let Some(block) = decode(self.header.log_id, unread) else {
                    at += SECTOR;
                    continue;
                };
                if at == 0 {
                    let number = block.header.extent;
                    let extent =
                        Extent { number, slot, starts_within_commit: !block.header.starts_commit };
                    scan.extents.insert(number, extent);
                }
                scan.last_sequence = scan.last_sequence.max(block.header.sequence);
                at += block_bytes(block.records.len());
            }
        }
        scan.newest = scan.extents.values().next_back().copied();
        Ok(scan)
    }

    /// Replays the extents from the oldest that the last block needs to `newest`.
    fn replay(
        &self,
        scan: &ExtentScan,
        newest: Extent,
    ) -> Result<(VecDeque<Extent>, LastBlock, LogReplay), LogError> {
        let mut content = Vec::new();
        self.read(newest.slot, &mut content)?;
        let oldest = self.oldest_needed_extent(newest, &content)?;

        let mut extents = VecDeque::new();
        let mut replay = LogReplay::default();
        let mut last_block = LastBlock::default();
        for number in oldest..=newest.number {
            let extent = scan.extents.get(&number).ok_or_else(|| {
                corrupt(format!("extent {number} of {oldest} to {} is missing", newest.number))
            })?;
            self.read(extent.slot, &mut content)?;
            self.replay_extent(number, &content, &mut last_block, &mut replay)?;
            extents.push_back(*extent);
        }
        Ok((extents, last_block, replay))
    }

    /// The oldest extent that the last block of `newest` needs.
    fn oldest_needed_extent(&self, newest: Extent, content: &[u8]) -> Result<u64, LogError> {
        let mut needed = None;
        let mut previous: Option<(u64, u32)> = None;
        let mut unread = content;
        while let Some(block) = decode(self.header.log_id, unread) {
            let header = block.header;
            let breaks_chain = previous.is_some_and(|(sequence, crc)| {
                header.sequence != sequence + 1 || header.previous_crc != crc
            });
            if header.extent != newest.number || breaks_chain {
                break;
            }
            needed = Some(header.oldest_needed);
            previous = Some((header.sequence, block.crc));
            unread = unread.get(block_bytes(block.records.len())..).unwrap_or_default();
        }
        needed.filter(|needed| *needed <= newest.number).ok_or_else(|| {
            corrupt("the newest extent has an invalid reference to the oldest extent that it needs")
        })
    }

    /// Replays the blocks of one extent that continue the chain, and advances `last_block`.
    fn replay_extent(
        &self,
        number: u64,
        content: &[u8],
        last_block: &mut LastBlock,
        replay: &mut LogReplay,
    ) -> Result<(), LogError> {
        let mut at = 0;
        while let Some(block) =
            content.get(at..).and_then(|unread| decode(self.header.log_id, unread))
        {
            let header = block.header;
            let follows =
                header.sequence == last_block.sequence + 1 && header.previous_crc == last_block.crc;
            if header.extent != number || !(follows || replay.is_new()) {
                break;
            }

            if header.starts_commit {
                replay.start_commit(number);
            }
            replay.add_records(block.records)?;
            if !header.commit_continues {
                replay.finish_commit()?;
            }

            let end = at + block_bytes(block.records.len());
            *last_block = LastBlock { sequence: header.sequence, crc: block.crc, start: at, end };
            at = end;
        }

        if at == 0 {
            return Err(corrupt(format!("extent {number} does not continue the previous one")));
        }
        Ok(())
    }
}

/// The log while it is replayed.
#[derive(Default)]
struct LogReplay {
    records: Vec<u8>,
    extent: u64,
    started: bool,
    table: Option<EntryTable>,
    /// The entries themselves, parallel to the entry table.
    entries: VecDeque<LogEntry>,
}

impl LogReplay {
    fn is_new(&self) -> bool {
        !self.started
    }

    /// Starts a commit; discards an incomplete one before it.
    fn start_commit(&mut self, extent: u64) {
        self.records.clear();
        self.extent = extent;
        self.started = true;
    }

    fn add_records(&mut self, records: &[u8]) -> Result<(), LogError> {
        if !self.started {
            return Err(corrupt("the oldest extent starts within a commit"));
        }
        self.records.extend_from_slice(records);
        Ok(())
    }

    /// Applies the records of a commit after its last block.
    fn finish_commit(&mut self) -> Result<(), LogError> {
        let commit = std::mem::take(&mut self.records);
        let mut unread = commit.as_slice();
        while !unread.is_empty() {
            let record = record::decode(&mut unread)
                .ok_or_else(|| corrupt("a block contains an invalid record"))?;
            self.apply(record)?;
        }
        if let Some(table) = &mut self.table {
            table.assign_extent(self.extent);
        }
        Ok(())
    }

    fn apply(&mut self, record: WalRecord) -> Result<(), LogError> {
        let Some(table) = &mut self.table else {
            let WalRecord::Checkpoint(metadata) = record else {
                return Err(corrupt("the oldest extent does not start with a checkpoint"));
            };
            self.table = Some(EntryTable::with_metadata(metadata));
            return Ok(());
        };

        match record {
            WalRecord::Checkpoint(metadata) if metadata == table.metadata => {}
            WalRecord::Checkpoint(_) => {
                return Err(corrupt(
                    "the checkpoint of an extent does not match the entries before it",
                ));
            }
            WalRecord::Reset(compacted) => table.reset(compacted),
            WalRecord::Entry(entry) => {
                let index = entry.index;
                let last = table.metadata.last;
                if !table.append(&entry) {
                    return Err(corrupt(format!("entry {index} follows entry {last}")));
                }
                self.entries.truncate(table.count() - 1);
                self.entries.push_back(entry);
            }
            WalRecord::HardState(hard_state) => table.metadata.hard_state = hard_state,
            WalRecord::Conf(conf) => table.metadata.conf = Some(conf),
            WalRecord::Compact(through) => {
                if !table.truncate_front(through) {
                    let EntryId { index, .. } = through;
                    return Err(corrupt(format!(
                        "it was compacted to entry {index}, which is missing"
                    )));
                }
            }
        }

        let surplus = self.entries.len() - table.count();
        self.entries.drain(..surplus);
        Ok(())
    }

    fn finish(self) -> Result<(EntryTable, LoadedLog), LogError> {
        let table = self.table.unwrap_or_default();
        if !table.is_complete() {
            return Err(corrupt(format!(
                "of the entries {} to {} only the last {} exist",
                table.metadata.compacted.index + 1,
                table.metadata.last,
                table.count()
            )));
        }
        let loaded = LoadedLog {
            compacted: table.metadata.compacted,
            entries: self.entries.into(),
            hard_state: table.metadata.hard_state,
            conf: table.metadata.conf.clone(),
        };
        Ok((table, loaded))
    }
}

fn is_zero_from(disk: &dyn LogDisk, mut at: u64, size: u64) -> Result<bool, LogError> {
    let mut content = vec![0; 64 * 1024];
    while at < size {
        let length = saturating_cast::<usize>(size - at).min(content.len());
        content.truncate(length);
        disk.read_at(at, &mut content).map_err(read_error)?;
        if !is_zero(&content) {
            return Ok(false);
        }
        at += length as u64;
    }
    Ok(true)
}

fn is_zero(content: &[u8]) -> bool {
    content.iter().all(|byte| *byte == 0)
}

fn read_error(source: std::io::Error) -> LogError {
    LogError::Io { doing: "be read", source }
}
