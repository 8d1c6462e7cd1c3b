//! Time zones of schedules. Times of type `i64` are seconds since the Unix epoch.

use std::str::FromStr;
use std::sync::LazyLock;

use chrono::{DateTime, Datelike as _, FixedOffset, SecondsFormat};
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};

/// The names in the database that is built into the binary, sorted.
static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let database = TimeZoneDatabase::bundled();
    let mut names: Vec<String> = database.available().map(|name| name.to_string()).collect();
    names.sort();
    names
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Zone {
    name: &'static str,
}

impl Default for Zone {
    fn default() -> Zone {
        Zone { name: "UTC" }
    }
}

/// Accepts a name in any case; an empty one is UTC.
impl FromStr for Zone {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Zone, &'static str> {
        if name.is_empty() {
            return Ok(Zone::default());
        }
        match NAMES.iter().find(|known| known.eq_ignore_ascii_case(name)) {
            Some(name) => Ok(Zone { name }),
            None => Err(
                "it must be a name in the IANA time zone database, such as Europe/Berlin or UTC",
            ),
        }
    }
}

impl Zone {
    /// UTC, and then the zones that are named after a place.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let all = NAMES.iter().map(String::as_str);
        let places = all.filter(|name| name.contains('/') && !name.starts_with("Etc/"));
        ["UTC"].into_iter().chain(places)
    }

    pub fn name(self) -> &'static str {
        self.name
    }

    /// A zone that is `offset` seconds ahead of UTC at this time: UTC or this one if they are, and
    /// otherwise preferably one without daylight saving time.
    pub fn with_offset(self, offset: i32, time: i64) -> Option<Zone> {
        let fixed = NAMES.iter().map(String::as_str).filter(|name| name.starts_with("Etc/GMT"));
        let others = fixed.chain(Zone::names()).map(|name| Zone { name });
        let mut zones = [Zone::default(), self].into_iter().chain(others);
        zones.find(|zone| zone.local(time) == Some(time + i64::from(offset)))
    }

    /// In RFC 3339, with the offset of this zone.
    pub fn format(self, micros: u64) -> Option<String> {
        let local = self.date_time(i64::try_from(micros / 1_000_000).ok()?)?;
        Some(local.to_rfc3339_opts(SecondsFormat::Secs, true))
    }

    /// For people, such as `Thu 2030-01-31 18:00 (Europe/Berlin)`.
    pub fn describe(self, seconds: i64) -> String {
        let local = self.date_time(seconds).unwrap_or_default();
        let time = local.naive_local().to_string();
        let minutes = time.rsplit_once(':').map_or(time.as_str(), |(minutes, _)| minutes);
        format!("{} {minutes} ({})", local.weekday(), self.name())
    }

    /// The short name of the zone at this time, such as `CET`, or its offset if it has none.
    pub fn abbreviation(self, seconds: i64) -> String {
        self.rules().to_offset_info(nearest_timestamp(seconds)).abbreviation().to_owned()
    }

    /// The moment at which the clocks of this zone show `local`, a date and time counted as in UTC.
    /// A repeated time resolves to its first occurrence, and a skipped one to the clock change.
    pub fn resolve(self, local: i64) -> Option<i64> {
        let rules = self.rules();
        let on_the_clock = TimeZone::UTC.to_datetime(nearest_timestamp(local));
        let candidates = rules.to_ambiguous_timestamp(on_the_clock);

        match candidates.offset() {
            AmbiguousOffset::Unambiguous { offset }
            | AmbiguousOffset::Fold { before: offset, .. } => {
                local.checked_sub(offset.seconds().into())
            }
            AmbiguousOffset::Gap { .. } => {
                let clock_change = rules.following(candidates.earlier().ok()?).next()?;
                Some(clock_change.timestamp().as_second())
            }
        }
    }

    /// The inverse of [`Zone::resolve`].
    pub fn local(self, time: i64) -> Option<i64> {
        Some(self.date_time(time)?.naive_local().and_utc().timestamp())
    }

    fn date_time(self, seconds: i64) -> Option<DateTime<FixedOffset>> {
        let offset = self.rules().to_offset(nearest_timestamp(seconds));
        let offset = FixedOffset::east_opt(offset.seconds())?;
        Some(DateTime::from_timestamp(seconds, 0)?.with_timezone(&offset))
    }

    fn rules(self) -> TimeZone {
        // The name comes from this database, so the lookup succeeds. The database caches the result.
        TimeZoneDatabase::bundled().get(self.name).unwrap_or(TimeZone::UTC)
    }
}

/// The timestamps of jiff end on 9999-12-30, but people write 9999-12-31 for "never".
fn nearest_timestamp(seconds: i64) -> Timestamp {
    let limit = if seconds < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_second(seconds).unwrap_or(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(name: &str) -> Zone {
        name.parse().unwrap()
    }

    fn seconds(time: &str) -> i64 {
        DateTime::parse_from_rfc3339(time).unwrap().timestamp()
    }

    /// The moment at which the clocks of the zone show `local`.
    fn resolved(name: &str, local: &str) -> String {
        let moment = zone(name).resolve(seconds(&format!("{local}:00Z"))).unwrap();
        zone(name).format(u64::try_from(moment).unwrap() * 1_000_000).unwrap()
    }

    #[test]
    fn vancouver_keeps_its_summer_offset_in_winter() {
        assert_eq!(resolved("America/Vancouver", "2030-01-15T12:00"), "2030-01-15T12:00:00-07:00");
        assert_eq!(resolved("America/Vancouver", "2020-01-15T12:00"), "2020-01-15T12:00:00-08:00");
    }

    #[test]
    fn skipped_and_repeated_times_resolve_to_their_first_moment() {
        assert_eq!(resolved("Europe/Berlin", "2030-03-31T02:00"), "2030-03-31T03:00:00+02:00");
        assert_eq!(resolved("Europe/Berlin", "2030-03-31T02:59"), "2030-03-31T03:00:00+02:00");
        assert_eq!(resolved("Europe/Berlin", "2030-10-27T02:30"), "2030-10-27T02:30:00+02:00");
    }

    #[test]
    fn the_last_day_of_the_calendar_is_valid() {
        assert_eq!(resolved("utc", "9999-12-31T23:59"), "9999-12-31T23:59:00Z");
        assert_eq!(resolved("Asia/Tokyo", "9999-12-31T23:59"), "9999-12-31T23:59:00+09:00");
    }

    #[test]
    fn a_zone_without_a_short_name_shows_its_offset() {
        let winter = seconds("2030-01-15T12:00:00Z");
        assert_eq!(zone("Europe/Berlin").abbreviation(winter), "CET");
        assert_eq!(zone("Asia/Dubai").abbreviation(winter), "+04");
    }

    #[test]
    fn every_released_name_stays_valid() {
        for name in include_str!("../../../tests/released/zones.txt").lines() {
            assert_eq!(zone(&name.to_lowercase()).name(), name);
            assert!(TimeZoneDatabase::bundled().get(name).is_ok(), "{name}");
        }
    }
}
