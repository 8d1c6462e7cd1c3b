//! What a message says to people: plain text, with limits that hold in every format.
//!
//! A *notice* is an event or an update of an incident, and its *subject* is what it is about, such
//! as a cluster. The first notices of a message are shown in full, as *details*. The others appear
//! in *lists*, which only name their subjects after a *heading* such as `[critical] unknown`.

use std::cmp::Reverse;
use std::fmt;

use muster_base::runtime::clock;
use muster_log::{FleetEventKind, IncidentChange, IncidentKind};
use muster_state::LogTime;
use muster_state::events::{Closure, Details, Event, severity_name};
use muster_state::incidents::Incident;
use muster_state::monitoring::sentences::event_sentence;
use serde_json::Value;

use super::links::Link;
use super::message::{Message, Notice, SUBJECT_CHARS_MAX};
use super::origin::Origin;
use super::problem::ProblemDescription;
use super::sizes::{clip, join, space_if_control};
use super::summary::Summary;

/// The most notices that a message shows in full.
pub(super) const DETAILS_MAX: usize = 5;
pub(super) const TEST_SENTENCE: &str = "this is a test of the notifications of Muster";

// Sizes are in bytes after escaping.

/// The limit of the JSON for Slack or Teams. Both document higher limits, but Slack is known to
/// reject blocks of about 13,000 characters in all, and Teams may count its 28 KB in UTF-16.
pub(super) const BODY_BYTES_MAX: usize = 12_500;
/// A title must fit into a header block of Slack.
const TITLE_BYTES_MAX: usize = 150;
/// Each line must fit into a section block of Slack.
pub(super) const PARAGRAPH_BYTES_MAX: usize = 3000;
const LABELS_BYTES_MAX: usize = 800;
const ADDRESS_BYTES_MAX: usize = 300;
/// The characters that remain of a subject that is too long. The other 40 are for the incident ID.
const SHORTENED_CHARS: usize = SUBJECT_CHARS_MAX - 40;

/// What the notices of one list have in common, such as `[critical] unknown`.
#[derive(PartialEq)]
struct Heading {
    tag: &'static str,
    title: String,
}

impl fmt::Display for Heading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.tag, self.title)
    }
}

/// A message for people, before it has a format. No line has control characters.
#[derive(Debug)]
pub(super) struct Text {
    pub(super) title: String,
    /// The lines about each of the first notices.
    pub(super) details: Vec<Vec<String>>,
    /// Lines that name all other notices.
    pub(super) lists: Vec<String>,
    /// The link to the console, and those to the runbooks.
    pub(super) links: Vec<Link>,
}

impl Text {
    /// Shows the first `details_max` notices in full. None if the message is not for people.
    pub(super) fn of(message: &Message, details_max: usize, origin: &Origin) -> Option<Text> {
        let text = match message {
            Message::Digest(notices) => {
                Text::about(&origin.headline("Muster"), notices, details_max, None)
            }
            Message::Reminder { notices, omitted, now } => {
                let count = notices.len() + omitted;
                let prefix = origin.headline(&format!("Muster reminder, {count} not acknowledged"));
                let mut text = Text::about(&prefix, notices, details_max, Some(*now));
                if *omitted > 0 {
                    text.lists.push(format!("And {omitted} more: muster incident list"));
                }
                text.lists.push("To stop the reminders: muster incident ack ID".to_owned());
                text
            }
            Message::Test(_) => Text {
                title: origin.headline("Muster: test"),
                details: vec![vec![format!("[info] {TEST_SENTENCE}")]],
                lists: Vec::new(),
                links: Vec::new(),
            },
            Message::Events(_)
            | Message::Page { .. }
            | Message::Alerts(_)
            | Message::SignOfLife => return None,
        };

        let mut links = Vec::from_iter(origin.links.message(message).map(Link::to_console));
        // Without details, the names in the lists need all of the space.
        if details_max > 0 {
            links.extend(origin.links.runbooks(message.notices()));
        }
        Some(Text { links, ..text })
    }

