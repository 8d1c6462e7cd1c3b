//! Tests of the data folder.

use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::bootstrap::TokenDigest;

fn identity() -> Identity {
    Identity {
        group: GroupId(0xABCD),
        replica: ReplicaId(0x17),
        name: "muster-0".to_owned(),
        lineage: Lineage::default(),
        created: Timestamp(5),
    }
}

fn bootstrap_record(disk: u128) -> BootstrapRecord {
    let disks = [("muster-0".to_owned(), DiskId(disk))].into();
    BootstrapRecord::new(TokenDigest::of("secret"), &disks)
}

fn initialize(path: &Path) {
    let mut folder = DataFolder::open(path).unwrap();
    folder.set_disk_id(DiskId(5)).unwrap();
    folder.store_bootstrap_record(DiskId(5), bootstrap_record(1)).unwrap();
    folder.set_identity(identity()).unwrap();
}

#[test]
fn a_new_folder_gets_an_identity_and_counts_its_starts() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("deep").join("data");
    let mut folder = DataFolder::open(&path).unwrap();
    assert_eq!(folder.identity(), None);
    assert_eq!(folder.bootstrap_record(), None);
    assert_eq!(folder.incarnation(), 1);
    folder.set_identity(identity()).unwrap();
    folder.set_identity(identity()).unwrap();
    drop(folder);
    for start in 2..5 {
        let folder = DataFolder::open(&path).unwrap();
        assert_eq!(folder.identity(), Some(&identity()));
        assert_eq!(folder.incarnation(), start);
    }
}

#[test]
fn a_folder_cannot_be_opened_twice() {
    let root = tempfile::tempdir().unwrap();
    let held = DataFolder::open(root.path()).unwrap();
    let error = DataFolder::open(root.path()).unwrap_err();
    assert!(matches!(error, FolderError::Locked { .. }), "{error}");
    drop(held);
    DataFolder::open(root.path()).unwrap();
}

#[test]
fn a_folder_with_another_identity_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    initialize(root.path());
    let mut folder = DataFolder::open(root.path()).unwrap();
    let mut others = [identity(), identity(), identity()];
    others[0].group = GroupId(1);
    others[1].replica = ReplicaId(1);
    others[2].name = "muster-1".to_owned();
    for other in others {
        let error = folder.set_identity(other).unwrap_err();
        assert!(matches!(error, FolderError::OtherIdentity { .. }), "{error}");
        assert!(error.to_string().contains("muster-0"), "{error}");
    }
    assert_eq!(folder.identity(), Some(&identity()));
}

#[test]
fn a_bootstrap_record_is_never_replaced() {
    let root = tempfile::tempdir().unwrap();
    let mut folder = DataFolder::open(root.path()).unwrap();
    assert_eq!(folder.set_disk_id(DiskId(5)).unwrap(), DiskId(5));
    assert_eq!(folder.set_disk_id(DiskId(6)).unwrap(), DiskId(5));
    folder.store_bootstrap_record(DiskId(5), bootstrap_record(1)).unwrap();
    folder.store_bootstrap_record(DiskId(5), bootstrap_record(1)).unwrap();
    drop(folder);
    let mut folder = DataFolder::open(root.path()).unwrap();
    assert_eq!(folder.disk_id(), Some(DiskId(5)));
    assert_eq!(folder.bootstrap_record(), Some(&bootstrap_record(1)));
    let error = folder.store_bootstrap_record(DiskId(5), bootstrap_record(2)).unwrap_err();
    assert!(matches!(error, FolderError::ReservedForOtherGroup { .. }), "{error}");
}

#[test]
fn flipped_bits_are_detected_and_the_file_is_kept() {
    let root = tempfile::tempdir().unwrap();
    initialize(root.path());
    for name in [IDENTITY, BOOTSTRAP, INCARNATION] {
        let path = root.path().join(name);
        let good = fs::read(&path).unwrap();
        for bit in 0..good.len() * 8 {
            let mut flipped = good.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &flipped).unwrap();
            let error = DataFolder::open(root.path()).unwrap_err();
            assert!(matches!(error, FolderError::Corrupt { .. }), "{name} {bit}: {error}");
            assert_eq!(fs::read(&path).unwrap(), flipped, "{name} {bit}");
        }
        for length in 0..good.len() {
            fs::write(&path, &good[..length]).unwrap();
            DataFolder::open(root.path()).unwrap_err();
        }
        fs::write(&path, good).unwrap();
    }
    DataFolder::open(root.path()).unwrap();
}

