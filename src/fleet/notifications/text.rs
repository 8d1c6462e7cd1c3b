//! What a message says to people: plain text, with limits that hold in every format.

use muster_proto::muster::log::v1::{FleetEvent, IncidentChange, IncidentKind};

use super::message::{Message, Notice, SUBJECT_CHARS_MAX};
use super::problem::Problem;
use crate::runtime::clock;
use crate::state::incidents::IncidentExt as _;
use crate::state::monitoring::events::{kind_name, severity_name};
use crate::state::monitoring::sentences::event_sentence;

/// Notices that a message shows in full.
pub(super) const DETAILS_MAX: usize = 5;
pub(super) const TEST_SENTENCE: &str = "this is a test of the notifications of Muster";

// Sizes are in bytes after escaping.

/// That of a header in Slack.
const TITLE_BYTES_MAX: usize = 150;
/// Of a list, and of all lines about one notice: that of a section in Slack.
pub(super) const PARAGRAPH_BYTES_MAX: usize = 3000;
/// Enough for the longest subject, and below that of a summary in `PagerDuty`.
const SENTENCE_BYTES_MAX: usize = 900;
const LABELS_BYTES_MAX: usize = 800;
const ADDRESS_BYTES_MAX: usize = 300;
/// What remains of a longer subject, with room for the ID of its incident.
const SHORTENED_CHARS: usize = SUBJECT_CHARS_MAX - 40;

/// No line has control characters.
#[derive(Debug)]
pub(super) struct Text {
    pub(super) title: String,
    /// The lines about each of the first notices.
    pub(super) details: Vec<Vec<String>>,
    /// Lines that name all other notices.
    pub(super) lists: Vec<String>,
}

impl Text {
    /// Shows the first `details` notices in full. None if the message is not for people.
    pub(super) fn of(message: &Message, details: usize) -> Option<Text> {
        match message {
            Message::Digest(notices) => Some(Text::about("Muster", notices, details)),
            Message::Reminder { notices, omitted } => {
                let count = notices.len() + omitted;
                let prefix = format!("Muster reminder, {count} not acknowledged");
                let mut text = Text::about(&prefix, notices, details);
                if *omitted > 0 {
                    text.lists.push(format!("And {omitted} more: muster incident list"));
                }
                text.lists.push("To end the reminders: muster incident ack ID".to_owned());
                Some(text)
            }
            Message::Test(_) => Some(Text {
                title: "Muster: test".to_owned(),
                details: vec![vec![format!("[info] {TEST_SENTENCE}")]],
                lists: Vec::new(),
            }),
            Message::Events(_)
            | Message::Page { .. }
            | Message::Alerts(_)
            | Message::SignOfLife => None,
        }
    }

    fn about(prefix: &str, notices: &[Notice], details: usize) -> Text {
        let (first, others) = notices.split_at(details.min(notices.len()));
        Text {
            title: clip(&format!("{prefix}: {}", overview(notices)), TITLE_BYTES_MAX),
            details: first.iter().map(lines).collect(),
            lists: lists(others),
        }
    }
}

/// All lists in one line of any length.
pub(super) fn overview(notices: &[Notice]) -> String {
    lists(notices).join("; ")
}

/// Everything about one notice.
pub(super) fn lines(notice: &Notice) -> Vec<String> {
    let mut lines = vec![format!("[{}] {}", tag(notice), sentence(notice))];
    let Some(incident) = notice.incident() else {
        lines.push(format!("Time: {}", time(notice.event().time_us)));
        return lines;
    };
    let severity = severity_name(incident.severity());
    let heard = if incident.kind() == IncidentKind::ClusterUnheard && incident.last_seen_us != 0 {
        format!(", last heartbeat {}", time(incident.last_seen_us))
    } else {
        String::new()
    };
    let since = time(incident.opened().0);
    lines.push(format!("Incident {} ({severity}) since {since}{heard}", incident.id));
    let built_in = ["region", "tier"].into_iter();
    let built_in = built_in.filter_map(|key| Some(format!("{key}={}", incident.label(key)?)));
    let labels = incident.labels.iter().map(|it| format!("{}={}", it.key, it.value));
    let labels: Vec<String> = built_in.chain(labels).collect();
    if !labels.is_empty() {
        lines.push(format!("Labels: {}", clip(&labels.join(", "), LABELS_BYTES_MAX)));
    }
    if !incident.address.is_empty() {
        lines.push(format!("Address: {}", clip(&incident.address, ADDRESS_BYTES_MAX)));
    }
    if notice.change() != IncidentChange::Resolved {
        lines.push(format!("Next step: {}", Problem::next_step(incident)));
    }
    lines
}

pub(super) fn sentence(notice: &Notice) -> String {
    let event = FleetEvent { subject: shorten(&notice.event().subject), ..notice.event().clone() };
    clip(&event_sentence(&event), SENTENCE_BYTES_MAX)
}

