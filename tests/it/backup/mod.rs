//! Backups and disaster recovery.

mod disaster_recovery;
mod scheduled;
