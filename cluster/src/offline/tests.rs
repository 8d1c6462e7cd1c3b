//! Tests of offline operations.

use std::fs;

use bytes::Bytes;

use super::*;
use crate::client_sessions::{Envelope, encode_context};
use crate::log::{HardState, LogBatch, LogEntry};
use crate::recording_machine::RecordingMachine;
use crate::types::RequestId;

const OLD: GroupId = GroupId(0xAB);
const NEW: GroupId = GroupId(0xCD);

fn identity(name: &str) -> Identity {
    Identity {
        group: OLD,
        replica: replica_id(OLD, name),
        name: name.to_owned(),
        created: Timestamp(1),
        lineage: Lineage::default(),
    }
}

fn entry(index: u64) -> LogEntry {
    let request = RequestId { replica: ReplicaId(5), incarnation: 1, sequence: index };
    let command = Bytes::from(format!("command {index}"));
    LogEntry {
        index,
        term: 3,
        kind: 0,
        data: Envelope::new(request, 1, command).write(),
        context: encode_context(Timestamp(1000 + index)),
    }
}

/// Creates a data folder with this many entries; all but the last are known to be committed.
fn write_stopped_replica(path: &Path, name: &str, entries: u64) {
    let mut folder = DataFolder::open(path).unwrap();
    folder.set_identity(identity(name)).unwrap();
    let mut log = FileLog::open(&folder.log_path()).unwrap();
    log.load().unwrap();
    let voters = ["a", "b", "c"].map(|name| replica_id(OLD, name));
    let conf = StoredConf { conf: Conf::from_voters(voters), record: None };
    log.write(&[LogBatch {
        entries: (1..=entries).map(entry).collect(),
        hard_state: Some(HardState { term: 4, vote: 0, commit: entries - 1 }),
        conf: Some(conf.encode()),
        sync: true,
        ..LogBatch::default()
    }])
    .unwrap();
}

fn new_group() -> NewGroup {
    NewGroup {
        group: NEW,
        name: "a".to_owned(),
        lineage: Lineage { epoch: 1, replaced_groups: vec![OLD] },
        index: 1000,
        term: 9,
        time: Timestamp(77),
        created: Timestamp(5),
    }
}

fn assert_new_group(path: &Path, commands: usize) {
    let found = open_stopped::<RecordingMachine>(path).unwrap();
    assert_eq!(found.summary.identity.group, NEW);
    assert_eq!(found.summary.identity.lineage, new_group().lineage);
    assert!(found.summary.other_members.is_empty());
    assert_eq!((found.summary.last.index, found.summary.last.term), (1000, 9));
    assert_eq!(found.machine.0.len(), commands);
}

#[test]
fn a_new_group_contains_uncommitted_entries() {
    let folder = tempfile::tempdir().unwrap();
    write_stopped_replica(folder.path(), "a", 5);
    let survivor = open_stopped::<RecordingMachine>(folder.path()).unwrap();
    assert_eq!(survivor.summary.log_position(), (3, 5));
    assert_eq!((survivor.summary.term, survivor.summary.commit), (4, 4));
    let others: Vec<_> = survivor.summary.other_members.keys().copied().collect();
    let mut lost = ["b", "c"].map(|name| replica_id(OLD, name));
    lost.sort_unstable();
    assert_eq!(others, lost);
    assert_eq!(survivor.machine.0.len(), 5);
    let locked = open_stopped::<RecordingMachine>(folder.path()).unwrap_err();
    assert!(matches!(locked, OfflineError::Folder(FolderError::Locked { .. })), "{locked}");

    let view = survivor.machine.view();
    replace_group(survivor, &new_group(), view).unwrap();
    assert_new_group(folder.path(), 5);
    let previous_data = folder.path().join("before-epoch-1");
    let old = open_stopped::<RecordingMachine>(&previous_data).unwrap();
    assert_eq!(old.summary.identity, identity("a"), "the previous data is kept");
    assert_eq!(old.machine.0.len(), 5);
}

#[test]
fn an_interrupted_replacement_blocks_the_replica_and_can_be_completed() {
    for cut in 0.. {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        write_stopped_replica(path, "a", 5);
        let survivor = open_stopped::<RecordingMachine>(path).unwrap();
        let view = survivor.machine.view();
        create_group::<RecordingMachine>(&path.join(RECOVERY_SUBFOLDER), &new_group(), view)
            .unwrap();
        drop(survivor);
        let steps = moves();
        if cut > steps.len() {
            break;
        }
        fs::create_dir_all(path.join("before-epoch-1")).unwrap();
        for (from, to) in &steps[..cut] {
            // Some of the files do not exist.
            drop(fs::rename(path.join(from), path.join(to)));
        }
        let started = DataFolder::open(path).map(|_| ()).unwrap_err();
        assert!(matches!(started, FolderError::RecoveryInterrupted { .. }), "{cut}: {started}");
        assert_new_group(path, 5);
    }
}

