//! Tests of the log with a model, with crashes that lose sectors, and with flipped bits.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::sim_disk::SimDisk;
use super::{EntryId, FileLog, HardState, LoadedLog, LogBatch, LogEntry, LogError, LogStore};

fn entry(index: u64, term: u64, data: &str) -> LogEntry {
    LogEntry {
        index,
        term,
        kind: u8::try_from(index % 3).unwrap(),
        data: Bytes::copy_from_slice(data.as_bytes()),
        context: Bytes::copy_from_slice(&index.to_le_bytes()[..1]),
    }
}

fn entries(range: std::ops::RangeInclusive<u64>, term: u64) -> LogBatch {
    LogBatch {
        entries: range.map(|index| entry(index, term, "data")).collect(),
        sync: true,
        ..LogBatch::default()
    }
}

fn mark(index: u64, term: u64) -> EntryId {
    EntryId { index, term }
}

/// Bytes of an extent: room for a few commits, too small for a large one.
const EXTENT: usize = 4096;

fn open_on(disk: SimDisk) -> Result<FileLog, LogError> {
    FileLog::with_disk(disk, EXTENT, 7)
}

fn new_log() -> FileLog {
    open_on(SimDisk::default()).unwrap()
}

fn open_file(path: &Path) -> Result<FileLog, LogError> {
    FileLog::open_with_extent_size(path, EXTENT)
}

fn apply_to_model(model: &mut LoadedLog, batch: &LogBatch) {
    if let Some(mark) = batch.reset {
        model.compacted = mark;
        model.entries.clear();
    }
    if let Some(first) = batch.entries.first() {
        model.entries.retain(|held| held.index < first.index);
        model.entries.extend_from_slice(&batch.entries);
    }
    if let Some(hard_state) = batch.hard_state {
        model.hard_state = hard_state;
    }
    if let Some(conf) = &batch.conf {
        model.conf = Some(conf.clone());
    }
}

fn random_batch(model: &LoadedLog, rng: &mut impl RngExt) -> LogBatch {
    let mut batch = LogBatch { sync: rng.random_bool(0.8), ..LogBatch::default() };
    let mut last = model.compacted.index + model.entries.len() as u64;
    let mut floor = model.compacted.index;
    if rng.random_bool(0.05) {
        last += rng.random_range(0..5);
        floor = last;
        batch.reset = Some(mark(last, rng.random_range(1..9)));
    }
    let first = if rng.random_bool(0.2) { rng.random_range(floor..=last) + 1 } else { last + 1 };
    for index in first..first + rng.random_range(0..6) {
        let data = "x".repeat(rng.random_range(0..700));
        batch.entries.push(entry(index, rng.random_range(1..9), &data));
    }
    if rng.random_bool(0.5) {
        batch.hard_state =
            Some(HardState { term: rng.random(), vote: rng.random(), commit: rng.random() });
    }
    if rng.random_bool(0.1) {
        batch.conf = Some(Bytes::from(vec![7; rng.random_range(0..40)]));
    }
    batch
}

fn compact_model(model: &mut LoadedLog, through: EntryId) {
    model.entries.retain(|held| held.index > through.index);
    model.compacted = through;
}

#[test]
fn a_fresh_log_is_empty() {
    let mut log = new_log();
    assert_eq!(log.load().unwrap(), LoadedLog::default());
    assert_eq!(log.size_bytes(), 0);
}

#[test]
fn the_log_is_restored_after_every_batch() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.wal");
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut model = LoadedLog::default();
    let mut bytes = 0;
    for round in 0..40 {
        let mut log = open_file(&path).unwrap();
        assert_eq!(log.load().unwrap(), model, "round {round}");
        assert_eq!(log.load().unwrap(), model, "round {round}, second read");
        assert_eq!(log.size_bytes(), bytes, "round {round}");
        let batches: Vec<LogBatch> = (0..rng.random_range(1..4))
            .map(|_| {
                let batch = random_batch(&model, &mut rng);
                apply_to_model(&mut model, &batch);
                batch
            })
            .collect();
        log.write(&batches).unwrap();
        if let Some(held) = model.entries.get(1).filter(|_| round % 4 == 3) {
            let through = held.id();
            log.compact(through).unwrap();
            compact_model(&mut model, through);
        }
        assert_eq!(log.load().unwrap(), model, "round {round}, after the write");
        bytes = log.size_bytes();
    }
}

