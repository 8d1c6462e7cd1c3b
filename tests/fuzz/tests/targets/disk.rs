//! Files on the disk: the log with its watermark, and snapshots.

use std::sync::{Arc, Mutex};
use std::{io, slice};

use bolero::check;
use bytes::Bytes;
use muster_cluster::log::{
    FileLog, HardState, LoadedLog, LogBatch, LogDisk, LogEntry, LogStore as _,
};
use muster_cluster::snapshot::{self, FileSnapshots, SnapshotMeta, SnapshotStore as _};
use muster_cluster::types::{GroupId, Timestamp};
use muster_fuzz::{Mutation, samples};

/// The minimum, so that the log has many extents.
const EXTENT: usize = 16 * 1024;

/// A disk in memory; clones share it.
#[derive(Clone, Default)]
struct MemoryDisk(Arc<Mutex<Vec<u8>>>);

impl MemoryDisk {
    fn holding(bytes: Vec<u8>) -> MemoryDisk {
        MemoryDisk(Arc::new(Mutex::new(bytes)))
    }

    fn bytes(&self) -> Vec<u8> {
        self.0.lock().unwrap().clone()
    }
}

impl LogDisk for MemoryDisk {
    fn size(&self) -> io::Result<u64> {
        u64::try_from(self.0.lock().unwrap().len()).map_err(io::Error::other)
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        let bytes = self.0.lock().unwrap();
        let there = from.checked_add(out.len()).and_then(|to| bytes.get(from..to));
        out.copy_from_slice(there.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        let mut bytes = self.0.lock().unwrap();
        let length = bytes.len().max(from + data.len());
        bytes.resize(length, 0);
        bytes[from..from + data.len()].copy_from_slice(data);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn open(log: Vec<u8>, fence: Vec<u8>) -> Option<LoadedLog> {
    let (log, fence) = (MemoryDisk::holding(log), MemoryDisk::holding(fence));
    FileLog::with_disk_and_watermark(log, fence, EXTENT, 1).and_then(|mut log| log.load()).ok()
}

/// The bytes of a log with several extents, its watermark and its content.
fn good_log() -> (Vec<u8>, Vec<u8>, LoadedLog) {
    let (disk, fence) = (MemoryDisk::default(), MemoryDisk::default());
    let mut log = FileLog::with_disk_and_watermark(disk.clone(), fence.clone(), EXTENT, 1).unwrap();
    for (index, data) in (1..).zip(samples("commands").into_iter().cycle().take(120)) {
        let context = Bytes::from_static(b"context");
        let entry = LogEntry { index, term: 1 + index / 50, kind: 0, data: data.into(), context };
        let hard_state = HardState { term: entry.term, vote: 7, commit: index };
        let batch = LogBatch {
            entries: vec![entry],
            hard_state: Some(hard_state),
            conf: Some(Bytes::from_static(b"conf")),
            sync: true,
            ..LogBatch::default()
        };
        log.write(&[batch]).unwrap();
    }
    let loaded = log.load().unwrap();
    drop(log);
    (disk.bytes(), fence.bytes(), loaded)
}

#[test]
fn log_files() {
    let (log, fence, _) = good_log();
    check!().with_iterations(400).with_type::<Mutation>().for_each(|damage| {
        drop(open(damage.apply(slice::from_ref(&log)), fence.clone()));
    });
}

/// A flipped bit is detected, or has no effect.
#[test]
fn log_files_with_a_flipped_bit() {
    let (log, fence, good) = good_log();
    check!().with_iterations(400).with_type::<Mutation>().for_each(|damage| {
        if let Some(loaded) = open(damage.flip_bit(&log), fence.clone()) {
            assert_eq!(loaded, good);
        }
    });
}

#[test]
fn watermark_files() {
    let (log, fence, good) = good_log();
    check!().with_iterations(400).with_type::<Mutation>().for_each(|damage| {
        if let Some(loaded) = open(log.clone(), damage.apply(slice::from_ref(&fence))) {
            assert_eq!(loaded, good);
        }
    });
}

fn good_snapshot() -> (tempfile::TempDir, Vec<u8>, Vec<Bytes>) {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    let chunks: Vec<Bytes> = samples("commands").into_iter().map(Bytes::from).collect();
    let meta = SnapshotMeta {
        group: GroupId(7),
        index: 9,
        term: 2,
        conf: Bytes::from_static(b"conf"),
        time: Timestamp(5),
        digest: 0,
    };
    store.write(meta, &mut chunks.clone().into_iter()).unwrap();
    let bytes = std::fs::read(store.path(9).unwrap()).unwrap();
    (folder, bytes, chunks)
}

/// A damaged snapshot is rejected, or has its original content.
#[test]
fn snapshot_files() {
    let (folder, good, chunks) = good_snapshot();
    let file = folder.path().join("given");
    check!().with_iterations(1_500).with_type::<Mutation>().for_each(|damage| {
        std::fs::write(&file, damage.apply(slice::from_ref(&good))).unwrap();
        drop(snapshot::inspect(&file));
        if let Ok(reader) = snapshot::read(&file) {
            let held: Vec<Bytes> = reader.map(Result::unwrap).collect();
            assert_eq!(held, chunks);
        }
    });
}
