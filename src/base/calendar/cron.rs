//! Cron expressions without a time zone. Times are seconds since the Unix epoch.

use std::fmt;
use std::str::FromStr;

use chrono::DateTime;
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CronExpression(Box<Cron>);

impl FromStr for CronExpression {
    type Err = String;

    fn from_str(text: &str) -> Result<CronExpression, String> {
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
        let schedule = CronExpression(Box::new(cron));
        match schedule.after(0) {
            Some(_) => Ok(schedule),
            None => Err("names a day that does not exist".to_owned()),
        }
    }
}

impl fmt::Display for CronExpression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_str())
    }
}

impl CronExpression {
    /// The first scheduled time after `time`.
    pub fn after(&self, time: i64) -> Option<i64> {
        let next = self.0.find_next_occurrence(&DateTime::from_timestamp(time, 0)?, false);
        next.ok().map(|next| next.timestamp())
    }

    /// The last scheduled time up to and including `time`.
    pub fn up_to(&self, time: i64) -> Option<i64> {
        let last = self.0.find_previous_occurrence(&DateTime::from_timestamp(time, 0)?, true);
        last.ok().map(|last| last.timestamp())
    }

    pub fn matches_every_hour(&self) -> bool {
        (0..24).all(|hour| self.0.pattern.hour_match(hour).unwrap_or(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descending_range_is_explained() {
        for text in ["0 22-2 * * *", "0 2 * * FRI-MON"] {
            assert!(text.parse::<CronExpression>().unwrap_err().contains("must ascend"), "{text}");
        }
        assert!("0 22-23,0-2 * * FRI-SUN,MON".parse::<CronExpression>().is_ok());
    }

    #[test]
    fn a_backup_is_written_on_the_days_of_either_field() {
        let either: CronExpression = "0 2 1-7 * */7".parse().unwrap();
        assert_eq!(either.after(1_896_055_200), Some(1_896_141_600), "Friday, February 1");
    }

    #[test]
    fn invalid_schedules_are_rejected() {
        for text in ["@daily", "0/15 * * * *", "0 0 29 2 *", "30 1 * * MON-FRI"] {
            assert!(text.parse::<CronExpression>().is_ok(), "{text}");
        }
        for text in ["", "daily", "0 2 * *", "61 * * * *", "0 0 30 2 *", "0 0 0 1 1 * 2001"] {
            assert!(text.parse::<CronExpression>().is_err(), "{text}");
        }
    }
}
