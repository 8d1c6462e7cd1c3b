//! Validates the settings of backups and of the restore.

use std::path::Path;
use std::time::Duration;

use muster_backup::disaster_recovery::RestoreChanges;
use muster_backup::{
    BackupKey, BackupKeys, BackupName, BackupOptions, BackupStore, Destination, Retention,
};

use super::Check;
use crate::definitions::{self as setting, Setting};
use crate::resolved::RestoreChoice;
use crate::settings::SettingSource;
use crate::values;

impl Check<'_> {
    /// `None` without a destination, or if a problem was reported.
    pub(super) fn backups(&mut self, destination: Option<Destination>) -> Option<BackupOptions> {
        let retention = self.retention();
        if self.text(setting::BACKUP_TO).is_none() && self.is_given(setting::BACKUP_SCHEDULE) {
            self.problem(setting::BACKUP_TO, "is required with --backup-schedule");
        }
        if destination.is_some() && self.text(setting::BACKUP_SCHEDULE).is_none() {
            self.problem(
                setting::BACKUP_SCHEDULE,
                "is empty: to write no backups, remove --backup-to",
            );
        }
        self.text(setting::BACKUP_SCHEDULE)?;
        Some(BackupOptions {
            schedule: self.read(setting::BACKUP_SCHEDULE, str::parse)?,
            destination: destination?,
            retention: retention?,
        })
    }

    fn is_given(&self, name: Setting) -> bool {
        !matches!(self.settings.origin(name), SettingSource::Default) && self.text(name).is_some()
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
        let wants_periods = (retention.daily > 0 && self.is_given(setting::BACKUP_KEEP_DAILY))
            || (retention.weekly > 0 && self.is_given(setting::BACKUP_KEEP_WEEKLY));
        if retention.keep == 0 && max_age.is_zero() && wants_periods {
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
        let has_source =
            [setting::RESTORE_FROM, setting::BACKUP_TO].iter().any(|it| self.text(it).is_some());
        let reads_files = self.reads_files;
        let choice = self.read(setting::RESTORE, |text| {
            let text = text.trim();
            let is_file = Path::new(text).is_file() || (!reads_files && text.contains('/'));
            match BackupName::parse(text) {
                _ if text.eq_ignore_ascii_case("latest") => Ok(RestoreChoice::Latest),
                _ if text.eq_ignore_ascii_case("none") => Ok(RestoreChoice::Nothing),
                Some(name) if has_source || !is_file => Ok(RestoreChoice::Named(name)),
                _ if is_file => Ok(RestoreChoice::File(text.into())),
                _ => Err("must be latest, none, or a name that `muster backup list` shows, or a \
                          readable file"
                    .to_owned()),
            }
        })?;
        if matches!(choice, RestoreChoice::Latest | RestoreChoice::Named(_)) && !has_source {
            self.problem(setting::RESTORE, "needs --restore-from or --backup-to");
        }
        Some(choice)
    }

    pub(super) fn restore_changes(&mut self) -> RestoreChanges {
        RestoreChanges {
            drop_tokens: self.switch(setting::DROP_TOKENS),
            reset_clock: self.switch(setting::RESET_CLOCK),
            lost_data_key: self.switch(setting::LOST_DATA_KEY),
        }
    }
}