#[test]
fn overwritten_entries_do_not_return() {
    let mut log = new_log();
    log.write(&[entries(1..=9, 1), entries(4..=5, 2)]).unwrap();
    let loaded = log.load().unwrap();
    let terms: Vec<u64> = loaded.entries.iter().map(|held| held.term).collect();
    assert_eq!(terms, [1, 1, 1, 2, 2]);
    log.write(&[entries(6..=6, 2)]).unwrap();
    assert_eq!(log.load().unwrap().entries.len(), 6);
}

#[test]
fn a_reset_keeps_only_its_position_and_later_entries() {
    let mut log = new_log();
    log.write(&[entries(1..=9, 1)]).unwrap();
    let mut batch = entries(101..=102, 5);
    batch.reset = Some(mark(100, 4));
    log.write(&[batch]).unwrap();
    let loaded = log.load().unwrap();
    assert_eq!(loaded.compacted, mark(100, 4));
    assert_eq!(loaded.entries[0].index, 101);
    assert_eq!(loaded.entries.len(), 2);
}

#[test]
fn compaction_deletes_old_entries_and_is_idempotent() {
    let mut log = new_log();
    log.write(&[entries(1..=9, 1)]).unwrap();
    let full = log.size_bytes();
    log.compact(mark(6, 1)).unwrap();
    assert_eq!(log.size_bytes(), full / 3);
    log.compact(mark(3, 1)).unwrap();
    let loaded = log.load().unwrap();
    assert_eq!(loaded.compacted, mark(6, 1));
    assert_eq!(loaded.entries[0].index, 7);
    log.compact(mark(9, 1)).unwrap();
    assert_eq!(log.load().unwrap().entries, []);
    assert_eq!(log.size_bytes(), 0);
    log.write(&[entries(10..=10, 1)]).unwrap();
}

#[test]
fn operations_that_leave_a_gap_are_rejected_and_stop_the_log() {
    type Refused = fn(&mut FileLog) -> Result<(), LogError>;
    let refused: [Refused; 6] = [
        |log| log.write(&[entries(5..=5, 1)]),
        |log| log.write(&[entries(4..=4, 1), entries(6..=6, 1)]),
        |log| log.write(&[entries(1..=1, 1)]),
        |log| {
            let mut batch = entries(4..=5, 1);
            batch.entries[1].index = 6;
            log.write(&[batch])
        },
        |log| log.compact(mark(4, 1)),
        |log| log.compact(mark(2, 7)),
    ];
    for (case, refuse) in refused.iter().enumerate() {
        let mut log = new_log();
        log.write(&[entries(1..=3, 1)]).unwrap();
        log.compact(mark(1, 1)).unwrap();
        let error = refuse(&mut log).unwrap_err();
        assert!(matches!(error, LogError::InvalidOperation { .. }), "{case}: {error}");
        let error = log.write(&[entries(4..=4, 1)]).unwrap_err();
        assert!(matches!(error, LogError::Stopped), "{case}: {error}");
        assert!(matches!(log.load(), Err(LogError::Stopped)), "{case}");
    }
}

#[test]
fn a_commit_is_one_write_and_one_sync() {
    let disk = SimDisk::default();
    let mut log = open_on(disk.clone()).unwrap();
    log.write(&[entries(1..=1, 1)]).unwrap();
    for index in 2..7 {
        let before = disk.operations();
        log.write(&[entries(index..=index, 1), LogBatch::default()]).unwrap();
        assert_eq!(disk.operations() - before, 2, "entry {index}");
    }
}