/// Lines such as `[critical] lost (2): a, b`, in the order of their first notices.
pub(super) fn lists(notices: &[Notice]) -> Vec<String> {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    for notice in notices {
        let heading = format!("[{}] {}", tag(notice), problem(notice));
        match groups.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, names)) => names.push(name(notice)),
            None => groups.push((heading, vec![name(notice)])),
        }
    }
    let mut lines = Vec::new();
    for (heading, names) in groups {
        let count = if names.len() > 1 { format!(" ({})", names.len()) } else { String::new() };
        let continued = format!("{heading} (continued): ");
        let parts = join(&names, ", ", PARAGRAPH_BYTES_MAX - continued.len());
        lines.extend(parts.iter().enumerate().map(|(at, part)| {
            if at == 0 { format!("{heading}{count}: {part}") } else { format!("{continued}{part}") }
        }));
    }
    lines
}

/// Joins `items` to as few texts as the limit allows.
pub(super) fn join(items: &[String], separator: &str, bytes_max: usize) -> Vec<String> {
    let (mut texts, mut used) = (Vec::<String>::new(), 0);
    for item in items {
        let bytes = escaped_bytes(item);
        used += separator.len() + bytes;
        if let Some(last) = texts.last_mut().filter(|_| used <= bytes_max) {
            last.push_str(separator);
            last.push_str(item);
        } else {
            texts.push(item.clone());
            used = bytes;
        }
    }
    texts
}

/// The severity of a start, or else the change.
fn tag(notice: &Notice) -> &'static str {
    match notice.change() {
        IncidentChange::Acknowledged => "acknowledged",
        IncidentChange::Resolved => "resolved",
        IncidentChange::Opened | IncidentChange::Escalated | IncidentChange::Unspecified => {
            severity_name(notice.event().severity())
        }
    }
}

fn problem(notice: &Notice) -> String {
    let Some(incident) = notice.incident() else { return kind_name(notice.event().kind()) };
    let is_start = matches!(notice.change(), IncidentChange::Opened | IncidentChange::Escalated);
    let event = if is_start { notice.event() } else { incident.problem() };
    Problem::of(event.kind()).title.to_owned()
}

/// The subject, with the ID of the incident if it is not complete.
fn name(notice: &Notice) -> String {
    let Some(incident) = notice.incident() else { return shorten(&notice.event().subject) };
    let short = shorten(&incident.subject);
    if short.is_empty() {
        format!("incident {}", incident.id)
    } else if incident.subject.chars().count() > SUBJECT_CHARS_MAX {
        format!("{short} (incident {})", incident.id)
    } else {
        short
    }
}

fn shorten(subject: &str) -> String {
    let shown = subject.chars().map(visible);
    if subject.chars().count() > SUBJECT_CHARS_MAX {
        shown.take(SHORTENED_CHARS).chain(['…']).collect()
    } else {
        shown.collect()
    }
}

/// One line of at most `bytes_max` after escaping.
pub(super) fn clip(text: &str, bytes_max: usize) -> String {
    let text: String = text.chars().map(visible).collect();
    if escaped_bytes(&text) <= bytes_max {
        return text;
    }
    let mut used = '…'.len_utf8();
    let fitting = text.chars().take_while(|it| {
        used += char_bytes(*it);
        used <= bytes_max
    });
    fitting.chain(['…']).collect()
}

/// A space for what breaks a line or changes its direction.
fn visible(char: char) -> char {
    let is_layout = matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if char.is_control() || is_layout { ' ' } else { char }
}

fn escaped_bytes(text: &str) -> usize {
    text.chars().map(char_bytes).sum()
}

/// The most that any format needs.
fn char_bytes(char: char) -> usize {
    match char {
        '&' | '<' | '>' => "&amp;".len(),
        '"' | '\\' | '{' => 2,
        _ => char.len_utf8(),
    }
}

fn time(micros: u64) -> String {
    clock::rfc3339(micros - micros % 1_000_000)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::fleet::notifications::samples::lost;

    #[test]
    fn the_first_notices_are_complete_and_all_others_are_named() {
        let long = "x".repeat(200);
        let notices = vec![lost(1, "payroll"), lost(2, "a\nb"), lost(3, &long)];
        let text = Text::of(&Message::Reminder { notices, omitted: 4 }, 1).unwrap();
        let lines = [vec![text.title], text.details.concat(), text.lists].concat().join("\n");
        expect![[r#"
            Muster reminder, 7 not acknowledged: [critical] lost (3): payroll, a b, X…
            [critical] cluster payroll is LOST: three heartbeats are missing
            Incident 1 (critical) since 1970-01-01T00:10:00Z, last heartbeat 1970-01-01T00:01:00Z
            Labels: region=eu, tier=production, team=data
            Address: grpc://pachd.example:30650
            Next step: Check that pachd runs in the cluster and that it reaches Muster. Details: muster incident describe 1
            [critical] lost (2): a b, X… (incident 3)
            And 4 more: muster incident list
            To end the reminders: muster incident ack ID"#]]
        .assert_eq(&regex_lite::Regex::new("x{50,}").unwrap().replace_all(&lines, "X"));
    }
}
