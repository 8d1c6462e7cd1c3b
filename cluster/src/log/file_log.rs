//! The log file. A commit is one write and one sync into preallocated space.
//!
//! Extending a file costs a commit of the file system's journal with every sync. So the file grows
//! by extents of synced zeros, and extents without live entries are reused. Once the log has
//! reached its size, a commit is one `pwrite` and one `fdatasync` without metadata changes.

use std::collections::VecDeque;
use std::fs::TryLockError;
use std::path::Path;
use std::{fmt, io};

use muster_hooks::{buggify, mutant};

use super::block::{
    self, BLOCK_HEADER_BYTES, BlockHeader, EXTENTS_OFFSET, LogFileHeader, block_bytes, corrupt,
};
use super::entry_table::{EntryTable, LogMetadata};
use super::recovery::{Extent, LastBlock, RecoveredLog, recover};
use super::watermark::AckWatermark;
use super::{EntryId, LoadedLog, LogBatch, LogDisk, LogError, LogStore, record};
use crate::durable;

const EXTENT: usize = 1 << 20;

/// Bytes that are buffered until a batch has `sync`.
const PENDING_BYTES_MAX: usize = 256 << 10;

const WRITTEN: &str = "be written";
const OPENED: &str = "be opened";

/// The part of a commit that a block contains.
#[derive(Clone, Copy)]
struct CommitPart {
    is_first: bool,
    is_last: bool,
}

impl CommitPart {
    const WHOLE: CommitPart = CommitPart { is_first: true, is_last: true };
}

pub struct FileLog {
    disk: Box<dyn LogDisk>,
    watermark: Option<AckWatermark>,
    header: LogFileHeader,
    /// Number of extents in the file.
    slots: u64,
    /// The extents in use, without gaps; blocks are written to the last one.
    extents: VecDeque<Extent>,
    last_block: LastBlock,
    /// The state after the last commit.
    committed: LogMetadata,
    /// The state after the pending records.
    entries: EntryTable,
    pending: Vec<u8>,
    /// The encoded block; kept to reuse its memory.
    block: Vec<u8>,
    /// Content that `open` has read, for the first `load`.
    loaded: Option<LoadedLog>,
    stopped: bool,
}

impl FileLog {
    /// Opens or creates the log and verifies all of it.
    pub fn open(path: &Path) -> Result<FileLog, LogError> {
        Self::open_with_extent_size(path, EXTENT)
    }

    pub(super) fn open_with_extent_size(
        path: &Path,
        extent_bytes: usize,
    ) -> Result<FileLog, LogError> {
        let open_error = io_error(OPENED);
        let file = durable::private_options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map_err(&open_error)?;
        file.try_lock().map_err(|error| {
            open_error(match error {
                TryLockError::WouldBlock => {
                    io::Error::new(io::ErrorKind::WouldBlock, "another process uses it")
                }
                TryLockError::Error(error) => error,
            })
        })?;

        let watermark = AckWatermark::open(&path.with_extension("fence")).map_err(&open_error)?;
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            durable::sync_folder(folder).map_err(&open_error)?;
        }

