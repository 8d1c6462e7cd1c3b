//! Reads secrets from settings and files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use muster_base::secrets::data_key::{DataKey, KEY_TEXT_BYTES_MIN};
use muster_text::TextError;

use super::Check;
use crate::definitions::{self as setting, Setting};
use crate::secret::Secret;

/// The file mode bit for reading by other users.
const OTHERS_READ: u32 = 0o004;

impl Check<'_> {
    /// A secret from a setting or from a file.
    pub(super) fn secret(&mut self, name: Setting, file: Setting) -> Option<Secret> {
        if let Some(secret) = self.text(name) {
            // Trimmed like a file, because variables in containers often end with a line break.
            return Some(Secret::new(secret.trim().to_owned()));
        }
        self.secret_in_file(file)
    }

    /// The secret in the file that the setting `file` names.
    pub(super) fn secret_in_file(&mut self, file: Setting) -> Option<Secret> {
        let path = self.text(file)?;
        let text = self.secret_file(file, &path, "")?;
        if text.trim().is_empty() {
            self.problem_with(file, &path, "is empty");
            return None;
        }
        Some(Secret::new(text.trim().to_owned()))
    }

    /// The data key, together with the previous ones for decryption.
    pub(super) fn data_key(&mut self) -> Option<DataKey> {
        let current = self.text(setting::DATA_KEY_FILE);
        let key = current.as_ref().and_then(|path| self.data_key_in(setting::DATA_KEY_FILE, path));
        let settings = self.settings;
        let paths =
            settings.values(setting::PREVIOUS_DATA_KEY_FILE).iter().filter(|path| !path.is_empty());
        let previous: Vec<DataKey> = paths
            .filter_map(|path| self.data_key_in(setting::PREVIOUS_DATA_KEY_FILE, path))
            .collect();
        if current.is_none() && !previous.is_empty() {
            self.problem(
                setting::PREVIOUS_DATA_KEY_FILE,
                "needs a data-key-file: previous keys are only used to decrypt",
            );
        }
        Some(key?.with_previous(previous))
    }

    fn data_key_in(&mut self, name: Setting, path: &str) -> Option<DataKey> {
        let text = self.secret_file(name, path, "; `openssl rand -hex 32` creates a key")?;
        let text = text.trim();
        let key = DataKey::from_text(text);
        if key.is_none() {
            let least = KEY_TEXT_BYTES_MIN;
            let what =
                format!("has fewer than {least} bytes: `openssl rand -hex 32` creates a key");
            self.problem_with(name, path, &what);
        } else if text.contains(['"', '\'', '#', '\n']) {
            self.warnings.push(format!(
                "{name} = {path:?}: quotes, comments and line breaks are part of the key and must \
                 be the same on every replica"
            ));
        }
        key
    }

    /// Adds a warning if all users of this machine can read a file with a secret.
    pub(super) fn warn_if_readable_by_all(&mut self, name: Setting) {
        for path in self.settings.values(name) {
            let mode = fs::metadata(path).map_or(0, |found| found.permissions().mode());
            let warning = format!(
                "{name} = {path:?}: every user of this machine can read the file: chmod o= \
                 {path:?} (for a Kubernetes secret: defaultMode: 0440)"
            );
            if mode & OTHERS_READ != 0 && !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }

    /// Reads a text file. `remedy` is appended to the error if the file is not text.
    fn secret_file(&mut self, name: Setting, path: &str, remedy: &str) -> Option<String> {
        if !self.reads_files {
            return Some("0".repeat(KEY_TEXT_BYTES_MIN));
        }
        match muster_text::read(path.as_ref()) {
            Ok(text) => {
                self.warn_if_readable_by_all(name);
                Some(text)
            }
            Err(error) => {
                let remedy = if matches!(error, TextError::Io(_)) { "" } else { remedy };
                self.problem_with(name, path, &format!("cannot be read: {error}{remedy}"));
                None
            }
        }
    }
}
