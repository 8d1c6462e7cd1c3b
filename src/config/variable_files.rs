//! Reads Pachyderm's secret variables from files, which can change while a replica runs.

use std::path::PathBuf;

use crate::definitions::VARIABLE_FILE;
use crate::secret::Secret;
use crate::settings::Settings;

const VARIABLES: [&str; 6] = [
    "LICENSE_KEY",
    "ENTERPRISE_SECRET",
    "AUTH_ROOT_TOKEN",
    "AUTH_CLIENT_SECRET",
    "IDP_CONNECTORS",
    "IDP_ADDITIONAL_CLIENTS",
];

struct VariableFile {
    name: &'static str,
    path: PathBuf,
}

impl VariableFile {
    fn parse(text: &str) -> Option<VariableFile> {
        let (name, path) = text.split_once('=')?;
        let name = VARIABLES.into_iter().find(|known| known.eq_ignore_ascii_case(name))?;
        Some(VariableFile { name, path: path.into() })
    }
}

impl Settings {
    fn variable_files(&self) -> Vec<VariableFile> {
        self.values(VARIABLE_FILE).iter().filter_map(|text| VariableFile::parse(text)).collect()
    }

    pub fn has_variable_files(&self) -> bool {
        !self.values(VARIABLE_FILE).is_empty()
    }

    pub fn has_file_for(&self, variable: &str) -> bool {
        self.variable_files().iter().any(|file| file.name == variable)
    }

    /// The messages have no paths, because somebody may have given the secret in place of one.
    pub(super) fn check_variable_files(&mut self) {
        let files = self.variable_files();
        if files.len() < self.values(VARIABLE_FILE).len() {
            self.problems.push(format!(
                "{VARIABLE_FILE}: must be NAME=PATH with one of the names {}",
                VARIABLES.join(", ")
            ));
        }

        for VariableFile { name, path } in files {
            if !path.exists() {
                self.warnings.push(format!("{VARIABLE_FILE}: the file for {name} does not exist"));
            } else if let Err(error) = muster_text::read(&path) {
                self.problems
                    .push(format!("{VARIABLE_FILE}: cannot read the file for {name}: {error}"));
            }
        }
    }

    /// Reads the files again. A variable keeps its value while its file is missing or empty, as it
    /// is while somebody replaces a Secret.
    #[must_use]
    pub fn with_current_files(mut self) -> Settings {
        for VariableFile { name, path } in self.variable_files() {
            if let Ok(text) = muster_text::read(&path)
                && !text.trim().is_empty()
            {
                self.pachyderm.insert(name, Secret::new(text));
            }
        }
        self
    }
}
