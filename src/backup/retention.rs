//! Which scheduled backups are deleted.

use std::time::Duration;

use super::name::BackupName;

/// A backup is deleted when it exceeds one of the limits. Zero means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub keep: usize,
    pub max_age: Duration,
}

impl Retention {
    /// The backups to delete at `now`. `names` are ordered by time; the newest is always kept.
    pub(crate) fn expired(&self, names: &[BackupName], now: i64) -> Vec<BackupName> {
        let max_age = i64::try_from(self.max_age.as_secs()).unwrap_or(i64::MAX);
        let is_expired = |newer: usize, name: &BackupName| {
            (self.keep > 0 && newer >= self.keep)
                || (!self.max_age.is_zero() && now.saturating_sub(name.seconds) > max_age)
        };
        let older = names.iter().rev().enumerate().skip(1);
        older.filter(|(newer, name)| is_expired(*newer, name)).map(|(_, name)| *name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::BackupKind;

    fn expired(keep: usize, max_age: u64) -> Vec<i64> {
        let name = |seconds| BackupName { seconds, group: 1, kind: BackupKind::Scheduled };
        let retention = Retention { keep, max_age: Duration::from_secs(max_age) };
        retention.expired(&[10, 20, 30, 40].map(name), 50).iter().map(|it| it.seconds).collect()
    }

    #[test]
    fn the_stricter_limit_applies_and_the_newest_backup_stays() {
        assert_eq!(expired(0, 0), [0; 0]);
        assert_eq!(expired(3, 0), [10]);
        assert_eq!(expired(0, 30), [10]);
        assert_eq!(expired(3, 25), [20, 10]);
        assert_eq!(expired(2, 1000), [20, 10]);
        assert_eq!(expired(9, 1), [30, 20, 10]);
    }
}
