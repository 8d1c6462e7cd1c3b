//! Times, numbers and states as pages show them.

use std::fmt;

use askama::filters::HtmlSafe;
use muster_proto::v1::Liveness;
use muster_state::auth::user_name::UserName;
use muster_system::saturating_cast;
use muster_text::{format_seconds, rounded_seconds};
use muster_types::component::Component;
use muster_views::cluster::Cluster;
use muster_views::fleet::rfc3339;
use muster_views::incident::Severity;
use prost_types::Timestamp;

use super::request_context::{RequestContext, url};
use super::visitor_zone;

/// A `<time>` element with the exact time as its title; a dash if there is no time. Times are shown in
/// the visitor's zone.
#[derive(Clone, Debug, Default)]
pub(super) struct Time {
    /// In RFC 3339 and UTC.
    utc: String,
    title: String,
    text: String,
}

impl HtmlSafe for Time {}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Time { utc, title, text } = self;
        if utc.is_empty() {
            return f.write_str("–");
        }
        write!(f, "<time datetime=\"{utc}\" title=\"{title}\">{text}</time>")
    }
}

/// A time in the visitor's zone.
struct Local {
    date: time::Date,
    time: time::Time,
    zone: String,
}

impl Local {
    fn at(seconds: i64) -> Option<Local> {
        let zone = visitor_zone::current();
        let local = time::UtcDateTime::from_unix_timestamp(zone.local(seconds)?).ok()?;
        Some(Local { date: local.date(), time: local.time(), zone: zone.abbreviation(seconds) })
    }

    fn exact(&self) -> String {
        let (hour, minute, second) = self.time.as_hms();
        format!("{} {hour:02}:{minute:02}:{second:02} {}", self.date, self.zone)
    }
}

impl Time {
    /// Such as `2030-01-31 14:05:00 CET`.
    pub(super) fn exact(time: Option<Timestamp>) -> Time {
        Time::with_text(time, Local::exact)
    }

    /// Such as `2030-01-31 14:05 CET`.
    pub(super) fn minute(time: Option<Timestamp>) -> Time {
        Time::with_text(time, |Local { date, time, zone }| {
            format!("{date} {:02}:{:02} {zone}", time.hour(), time.minute())
        })
    }

    /// Such as `2030-01-31`.
    pub(super) fn day(time: Option<Timestamp>) -> Time {
        Time::with_text(time, |local| local.date.to_string())
    }

    fn with_text(time: Option<Timestamp>, text: impl Fn(&Local) -> String) -> Time {
        let Some(Timestamp { seconds, .. }) = time else { return Time::default() };
        let utc = rfc3339(Some(Timestamp { seconds, nanos: 0 }));
        match Local::at(seconds) {
            Some(local) => Time { utc, title: local.exact(), text: text(&local) },
            None => Time::default(),
        }
    }

    /// Without the element.
    pub(super) fn text(&self) -> &str {
        &self.text
    }
}

impl RequestContext {
    /// Such as `5m ago` or `in 3h12m`, by the time of the group. Without a quorum it is the exact
    /// time, because a growing age would blame a cluster for heartbeats that Muster cannot store.
    pub(super) fn relative(&self, time: Option<Timestamp>) -> Time {
        if !self.has_quorum {
            return Time::exact(time);
        }
        let ahead = time.map_or(0, |time| self.seconds_until(time));
        let text = match ahead {
            0 => "just now".to_owned(),
            ..0 => format!("{} ago", format_seconds(rounded_seconds(ahead.unsigned_abs()))),
            1.. => format!("in {}", format_seconds(rounded_seconds(ahead.unsigned_abs()))),
        };
        Time { text, ..Time::exact(time) }
    }

    pub(super) fn seconds_until(&self, time: Timestamp) -> i64 {
        let now = self.server.now().to_proto().unwrap_or_default();
        time.seconds.saturating_sub(now.seconds)
    }
}

/// Such as `10,000`.
pub(super) fn number(value: u64) -> String {
    match value {
        0..1000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1000), value % 1000),
    }
}

/// Such as `1 cluster` or `2,000 clusters`.
pub(super) fn count(value: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(value), if value == 1 { "" } else { "s" })
}

/// The same for the length of a list.
pub(super) fn count_of<T>(items: &[T], noun: &str) -> String {
    count(saturating_cast::<u64>(items.len()), noun)
}

/// A user at the start of the text keeps the prefix `user:` as it is.
pub(super) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first = if UserName::is_user(text) { None } else { letters.next() };
    first.into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// A message of the API as a sentence.
pub(super) fn sentence(text: &str) -> String {
    let end = if text.is_empty() || text.ends_with('.') { "" } else { "." };
    capitalized(text) + end
}

pub(super) fn or_dash(text: &str) -> String {
    if text.is_empty() { "–" } else { text }.to_owned()
}

pub(super) fn cluster_url(id: &str) -> String {
    url("/console/cluster", &[("id", id)])
}

/// A colour with its symbol. It is displayed as its class in the style sheet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tone {
    Good,
    Info,
    Idle,
    Late,
    Warn,
    Bad,
}

impl fmt::Display for Tone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A state as a word with a colour and a symbol.
#[derive(Clone, Copy, Debug)]
pub(super) struct Badge {
    pub(super) tone: Tone,
    pub(super) text: &'static str,
}

impl HtmlSafe for Badge {}

impl fmt::Display for Badge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<span class=\"badge {}\">{}</span>", self.tone, self.text)
    }
}

impl Badge {
    pub(super) const fn new(tone: Tone, text: &'static str) -> Badge {
        Badge { tone, text }
    }

    pub(super) fn of_cluster(cluster: &Cluster) -> Badge {
        let badge = Badge::of_liveness(cluster.liveness);
        match cluster.component.as_deref().and_then(Component::named) {
            Some(component) => Badge { text: component.heading(), ..badge },
            None if cluster.recovered => Badge::new(Tone::Info, "Up again"),
            None if cluster.last_heartbeat.is_none() => Badge { tone: Tone::Idle, ..badge },
            None => badge,
        }
    }

    pub(super) fn of_liveness(liveness: Liveness) -> Badge {
        match liveness {
            Liveness::Down => Badge::new(Tone::Bad, "Down"),
            Liveness::Unknown | Liveness::Unspecified => Badge::new(Tone::Warn, "Unknown"),
            Liveness::Up => Badge::new(Tone::Good, "Up"),
        }
    }

    pub(super) fn of_severity(severity: &Severity) -> Badge {
        match severity {
            Severity::Critical => Badge::new(Tone::Bad, "Critical"),
            Severity::Warning => Badge::new(Tone::Warn, "Warning"),
            Severity::Info | Severity::Other(_) => Badge::new(Tone::Idle, "Info"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_keep_the_names_of_users() {
        assert_eq!(["user:a locked", "users"].map(sentence), ["user:a locked.", "Users."]);
    }

    #[test]
    fn numbers_are_grouped() {
        assert_eq!([0, 999, 1000, 1_002_030].map(number), ["0", "999", "1,000", "1,002,030"]);
        assert_eq!([1, 2].map(|it| count(it, "cluster")), ["1 cluster", "2 clusters"]);
    }
}
