//! Validates the settings of backups and of the restore.

use std::time::Duration;

use muster_backup::{
    BackupKey, BackupKeys, BackupName, BackupOptions, BackupStore, Destination, Retention,
};

use super::Check;
use crate::definitions::{self as setting, Setting};
use crate::resolved::RestoreChoice;
use crate::settings::SettingSource;
use crate::values;

impl Check<'_> {
    /// `None` without a schedule, or if a problem was reported.
    pub(super) fn backups(&mut self, destination: Option<Destination>) -> Option<BackupOptions> {
        let retention = self.retention();
        if self.text(setting::BACKUP_SCHEDULE).is_none() {
            self.warn_of_missing_schedule(retention.as_ref());
            return None;
        }
        if self.text(setting::BACKUP_TO).is_none() {
            self.problem(setting::BACKUP_TO, "is required with --backup-schedule");
        }
        Some(BackupOptions {
            schedule: self.read(setting::BACKUP_SCHEDULE, str::parse)?,
            destination: destination?,
            retention: retention?,
        })
    }

    fn warn_of_missing_schedule(&mut self, retention: Option<&Retention>) {
        let has_retention =
            !matches!(self.settings.origin(setting::BACKUP_KEEP), SettingSource::Default)
                || retention.is_some_and(|rules| {
                    rules.daily.max(rules.weekly) > 0 || !rules.max_age.is_zero()
                });
        // A restore reads from the destination, with the keys.
        let has_destination = self.text(setting::RESTORE).is_none()
            && [setting::BACKUP_TO, setting::BACKUP_KEY_FILE]
                .iter()
                .any(|name| self.text(name).is_some());
        if has_retention || has_destination {
            self.warnings.push("no backup is written or deleted: set --backup-schedule".to_owned());
        }
    }

    fn retention(&mut self) -> Option<Retention> {
        let [keep, daily, weekly] =
            [setting::BACKUP_KEEP, setting::BACKUP_KEEP_DAILY, setting::BACKUP_KEEP_WEEKLY]
                .map(|it| self.parsed(it));
        let max_age = match self.text(setting::BACKUP_MAX_AGE) {
            None => Duration::ZERO,
            Some(_) => self.read(setting::BACKUP_MAX_AGE, values::parse_duration)?,
        };
        let retention = Retention { keep: keep?, max_age, daily: daily?, weekly: weekly? };
        if retention.keep == 0 && max_age.is_zero() && retention.daily.max(retention.weekly) > 0 {
            self.warnings.push(
                "backup-keep = 0 keeps all backups: set it to 1 to keep only the daily and weekly \
                 ones"
                    .to_owned(),
            );
        }
        Some(retention)
    }

    /// Problems do not repeat the value, which may contain credentials by mistake.
    pub(super) fn destination(&mut self, name: Setting) -> Option<Destination> {
        let parsed = self.text(name)?.parse().map_err(str::to_owned);
        let checked = parsed.and_then(|destination| {
            BackupStore::check_settings(&destination)
                .map(|()| destination)
                .map_err(|error| format!("cannot be used: {error}"))
        });
        checked.inspect_err(|what| self.problem(name, what)).ok()
    }

    pub(super) fn backup_keys(&mut self) -> BackupKeys {
        if !self.reads_files {
            return BackupKeys::default();
        }
        self.warn_if_readable_by_all(setting::BACKUP_KEY_FILE);
        let paths =
            self.settings.values(setting::BACKUP_KEY_FILE).iter().filter(|path| !path.is_empty());
        let read = |path: &String| {
            let key = BackupKey::read(path.as_ref());
            key.inspect_err(|what| self.problem_with(setting::BACKUP_KEY_FILE, path, what)).ok()
        };
        paths.filter_map(read).collect()
    }

    pub(super) fn restore(&mut self) -> Option<RestoreChoice> {
        self.text(setting::RESTORE)?;
        let choice = self.read(setting::RESTORE, |text| match text.trim() {
            text if text.eq_ignore_ascii_case("latest") => Ok(RestoreChoice::Latest),
            text if text.eq_ignore_ascii_case("none") => Ok(RestoreChoice::Nothing),
            text => BackupName::parse(text).map(RestoreChoice::Named).ok_or_else(|| {
                "must be latest, none, or a name that `muster backup list` shows".to_owned()
            }),
        })?;
        let has_source =
            [setting::RESTORE_FROM, setting::BACKUP_TO].iter().any(|it| self.text(it).is_some());
        if choice != RestoreChoice::Nothing && !has_source {
            self.problem(setting::RESTORE, "needs --restore-from or --backup-to");
        }
        Some(choice)
    }
}
