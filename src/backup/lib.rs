//! Backups: snapshot files in a folder or in a bucket, written on a schedule.
//!
//! A name has the group and the time of writing, and the store creates each name at most once. The
//! store decides which backups exist, so a new leader continues where the previous one stopped.

mod cloud;
mod destination;
pub mod disaster_recovery;
mod encryption;
pub mod lineage;
mod name;
mod retention;
mod schedule;
mod store;
mod transfer;

pub use cloud::Cloud;
pub use destination::Destination;
pub use encryption::{BackupKey, BackupKeys, CipherError};
pub use name::{BackupKind, BackupName, whole_seconds};
pub use retention::Retention;
pub use schedule::Schedule;
pub use store::{BackupError, BackupStore, ExaminedBackup, StoredBackup};

#[derive(Clone, Debug)]
pub struct BackupOptions {
    pub schedule: Schedule,
    pub destination: Destination,
    pub retention: Retention,
}
