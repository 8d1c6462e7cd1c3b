//! What the directory remembers: the versions of its files, and where it has been installed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use muster_state::secret::token_digest;
use serde::{Deserialize, Serialize};

use super::sources::Entries;
use crate::installation::files;
use crate::output::{self, Failure};

/// Among the keys, so that it is copied with them, and stays out of Git.
const FILE: &str = "keys/history.json";

#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct History {
    /// The digests of each file's versions, the oldest first.
    files: BTreeMap<String, Vec<String>>,
    /// By the name of a release: the API servers and namespaces that have got its Secrets.
    pub(super) places: BTreeMap<String, BTreeSet<String>>,
}

impl History {
    pub(super) fn read(directory: &Path) -> Result<History, Failure> {
        let path = directory.join(FILE);
        if !path.exists() {
            return Ok(History::default());
        }
        serde_json::from_str(&files::read(&path)?)
            .map_err(|error| files::failure("read", &path, &error))
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), Failure> {
        files::write(&directory.join(FILE), output::json_text(self))
    }

    /// A version that returns keeps its age.
    pub(super) fn note(&mut self, file: &str, entries: &Entries) {
        if self.position(file, entries).is_none() {
            self.make_newest(file, entries);
        }
    }

    pub(super) fn make_newest(&mut self, file: &str, entries: &Entries) {
        let digest = digest(entries);
        let versions = self.files.entry(file.to_owned()).or_default();
        versions.retain(|known| *known != digest);
        versions.push(digest);
    }

    /// Higher for a newer version; none for one that the directory has never had.
    pub(super) fn position(&self, file: &str, entries: &Entries) -> Option<usize> {
        let digest = digest(entries);
        self.files.get(file)?.iter().position(|known| *known == digest)
    }
}

pub(super) fn digest(entries: &Entries) -> String {
    let text = output::lines(entries.iter().map(|(key, text)| format!("{key}={text}")));
    hex::encode(token_digest(text)).chars().take(16).collect()
}
