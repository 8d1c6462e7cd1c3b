//! The real causes of problems, for replicas that know nothing of the test.

use std::fs;
use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use muster_cluster::snapshot::{self, FileSnapshots, SnapshotStore as _};
use time::{Duration, OffsetDateTime};

use crate::group::disk_and_clock::{clock_environment, faketime};
use crate::support::ports;

/// The address of a cluster, in which [`alter_snapshot`] changes a letter.
pub(super) const ALTERED_ADDRESS: &str = "grpc://altered.example";
/// The disk is slow while the folder of the fault has this file.
pub(super) const SLOW_SYNC_FILE: &str = "slow";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    LowDisk,
    SlowDisk,
    WrongClock,
    WrongKey,
    NoRouteToReceiver,
    NoRouteToProvider,
    NoBackupMount,
    NoBackupSettings,
    ExpiredCertificate,
    AlteredState,
}

impl Fault {
    pub(super) fn shows_only_in_a_leader(self) -> bool {
        matches!(self, Fault::NoRouteToReceiver | Fault::NoBackupMount)
    }

    /// Changes the command of a replica. `folder` is empty.
    pub(super) fn inject(self, command: &mut Command, folder: &Path) {
        let write = |name: &str, content: &str| {
            fs::write(folder.join(name), content).unwrap();
            folder.join(name)
        };
        let dead_proxy = format!("http://127.0.0.1:{}", ports::free());
        match self {
            Fault::LowDisk | Fault::AlteredState => command,
            Fault::SlowDisk => {
                let source = write("slow_sync.c", include_str!("slow_sync.c"));
                let library = source.with_extension("so");
                let mut compiler = Command::new("cc");
                compiler
                    .args(["-Wall", "-Werror", "-shared", "-fPIC", "-o"])
                    .arg(&library)
                    .arg(source);
                assert!(compiler.status().unwrap().success());
                command.env("LD_PRELOAD", library).env("SLOW_SYNC_FILE", write(SLOW_SYNC_FILE, ""))
            }
            Fault::WrongClock => {
                command.envs(clock_environment(&faketime().unwrap(), &write("offset", "+7200")))
            }
            Fault::WrongKey => {
                command.env("MUSTER_DATA_KEY_FILE", write("key", &"other".repeat(8)))
            }
            Fault::NoRouteToReceiver | Fault::NoRouteToProvider => {
                command.env("HTTP_PROXY", dead_proxy).env("NO_PROXY", "")
            }
            Fault::NoBackupMount => {
                write("backups", "not a folder");
                command.current_dir(folder)
            }
            Fault::NoBackupSettings => {
                command.env_remove("MUSTER_BACKUP_SCHEDULE").env_remove("MUSTER_BACKUP_TO")
            }
            Fault::ExpiredCertificate => {
                let key = rcgen::KeyPair::generate().unwrap();
                let mut certificate = rcgen::CertificateParams::default();
                certificate.not_after = OffsetDateTime::now_utc() - Duration::days(1);
                let certificate = certificate.self_signed(&key).unwrap().pem();
                command
                    .arg(format!("--shared-listen=127.0.0.1:{}", ports::free()))
                    .env("MUSTER_SHARED_TLS_CERT", write("crt", &certificate))
                    .env("MUSTER_SHARED_TLS_KEY", write("key", &key.serialize_pem()))
            }
        };
    }
}

/// Changes the newest snapshot in this folder as a bug would: its checksums stay valid.
pub(super) fn alter_snapshot(folder: &Path, letter: u8) {
    let store = FileSnapshots::open(folder).unwrap();
    let meta = store.latest().unwrap().unwrap();
    let file = store.path(meta.index).unwrap();
    let mut records: Vec<Vec<u8>> =
        snapshot::read(&file).unwrap().map(|chunk| chunk.unwrap().into()).collect();

    let wanted = ALTERED_ADDRESS.as_bytes();
    let last_letter = records.iter_mut().find_map(|record| {
        let start = record.windows(wanted.len()).position(|window| window == wanted)?;
        record.get_mut(start + wanted.len() - 1)
    });
    *last_letter.unwrap() = letter;

    fs::remove_file(file).unwrap();
    store.write(meta, &mut records.into_iter().map(Bytes::from)).unwrap();
}
