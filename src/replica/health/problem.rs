//! One problem of a replica.

use std::fmt;

use muster_log::IncidentKind;
use muster_state::incidents::Incident;
use muster_text::escape::escape_line;

use super::ProblemKind;

/// Names of users are shortened to this, so that health updates and statuses stay small.
const OBJECT_CHARS_MAX: usize = 64;
/// No replica can have this name.
const ALL_REPLICAS: &str = "all replicas";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HealthProblem {
    pub kind: ProblemKind,
    /// The connector or receiver that it concerns; empty for other kinds.
    pub(super) object: String,
    /// What is wrong, and the remedy. It has no secrets, because probes show it to anybody.
    pub(super) text: String,
    /// Any other leader would have it, too. Only the replica that has it knows that.
    pub(super) is_of_any_leader: bool,
}

/// The problem that an incident has recorded.
#[derive(Clone, Copy, Debug)]
pub struct RecordedProblem<'a> {
    pub kind: ProblemKind,
    /// `None` for the whole group.
    pub replica: Option<&'a str>,
    /// The connector or receiver; empty for other kinds.
    pub object: &'a str,
}

/// What an incident is about. It is stored as a text, such as `eu-1: connector okta`.
struct Subject<'a> {
    /// `None` for the whole group.
    replica: Option<&'a str>,
    topic: &'a str,
}

impl Subject<'_> {
    fn parse(text: &str) -> Option<Subject<'_>> {
        let (replica, topic) = text.split_once(": ")?;
        Some(Subject { replica: (replica != ALL_REPLICAS).then_some(replica), topic })
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.replica.unwrap_or(ALL_REPLICAS), self.topic)
    }
}

impl RecordedProblem<'_> {
    /// The inverse of [`HealthProblem::subject`]. `None` for other incidents, and for the problems of a
    /// newer release.
    pub fn of(incident: &Incident) -> Option<RecordedProblem<'_>> {
        if incident.kind != IncidentKind::ReplicaProblem {
            return None;
        }
        let kind = ProblemKind::with_label(incident.problem().details.problem_label()?)?;
        let Subject { replica, topic } = Subject::parse(&incident.subject)?;
        let object = topic.strip_prefix(kind.topic())?.trim_start();
        Some(RecordedProblem { kind, replica, object })
    }

    pub fn title(&self) -> String {
        self.kind.wording().title(self.replica, self.object)
    }
}

impl HealthProblem {
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> HealthProblem {
        HealthProblem { kind, object: String::new(), text: text.into(), is_of_any_leader: false }
    }

    #[must_use]
    pub fn of_any_leader(self) -> HealthProblem {
        HealthProblem { is_of_any_leader: true, ..self }
    }

    /// `describe` gets the name of the object in a form that is safe to show.
    pub fn about(
        kind: ProblemKind,
        object: &str,
        describe: impl Fn(&str) -> String,
    ) -> HealthProblem {
        let object: String = escape_line(object).chars().take(OBJECT_CHARS_MAX).collect();
        HealthProblem { kind, text: describe(&object), object, is_of_any_leader: false }
    }

    /// Whether both are one problem, although their texts may have other figures.
    pub(super) fn is_same(&self, other: &HealthProblem) -> bool {
        self.kind == other.kind && self.object == other.object
    }

    /// The problem that explains this one if both are present.
    pub(super) fn cause(&self) -> Option<HealthProblem> {
        let needs_connector =
            matches!(self.kind, ProblemKind::DirectoryFailing | ProblemKind::DirectoryUnreachable);
        needs_connector
            .then(|| HealthProblem { kind: ProblemKind::ConnectorFailing, ..self.clone() })
    }

    /// The subject of its incident: for the replica with this name, or for the whole group.
    pub fn subject(&self, replica: Option<&str>) -> String {
        let topic = format!("{} {}", self.kind.topic(), self.object);
        Subject { replica, topic: topic.trim_end() }.to_string()
    }

    /// Whether the incident with this subject is about the replica, alone or with all others.
    pub(super) fn concerns(subject: &str, replica: &str) -> bool {
        Subject::parse(subject).is_some_and(|it| it.replica.is_none_or(|name| name == replica))
    }
}

impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
