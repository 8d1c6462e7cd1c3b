//! A simulated disk for the log, with all common faults.
//!
//! A power cut keeps synced data. Each sector written since the last sync independently has its
//! synced content, its latest content, or one of the contents in between. After a failed sync the
//! operating system considers unwritten sectors clean: reads return the new content, later syncs do
//! not write it, and a power cut loses it.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_cluster::log::{FileLog, LogDisk, LogError};

use crate::random::SeededRng;

const SECTOR: usize = 512;
/// Previous contents kept per unsynced sector. The oldest, which is the synced one, is always kept.
const VERSIONS_MAX: usize = 4;
/// Number of recent writes that are never corrupted: after a power cut, corruption there cannot be
/// distinguished from a torn write.
const RECENT_WRITES: usize = 4;

type Sector = [u8; SECTOR];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFault {
    /// The sync fails after an unknown part of the sectors was written.
    SyncError,
    /// The first half is written, then the write fails.
    WriteError,
    /// The write succeeds, but at a wrong offset.
    MisdirectedWrite,
}

/// One disk. Clones share its content; it outlives the processes that open it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    content: Arc<Mutex<DiskContent>>,
}

#[derive(Clone, Debug, Default)]
struct DiskContent {
    /// The content that reads return.
    bytes: Vec<u8>,
    /// Length at the last sync.
    synced_len: usize,
    /// Previous contents of sectors written since the last sync, the synced one first.
    previous: BTreeMap<usize, Vec<Sector>>,
    /// Sectors that the system considers clean, with the content that is really on the disk.
    unwritten: BTreeMap<usize, Sector>,
    /// Number of syncs until the power fails.
    syncs_left: Option<u64>,
    is_power_off: bool,
    fault: Option<(DiskFault, SeededRng)>,
    /// An injected fault or a full disk caused an error, see [`Disk::take_error`].
    had_error: bool,
    /// The file cannot grow.
    is_full: bool,
    /// Sectors of the last writes.
    recent_writes: VecDeque<Range<usize>>,
    writes_since_misdirected: Option<usize>,
}

impl Disk {
    fn lock(&self) -> MutexGuard<'_, DiskContent> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the log on this disk, with its watermark file on another. Small extents make it switch
    /// often.
    pub(crate) fn open_log(&self, fence: &Disk) -> Result<FileLog, LogError> {
        FileLog::with_disk_and_watermark(self.clone(), fence.clone(), 16 * 1024, 1)
    }

    /// Lets the power fail, or the process exit, at the sync after `syncs` further ones.
    pub(super) fn fail_after(&self, syncs: u64) {
        self.lock().syncs_left = Some(syncs);
    }

    /// Cuts the power: every later access fails.
    pub(super) fn cut_power(&self) {
        self.lock().is_power_off = true;
    }

    /// Restores the power and decides which content each unsynced sector has.
    pub(super) fn restore_power(&self, rng: &mut SeededRng) {
        self.lock().lose_unsynced(rng);
    }

    /// Allows access again after the process exited. Nothing is lost, and nothing is synced.
    pub(super) fn reopen_after_exit(&self) {
        let mut platter = self.lock();
        platter.is_power_off = false;
        platter.syncs_left = None;
    }

    /// A copy in the state that a power cut at this moment could leave.
    pub(super) fn as_after_power_cut(&self, rng: &mut SeededRng) -> Self {
        let copy = self.copy();
        copy.lock().lose_unsynced(rng);
        copy
    }

    /// Injects a fault into the next matching operation.
    pub(crate) fn inject(&self, trouble: DiskFault, rng: SeededRng) {
        self.lock().fault = Some((trouble, rng));
    }

    /// Whether one of the last writes was misdirected. After a power cut, that cannot be distinguished
    /// from a write that was never completed.
    pub(super) fn has_recent_misdirected_write(&self) -> bool {
        self.lock().writes_since_misdirected.is_some_and(|count| count < RECENT_WRITES)
    }

    pub(crate) fn end_faults(&self) {
        let mut platter = self.lock();
        platter.fault = None;
        platter.is_full = false;
    }

    /// Whether an injected fault or a full disk caused an error since the last call.
    pub(super) fn take_error(&self) -> bool {
        std::mem::take(&mut self.lock().had_error)
    }

    pub(crate) fn set_full(&self, full: bool) {
        self.lock().is_full = full;
    }

    pub(crate) fn delete(&self) {
        *self.lock() = DiskContent::default();
    }

    /// An independent copy.
    pub(crate) fn copy(&self) -> Self {
        let platter = self.lock().clone();
        Self { content: Arc::new(Mutex::new(platter)) }
    }

