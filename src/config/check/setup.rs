//! Reads the file with Pachyderm's variables that set up a new group.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::Check;
use crate::definitions as setting;
use crate::resolved::PachydermEnvironment;
use crate::revisions;
use crate::secret::Secret;
use crate::settings::{PACHYDERM, SettingSource, Settings, toml_error};

impl Check<'_> {
    /// The settings of a bundle are those that name a file for the set-up.
    pub(super) fn revisions_file(&self) -> Option<PathBuf> {
        let SettingSource::File(settings) = self.settings.origin(setting::SETUP_FILE) else {
            return None;
        };
        Some(Path::new(&settings).with_file_name(revisions::FILE))
    }

    pub(super) fn setup(&mut self) -> Option<PachydermEnvironment> {
        let path = self.text(setting::SETUP_FILE)?;
        self.at_first_start(|check| {
            let read = read_variables(&path)
                .inspect_err(|reason| check.problem(setting::SETUP_FILE, reason));
            let settings = Settings {
                pachyderm: read.ok()?,
                values: BTreeMap::new(),
                ..check.settings.clone()
            };

            let mut inner = Check::of_variables(&settings);
            let setup = inner.environment();
            for problem in inner.problems {
                check.problem(setting::SETUP_FILE, &format!("is invalid: {problem}"));
            }
            Some(setup)
        })
    }
}

fn read_variables(path: &str) -> Result<BTreeMap<&'static str, Secret>, String> {
    let text =
        muster_text::read(path.as_ref()).map_err(|error| format!("cannot be read: {error}"))?;
    let table: toml::Table = text.parse().map_err(|error| toml_error(&text, &error))?;

    let mut variables = BTreeMap::new();
    for (name, value) in table {
        let known = PACHYDERM.into_iter().find(|known| *known == name);
        let known = known.ok_or_else(|| format!("has the unknown variable {name}"))?;
        let value = value.as_str().ok_or_else(|| format!("must have a string for {name}"))?;
        variables.insert(known, Secret::new(value.to_owned()));
    }
    Ok(variables)
}
