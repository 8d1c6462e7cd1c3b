//! Reads the settings that set up a new group, and that have no effect afterwards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use muster_pachyderm::identity_v2::IdpConnector;

use super::Check;
use crate::definitions as setting;
use crate::identity::InvalidConnector;
use crate::resolved::PachydermEnvironment;
use crate::secret::Secret;
use crate::settings::{PACHYDERM, SettingSource, Settings, toml_error};
use crate::{identity, revisions, roles};

impl PachydermEnvironment {
    /// Reads the set-up of a running replica again.
    pub fn read_setup(settings: &Settings) -> Option<PachydermEnvironment> {
        Check::of_variables(settings).setup()
    }
}

impl Check<'_> {
    /// The settings of a bundle are those that name a file for the set-up.
    pub(super) fn revisions_file(&self) -> Option<PathBuf> {
        let SettingSource::File(settings) = self.settings.origin(setting::SETUP_FILE) else {
            return None;
        };
        Some(Path::new(&settings).with_file_name(revisions::FILE))
    }

    pub(super) fn setup(&mut self) -> Option<PachydermEnvironment> {
        let mut setup = self.setup_file();
        if let Some(text) = self.text(setting::SETUP_ROLES) {
            let roles = roles::read(&text);
            if roles.is_none() {
                self.problem(
                    setting::SETUP_ROLES,
                    "is not a map from principals to lists of roles",
                );
            }
            setup.get_or_insert_default().cluster_roles = roles;
        }
        // Only a new group needs this file, so a replica that joins with an empty volume starts without it.
        if let Some(path) = self.text(setting::SETUP_CONNECTORS_FILE) {
            let setup = setup.get_or_insert_default();
            match read_connectors(&path) {
                Ok(connectors) => setup.identity.connectors = Some(connectors),
                Err(reason) => {
                    setup
                        .errors
                        .push(format!("{} {path} {reason}", setting::SETUP_CONNECTORS_FILE));
                }
            }
        }
        setup
    }

    fn setup_file(&mut self) -> Option<PachydermEnvironment> {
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

fn read_connectors(path: &str) -> Result<Vec<Result<IdpConnector, InvalidConnector>>, String> {
    let text =
        muster_text::read(path.as_ref()).map_err(|error| format!("cannot be read: {error}"))?;
    let connectors = identity::connectors(&text).filter(|connectors| !connectors.is_empty());
    connectors.ok_or_else(|| "must have a list of connectors in YAML".to_owned())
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