#[test]
fn missing_files_are_reported_as_damage() {
    for name in [IDENTITY, INCARNATION, "log.wal"] {
        let root = tempfile::tempdir().unwrap();
        initialize(root.path());
        fs::write(root.path().join("log.wal"), "entries").unwrap();
        fs::remove_file(root.path().join(name)).unwrap();
        let error = DataFolder::open(root.path()).unwrap_err();
        assert!(matches!(error, FolderError::Corrupt { .. }), "{name}: {error}");
    }
}

#[test]
fn a_crash_before_the_identity_is_written_leaves_a_new_folder() {
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("log.wal"), "").unwrap();
    fs::write(root.path().join("identity.new"), "{\"for").unwrap();
    let mut folder = DataFolder::open(root.path()).unwrap();
    assert_eq!(folder.identity(), None);
    folder.set_identity(identity()).unwrap();
}

#[test]
fn unsupported_formats_are_reported() {
    let root = tempfile::tempdir().unwrap();
    initialize(root.path());
    durable::write_checksummed(&root.path().join(IDENTITY), "{\"format\":999}").unwrap();
    match DataFolder::open(root.path()).unwrap_err() {
        FolderError::Format { found, .. } => assert_eq!(found, 999),
        other => panic!("{other}"),
    }
}

#[test]
fn io_errors_contain_a_remedy() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("file");
    fs::write(&file, "").unwrap();
    let error = DataFolder::open(&file).unwrap_err().to_string();
    assert!(error.contains("use a directory, not a file"), "{error}");

    for (kind, what) in [
        (io::ErrorKind::StorageFull, "free some disk space"),
        (io::ErrorKind::ReadOnlyFilesystem, "writable"),
        (io::ErrorKind::PermissionDenied, "give the user"),
        (io::ErrorKind::Other, "kernel log"),
    ] {
        let error = io_error(&file, "be written")(kind.into()).to_string();
        assert!(error.contains(what), "{error}");
    }
}

/// Root can write anywhere, so this test is only effective for other users.
#[cfg(unix)]
#[test]
fn a_read_only_folder_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    initialize(root.path());
    let set = |mode| fs::set_permissions(root.path(), fs::Permissions::from_mode(mode)).unwrap();
    set(0o500);
    let writable = fs::write(root.path().join("probe"), "").is_ok();
    let opened = DataFolder::open(root.path());
    set(0o700);
    match opened {
        Ok(_) => assert!(writable),
        Err(error) => assert!(error.to_string().contains("give the user"), "{error}"),
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn files_are_accessible_only_to_their_owner() {
    let root = tempfile::tempdir().unwrap();
    fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let files =
        [LOCK, IDENTITY, BOOTSTRAP, INCARNATION, "log.wal"].map(|name| root.path().join(name));
    initialize(root.path());
    for file in &files {
        assert_eq!(mode(file), 0o600, "{}", file.display());
    }

    // Files of an earlier release, and an unrelated file.
    let snapshot = root.path().join("snapshots/1.snap");
    let foreign = root.path().join("notes");
    fs::create_dir(root.path().join("snapshots")).unwrap();
    for file in files.iter().chain([&snapshot, &foreign]) {
        fs::OpenOptions::new().append(true).create(true).open(file).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
    }
    drop(DataFolder::open(root.path()).unwrap());
    for file in files.iter().chain([&snapshot]) {
        assert_eq!(mode(file), 0o600, "{}", file.display());
    }
    assert_eq!(mode(&foreign), 0o644);
    assert_eq!(mode(root.path()), 0o700);

    fs::set_permissions(root.path(), fs::Permissions::from_mode(0o1777)).unwrap();
    drop(DataFolder::open(root.path()).unwrap());
    assert_eq!(mode(root.path()), 0o777, "a folder for all users stays as it is");
}
