//! The times of scheduled backups, in seconds since the Unix epoch.
//!
//! With daylight saving time, a backup in the skipped hour is due when the clocks go forward, and one in
//! the repeated hour only the first time. A schedule that covers every hour runs both times.

use std::fmt;
use std::iter::successors;
use std::str::FromStr;

use muster_text::go_duration;

use muster_base::calendar::CronExpression;
use muster_base::calendar::Zone;

/// No zone sets its clocks back by more.
const CLOCK_CHANGE_SECONDS_MAX: i64 = 3 * 3600;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    text: String,
    zone: Zone,
    times: Times,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Times {
    Cron(CronExpression),
    /// The multiples of these seconds, so that all leaders agree on the times.
    Every(i64),
}

impl FromStr for Schedule {
    type Err = String;

    fn from_str(text: &str) -> Result<Schedule, String> {
        let text = text.trim();
        let (first, rest) = first_word(text);
        let (zone, times) = match first.to_ascii_uppercase().split_once('=') {
            Some(("CRON_TZ" | "TZ", name)) => {
                (name.parse().map_err(|what| format!("has an unknown time zone: {what}"))?, rest)
            }
            _ => (Zone::default(), text),
        };
        let times = match first_word(times) {
            (word, interval) if word.eq_ignore_ascii_case("@every") => interval_seconds(interval)
                .map(Times::Every)
                .ok_or("needs an interval of whole seconds after @every, such as 90m, 6h or 2d")?,
            _ => Times::Cron(times.parse()?),
        };
        Ok(Schedule { text: text.to_owned(), zone, times })
    }
}

/// Returns `None` unless the text is a positive duration of whole seconds.
fn interval_seconds(text: &str) -> Option<i64> {
    let interval = go_duration::parse(text).ok()?;
    if interval.is_zero() || interval.subsec_nanos() != 0 {
        return None;
    }
    i64::try_from(interval.as_secs()).ok()
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim()))
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Schedule {
    pub fn zone(&self) -> Zone {
        self.zone
    }

    /// The first scheduled time after `time`. A local time that the zone skips counts at the change of
    /// the clocks. One that it repeats counts once, unless the schedule is for every hour.
    pub fn after(&self, time: i64) -> Option<i64> {
        let cron = match &self.times {
            Times::Every(seconds) => return self.up_to(time)?.checked_add(*seconds),
            Times::Cron(cron) => cron,
        };
        let following = |local| successors(cron.after(local), |last| cron.after(*last));
        let mut times = following(self.zone.local(time)?).map_while(|it| self.zone.resolve(it));
        let next = times.find(|next| *next > time)?;
        if !cron.matches_every_hour() {
            return Some(next);
        }

        let offset = |time| Some(self.zone.local(time)? - time);
        let later_offset = offset(time + CLOCK_CHANGE_SECONDS_MAX)?;
        let repeated = following(time + later_offset).map(|local| local - later_offset);
        Some(
            repeated
                .take_while(|it| *it < next)
                .find(|it| offset(*it) == Some(later_offset))
                .unwrap_or(next),
        )
    }

    /// The last scheduled time up to and including `time`.
    pub fn up_to(&self, time: i64) -> Option<i64> {
        match &self.times {
            Times::Every(seconds) => Some(time - time.rem_euclid(*seconds)),
            Times::Cron(cron) => {
                // After the clocks were set back, later local times have passed, too.
                let first = self.zone.resolve(cron.up_to(self.zone.local(time)?)?);
                successors(first, |last| self.after(*last)).take_while(|it| *it <= time).last()
            }
        }
    }

    /// Whether a scheduled time has passed since the `newest` backup was written.
    pub fn is_due(&self, newest: Option<i64>, now: i64) -> bool {
        newest.is_none_or(|newest| self.after(newest).is_some_and(|next| next <= now))
    }
}

#[cfg(test)]
mod tests {
    use chrono::DateTime;

    use super::*;

    const DAY: i64 = 86_400;
    /// At 02:00 UTC.
    const TWO: i64 = 1_896_055_200;

    #[test]
    fn a_backup_is_due_after_a_scheduled_time() {
        let daily: Schedule = "0 2 * * *".parse().unwrap();
        assert!(daily.is_due(None, TWO + 5));
        assert!(!daily.is_due(Some(TWO + 5), TWO + DAY - 1));
        assert!(daily.is_due(Some(TWO + 5), TWO + DAY));
    }

    /// The backups, in UTC, of a leader that looks every 10 minutes during the hours after `start`.
    fn written(schedule: &str, start: &str, hours: i64) -> String {
        let schedule: Schedule = schedule.parse().unwrap();
        let start = DateTime::parse_from_rfc3339(&format!("{start}:00:00Z")).unwrap().timestamp();
        let (mut newest, mut times) = (schedule.up_to(start), Vec::new());
        for now in (start..=start + hours * 3600).step_by(600) {
            if schedule.is_due(newest, now) {
                newest = Some(now);
                times.push(format!("{:02}:{:02}", now % DAY / 3600, now % 3600 / 60));
            }
            assert_eq!(schedule.up_to(now), newest, "a new leader must agree");
        }
        times.join(" ")
    }

    #[test]
    fn a_change_of_the_clocks_neither_skips_nor_doubles_a_daily_backup() {
        let nightly = "CRON_TZ=Europe/Berlin 30 2 * * *";
        assert_eq!(written(nightly, "2030-03-29T12", 72), "01:30 01:00 00:30");
        assert_eq!(written(nightly, "2030-10-25T12", 72), "00:30 00:30 01:30");
        let midnight = " tz=america/santiago  @daily\n";
        assert_eq!(written(midnight, "2024-09-06T12", 72), "04:00 04:00 03:00");
    }

    #[test]
    fn hourly_backups_continue_through_a_change_of_the_clocks() {
        for start in ["2030-03-30T23", "2030-10-26T23"] {
            let hourly = written("CRON_TZ=Europe/Berlin @hourly", start, 4);
            assert_eq!(hourly, "00:00 01:00 02:00 03:00");
        }
        let twice = written("CRON_TZ=Europe/Berlin 10,40 * * * *", "2030-10-27T00", 3);
        assert_eq!(twice, "00:10 00:40 01:10 01:40 02:10 02:40");
    }

    #[test]
    fn intervals_are_counted_from_the_epoch() {
        assert_eq!(written("@every 6h", "2030-01-01T01", 24), "06:00 12:00 18:00 00:00");
        let zoned = "CRON_TZ=Europe/Berlin @every 1h30m";
        assert_eq!(written(zoned, "2030-10-27T00", 5), "01:30 03:00 04:30");
    }

    #[test]
    fn invalid_zones_and_intervals_are_named() {
        for (text, expected) in [
            ("CRON_TZ=Berlin 0 2 * * *", "unknown time zone"),
            ("CRON_TZ=Europe/Berlin", "not a cron expression"),
            ("@every", "needs an interval"),
            ("@every 0s", "needs an interval"),
            ("@every 1500ms", "needs an interval"),
            ("@every 6", "needs an interval"),
        ] {
            assert!(text.parse::<Schedule>().unwrap_err().contains(expected), "{text}");
        }
    }
}
