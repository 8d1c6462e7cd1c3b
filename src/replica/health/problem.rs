//! One problem of a replica.

use std::fmt;

use muster_text::escape::escape_line;

use super::ProblemKind;

/// Names of users are shortened to this, so that bulletins and statuses stay small.
const OBJECT_CHARS_MAX: usize = 64;
/// No replica can have this name.
const ALL_REPLICAS: &str = "all replicas";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub kind: ProblemKind,
    /// The connector or receiver that it concerns; empty for other kinds.
    pub(super) object: String,
    /// What is wrong, and the remedy. It has no secrets, because probes show it to anybody.
    pub(super) text: String,
}

impl Problem {
    pub fn new(kind: ProblemKind, text: impl Into<String>) -> Problem {
        Problem { kind, object: String::new(), text: text.into() }
    }

    /// `describe` gets the name of the object in a form that is safe to show.
    pub fn about(kind: ProblemKind, object: &str, describe: impl Fn(&str) -> String) -> Problem {
        let object: String = escape_line(object).chars().take(OBJECT_CHARS_MAX).collect();
        Problem { kind, text: describe(&object), object }
    }

    /// Whether both are one problem, although their texts may have other figures.
    pub(super) fn is_same(&self, other: &Problem) -> bool {
        self.kind == other.kind && self.object == other.object
    }

    /// The subject of its incident: for the replica with this name, or for the whole group.
    pub(super) fn subject(&self, replica: Option<&str>) -> String {
        let topic = format!("{} {}", self.kind.topic(), self.object);
        format!("{}: {}", replica.unwrap_or(ALL_REPLICAS), topic.trim_end())
    }

    /// Whether the incident with this subject is about the replica, alone or with all others.
    pub(super) fn concerns(subject: &str, replica: &str) -> bool {
        subject.split_once(": ").is_some_and(|(name, _)| name == replica || name == ALL_REPLICAS)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
