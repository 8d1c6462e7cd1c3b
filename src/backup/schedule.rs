//! The times of scheduled backups: a cron expression in UTC. Times are seconds since the Unix epoch.

use std::fmt;
use std::str::FromStr;

use chrono::DateTime;
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};

/// Backups that were missed within this time, as during an election, are all written. After a longer
/// outage only the last one is: they would have the same content and displace older backups.
const CATCH_UP_SECONDS: i64 = 120;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule(Box<Cron>);

impl FromStr for Schedule {
    type Err = String;

    fn from_str(text: &str) -> Result<Schedule, String> {
        let parser = CronParser::builder().seconds(Seconds::Optional).year(Year::Disallowed);
        // Kubernetes accepts steps such as `0/15`, too.
        let cron = parser.sloppy_ranges(true).build().parse(text).map_err(|error| {
            let error = error.to_string();
            let advice = if error.contains("Range out of bounds") {
                "; a range must ascend within its field, such as 22-23,0-2 or FRI-SUN,MON"
            } else {
                ""
            };
            let error = error.trim_end_matches('.');
            format!("is not a cron expression such as \"0 2 * * *\" or \"@daily\": {error}{advice}")
        })?;
        let schedule = Schedule(Box::new(cron));
        match schedule.after(0) {
            Some(_) => Ok(schedule),
            None => Err("names a day that does not exist".to_owned()),
        }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_str())
    }
}

impl Schedule {
    /// The first scheduled time after `time`.
    pub(crate) fn after(&self, time: i64) -> Option<i64> {
        let next = self.0.find_next_occurrence(&DateTime::from_timestamp(time, 0)?, false);
        next.ok().map(|next| next.timestamp())
    }

    /// The last scheduled time up to and including `time`.
    pub(crate) fn up_to(&self, time: i64) -> Option<i64> {
        let last = self.0.find_previous_occurrence(&DateTime::from_timestamp(time, 0)?, true);
        last.ok().map(|last| last.timestamp())
    }

    /// The scheduled time of the backup to write at `now`, if any. `newest` is that of the newest
    /// existing backup.
    pub(crate) fn due(&self, newest: Option<i64>, now: i64) -> Option<i64> {
        let Some(newest) = newest else { return self.up_to(now) };
        let next = self.after(newest).filter(|next| *next <= now)?;
        if now - next <= CATCH_UP_SECONDS { Some(next) } else { self.up_to(now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400;
    /// At 02:00 UTC.
    const TWO: i64 = 1_896_055_200;

    #[test]
    fn the_last_missed_backup_is_due() {
        let daily: Schedule = "0 2 * * *".parse().unwrap();
        assert_eq!(daily.due(None, TWO + 5), Some(TWO));
        assert_eq!(daily.due(Some(TWO), TWO + DAY - 1), None);
        assert_eq!(daily.due(Some(TWO), TWO + DAY), Some(TWO + DAY));
        assert_eq!(daily.due(Some(TWO), TWO + 5 * DAY + 600), Some(TWO + 5 * DAY));
    }

    #[test]
    fn all_backups_missed_during_an_election_are_due() {
        let frequent: Schedule = "*/2 * * * * *".parse().unwrap();
        assert_eq!(frequent.due(Some(TWO), TWO + 9), Some(TWO + 2));
        assert_eq!(frequent.due(Some(TWO), TWO + 601), Some(TWO + 600));
    }

    #[test]
    fn a_descending_range_is_explained() {
        for text in ["0 22-2 * * *", "0 2 * * FRI-MON"] {
            assert!(text.parse::<Schedule>().unwrap_err().contains("must ascend"), "{text}");
        }
        assert!("0 22-23,0-2 * * FRI-SUN,MON".parse::<Schedule>().is_ok());
    }

    #[test]
    fn a_backup_is_written_on_the_days_of_either_field() {
        let either: Schedule = "0 2 1-7 * */7".parse().unwrap();
        assert_eq!(either.after(TWO), Some(TWO + DAY), "Friday, February 1");
    }

    #[test]
    fn invalid_schedules_are_rejected() {
        for text in ["@daily", "0/15 * * * *", "0 0 29 2 *", "30 1 * * MON-FRI"] {
            assert!(text.parse::<Schedule>().is_ok(), "{text}");
        }
        for text in ["", "daily", "0 2 * *", "61 * * * *", "0 0 30 2 *", "0 0 0 1 1 * 2001"] {
            assert!(text.parse::<Schedule>().is_err(), "{text}");
        }
    }
}