    /// Flips one bit of synced data; false if there is none that may be corrupted.
    pub(crate) fn corrupt(&self, rng: &mut SeededRng) -> bool {
        let mut platter = self.lock();
        // Only where something was written: preallocated space has no content to corrupt.
        let synced = platter.bytes.get(..platter.synced_len).unwrap_or_default().chunks(SECTOR);
        let written = synced.enumerate().filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0));
        let written: Vec<usize> = written.map(|(sector, _)| sector).collect();
        let Some(sector) = rng.pick(&written) else { return false };
        let offset = sector * SECTOR + rng.index(SECTOR);
        if platter.recent_writes.iter().any(|range| range.contains(&sector))
            || platter.previous.contains_key(&sector)
        {
            return false;
        }
        let Some(byte) = platter.bytes.get_mut(offset) else { return false };
        *byte ^= 1 << rng.below(8);
        if let Some(ghost) = platter.unwritten.get_mut(&sector)
            && let Some(byte) = ghost.get_mut(offset % SECTOR)
        {
            *byte ^= 1;
        }
        true
    }
}

impl DiskContent {
    fn lose_unsynced(&mut self, rng: &mut SeededRng) {
        // The outcomes "all written" and "nothing written" are the most likely ones in practice.
        let style = rng.below(4);
        let len = match style {
            0 => self.bytes.len(),
            1 => self.synced_len,
            _ if rng.coin() => self.synced_len,
            _ => self.bytes.len(),
        };

        for (number, versions) in std::mem::take(&mut self.previous) {
            let keep = match style {
                0 => versions.len(),
                1 => 0,
                _ => rng.index(versions.len() + 1),
            };
            if let Some(sector) = versions.get(keep) {
                self.put_sector(number, sector);
            }
        }
        for (number, sector) in std::mem::take(&mut self.unwritten) {
            self.put_sector(number, &sector);
        }

        self.bytes.resize(len, 0);
        self.synced_len = len;
        self.is_power_off = false;
        self.syncs_left = None;
    }

    fn put_sector(&mut self, number: usize, sector: &Sector) {
        let start = number * SECTOR;
        if self.bytes.len() < start + SECTOR {
            self.bytes.resize(start + SECTOR, 0);
        }
        if let Some(target) = self.bytes.get_mut(start..start + SECTOR) {
            target.copy_from_slice(sector);
        }
    }

    fn check_power(&self) -> io::Result<()> {
        if self.is_power_off { Err(io::Error::other("power is off")) } else { Ok(()) }
    }

    /// Keeps the current contents of the sectors in `start..end` before they change.
    fn keep_previous(&mut self, start: usize, end: usize) {
        for number in start / SECTOR..end.div_ceil(SECTOR) {
            let mut sector = [0; SECTOR];
            let from = (number * SECTOR).min(self.bytes.len());
            let to = (from + SECTOR).min(self.bytes.len());
            if let (Some(source), Some(target)) =
                (self.bytes.get(from..to), sector.get_mut(..to - from))
            {
                target.copy_from_slice(source);
            }
            let unwritten = self.unwritten.remove(&number);
            let versions = self.previous.entry(number).or_default();
            if versions.len() == VERSIONS_MAX {
                versions.remove(1);
            }
            versions.extend(unwritten);
            versions.push(sector);
        }
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.check_power()?;
        let (mut start, mut end) = range(offset, data.len())?;
        if self.is_full && end > self.bytes.len() {
            self.had_error = true;
            return Err(io::ErrorKind::StorageFull.into());
        }

        let trouble = self.fault.take_if(|(trouble, _)| *trouble != DiskFault::SyncError);
        if let Some((DiskFault::MisdirectedWrite, mut rng)) = trouble.clone() {
            let sectors = (self.bytes.len() / SECTOR).max(1);
            start = rng.index(sectors) * SECTOR;
            end = start + data.len();
            self.writes_since_misdirected = Some(0);
        } else if let Some(count) = &mut self.writes_since_misdirected {
            *count += 1;
        }

        self.recent_writes.push_back(start / SECTOR..end.div_ceil(SECTOR));
        if self.recent_writes.len() > RECENT_WRITES {
            self.recent_writes.pop_front();
        }

        if matches!(trouble, Some((DiskFault::WriteError, _))) {
            self.had_error = true;
            let half = data.len() / 2 / SECTOR * SECTOR;
            self.overwrite(start, data.get(..half).unwrap_or_default());
            return Err(io::Error::other("injected write error"));
        }
        self.overwrite(start, data);
        Ok(())
    }

