//! Errors in files, and their locations.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use muster_text::escape::escape_line;
use muster_views::configuration::EntryProblem;

use super::secret::Directory;
use crate::output::{Exit, Failure};

/// More problems would scroll the first ones out of view.
const SHOWN_MAX: usize = 50;

/// A file, or standard input.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) name: String,
    pub(super) directory: Directory,
}

/// Where an entry is defined.
#[derive(Clone, Debug)]
pub(super) struct SourceLocation {
    pub(super) source: Rc<Source>,
    pub(super) line: u64,
    /// The lines of its fields.
    pub(super) fields: BTreeMap<String, u64>,
}

impl SourceLocation {
    pub(super) fn new(source: &Rc<Source>, line: u64) -> SourceLocation {
        SourceLocation { source: Rc::clone(source), line, fields: BTreeMap::new() }
    }

    pub(super) fn directory(&self) -> &Directory {
        &self.source.directory
    }
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.source.name, self.line)
    }
}

#[derive(Debug, Default)]
pub(super) struct Problems(Vec<(String, u64, String)>);

impl Problems {
    pub(super) fn add(&mut self, source: &Source, line: u64, text: &str) {
        self.0.push((source.name.clone(), line, escape_line(text).into_owned()));
    }

    /// `entry` is the noun and the name.
    pub(super) fn add_at(
        &mut self,
        location: &SourceLocation,
        entry: &str,
        problem: &EntryProblem,
    ) {
        let (line, text) = match problem {
            EntryProblem::Field(field, text) if field.is_empty() => {
                (line_of_invalid_field(location, text), text.clone())
            }
            EntryProblem::Field(field, text) => {
                (location.fields.get(field), format!("{field}: {text}"))
            }
            EntryProblem::Server(status) => (None, status.message().to_owned()),
        };
        self.add(
            &location.source,
            line.copied().unwrap_or(location.line),
            &format!("{entry}: {text}"),
        );
    }

    pub(super) fn into_result(mut self) -> Result<(), Failure> {
        self.0.sort();
        self.0.dedup();
        let what = match self.0.len() {
            0 => return Ok(()),
            1 => "the files have a problem, nothing was changed".to_owned(),
            count => format!("the files have {count} problems, nothing was changed"),
        };
        let shown = self.0.into_iter().take(SHOWN_MAX);
        Err(shown.fold(Failure::new(what).exit(Exit::Usage), |failure, (file, line, text)| {
            failure.cause(format!("{file}:{line}: {text}"))
        }))
    }
}

/// The server's messages start like `invalid time zone: `, and have lists in the singular.
fn line_of_invalid_field<'a>(location: &'a SourceLocation, message: &str) -> Option<&'a u64> {
    let (named, _) = message.strip_prefix("invalid ")?.split_once(':')?;
    let named = named.to_lowercase().replace(' ', "_");
    location.fields.get(&named).or_else(|| location.fields.get(&format!("{named}s")))
}