/// The moves of `swap`, in the same order.
fn moves() -> Vec<(String, String)> {
    let mut moves = vec![("identity".to_owned(), "before-epoch-1/identity".to_owned())];
    for name in ["log.fence", "promise"] {
        moves.push((name.to_owned(), format!("before-epoch-1/{name}")));
    }
    for name in ["log.wal", "incarnation", "admission", "snapshots"] {
        moves.push((name.to_owned(), format!("before-epoch-1/{name}")));
        moves.push((format!("next/{name}"), name.to_owned()));
    }
    moves.push(("next/identity".to_owned(), "identity".to_owned()));
    moves
}

#[test]
fn incomplete_content_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    write_stopped_replica(folder.path(), "a", 5);
    fs::create_dir_all(folder.path().join("next/snapshots")).unwrap();
    assert_eq!(
        open_stopped::<RecordingMachine>(folder.path()).unwrap().summary.identity,
        identity("a")
    );
    assert!(!folder.path().join("next").exists());
}

#[test]
fn a_group_is_created_only_in_an_empty_folder() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("new");
    let view = vec![Bytes::from_static(b"one")];
    create_group::<RecordingMachine>(&path, &new_group(), view.clone()).unwrap();
    assert_new_group(&path, 1);
    let taken = create_group::<RecordingMachine>(&path, &new_group(), view).unwrap_err();
    assert!(matches!(taken, OfflineError::Folder(FolderError::NotEmpty { .. })), "{taken}");
    let fresh = open_stopped::<RecordingMachine>(&folder.path().join("nothing")).unwrap_err();
    assert!(matches!(fresh, OfflineError::Folder(FolderError::NoIdentity { .. })), "{fresh}");
}

#[test]
fn a_group_can_be_created_in_a_folder_with_lost_and_found() {
    let volume = tempfile::tempdir().unwrap();
    fs::create_dir(volume.path().join("lost+found")).unwrap();
    create_group::<RecordingMachine>(volume.path(), &new_group(), vec![Bytes::from_static(b"one")])
        .unwrap();
    assert_new_group(volume.path(), 1);
    let other = tempfile::tempdir().unwrap();
    fs::write(other.path().join("notes"), "").unwrap();
    let taken =
        create_group::<RecordingMachine>(other.path(), &new_group(), Vec::new()).unwrap_err();
    assert!(matches!(taken, OfflineError::Folder(FolderError::NotEmpty { .. })), "{taken}");
}

#[test]
fn any_snapshot_file_is_read_and_verified() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("new");
    create_group::<RecordingMachine>(&path, &new_group(), vec![Bytes::from_static(b"one")])
        .unwrap();
    let file = fs::read_dir(path.join("snapshots")).unwrap().next().unwrap().unwrap().path();
    let copy = folder.path().join("copy");
    fs::copy(&file, &copy).unwrap();
    let read = read_snapshot::<RecordingMachine>(&copy).unwrap();
    assert_eq!((read.meta.group, read.meta.index), (NEW, 1000));
    assert_eq!(read.machine.0, [Bytes::from_static(b"one")]);
    let mut bytes = fs::read(&copy).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&copy, bytes).unwrap();
    assert!(read_snapshot::<RecordingMachine>(&copy).unwrap_err().is_damage());
}

#[test]
fn a_group_can_be_created_where_a_replica_has_waited_but_not_while_it_runs() {
    let volume = tempfile::tempdir().unwrap();
    let create = || create_group::<RecordingMachine>(volume.path(), &new_group(), Vec::new());
    let mut waiting = DataFolder::open(volume.path()).unwrap();
    waiting.set_disk_id(crate::bootstrap::DiskId(1)).unwrap();
    let locked = create().unwrap_err();
    assert!(matches!(locked, OfflineError::Folder(FolderError::Locked { .. })), "{locked}");
    drop(waiting);
    create().unwrap();
    assert_new_group(volume.path(), 0);
}

#[test]
fn an_interrupted_creation_can_be_repeated_and_other_data_is_never_deleted() {
    let written = ["snapshots", "admission", "log.wal", "identity"];
    for cut in 0..=written.len() {
        let volume = tempfile::tempdir().unwrap();
        let path = volume.path();
        let create = |view| create_group::<RecordingMachine>(path, &new_group(), view);
        create(Vec::new()).unwrap();
        for name in &written[cut..] {
            let file = path.join(name);
            fs::remove_file(&file).or_else(|_| fs::remove_dir_all(&file)).unwrap();
        }
        if cut > 0 {
            create(Vec::new()).unwrap_err();
            assert!(path.join("snapshots").exists(), "{cut}: deleted without the mark");
        }
        unfinished::mark(path).unwrap();
        let is_repeated = create(vec![Bytes::from_static(b"one")]).is_ok();
        assert_eq!(is_repeated, cut < written.len(), "{cut}");
        assert_new_group(path, usize::from(is_repeated));
        assert!(!path.join("restoring").exists());
    }
}