    fn about(prefix: &str, notices: &[Notice], details_max: usize, now: Option<LogTime>) -> Text {
        let (first, others) = notices.split_at(details_max.min(notices.len()));
        Text {
            title: clip(&format!("{prefix}: {}", overview(notices)), TITLE_BYTES_MAX),
            details: first.iter().map(|it| lines(it, now)).collect(),
            lists: lists(others),
            links: Vec::new(),
        }
    }
}

/// Formats a message with as many details as fit into [`BODY_BYTES_MAX`]. Lists name the others.
pub(super) fn fit(message: &Message, origin: &Origin, format: fn(&Text) -> Value) -> Option<Value> {
    for details_max in (1..=DETAILS_MAX).rev() {
        let body = format(&Text::of(message, details_max, origin)?);
        if body.to_string().len() <= BODY_BYTES_MAX {
            return Some(body);
        }
    }
    Some(format(&Text::of(message, 0, origin)?))
}

/// Summarizes the notices in one line, such as `[critical] unknown: c; [resolved] unknown (2): a, b`.
///
/// Callers clip the line, so openings and escalations come first, the most severe at the front.
/// Within a severity, *general* notices lead. They are about a region or Muster itself, and so may
/// explain the problems of many clusters.
///
/// Each heading but the last has at most two names, which leaves space for the later headings.
pub(super) fn overview(notices: &[Notice]) -> String {
    let mut sorted: Vec<&Notice> = notices.iter().collect();
    sorted.sort_by_key(|it| (!it.is_start(), Reverse(it.severity()), !it.is_general()));
    let groups = names_by_heading(sorted);

    let parts = groups.iter().zip(1..).map(|((heading, names), number)| match names.as_slice() {
        [] => heading.to_string(),
        // A title such as `down: database` has a colon already.
        [name] if heading.title.contains(':') => format!("{heading} in {name}"),
        [name] => format!("{heading}: {name}"),
        [first, second, _, ..] if number < groups.len() => {
            format!("{heading} ({}): {first}, {second}, …", names.len())
        }
        _ => format!("{heading} ({}): {}", names.len(), names.join(", ")),
    });
    parts.collect::<Vec<_>>().join("; ")
}

/// The details of one notice. With `now`, a cluster's silence is counted until then.
pub(super) fn lines(notice: &Notice, now: Option<LogTime>) -> Vec<String> {
    let first = format!("[{}] {}", tag(notice), sentence(notice, now));
    let mut lines = vec![clip(&first, PARAGRAPH_BYTES_MAX)];
    let Some(incident) = notice.incident() else {
        lines.push(format!("Time: {}", format_time(notice.event().time)));
        return lines;
    };

    let severity = severity_name(incident.severity());
    let last_worked = match incident.last_worked() {
        Some(time) if incident.kind == IncidentKind::ClusterUnheard => {
            format!(", last worked {}", format_time(time))
        }
        Some(_) | None => String::new(),
    };
    let since = format_time(incident.opened());
    let is_stored = incident.id != 0;
    let number = if is_stored { format!(" {}", incident.id) } else { String::new() };
    lines.push(format!("Incident{number} ({severity}) since {since}{last_worked}"));
    if incident.merged > 0 {
        lines.push(format!("Similar earlier incidents that were not sent: {}", incident.merged));
    }

    // A notice of the acknowledgement itself already reports it in the first line.
    if let Some(event) = incident.acknowledgement()
        && notice.change() != IncidentChange::Acknowledged
    {
        lines.push(acknowledgement_line(event));
    }
    lines.extend(label_lines(incident));
    if !incident.address.is_empty() {
        lines.push(format!("Address: {}", clip(&incident.address, ADDRESS_BYTES_MAX)));
    }
    if notice.change() != IncidentChange::Resolved {
        lines.push(format!("Next step: {}", ProblemDescription::next_step(incident)));
    }
    lines
}

