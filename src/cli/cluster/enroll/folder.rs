//! The folder with the secrets of an enrollment. Each secret is stored before it is used, so that a
//! repetition after a failure uses the same one.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use muster_text::{TextError, parse_error};
use serde::{Deserialize, Serialize};

use crate::client::config::replace_file;
use crate::output::Failure;

pub(super) const CREDENTIALS: &str = "credentials.json";
pub(super) const ROOT_TOKEN: &str = "root-token";
pub(super) const CONSOLE_SECRET: &str = "console-secret";
pub(super) const CA: &str = "ca.crt";
pub(super) const CLUSTER_CA: &str = "cluster-ca.crt";
const PROGRESS: &str = "enrollment.json";

/// What a repetition must know.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    pub(super) id: String,
    pub(super) deployment_id: String,
    pub(super) agent_secret: String,
    /// Deleted once pachd has it, so that a repetition does not undo a rotation.
    pub(super) cluster_secret: String,
    /// Deleted like `cluster_secret`.
    pub(super) client_secret: String,
    /// The redirect URI of the login, which pachd forgets when auth is deactivated.
    pub(super) redirect: Option<String>,
    /// Auth may be active, but not yet for repos and pipelines.
    pub(super) is_activating: bool,
    /// The token of the agent's robot at pachd.
    pub(super) robot_token: String,
}

pub(super) struct Folder(pub(super) PathBuf);

impl Folder {
    pub(super) fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// None if the file does not exist or is blank.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        match muster_text::read(&self.0.join(name)) {
            Ok(text) if text.trim().is_empty() => Ok(None),
            Ok(text) => Ok(Some(text.trim().to_owned())),
            Err(TextError::Io(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => {
                Err(Failure::new(format!("cannot read {}", self.path(name))).caused_by(&error))
            }
        }
    }

    /// Replaces a file atomically; only its owner can read it.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        let written = created.and_then(|()| replace_file(&self.0, &self.0.join(name), text));
        written.and_then(|()| std::fs::File::open(&self.0)?.sync_all()).map_err(|error| {
            Failure::new(format!("cannot write {}", self.path(name)))
                .caused_by(&error)
                .hint("set --out to a writable directory")
        })
    }

    pub(super) fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(value)
            .map_err(|error| Failure::new(format!("cannot format {name}")).caused_by(&error))?;
        self.write(name, &(text + "\n"))
    }

    pub(super) fn progress(&self) -> Result<Option<Progress>, Failure> {
        let parsed = self.read(PROGRESS)?.map(|text| serde_json::from_str(&text)).transpose();
        parsed.map_err(|error| {
            Failure::new(format!("{} is damaged", self.path(PROGRESS)))
                .cause(parse_error::json(&error))
                .hint("delete this file to enroll the cluster with new secrets")
        })
    }

    pub(super) fn save(&self, progress: &Progress) -> Result<(), Failure> {
        self.write_json(PROGRESS, progress)
    }
}
