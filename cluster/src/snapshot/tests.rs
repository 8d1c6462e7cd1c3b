//! Tests of both snapshot stores.

use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::frames::FrameWriter;
use super::{
    FileSnapshots, MAX_CHUNK, MemorySnapshots, SnapshotError, SnapshotMeta, SnapshotStore, inspect,
};
use crate::types::{GroupId, Timestamp};

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta {
        group: GroupId(77),
        index,
        term: 3,
        conf: Bytes::from_static(b"conf"),
        time: Timestamp(1_000_000),
        digest: 0,
    }
}

fn chunks(of: u64) -> Vec<Bytes> {
    vec![Bytes::from(format!("first of {of}")), Bytes::new(), Bytes::from(format!("last of {of}"))]
}

fn write(store: &dyn SnapshotStore, index: u64) -> SnapshotMeta {
    store.write(meta(index), &mut chunks(index).into_iter()).unwrap()
}

fn read(store: &dyn SnapshotStore, index: u64) -> Result<Vec<Bytes>, SnapshotError> {
    store.open(index)?.collect()
}

fn for_both_stores(test: impl Fn(&dyn SnapshotStore)) {
    let folder = tempfile::tempdir().unwrap();
    test(&FileSnapshots::open(&folder.path().join("snapshots")).unwrap());
    test(&MemorySnapshots::new());
}

fn names(folder: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn the_latest_two_snapshots_are_kept() {
    for_both_stores(|store| {
        assert_eq!(store.latest().unwrap(), None);
        for index in [5, 9, 12] {
            let written = write(store, index);
            assert_eq!(store.latest().unwrap(), Some(written.clone()));
            assert_eq!(store.open(index).unwrap().meta(), &written);
            assert_eq!(read(store, index).unwrap(), chunks(index));
        }
        assert_eq!(read(store, 9).unwrap(), chunks(9));
        let gone = read(store, 5).unwrap_err();
        assert!(matches!(gone, SnapshotError::Missing { index: 5 }), "{gone}");
    });
}

#[test]
fn the_digest_depends_on_the_chunks_alone() {
    for_both_stores(|store| {
        let one = store.write(meta(1), &mut chunks(0).into_iter()).unwrap();
        let two = store.write(meta(2), &mut chunks(0).into_iter()).unwrap();
        assert_eq!(one.digest, two.digest);
        let joined = Bytes::from(chunks(0).concat());
        let three = store.write(meta(3), &mut [joined].into_iter()).unwrap();
        assert_ne!(one.digest, three.digest);
    });
}

#[test]
fn a_snapshot_is_transferred_between_stores() {
    let sender = MemorySnapshots::new();
    let announced = write(&sender, 8);
    let announced = SnapshotMeta::decode(&announced.encode()).unwrap();
    for_both_stores(|store| {
        let mut receiver = store.receive(announced.clone()).unwrap();
        for chunk in sender.open(8).unwrap() {
            receiver.push(&chunk.unwrap()).unwrap();
        }
        assert_eq!(receiver.finish().unwrap(), announced);
        assert_eq!(store.latest().unwrap(), Some(announced.clone()));
        assert_eq!(read(store, 8).unwrap(), chunks(8));
    });
}

#[test]
fn unexpected_and_incomplete_data_is_rejected_and_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let files = FileSnapshots::open(folder.path()).unwrap();
    let memory = MemorySnapshots::new();
    for store in [&files as &dyn SnapshotStore, &memory] {
        let mut receiver = store.receive(meta(8)).unwrap();
        receiver.push(&Bytes::from_static(b"other")).unwrap();
        let refused = receiver.finish().unwrap_err();
        assert!(matches!(refused, SnapshotError::Rejected { .. }), "{refused}");

        let mut abandoned = store.receive(meta(9)).unwrap();
        abandoned.push(&Bytes::from_static(b"half")).unwrap();
        drop(abandoned);

        let large = Bytes::from(vec![0; MAX_CHUNK + 1]);
        let refused = store.write(meta(10), &mut [large].into_iter()).unwrap_err();
        assert!(matches!(refused, SnapshotError::TooLarge { .. }), "{refused}");
        assert_eq!(store.latest().unwrap(), None);
    }
    assert_eq!(names(folder.path()), Vec::<String>::new());
}

#[test]
fn a_failed_receiver_rejects_further_chunks() {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    let mut receiver = store.receive(meta(8)).unwrap();
    receiver.push(&Bytes::from(vec![0; MAX_CHUNK + 1])).unwrap_err();
    receiver.push(&Bytes::new()).unwrap_err();
    receiver.finish().unwrap_err();
}