    fn overwrite(&mut self, start: usize, data: &[u8]) {
        let end = start + data.len();
        self.keep_previous(start, end);
        if end > self.bytes.len() {
            self.bytes.resize(end, 0);
        }
        if let Some(target) = self.bytes.get_mut(start..end) {
            target.copy_from_slice(data);
        }
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.check_power()?;
        let (start, end) = range(offset, out.len())?;
        let bytes = self.bytes.get(start..end);
        let bytes = bytes.ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "short"))?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.check_power()?;
        match &mut self.syncs_left {
            Some(0) => self.is_power_off = true,
            Some(left) => *left -= 1,
            None => {}
        }
        self.check_power()?;
        if let Some((_, mut rng)) = self.fault.take_if(|(it, _)| *it == DiskFault::SyncError) {
            self.had_error = true;
            self.sync_partially(&mut rng);
            return Err(io::Error::other("injected sync error"));
        }
        self.previous.clear();
        self.synced_len = self.bytes.len();
        Ok(())
    }

    /// Writes some sectors; the remaining ones are reported as written, but are not.
    fn sync_partially(&mut self, rng: &mut SeededRng) {
        for (number, versions) in std::mem::take(&mut self.previous) {
            if let Some(held) = versions.first()
                && rng.coin()
            {
                self.unwritten.insert(number, *held);
            }
        }
        self.synced_len = self.bytes.len();
    }
}

fn range(offset: u64, len: usize) -> io::Result<(usize, usize)> {
    let start = usize::try_from(offset).map_err(io::Error::other)?;
    let end = start.checked_add(len).ok_or_else(|| io::Error::other("offset too large"))?;
    Ok((start, end))
}

impl LogDisk for Disk {
    fn size(&self) -> io::Result<u64> {
        let platter = self.lock();
        platter.check_power()?;
        Ok(platter.bytes.len() as u64)
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.lock().read(offset, out)
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.lock().write(offset, data)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.lock().sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn byte(disk: &Disk, offset: u64) -> u8 {
        let mut out = [0];
        disk.read_at(offset, &mut out).unwrap();
        out[0]
    }

    #[test]
    fn synced_data_survives_power_cuts() {
        for seed in 0..50 {
            let mut disk = Disk::default();
            disk.write_at(0, &[1; 2048]).unwrap();
            disk.sync().unwrap();
            disk.write_at(512, &[2; 512]).unwrap();
            disk.cut_power();
            assert!(disk.sync().is_err());
            disk.restore_power(&mut SeededRng::stream(seed, "disk"));
            assert_eq!((byte(&disk, 0), byte(&disk, 1024)), (1, 1));
            assert!([1, 2].contains(&byte(&disk, 512)));
        }
    }

    #[test]
    fn unsynced_sectors_are_lost_independently() {
        let mut outcomes = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let mut disk = Disk::default();
            disk.write_at(0, &[0; 1024]).unwrap();
            disk.sync().unwrap();
            disk.write_at(0, &[1; 1024]).unwrap();
            disk.cut_power();
            disk.restore_power(&mut SeededRng::stream(seed, "disk"));
            outcomes.insert((byte(&disk, 0), byte(&disk, 512)));
        }
        assert_eq!(outcomes.len(), 4, "{outcomes:?}");
    }

    #[test]
    fn power_fails_at_the_scheduled_sync() {
        let mut disk = Disk::default();
        disk.fail_after(1);
        disk.sync().unwrap();
        assert!(disk.sync().is_err());
        assert!(disk.size().is_err());
    }

    #[test]
    fn later_syncs_do_not_write_sectors_of_a_failed_sync() {
        let mut outcomes = std::collections::BTreeSet::new();
        for seed in 0..20 {
            let mut disk = Disk::default();
            disk.write_at(0, &[1; 512]).unwrap();
            disk.sync().unwrap();
            disk.write_at(0, &[2; 512]).unwrap();
            disk.inject(DiskFault::SyncError, SeededRng::stream(seed, "trouble"));
            disk.sync().unwrap_err();
            assert!(disk.take_error() && !disk.take_error());
            disk.sync().unwrap();
            assert_eq!(byte(&disk, 0), 2, "reads return the latest content");
            disk.cut_power();
            disk.restore_power(&mut SeededRng::stream(seed, "disk"));
            outcomes.insert(byte(&disk, 0));
        }
        assert_eq!(outcomes.len(), 2, "a later sync does not write the sector: {outcomes:?}");
    }

    #[test]
    fn a_full_disk_allows_overwriting() {
        let mut disk = Disk::default();
        disk.write_at(0, &[1; 512]).unwrap();
        disk.set_full(true);
        disk.write_at(0, &[2; 512]).unwrap();
        let refused = disk.write_at(512, &[3; 512]).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        disk.end_faults();
        disk.write_at(512, &[3; 512]).unwrap();
    }

    #[test]
    fn writes_survive_a_killed_process_and_corruption_flips_one_bit() {
        let mut disk = Disk::default();
        for number in 0..10 {
            disk.write_at(number * 512, &[1; 512]).unwrap();
        }
        disk.sync().unwrap();
        disk.write_at(0, &[2; 512]).unwrap();
        disk.cut_power();
        disk.reopen_after_exit();
        assert_eq!(byte(&disk, 0), 2);
        let mut rng = SeededRng::stream(1, "rot");
        while !disk.corrupt(&mut rng) {}
        let flipped: u32 = (0..5120)
            .map(|offset| (byte(&disk, offset) ^ if offset < 512 { 2 } else { 1 }).count_ones())
            .sum();
        assert_eq!(flipped, 1);
    }
}