fn acknowledgement_line(event: &Event) -> String {
    let by = event.principal.as_ref().map_or(String::new(), |name| format!(" by {name}"));
    let note = event.details.note().map_or(String::new(), |note| format!(": {note}"));
    clip(&format!("Acknowledged{by}{note}"), PARAGRAPH_BYTES_MAX)
}

/// One line for the labels that operators have set, and one for the labels that the agent reports.
/// The two lines share their limit.
fn label_lines(incident: &Incident) -> Vec<String> {
    let keys = ["region", "tier"]
        .into_iter()
        .chain(incident.labels.iter().map(|label| label.key.as_str()));
    let (reported, configured): (Vec<_>, Vec<_>) =
        keys.partition(|key| incident.reported_labels.iter().any(|reported| reported == key));
    let bytes_max = if reported.is_empty() { LABELS_BYTES_MAX } else { LABELS_BYTES_MAX / 2 };

    let line = |title: &str, keys: Vec<&str>| {
        let pairs =
            keys.into_iter().filter_map(|key| Some(format!("{key}={}", incident.label(key)?)));
        let text = pairs.collect::<Vec<_>>().join(", ");
        (!text.is_empty()).then(|| format!("{title}: {}", clip(&text, bytes_max)))
    };
    line("Labels", configured)
        .into_iter()
        .chain(line("Labels from the agent, ignored by policies", reported))
        .collect()
}

/// Describes a notice in a sentence. Only the subject is shortened, so callers must clip the result.
pub(super) fn sentence(notice: &Notice, now: Option<LogTime>) -> String {
    // A reminder describes the problem as it is now.
    let event = match (notice.incident(), now) {
        (Some(incident), Some(_)) if notice.is_start() => incident.current_problem(),
        _ => notice.event(),
    };
    let event = Event { subject: shorten(&event.subject), ..event.clone() };
    match (notice.incident(), now) {
        (Some(incident), Some(now)) => ProblemDescription::sentence(incident, &event, now),
        (Some(incident), None) => ProblemDescription::update_sentence(incident, &event),
        (None, _) => event_sentence(&event),
    }
}

/// Headings such as `[critical] unknown` with their names, in the order of their first notices.
fn names_by_heading<'a>(
    notices: impl IntoIterator<Item = &'a Notice>,
) -> Vec<(Heading, Vec<String>)> {
    let mut groups: Vec<(Heading, Vec<String>)> = Vec::new();
    for notice in notices {
        let heading = Heading { tag: tag(notice), title: problem_title(notice) };
        match groups.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, names)) => names.extend(listed_name(notice)),
            None => groups.push((heading, Vec::from_iter(listed_name(notice)))),
        }
    }
    groups
}

/// Lines such as `[critical] unknown (2): a, b`.
pub(super) fn lists(notices: &[Notice]) -> Vec<String> {
    let mut lines = Vec::new();
    for (heading, names) in names_by_heading(notices) {
        if names.is_empty() {
            lines.push(heading.to_string());
            continue;
        }
        let count = if names.len() > 1 { format!(" ({})", names.len()) } else { String::new() };
        let continued = format!("{heading} (continued): ");
        let parts = join(&names, ", ", PARAGRAPH_BYTES_MAX - continued.len());
        lines.extend(parts.iter().enumerate().map(|(at, part)| {
            if at == 0 { format!("{heading}{count}: {part}") } else { format!("{continued}{part}") }
        }));
    }
    lines
}

/// The word in brackets: the severity of an opening or escalation, or else the change. An incident
/// that ends without a recovery is not called `resolved`, but `deleted` or `muted`, for example.
fn tag(notice: &Notice) -> &'static str {
    let event = notice.event();
    match (notice.change(), &event.details) {
        (IncidentChange::Acknowledged, _) => "acknowledged",
        (IncidentChange::Resolved, Details::Plain(FleetEventKind::ClusterDeleted)) => "deleted",
        (IncidentChange::Resolved, Details::Resolved { closure: Some(closure), .. }) => {
            if *closure == Closure::Muted { "silenced" } else { closure.name() }
        }
        (IncidentChange::Resolved, _) => "resolved",
        _ => severity_name(event.severity),
    }
}