#[test]
fn a_batch_with_sync_also_syncs_the_previous_ones() {
    let disk = SimDisk::default();
    let mut log = open_on(disk.clone()).unwrap();
    let before = disk.operations();
    let mut unsynced = entries(1..=3, 1);
    unsynced.sync = false;
    log.write(&[unsynced]).unwrap();
    assert_eq!(disk.operations(), before, "nothing to acknowledge");
    let nothing = LogBatch { sync: true, ..LogBatch::default() };
    log.write(std::slice::from_ref(&nothing)).unwrap();
    let after = disk.operations();
    assert!(after > before);
    log.write(&[nothing]).unwrap();
    assert_eq!(disk.operations(), after, "nothing to sync");
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    for _ in 0..8 {
        let mut again = open_on(disk.crash(&mut rng)).unwrap();
        assert_eq!(again.load().unwrap().entries.len(), 3);
    }
}

#[test]
fn unsynced_batches_are_written_at_a_limit_and_on_drop() {
    let disk = SimDisk::default();
    let mut log = FileLog::with_disk(disk.clone(), 1 << 20, 7).unwrap();
    let before = disk.operations();
    let large =
        LogBatch { entries: vec![entry(1, 1, &"x".repeat(300 << 10))], ..LogBatch::default() };
    log.write(&[large]).unwrap();
    assert!(disk.operations() > before);
    let small = LogBatch { entries: vec![entry(2, 1, "x")], ..LogBatch::default() };
    log.write(&[small]).unwrap();
    drop(log);
    assert_eq!(open_on(disk).unwrap().load().unwrap().entries.len(), 2);
}

#[test]
fn a_crash_loses_no_acknowledged_batch_and_batches_are_atomic() {
    let mut crashes_during_writes = 0;
    for seed in 0..400 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let extent = [1024, 2048, EXTENT, 4 * EXTENT][usize::try_from(seed % 4).unwrap()];
        let mut disk = SimDisk::default();
        // The possible contents: the last acknowledged state and those written later.
        let mut possible = vec![LoadedLog::default()];
        for round in 0..8 {
            if rng.random_bool(0.3) {
                disk.fail_after(rng.random_range(0..6), io::ErrorKind::Other);
            }
            match FileLog::with_disk(disk.clone(), extent, 7) {
                Ok(mut log) => {
                    let found = log.load().unwrap();
                    assert!(possible.contains(&found), "seed {seed}, round {round}");
                    possible = vec![found];
                    disk.fail_after(rng.random_range(0..80), io::ErrorKind::Other);
                    write_until_failure(&mut log, &mut possible, &mut rng);
                    crashes_during_writes += usize::from(possible.len() > 1);
                }
                Err(error) => assert!(matches!(error, LogError::Io { .. }), "{seed}: {error}"),
            }
            // Only the process crashes, or the machine.
            if rng.random_bool(0.2) {
                disk.fail_after(u64::MAX / 2, io::ErrorKind::Other);
            } else {
                disk = disk.crash(&mut rng);
            }
        }
        disk.fail_after(u64::MAX / 2, io::ErrorKind::Other);
        let mut log = FileLog::with_disk(disk, extent, 7).unwrap();
        assert!(possible.contains(&log.load().unwrap()), "seed {seed}");
    }
    assert!(crashes_during_writes > 1500, "only {crashes_during_writes} crashes during a write");
}

fn write_until_failure(log: &mut FileLog, possible: &mut Vec<LoadedLog>, rng: &mut impl RngExt) {
    for _ in 0..40 {
        let mut next = possible.last().unwrap().clone();
        let (done, synced) = if next.entries.len() > 4 && rng.random_bool(0.2) {
            let through = next.entries[rng.random_range(0..4)].id();
            compact_model(&mut next, through);
            (log.compact(through), true)
        } else {
            let batch = random_batch(&next, rng);
            apply_to_model(&mut next, &batch);
            (log.write(std::slice::from_ref(&batch)), batch.sync)
        };
        possible.push(next);
        match done {
            Ok(()) if synced => drop(possible.drain(..possible.len() - 1)),
            Ok(()) => {}
            Err(_) => {
                assert!(matches!(log.load(), Err(LogError::Stopped)));
                return;
            }
        }
    }
}

