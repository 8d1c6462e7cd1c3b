//! The order of the bundles of an installation.
//!
//! `muster bundle` adds a line to this file whenever their content has changed, and each bundle carries
//! the whole file. So a host can tell a successor of its bundle from an older one, and from one that a
//! second administrator has packed from another copy.

use std::fmt::{self, Write as _};

use sha2::{Digest as _, Sha256};

/// In the installation, in each bundle, and beside the settings of a replica.
pub const FILE: &str = "revisions";

const DIGEST_BYTES: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revision {
    settings: String,
    secrets: String,
}

impl Revision {
    pub fn of(settings: &[u8], secrets: &[u8]) -> Revision {
        let digest = |content: &[u8]| {
            let bytes = Sha256::digest(content).into_iter().take(DIGEST_BYTES);
            hex::encode(bytes.collect::<Vec<u8>>())
        };
        Revision { settings: digest(settings), secrets: digest(secrets) }
    }

    fn parse(line: &str) -> Option<Revision> {
        let (settings, secrets) = line.trim().split_once('-')?;
        let is_digest = |text: &str| hex::decode(text).is_ok_and(|it| it.len() == DIGEST_BYTES);
        (is_digest(settings) && is_digest(secrets))
            .then(|| Revision { settings: settings.to_owned(), secrets: secrets.to_owned() })
    }
}

/// The oldest comes first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revisions(Vec<Revision>);

impl Revisions {
    /// Other lines are skipped, such as the marks of a conflict in Git.
    pub fn parse(text: &str) -> Revisions {
        Revisions(text.lines().filter_map(Revision::parse).collect())
    }

    pub fn text(&self) -> String {
        let mut text =
            "# muster bundle adds a line for each change. In a conflict, keep the lines of both sides.\n"
                .to_owned();
        for Revision { settings, secrets } in &self.0 {
            let _ = writeln!(text, "{settings}-{secrets}");
        }
        text
    }

    /// Returns whether it differs from the last one.
    pub fn add(&mut self, revision: Revision) -> bool {
        let is_new = self.0.last() != Some(&revision);
        if is_new {
            self.0.push(revision);
        }
        is_new
    }

    /// Forgets the revisions after the one with this number.
    pub fn truncate(&mut self, number: usize) {
        self.0.truncate(number);
    }

    /// Whether these have all of `earlier` in their order. A merge may have put others between them.
    pub fn builds_on(&self, earlier: &Revisions) -> bool {
        let mut own = self.0.iter();
        earlier.0.iter().all(|wanted| own.any(|revision| revision == wanted))
    }

    /// The revision that had the secrets of `next`, if later ones have replaced them.
    pub fn number_with_outdated_secrets(&self, next: &Revision) -> Option<usize> {
        let number = self.0.iter().rposition(|revision| revision.secrets == next.secrets)? + 1;
        (number < self.0.len()).then_some(number)
    }
}

/// Names the last revision. Two copies of an installation can have the same number.
impl fmt::Display for Revisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.last() {
            Some(last) => {
                write!(f, "revision {} ({}-{})", self.0.len(), last.settings, last.secrets)
            }
            None => f.write_str("no revision"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is one version of the settings.
    fn history(letters: &str) -> Revisions {
        let mut revisions = Revisions::default();
        for letter in letters.bytes() {
            revisions.add(Revision::of(&[letter], b"keys"));
        }
        revisions
    }

    #[test]
    fn only_a_successor_or_a_merge_builds_on_a_bundle() {
        for (given, installed, builds_on) in [
            ("ab", "ab", true),
            ("abc", "ab", true),
            ("aba", "ab", true),
            ("axb", "ab", true),
            ("a", "", true),
            ("a", "ab", false),
            ("axy", "ab", false),
            ("ab", "aba", false),
            ("", "a", false),
        ] {
            assert_eq!(
                history(given).builds_on(&history(installed)),
                builds_on,
                "{given} {installed}"
            );
        }
    }

    #[test]
    fn the_file_survives_git_and_reveals_a_clone_with_old_secrets() {
        let mut revisions = history("aab");
        let text = revisions.text().replace('\n', "\r\n") + "=======\n>>>>>>> my-branch\n";
        assert_eq!(Revisions::parse(&text), history("ab"));

        let with_old_keys = Revision::of(b"c", b"keys");
        assert_eq!(revisions.number_with_outdated_secrets(&with_old_keys), None);
        revisions.add(Revision::of(b"b", b"renewed"));
        assert_eq!(revisions.number_with_outdated_secrets(&with_old_keys), Some(2));
    }
}
