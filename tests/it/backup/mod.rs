//! Backups and disaster recovery.

mod clouds;
mod copy;
mod disaster_recovery;
mod emulators;
mod encryption;
mod large;
mod levels;
mod minio;
mod restore;
mod scheduled;