#[test]
fn pitfall13_io_errors_are_reported_and_stop_the_log() {
    for kind in [io::ErrorKind::StorageFull, io::ErrorKind::Other] {
        for good in 0..2 {
            let disk = SimDisk::default();
            let mut log = open_on(disk.clone()).unwrap();
            log.write(&[entries(1..=3, 1)]).unwrap();
            disk.fail_after(good, kind);
            match log.write(&[entries(4..=4, 1)]).unwrap_err() {
                LogError::Io { source, .. } => assert_eq!(source.kind(), kind),
                other => panic!("{other}"),
            }
            disk.fail_after(u64::MAX / 2, kind);
            let error = log.write(&[entries(4..=4, 1)]).unwrap_err();
            assert!(matches!(error, LogError::Stopped), "{error}");
            drop(log);
            let mut again = open_on(disk).unwrap();
            assert!(again.load().unwrap().entries.len() >= 3);
        }
    }
}

#[test]
fn a_full_disk_is_reported_and_loses_no_entries() {
    let disk = SimDisk::default();
    let mut log = open_on(disk.clone()).unwrap();
    let size = disk.content().len();
    let mut last = 0;
    // Fill the extent, so that the next commit needs another one.
    while last < 7 {
        last += 1;
        log.write(&[entries(last..=last, 1)]).unwrap();
    }
    let large = LogBatch {
        entries: vec![entry(last + 1, 1, &"x".repeat(EXTENT * 3))],
        sync: true,
        ..LogBatch::default()
    };
    for good in [0, 1, 3, 5] {
        disk.fail_after(good, io::ErrorKind::StorageFull);
        match log.write(std::slice::from_ref(&large)).unwrap_err() {
            LogError::Io { source, .. } => assert_eq!(source.kind(), io::ErrorKind::StorageFull),
            other => panic!("{other}"),
        }
        disk.fail_after(u64::MAX / 2, io::ErrorKind::Other);
        log = open_on(disk.clone()).unwrap();
        assert_eq!(log.load().unwrap().entries.len() as u64, last, "after {good}");
    }
    log.write(&[large]).unwrap();
    assert_eq!(log.load().unwrap().entries.len() as u64, last + 1);
    assert!(disk.content().len() > size);
}

#[test]
fn the_file_does_not_grow_while_old_entries_are_compacted() {
    let disk = SimDisk::default();
    let mut log = open_on(disk.clone()).unwrap();
    let mut sizes = Vec::new();
    for round in 0..200 {
        let last = round * 10 + 10;
        log.write(&[entries(last - 9..=last, 1)]).unwrap();
        if last > 30 {
            log.compact(mark(last - 30, 1)).unwrap();
        }
        sizes.push(disk.content().len());
    }
    assert_eq!(sizes[20], sizes[199]);
    drop(log);
    let loaded = open_on(disk).unwrap().load().unwrap();
    assert_eq!((loaded.compacted.index, loaded.entries.len()), (1970, 30));
}

#[test]
fn a_long_log_is_read_back() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.wal");
    let mut log = FileLog::open(&path).unwrap();
    for block in 0..100 {
        log.write(&[entries(block * 1000 + 1..=block * 1000 + 1000, 1)]).unwrap();
    }
    let bytes = log.size_bytes();
    drop(log);
    let mut log = FileLog::open(&path).unwrap();
    assert_eq!(log.size_bytes(), bytes);
    assert_eq!(log.load().unwrap().entries.len(), 100_000);
}