fn problem_title(notice: &Notice) -> String {
    let Some(incident) = notice.incident() else {
        return match notice.event().kind() {
            FleetEventKind::QuorumRestored => "Muster was unavailable".to_owned(),
            _ => notice.event().type_name(),
        };
    };
    let title = if has_own_heading(notice) {
        shorten(&Summary::of(incident).title)
    } else if notice.is_start() {
        ProblemDescription::of_event(notice.event()).title.to_owned()
    } else {
        ProblemDescription::of_event(incident.current_problem()).title.to_owned()
    };

    let is_acknowledged = notice.is_start() && incident.acknowledgement().is_some();
    if is_acknowledged { format!("{title}, acknowledged") } else { title }
}

/// Clusters and regions can be many, so they are listed below a common heading. An incident about
/// Muster itself has its title as the heading, which names its subject.
fn has_own_heading(notice: &Notice) -> bool {
    notice.incident().is_some_and(|incident| {
        !incident.is_about_cluster() && incident.kind != IncidentKind::RegionDisrupted
    })
}

/// The subject as a list shows it. A shortened subject is followed by the ID of its incident.
/// Returns `None` without a subject, as for the license or the whole fleet.
fn listed_name(notice: &Notice) -> Option<String> {
    if has_own_heading(notice) {
        return None;
    }

    let subject = notice.incident().map_or(&notice.event().subject, |it| &it.subject);
    let short = shorten(subject);
    if short.is_empty() {
        return None;
    }

    if let Some(incident) = notice.incident()
        && subject.chars().count() > SUBJECT_CHARS_MAX
    {
        return Some(format!("{short} (incident {})", incident.id));
    }
    Some(short)
}

fn shorten(subject: &str) -> String {
    let shown: String = subject.chars().map(space_if_control).collect();
    if shown.chars().count() <= SUBJECT_CHARS_MAX {
        return shown;
    }
    muster_text::shorten::with_ellipsis(&shown, SHORTENED_CHARS + 1).into_owned()
}

