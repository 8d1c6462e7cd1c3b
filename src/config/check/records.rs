//! Validates the settings for logging and the audit log.

use std::path::PathBuf;
use std::time::Duration;

use muster_base::runtime::telemetry::{LogFormat, LogOptions};
use muster_state::limits::AUDIT_RECORDS_MAX;

use super::Check;
use crate::definitions as setting;
use crate::resolved::AuditOptions;
use crate::settings::Settings;
use crate::values;

impl Settings {
    /// `None` if it is invalid.
    pub fn audit(&self) -> Option<AuditOptions> {
        Check::of_variables(self).audit()
    }
}

impl Check<'_> {
    pub(super) fn audit(&mut self) -> Option<AuditOptions> {
        let records = self.parsed(setting::AUDIT_RECORDS);
        let age = self.read(setting::AUDIT_AGE, values::parse_duration);
        let file_bytes = self.parsed(setting::AUDIT_FILE_BYTES);
        let files = self.parsed(setting::AUDIT_FILES);
        let audit = AuditOptions {
            records: records?,
            age: age?,
            file: self.text(setting::AUDIT_FILE).map(PathBuf::from),
            file_bytes: file_bytes?,
            files: files?,
        };
        if !(1..=AUDIT_RECORDS_MAX).contains(&audit.records) {
            let what = format!("must be between 1 and {AUDIT_RECORDS_MAX}");
            self.problem(setting::AUDIT_RECORDS, &what);
        }
        if audit.age < Duration::from_hours(24) {
            let what = "must be at least 1d: m means minutes, and twelve months are 365d";
            self.problem(setting::AUDIT_AGE, what);
        }
        if audit.file_bytes == 0 {
            self.problem(setting::AUDIT_FILE_BYTES, "must be at least 1");
        }
        Some(audit)
    }

    pub(super) fn log(&mut self) -> Option<LogOptions> {
        let format = self.read(setting::LOG_FORMAT, |text| match text {
            "text" => Ok(LogFormat::Text),
            "json" => Ok(LogFormat::Json),
            _ => Err("must be text or json".to_owned()),
        });
        let level = self.read(setting::LOG_LEVEL, |text| match LogOptions::validate_level(text) {
            Ok(()) => Ok(text.to_owned()),
            Err(error) => Err(format!("is not a valid filter: {error}")),
        });
        Some(LogOptions { format: format?, level: level? })
    }
}