        Self::recover_or_create(
            Box::new(file),
            Some(watermark),
            LogFileHeader { log_id: rand::random(), extent_bytes },
        )
    }

    /// Opens the log on a simulated disk; creates one with this extent size and log ID if it is
    /// empty. Without a watermark file, damage to the last commit looks like a torn write.
    pub fn with_disk(
        disk: impl LogDisk + 'static,
        extent_bytes: usize,
        log_id: u64,
    ) -> Result<FileLog, LogError> {
        Self::recover_or_create(Box::new(disk), None, LogFileHeader { log_id, extent_bytes })
    }

    /// Like [`FileLog::with_disk`], with a watermark file.
    pub fn with_disk_and_watermark(
        disk: impl LogDisk + 'static,
        watermark: impl LogDisk + 'static,
        extent_bytes: usize,
        log_id: u64,
    ) -> Result<FileLog, LogError> {
        let watermark = AckWatermark::on(Box::new(watermark)).map_err(io_error(OPENED))?;
        Self::recover_or_create(
            Box::new(disk),
            Some(watermark),
            LogFileHeader { log_id, extent_bytes },
        )
    }

    fn recover_or_create(
        mut disk: Box<dyn LogDisk>,
        watermark: Option<AckWatermark>,
        header: LogFileHeader,
    ) -> Result<FileLog, LogError> {
        let recovered = recover(disk.as_ref())?;
        let sequence = recovered.as_ref().map_or(0, |recovered| recovered.last_block.sequence);
        if let Some(watermark) = &watermark
            && sequence < watermark.acknowledged()
        {
            return Err(corrupt(format!(
                "{} blocks were acknowledged, but only {sequence} exist",
                watermark.acknowledged()
            )));
        }

        let RecoveredLog { header, slots, extents, last_block, entries, loaded } = match recovered {
            Some(recovered) => recovered,
            None => create(disk.as_mut(), header).map_err(io_error("be created"))?,
        };
        let mut log = FileLog {
            disk,
            watermark,
            header,
            slots,
            extents,
            last_block,
            committed: entries.metadata.clone(),
            entries,
            pending: Vec::new(),
            block: Vec::new(),
            loaded: Some(loaded),
            stopped: false,
        };

        if !mutant!(TailBelieved) {
            log.sync_last_block().map_err(io_error(OPENED))?;
        }
        Ok(log)
    }

    /// Writes and syncs the last block again before its entries are used: after a killed process or
    /// a failed sync, it may not be on disk.
    fn sync_last_block(&mut self) -> io::Result<()> {
        self.disk.write_at(0, &self.header.encode())?;
        if let Some(newest) = self.extents.back() {
            let at = offset(self.header, newest.slot, self.last_block.start);
            self.block.resize(self.last_block.end - self.last_block.start, 0);
            self.disk.read_at(at, &mut self.block)?;
            self.disk.write_at(at, &self.block)?;
        }
        self.disk.sync()?;
        match &mut self.watermark {
            Some(watermark) => {
                watermark.store(self.last_block.sequence).and_then(|()| watermark.sync())
            }
            None => Ok(()),
        }
    }

    /// Executes `change`. After an error the log rejects all further operations.
    fn run_or_stop(
        &mut self,
        change: impl FnOnce(&mut FileLog) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        if self.stopped {
            return Err(LogError::Stopped);
        }
        self.stopped = true;
        self.loaded = None;
        change(self)?;
        self.stopped = false;
        Ok(())
    }

    fn commit(&mut self) -> Result<(), LogError> {
        let mut records = std::mem::take(&mut self.pending);
        let fits = block_bytes(records.len()) <= self.header.extent_bytes - self.last_block.end;
        if fits && !buggify!(NextExtent) {
            self.commit_in_extent(&records)?;
            records.clear();
        } else {
            let mut with_checkpoint = Vec::with_capacity(records.len() + BLOCK_HEADER_BYTES);
            record::put_checkpoint(&self.committed, &mut with_checkpoint)?;
            with_checkpoint.append(&mut records);
            if block_bytes(with_checkpoint.len()) <= self.header.extent_bytes {
                self.start_extent(CommitPart::WHOLE)?;
                self.commit_in_extent(&with_checkpoint)?;
            } else {
                self.commit_large(&with_checkpoint)?;
            }
        }

        self.pending = records;
        self.committed = self.entries.metadata.clone();
        Ok(())
    }

    /// Writes a commit into the current extent, then releases extents that are no longer needed.
    fn commit_in_extent(&mut self, records: &[u8]) -> Result<(), LogError> {
        self.entries.assign_extent(self.current_extent());
        let oldest_needed = self.oldest_needed_extent();
        self.append_block(records, oldest_needed, CommitPart::WHOLE)?;
        while self.extents.front().is_some_and(|oldest| oldest.number < oldest_needed) {
            self.extents.pop_front();
        }
        Ok(())
    }

    /// Writes a commit that is larger than an extent. The previous state is valid until the commit
    /// is complete, so no extent is released. Recovery requires that each block is synced before
    /// the next.
    fn commit_large(&mut self, records: &[u8]) -> Result<(), LogError> {
        let mut oldest_needed = self.extents.front().map(|oldest| oldest.number);
        let mut chunks = records.chunks(self.header.extent_bytes - BLOCK_HEADER_BYTES).peekable();
        let mut is_first = true;
        while let Some(chunk) = chunks.next() {
            let part = CommitPart { is_first, is_last: chunks.peek().is_none() };
            self.start_extent(part)?;
            if is_first {
                self.entries.assign_extent(self.current_extent());
            }
            let oldest_needed = *oldest_needed.get_or_insert(self.current_extent());
            self.append_block(chunk, oldest_needed, part)?;
            is_first = false;
        }
        Ok(())
    }

    /// Number of the current extent; 0 in a new log.
    fn current_extent(&self) -> u64 {
        self.extents.back().map_or(0, |newest| newest.number)
    }

    /// The oldest extent that the entries need; a commit must start there.
    fn oldest_needed_extent(&self) -> u64 {
        let newest = self.current_extent();
        let holding = self.entries.first_extent().unwrap_or(newest);
        self.extents
            .iter()
            .rev()
            .find(|extent| extent.number <= holding && !extent.starts_within_commit)
            .map_or(newest, |extent| extent.number)
    }

    /// Continues in an unused extent, or in a new one.
    fn start_extent(&mut self, first_block: CommitPart) -> Result<(), LogError> {
        let mut free = 0..self.slots;
        let slot = free.find(|slot| self.extents.iter().all(|extent| extent.slot != *slot));
        let slot = match slot {
            Some(slot) => slot,
            None => self.add_extent().map_err(io_error("grow"))?,
        };
        self.extents.push_back(Extent {
            number: self.current_extent() + 1,
            slot,
            starts_within_commit: !first_block.is_first,
        });
        self.last_block.end = 0;
        Ok(())
    }

    fn add_extent(&mut self) -> io::Result<u64> {
        let slot = self.slots;
        self.disk.write_at(offset(self.header, slot, 0), &vec![0; self.header.extent_bytes])?;
        self.disk.sync()?;
        self.slots += 1;
        Ok(slot)
    }

    fn append_block(
        &mut self,
        records: &[u8],
        oldest_needed: u64,
        part: CommitPart,
    ) -> Result<(), LogError> {
        let write_error = io_error(WRITTEN);
        let slot = self.extents.back().map_or(0, |newest| newest.slot);
        let header = BlockHeader {
            log_id: self.header.log_id,
            sequence: self.last_block.sequence + 1,
            extent: self.current_extent(),
            oldest_needed,
            previous_crc: self.last_block.crc,
            starts_commit: part.is_first,
            commit_continues: !part.is_last,
        };
        let crc = block::encode(&header, records, &mut self.block).ok_or_else(|| {
            LogError::InvalidOperation { what: "a block larger than 4 GiB".to_owned() }
        })?;

        let start = self.last_block.end;
        self.disk.write_at(offset(self.header, slot, start), &self.block).map_err(&write_error)?;
        if !mutant!(LogUnsynced) {
            let mut synced = self.disk.sync();
            if mutant!(SyncRetried) && synced.is_err() {
                synced = self.disk.sync();
            }
            synced.map_err(&write_error)?;
        }

        let end = start + self.block.len();
        self.last_block = LastBlock { sequence: header.sequence, crc, start, end };
        match &mut self.watermark {
            Some(watermark) => watermark.store(header.sequence).map_err(write_error),
            None => Ok(()),
        }
    }
}

