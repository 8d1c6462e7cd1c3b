//! Which scheduled backups are deleted.
//!
//! Days and weeks are those of the schedule's time zone, and the current ones count. The leader deletes
//! nothing while its retention settings differ from those of most voters.

use std::time::Duration;

use super::name::BackupName;
use muster_base::calendar::{DAY_SECONDS, Zone};
use muster_system::saturating_cast;

/// Day 0 of the Unix epoch is a Thursday.
const DAYS_SINCE_MONDAY: i64 = 3;

/// A backup is deleted when it exceeds `keep` or `max_age`, unless `daily` or `weekly` keeps it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Zero means no limit.
    pub keep: usize,
    /// Zero means no limit.
    pub max_age: Duration,
    /// The last backup of this many days stays. As in restic, only days with a backup count.
    pub daily: usize,
    /// Like `daily`, for weeks from Monday to Sunday.
    pub weekly: usize,
}

impl Retention {
    /// The backups to delete at `now`, oldest first like `names`. The newest is always kept.
    pub fn expired(&self, names: &[BackupName], now: i64, zone: Zone) -> Vec<BackupName> {
        let day = |name: &BackupName| {
            zone.local(name.seconds).unwrap_or(name.seconds).div_euclid(DAY_SECONDS)
        };
        let week = |name: &BackupName| (day(name) + DAYS_SINCE_MONDAY).div_euclid(7);
        let days = names.chunk_by(|a, b| day(a) == day(b)).rev().take(self.daily);
        let weeks = names.chunk_by(|a, b| week(a) == week(b)).rev().take(self.weekly);
        let kept: Vec<&BackupName> =
            days.chain(weeks).chain([names]).filter_map(<[BackupName]>::last).collect();

        let max_age = saturating_cast::<i64>(self.max_age.as_secs());
        let exceeds_limit = |newer: usize, name: &BackupName| {
            (self.keep > 0 && newer >= self.keep)
                || (!self.max_age.is_zero() && now.saturating_sub(name.seconds) > max_age)
        };
        let all = names.iter().rev().enumerate().rev();
        let expired = all.filter(|(newer, it)| exceeds_limit(*newer, it) && !kept.contains(it));
        expired.map(|(_, name)| *name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BackupKind;

    /// Monday, January 7, 2030, at 00:00 UTC.
    const MONDAY: i64 = 1_893_974_400;

    fn name(seconds: i64) -> BackupName {
        BackupName { seconds, group: 1, kind: BackupKind::Scheduled }
    }

    fn expired(keep: usize, max_age: u64) -> Vec<i64> {
        let max_age = Duration::from_secs(max_age);
        let retention = Retention { keep, max_age, ..Retention::default() };
        let expired = retention.expired(&[10, 20, 30, 40].map(name), 50, Zone::default());
        expired.iter().map(|it| it.seconds).collect()
    }

    /// The hours since `MONDAY` of the backups that remain if retention follows each backup.
    fn kept(retention: Retention, zone: &str, hours: impl IntoIterator<Item = i64>) -> Vec<i64> {
        let mut names = Vec::new();
        for now in hours.into_iter().map(|hour| MONDAY + hour * 3600) {
            names.push(name(now));
            let expired = retention.expired(&names, now, zone.parse().unwrap());
            names.retain(|name| !expired.contains(name));
        }
        names.iter().map(|it| (it.seconds - MONDAY) / 3600).collect()
    }

    #[test]
    fn the_stricter_limit_applies_and_the_newest_backup_stays() {
        assert_eq!(expired(0, 0), [0; 0]);
        assert_eq!(expired(3, 0), [10]);
        assert_eq!(expired(0, 30), [10]);
        assert_eq!(expired(3, 25), [10, 20]);
        assert_eq!(expired(2, 1000), [10, 20]);
        assert_eq!(expired(9, 1), [10, 20, 30]);
    }

    #[test]
    fn the_last_backups_of_days_and_weeks_in_the_zone_stay() {
        let retention = Retention { keep: 2, daily: 3, weekly: 3, ..Retention::default() };
        // Until Thursday noon of the fourth week.
        assert_eq!(kept(retention, "UTC", 0..=588), [335, 503, 551, 575, 587, 588]);
        assert_eq!(kept(retention, "Asia/Tokyo", 0..=588), [326, 494, 542, 566, 587, 588]);
    }

    #[test]
    fn days_without_a_backup_and_the_maximum_age_do_not_reduce_the_daily_backups() {
        let retention =
            Retention { max_age: Duration::from_hours(1), daily: 3, ..Retention::default() };
        assert_eq!(kept(retention, "UTC", [1, 25, 26, 49, 2000]), [26, 49, 2000]);
    }
}