/// A small log with all kinds of records, as a killed process leaves it.
struct SmallLog {
    _folder: tempfile::TempDir,
    path: PathBuf,
    content: Vec<u8>,
    watermark: Vec<u8>,
    loaded: LoadedLog,
}

impl SmallLog {
    fn new() -> SmallLog {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log.wal");
        let mut log = open_file(&path).unwrap();
        log.write(&[entries(1..=200, 1)]).unwrap();
        log.compact(mark(150, 1)).unwrap();
        let mut batch = entries(190..=230, 2);
        batch.conf = Some(Bytes::from_static(b"conf"));
        batch.hard_state = Some(HardState { term: 2, vote: 1, commit: 19 });
        log.write(&[batch]).unwrap();
        for index in 231..250 {
            log.write(&[entries(index..=index, 2)]).unwrap();
        }
        let loaded = log.load().unwrap();
        let content = fs::read(&path).unwrap();
        let watermark = fs::read(path.with_extension("fence")).unwrap();
        SmallLog { _folder: folder, path, content, watermark, loaded }
    }

    /// Opens the log with `content`. It must be unchanged or reported as damaged; returns whether
    /// it was reported.
    fn is_reported_with(&self, content: &[u8], what: &str) -> bool {
        fs::write(&self.path, content).unwrap();
        fs::write(self.path.with_extension("fence"), &self.watermark).unwrap();
        match open_file(&self.path) {
            Ok(mut log) => {
                assert_eq!(log.load().unwrap(), self.loaded, "{what}");
                false
            }
            Err(LogError::Corrupt { .. }) => true,
            Err(other) => panic!("{what}: {other}"),
        }
    }

    fn used_bytes(&self) -> Vec<usize> {
        (0..self.content.len()).filter(|&at| self.content[at] != 0).collect()
    }
}

#[test]
fn flipped_bits_are_reported_or_harmless() {
    let small = SmallLog::new();
    assert!(!small.is_reported_with(&small.content, "untouched"));
    let used = small.used_bytes();
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    let mut reported = 0;
    for round in 0..600 {
        let at = used[rng.random_range(0..used.len())];
        let mut flipped = small.content.clone();
        flipped[at] ^= 1 << rng.random_range(0..8);
        reported += usize::from(small.is_reported_with(&flipped, &format!("{round}: byte {at}")));
    }
    assert!(reported > 100, "only {reported} reported");
}

#[test]
fn damaged_sectors_are_reported_or_harmless() {
    let small = SmallLog::new();
    let used: Vec<usize> = (0..small.content.len() / 512)
        .filter(|sector| small.content[sector * 512..][..512].iter().any(|&byte| byte != 0))
        .collect();
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let pick = |rng: &mut ChaCha8Rng| used[rng.random_range(0..used.len())] * 512;
    for round in 0..300 {
        let mut bad = small.content.clone();
        let (at, other) = (pick(&mut rng), pick(&mut rng));
        match round % 3 {
            0 => bad[at..at + 512].fill(0),
            1 => rng.fill(&mut bad[at..at + 512]),
            _ => bad.copy_within(other..other + 512, at),
        }
        small.is_reported_with(&bad, &format!("round {round}, byte {at}"));
    }
}

#[test]
fn damage_of_the_last_acknowledged_commit_is_detected() {
    let small = SmallLog::new();
    let last = small.loaded.entries.last().unwrap().index.to_le_bytes();
    let found = small.content.windows(8).rposition(|window| window == last).unwrap();
    let start = found / 512 * 512;
    for bit in 0..(found + 8 - start) * 8 {
        let mut flipped = small.content.clone();
        flipped[start + bit / 8] ^= 1 << (bit % 8);
        assert!(
            small.is_reported_with(&flipped, &format!("bit {bit}")),
            "bit {bit} is not detected"
        );
    }
    // Without the watermark it is taken for a torn write: only that commit is lost.
    let mut flipped = small.content.clone();
    flipped[found] ^= 1;
    let entries = open_on(SimDisk::with_content(flipped)).unwrap().load().unwrap().entries;
    assert_eq!(entries, small.loaded.entries[..small.loaded.entries.len() - 1]);
}

