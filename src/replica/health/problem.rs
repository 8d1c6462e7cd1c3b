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

impl RecordedProblem<'_> {
    /// The inverse of [`HealthProblem::subject`]. `None` for other incidents, and for the problems of a
    /// newer release.
    pub fn of(incident: &Incident) -> Option<RecordedProblem<'_>> {
        if incident.kind != IncidentKind::ReplicaProblem {
            return None;
        }
        let kind = ProblemKind::with_label(incident.problem().details.problem_label()?)?;
        let (replica, rest) = incident.subject.split_once(": ")?;
        let object = rest.strip_prefix(kind.topic())?.trim_start();
        Some(RecordedProblem {
            kind,
            replica: (replica != ALL_REPLICAS).then_some(replica),
            object,
        })
    }

    pub fn title(&self) -> String {
        self.kind.wording().title(self.replica, self.object)
    }
}

impl HealthProblem {
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> HealthProblem {
        HealthProblem { kind, object: String::new(), text: text.into() }
    }

    /// `describe` gets the name of the object in a form that is safe to show.
    pub fn about(
        kind: ProblemKind,
        object: &str,
        describe: impl Fn(&str) -> String,
    ) -> HealthProblem {
        let object: String = escape_line(object).chars().take(OBJECT_CHARS_MAX).collect();
        HealthProblem { kind, text: describe(&object), object }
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
        format!("{}: {}", replica.unwrap_or(ALL_REPLICAS), topic.trim_end())
    }

    /// Whether the incident with this subject is about the replica, alone or with all others.
    pub(super) fn concerns(subject: &str, replica: &str) -> bool {
        subject.split_once(": ").is_some_and(|(name, _)| name == replica || name == ALL_REPLICAS)
    }
}

impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