fn format_time(time: LogTime) -> String {
    let micros = time.as_micros();
    let whole_seconds_us = micros - micros % 1_000_000;
    clock::rfc3339(whole_seconds_us)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use expect_test::expect;
    use muster_log::Severity;
    use muster_state::incidents::{Incident, IncidentUpdate};

    use muster_state::events::{Outage, OutageStage};

    use super::*;
    use crate::samples::{incident, lost};

    fn updated(mut incident: Incident, change: IncidentChange, event: Event) -> Arc<Incident> {
        incident.updates.push(IncidentUpdate::new(change, event));
        Arc::new(incident)
    }

    fn ended(subject: &str, kind: FleetEventKind, how: &str) -> Notice {
        let closure = [Closure::Muted, Closure::Maintenance, Closure::Deleted]
            .into_iter()
            .find(|it| it.name() == how);
        let event = match kind {
            FleetEventKind::IncidentResolved => Event::new(Details::Resolved {
                problem: FleetEventKind::ClusterLost,
                closure,
                reason: String::new(),
            }),
            _ => Event::new(kind),
        };
        Notice::Update(updated(incident(1, subject), IncidentChange::Resolved, event), 1)
    }

    fn general(
        kind: IncidentKind,
        problem: FleetEventKind,
        severity: Severity,
        subject: &str,
    ) -> Notice {
        let mut incident = Incident { kind, ..incident(1, subject) };
        let event = &mut incident.updates[0].event;
        event.details = problem.into();
        event.severity = severity;
        Notice::Update(Arc::new(incident), 0)
    }

    #[test]
    fn a_title_starts_with_the_worst_and_names_the_subjects_of_each_problem() {
        use FleetEventKind as Event;
        let license = general(IncidentKind::License, Event::LicenseExpiring, Severity::Warning, "");
        assert_eq!(overview(std::slice::from_ref(&license)), "[warning] The license expires soon");
        assert_eq!(lists(std::slice::from_ref(&license)), ["[warning] The license expires soon"]);
        let notices = [
            ended("a", Event::ClusterRecovered, "RECOVERING"),
            ended("b", Event::IncidentResolved, ""),
            license,
            lost(2, "db"),
            general(
                IncidentKind::RegionDisrupted,
                Event::RegionDisrupted,
                Severity::Critical,
                "eu",
            ),
        ];
        assert_eq!(
            overview(&notices),
            "[critical] region disrupted: eu; [critical] unknown: db; \
             [warning] The license expires soon; [resolved] unknown (2): a, b"
        );
    }

    #[test]
    fn an_end_without_a_recovery_is_not_called_resolved() {
        let muted = ended("a", FleetEventKind::IncidentResolved, "muted");
        assert_eq!(overview(&[muted]), "[silenced] unknown: a");
        assert_eq!(
            overview(&[ended("a", FleetEventKind::ClusterDeleted, "")]),
            "[deleted] unknown: a"
        );
    }

    #[test]
    fn a_start_and_an_acknowledgement_have_the_whole_note_once() {
        let note = "n".repeat(muster_state::limits::NOTE_BYTES_MAX);
        let details = Details::Acknowledged {
            problem: FleetEventKind::ClusterLost,
            note: Some(note.clone()),
        };
        let event = Event { principal: Some("user:bob".to_owned()), ..Event::new(details) };
        let merged = Incident { merged: 3, ..incident(1, "a") };
        let incident = updated(merged, IncidentChange::Acknowledged, event);
        for (at, title) in
            [(0, "[critical] unknown, acknowledged: a"), (1, "[acknowledged] unknown: a")]
        {
            let notice = Notice::Update(Arc::clone(&incident), at);
            let text = lines(&notice, None).join("\n");
            assert_eq!(text.matches(&format!("by user:bob: {note}")).count(), 1, "{text}");
            assert!(text.contains("Similar earlier incidents that were not sent: 3"), "{text}");
            assert_eq!(overview(&[notice]), title);
        }
    }

    #[test]
    fn the_acknowledgement_of_an_outage_names_its_component() {
        let mut outage = incident(1, "a");
        let problem = Some("connection refused".to_owned());
        outage.updates[0].event.details =
            Outage { problem, ..Outage::at(OutageStage::Lost) }.into();
        let details = Details::Acknowledged { problem: FleetEventKind::ClusterLost, note: None };
        let event = Event { incident: Some(1), ..Event::new(details) };
        let notice = Notice::Update(updated(outage, IncidentChange::Acknowledged, event), 1);
        let text = lines(&notice, None).join("\n");
        assert!(text.contains("1 (a: down: pachd) was acknowledged"), "{text}");
    }

    #[test]
    fn the_first_notices_are_complete_and_all_others_are_named() {
        let long = "x".repeat(200);
        let notices = vec![lost(1, "payroll"), lost(2, "a\nb"), lost(3, &long)];
        let reminder =
            Message::Reminder { notices, omitted: 4, now: LogTime::from_micros(7_260_000_000) };
        let text = Text::of(&reminder, 1, &Origin::default()).unwrap();
        let lines = [vec![text.title], text.details.concat(), text.lists].concat().join("\n");
        expect![[r#"
            Muster reminder, 7 not acknowledged: [critical] unknown (3): payroll, a b, X…
            [critical] cluster payroll is unknown: no heartbeat for 2h
            Incident 1 (critical) since 1970-01-01T00:10:00Z, last worked 1970-01-01T00:01:00Z
            Labels: region=eu, tier=production, team=data
            Address: grpc://pachd.example:30650
            Next step: Check that pachd runs in the cluster and that it reaches Muster. Runbook: "MusterClusterUnknown". Details: muster incident describe 1
            [critical] unknown (2): a b, X… (incident 3)
            And 4 more: muster incident list
            To stop the reminders: muster incident ack ID"#]]
        .assert_eq(&regex_lite::Regex::new("x{50,}").unwrap().replace_all(&lines, "X"));
    }
}