impl LogStore for FileLog {
    fn load(&mut self) -> Result<LoadedLog, LogError> {
        if self.stopped {
            return Err(LogError::Stopped);
        }
        if let Some(loaded) = self.loaded.take() {
            return Ok(loaded);
        }
        if !self.pending.is_empty() {
            self.run_or_stop(FileLog::commit)?;
        }
        match recover(self.disk.as_ref())? {
            Some(recovered) => Ok(recovered.loaded),
            None => Err(corrupt("the file is empty now")),
        }
    }

    fn write(&mut self, batches: &[LogBatch]) -> Result<(), LogError> {
        self.run_or_stop(|log| {
            for batch in batches {
                log.entries.apply(batch)?;
                record::put_batch(batch, &mut log.pending)?;
            }
            let due = batches.iter().any(|batch| batch.sync)
                || log.pending.len() > PENDING_BYTES_MAX
                || buggify!(WriteEarly);
            if due && !log.pending.is_empty() { log.commit() } else { Ok(()) }
        })
    }

    fn compact(&mut self, through: EntryId) -> Result<(), LogError> {
        if !self.stopped && through.index <= self.entries.metadata.compacted.index {
            return Ok(());
        }
        self.run_or_stop(|log| {
            log.entries.compact(through)?;
            record::put_compact(through, &mut log.pending);
            log.commit()
        })
    }

    fn size_bytes(&self) -> u64 {
        self.entries.bytes() as u64
    }
}

impl Drop for FileLog {
    /// Tries to write the remaining unsynced records.
    fn drop(&mut self) {
        if !self.stopped && !self.pending.is_empty() {
            drop(self.commit());
        }
    }
}

impl fmt::Debug for FileLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileLog")
            .field("base", &self.entries.metadata)
            .field("tail", &self.last_block)
            .field("slots", &self.slots)
            .field("live", &self.extents)
            .field("stopped", &self.stopped)
            .finish_non_exhaustive()
    }
}

/// Creates an empty log. The file header is written last, after the rest is synced.
fn create(disk: &mut dyn LogDisk, header: LogFileHeader) -> io::Result<RecoveredLog> {
    if header.extent_bytes < 2 * block::SECTOR || !header.extent_bytes.is_multiple_of(block::SECTOR)
    {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "the extent size must be a multiple of the sector size",
        ));
    }
    let file_bytes = usize::try_from(EXTENTS_OFFSET).unwrap_or(0) + header.extent_bytes;
    disk.write_at(0, &vec![0; file_bytes])?;
    disk.sync()?;
    disk.write_at(0, &header.encode())?;
    disk.sync()?;
    Ok(RecoveredLog {
        header,
        slots: 1,
        extents: VecDeque::new(),
        last_block: LastBlock { end: header.extent_bytes, ..LastBlock::default() },
        entries: EntryTable::default(),
        loaded: LoadedLog::default(),
    })
}

/// File offset of byte `at` of the extent in `slot`.
fn offset(header: LogFileHeader, slot: u64, at: usize) -> u64 {
    EXTENTS_OFFSET + slot * header.extent_bytes as u64 + at as u64
}

fn io_error(doing: &'static str) -> impl Fn(io::Error) -> LogError {
    move |source| LogError::Io { doing, source }
}
