//! Time zones of schedules. Times of type `i64` are seconds since the Unix epoch.

use std::str::FromStr;

use chrono::{DateTime, Datelike as _, SecondsFormat, TimeZone as _};
use chrono_tz::{GapInfo, TZ_VARIANTS, Tz};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Zone(Tz);

impl Default for Zone {
    fn default() -> Zone {
        Zone(Tz::UTC)
    }
}

/// Accepts a name in any case; an empty one is UTC.
impl FromStr for Zone {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Zone, &'static str> {
        let found = TZ_VARIANTS.iter().find(|zone| zone.name().eq_ignore_ascii_case(name));
        found
            .map(|zone| Zone(*zone))
            .or_else(|| name.is_empty().then(Zone::default))
            .ok_or("it must be a name in the IANA time zone database, such as Europe/Berlin or UTC")
    }
}

impl Zone {
    /// UTC, and then the zones that are named after a place.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let all = TZ_VARIANTS.iter().map(|zone| zone.name());
        let places = all.filter(|name| name.contains('/') && !name.starts_with("Etc/"));
        ["UTC"].into_iter().chain(places)
    }

    pub fn name(self) -> &'static str {
        self.0.name()
    }

    /// In RFC 3339, with the offset of this zone.
    pub fn format(self, micros: u64) -> Option<String> {
        let local = DateTime::from_timestamp(i64::try_from(micros / 1_000_000).ok()?, 0)?;
        let local = local.with_timezone(&self.0);
        Some(local.to_rfc3339_opts(SecondsFormat::Secs, true))
    }

    /// For people, such as `Thu 2030-01-31 18:00 (Europe/Berlin)`.
    pub fn describe(self, seconds: i64) -> String {
        let local = DateTime::from_timestamp(seconds, 0).unwrap_or_default().with_timezone(&self.0);
        let time = local.naive_local().to_string();
        let minutes = time.rsplit_once(':').map_or(time.as_str(), |(minutes, _)| minutes);
        format!("{} {minutes} ({})", local.weekday(), self.name())
    }

    /// The short name of the zone at this time, such as `CET`, or its offset if it has none.
    pub fn abbreviation(self, seconds: i64) -> String {
        let local = DateTime::from_timestamp(seconds, 0).unwrap_or_default().with_timezone(&self.0);
        local.offset().to_string()
    }

    /// The moment at which the clocks of this zone show `local`, a date and time counted as in UTC.
    /// A repeated time resolves to its first occurrence, and a skipped one to the clock change.
    pub fn resolve(self, local: i64) -> Option<i64> {
        let local = DateTime::from_timestamp(local, 0)?.naive_utc();
        let first = self.0.from_local_datetime(&local).earliest();
        Some(first.or_else(|| GapInfo::new(&local, &self.0)?.end)?.timestamp())
    }

    /// The inverse of [`Zone::resolve`].
    pub fn local(self, time: i64) -> Option<i64> {
        let local = DateTime::from_timestamp(time, 0)?.with_timezone(&self.0);
        Some(local.naive_local().and_utc().timestamp())
    }
}
