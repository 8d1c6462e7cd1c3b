//! Compares the directory with the Secrets of a running group.

use std::fmt;

use super::history::History;
use super::sources::{
    BACKUP_KEY, BOOTSTRAP_TOKEN, DATA_KEY, Entries, Kind, LICENSE, PREVIOUS_BACKUP_KEY,
    PREVIOUS_DATA_KEY, Source,
};
use crate::installation::license::License;

/// One file, and its part of the Secrets.
pub(super) struct Comparison {
    pub(super) source: Source,
    pub(super) own: Option<Entries>,
    pub(super) running: Option<Entries>,
}

/// Why a file must not replace what the group has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Objection {
    OtherInstallation,
    /// The directory has never had the running version.
    Unknown,
    Older,
    EndsEarlier,
    /// The running key would be in no file, although it has encrypted data.
    DropsKey {
        previous: &'static str,
    },
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Objection::OtherInstallation => {
                f.write_str("the Secret belongs to another installation")
            }
            Objection::Unknown => {
                f.write_str("the Secret has a version that this directory has never had")
            }
            Objection::Older => f.write_str("the Secret has a newer version"),
            Objection::EndsEarlier => f.write_str("the license in the Secret expires later"),
            Objection::DropsKey { previous } => {
                write!(f, "the key in the Secret has encrypted data, but is not in {previous}")
            }
        }
    }
}

impl Comparison {
    pub(super) fn is_change(&self) -> bool {
        self.own != self.running && (self.own.is_some() || self.source.kind == Kind::Previous)
    }

    /// `all` has the comparisons of the release.
    pub(super) fn objection(&self, all: &[Comparison], history: &History) -> Option<Objection> {
        if !self.is_change() {
            return None;
        }
        let running = self.running.as_ref()?;
        let file = self.source.file.as_str();
        if file == BOOTSTRAP_TOKEN {
            return Some(Objection::OtherInstallation);
        }

        let Some(running_position) = history.position(file, running) else {
            return Some(Objection::Unknown);
        };
        // A rotation swaps keys, so an earlier one returns to such a file.
        if self.source.kind == Kind::Previous {
            return None;
        }
        let own = self.own.as_ref()?;
        if history.position(file, own).is_some_and(|position| position < running_position) {
            return Some(Objection::Older);
        }

        let previous = match file {
            DATA_KEY => PREVIOUS_DATA_KEY,
            BACKUP_KEY => PREVIOUS_BACKUP_KEY,
            LICENSE if License::end(text(own)) < License::end(text(running)) => {
                return Some(Objection::EndsEarlier);
            }
            _ => return None,
        };
        let kept = all.iter().find(|it| it.source.file == previous).and_then(|it| it.own.as_ref());
        (kept.map(text) != Some(text(running))).then_some(Objection::DropsKey { previous })
    }
}

fn text(entries: &Entries) -> &str {
    entries.values().next().map_or("", String::as_str)
}

#[cfg(test)]
mod tests {
    use super::super::sources::ROOT_TOKEN;
    use super::*;

    fn entries(text: &str) -> Option<Entries> {
        (!text.is_empty()).then(|| Entries::from([("key".to_owned(), text.to_owned())]))
    }

    /// Each file has its versions in the directory, of which the last is the present one, and the running one.
    fn objections(files: &[(&str, &[&str], &str)]) -> Vec<Objection> {
        let mut history = History::default();
        let mut all = Vec::new();
        for (file, versions, running) in files {
            for version in versions.iter().filter_map(|it| entries(it)) {
                history.note(file, &version);
            }
            let kind = if file.contains("previous") { Kind::Previous } else { Kind::Optional };
            let source =
                Source { file: (*file).to_owned(), secret: String::new(), key: None, kind };
            let own = entries(versions.last().unwrap());
            all.push(Comparison { source, own, running: entries(running) });
        }
        all.iter().filter_map(|it| it.objection(&all, &history)).collect()
    }

    #[test]
    fn only_a_version_that_the_directory_has_replaced_is_replaced() {
        for (versions, running, expected) in [
            (&["a"][..], "", None),
            (&["a"], "a", None),
            (&["a", "b", "c"], "a", None),
            (&[""], "from a secret store", None),
            (&["a"], "b", Some(Objection::Unknown)),
            (&["a", "c"], "b", Some(Objection::Unknown)),
            (&["a", "b", "a"], "b", Some(Objection::Older)),
        ] {
            let found = objections(&[(ROOT_TOKEN, versions, running)]);
            assert_eq!(found, Vec::from_iter(expected), "{versions:?} over {running}");
        }
        assert_eq!(
            objections(&[(BOOTSTRAP_TOKEN, &["a", "b"], "a")]),
            [Objection::OtherInstallation]
        );
    }

    #[test]
    fn a_rotation_keeps_the_key_that_has_encrypted_data() {
        let dropped =
            objections(&[(BACKUP_KEY, &["a", "b"], "a"), (PREVIOUS_BACKUP_KEY, &[""], "")]);
        assert_eq!(dropped, [Objection::DropsKey { previous: PREVIOUS_BACKUP_KEY }]);
        assert_eq!(objections(&[(PREVIOUS_BACKUP_KEY, &[""], "a")]), [Objection::Unknown]);

        // The steps of two rotations.
        for (keys, key, previous_keys, previous) in [
            (&["a"][..], "a", &["b"][..], ""),
            (&["a", "b"], "a", &["b", "a"], "b"),
            (&["a", "b"], "b", &["b", "a", ""], "a"),
            (&["a", "b", "c"], "b", &["b", "a", "c", "b"], "c"),
        ] {
            let step = [(DATA_KEY, keys, key), (PREVIOUS_DATA_KEY, previous_keys, previous)];
            assert_eq!(objections(&step), [], "{step:?}");
        }
    }
}