#[test]
fn chunks_of_the_maximum_size_are_stored_and_read_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let full = vec![Bytes::from(vec![9; MAX_CHUNK]); 2];
    let store = FileSnapshots::open(folder.path()).unwrap();
    let written = store.write(meta(4), &mut full.clone().into_iter()).unwrap();
    fs::write(folder.path().join("7.draft"), "half").unwrap();
    fs::write(folder.path().join("notes.txt"), "not ours").unwrap();

    let again = FileSnapshots::open(folder.path()).unwrap();
    assert_eq!(again.latest().unwrap(), Some(written));
    assert_eq!(read(&again, 4).unwrap(), full);
    assert_eq!(names(folder.path()).len(), 2, "{:?}", names(folder.path()));
}

#[test]
fn flipped_bits_and_truncation_are_detected() {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    let written = write(&store, 6);
    let path = store.path(6).unwrap();
    let good = fs::read(&path).unwrap();
    let assert_found = |content: &[u8], how: String| {
        fs::write(&path, content).unwrap();
        for found in
            [inspect(&path).map(|_| ()), store.latest().map(|_| ()), read(&store, 6).map(|_| ())]
        {
            assert!(matches!(found, Err(SnapshotError::Corrupt { .. })), "{how}");
        }
    };
    for bit in 0..good.len() * 8 {
        let mut flipped = good.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert_found(&flipped, format!("bit {bit}"));
    }
    for length in 0..good.len() {
        assert_found(&good[..length], format!("cut to {length}"));
    }
    assert_found(&[&good[..], b"x"].concat(), "extended".to_owned());
    fs::write(&path, &good).unwrap();
    assert_eq!(store.latest().unwrap(), Some(written));
}

#[test]
fn a_damaged_latest_snapshot_is_not_skipped() {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    write(&store, 6);
    write(&store, 7);
    fs::write(store.path(7).unwrap(), "").unwrap();
    assert!(matches!(store.latest(), Err(SnapshotError::Corrupt { .. })));
    assert_eq!(read(&store, 6).unwrap(), chunks(6));
}

#[test]
fn random_content_is_reported_as_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    write(&store, 6);
    let path = store.path(6).unwrap();
    let good = fs::read(&path).unwrap();
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for round in 0..500 {
        let mut content = vec![0; rng.random_range(0..400)];
        rng.fill(&mut content[..]);
        // Half of them with a valid magic number.
        let start = good[..8 * (round % 2)].to_vec();
        fs::write(&path, [start, content].concat()).unwrap();
        let found = inspect(&path);
        assert!(matches!(found, Err(SnapshotError::Corrupt { .. })), "{round}: {found:?}");
    }
}

#[test]
fn io_errors_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("snapshots");
    let store = FileSnapshots::open(&path).unwrap();
    fs::remove_dir(&path).unwrap();
    let error = store.write(meta(1), &mut chunks(1).into_iter()).unwrap_err();
    assert!(matches!(error, SnapshotError::Io { doing: "be written", .. }), "{error}");
    assert!(matches!(store.latest(), Err(SnapshotError::Io { .. })));

    let full = FrameWriter::write_header(LimitedDisk(100), &meta(1)).and_then(|mut writer| {
        writer.chunk(&[0; 80])?;
        writer.finish()
    });
    assert_eq!(full.map(|_| ()).unwrap_err().kind(), io::ErrorKind::StorageFull);
}

struct LimitedDisk(usize);

impl io::Write for LimitedDisk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::StorageFull)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_renamed_snapshot_is_reported_as_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    write(&store, 6);
    let other = folder.path().join("0000000000000009-0000000000000003.snap");
    fs::rename(store.path(6).unwrap(), other).unwrap();
    assert!(matches!(store.latest(), Err(SnapshotError::Corrupt { .. })));
}

#[test]
fn inspection_reports_the_number_and_size_of_chunks() {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    let written = write(&store, 6);
    let elsewhere = folder.path().join("copy of it");
    fs::copy(store.path(6).unwrap(), &elsewhere).unwrap();
    let found = inspect(&elsewhere).unwrap();
    assert_eq!(found.meta, written);
    assert_eq!(found.records, 3);
    assert_eq!(found.content_bytes, chunks(6).concat().len() as u64);
    assert_eq!(found.file_bytes, fs::metadata(&elsewhere).unwrap().len());
}

#[test]
fn an_open_reader_is_not_affected_by_pruning() {
    let folder = tempfile::tempdir().unwrap();
    let store = FileSnapshots::open(folder.path()).unwrap();
    write(&store, 1);
    let reader = store.open(1).unwrap();
    write(&store, 2);
    write(&store, 3);
    assert_eq!(store.path(1), None);
    let found: Result<Vec<Bytes>, SnapshotError> = reader.collect();
    assert_eq!(found.unwrap(), chunks(1));
}
