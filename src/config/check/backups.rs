//! Validates the settings of scheduled backups.

use std::time::Duration;

use super::Check;
use crate::backup::BackupOptions;
use crate::backup::{BackupStore, Destination, Retention};
use crate::config::values;

impl Check<'_> {
    /// `None` without a schedule, or if a problem was reported.
    pub(super) fn backups(&mut self) -> Option<BackupOptions> {
        let keep = self.parsed("backup-keep");
        let max_age = match self.text("backup-max-age") {
            None => Some(Duration::ZERO),
            Some(_) => self.read("backup-max-age", values::parse_duration),
        };
        let destination = self.backup_destination();
        self.text("backup-schedule")?;
        if self.text("backup-to").is_none() {
            self.problem("backup-to", "is required with --backup-schedule");
        }
        Some(BackupOptions {
            schedule: self.read("backup-schedule", str::parse)?,
            destination: destination?,
            retention: Retention { keep: keep?, max_age: max_age? },
        })
    }

    /// Problems do not repeat the value, which may contain credentials by mistake.
    fn backup_destination(&mut self) -> Option<Destination> {
        let parsed = self.text("backup-to")?.parse().map_err(str::to_owned);
        let checked = parsed.and_then(|destination| {
            BackupStore::check_settings(&destination)
                .map(|()| destination)
                .map_err(|error| format!("cannot be used: {error}"))
        });
        checked.inspect_err(|what| self.problem("backup-to", what)).ok()
    }
}