#[test]
fn truncated_and_foreign_files_are_reported_as_damaged() {
    let small = SmallLog::new();
    let size = small.content.len();
    for length in [1, 100, 511, 4096, 5000, size / 2, size - EXTENT, size - 512, size - 1] {
        small.is_reported_with(&small.content[..length], &format!("cut to {length}"));
    }
    for length in [1, 100, 4096, 5000, size / 2] {
        assert!(small.is_reported_with(&small.content[..length], "cut"), "cut to {length}");
    }
    let text = "some text that is no log\n".repeat(500);
    assert!(small.is_reported_with(text.as_bytes(), "a text"));
}

/// Extents that are lost or copied over each other.
#[test]
fn lost_and_swapped_extents_are_reported_or_harmless() {
    let small = SmallLog::new();
    let extents = (small.content.len() - 4096) / EXTENT;
    let mut reported = 0;
    for lost in 0..extents {
        let place = 4096 + lost * EXTENT;
        let mut bad = small.content.clone();
        bad[place..place + EXTENT].fill(0);
        reported += usize::from(small.is_reported_with(&bad, &format!("extent {lost} lost")));
        for other in 0..extents {
            let mut bad = small.content.clone();
            bad.copy_within(4096 + other * EXTENT..4096 + (other + 1) * EXTENT, place);
            small.is_reported_with(&bad, &format!("extent {other} in place of {lost}"));
        }
    }
    assert!(reported > 2, "only {reported} of {extents}");
}

#[test]
fn an_older_copy_of_the_file_is_reported_as_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.wal");
    let write = |batch| open_file(&path).unwrap().write(&[batch]).unwrap();
    write(entries(1..=3, 1));
    let older = fs::read(&path).unwrap();
    write(entries(4..=6, 1));
    fs::write(&path, older).unwrap();
    assert_damaged(&path);
    fs::write(&path, []).unwrap();
    assert_damaged(&path);
}

fn assert_damaged(path: &Path) {
    let error = open_file(path).unwrap_err();
    assert!(matches!(error, LogError::Corrupt { .. }), "{error}");
    assert!(error.to_string().contains("acknowledged"), "{error}");
}

#[test]
fn entry_data_that_looks_like_a_block_is_ignored_by_recovery() {
    let other = SimDisk::default();
    let mut log = FileLog::with_disk(other.clone(), EXTENT, 8).unwrap();
    (1..7).for_each(|index| log.write(&[entries(index..=index, 1)]).unwrap());
    let imitation = other.content()[4096..].to_vec();
    let disk = SimDisk::default();
    let mut log = FileLog::with_disk(disk.clone(), 4 * EXTENT, 7).unwrap();
    for shift in 0..600 {
        let mut batch = entries(1..=1, 1);
        batch.entries[0].data = Bytes::from([&vec![0; shift], imitation.as_slice()].concat());
        log.write(&[batch]).unwrap();
    }
    let loaded = log.load().unwrap();
    let mut again = FileLog::with_disk(disk, EXTENT, 0).unwrap();
    assert_eq!(again.load().unwrap(), loaded);
}

#[test]
fn a_crash_while_the_log_is_created_is_not_damage() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.wal");
    for length in [0, 1, 512, 4096, 5000, 4096 + EXTENT, 100_000] {
        fs::write(&path, vec![0; length]).unwrap();
        let mut log = open_file(&path).unwrap();
        assert_eq!(log.load().unwrap(), LoadedLog::default());
    }
}

#[test]
fn a_log_cannot_be_opened_twice() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.wal");
    let _log = open_file(&path).unwrap();
    match open_file(&path).unwrap_err() {
        LogError::Io { source, .. } => assert_eq!(source.kind(), io::ErrorKind::WouldBlock),
        other => panic!("{other}"),
    }
}
