//! The flags with the keys of backups and snapshots.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use muster_backup::BackupKeys;
use muster_base::secrets::data_key::{DataKey, KEY_TEXT_BYTES_MIN};
use muster_text::file_name;

use crate::output::Failure;

/// Where `muster init`, `muster install` and the chart put the backup key.
const USUAL_BACKUP_KEY_FILES: [&str; 3] = [
    "installation/keys/backup-key",
    "/etc/muster/backup-key",
    "/etc/muster/backup-keys/backup-key",
];

#[derive(Debug, Default, Args)]
pub struct BackupKeyFiles {
    /// File with a key of encrypted backups. May be repeated: the first key encrypts, and all decrypt.
    #[arg(long, env = "MUSTER_BACKUP_KEY_FILE", value_name = "FILE", value_delimiter = ',')]
    // Not a path, which clap does not allow to be empty.
    backup_key_file: Vec<OsString>,
}

impl BackupKeyFiles {
    pub fn read(&self) -> Result<BackupKeys, Failure> {
        let files: Vec<PathBuf> = self.backup_key_file.iter().map(PathBuf::from).collect();
        BackupKeys::read(&files).map_err(Failure::new)
    }

    /// The given keys. Without any, the key with this ID, if it is in one of the usual places.
    pub fn read_or_find(&self, id: &str) -> Result<BackupKeys, Failure> {
        let given = self.read()?;
        if given.id().is_some() {
            return Ok(given);
        }
        let mut usual = USUAL_BACKUP_KEY_FILES
            .iter()
            .filter_map(|file| BackupKeys::read(&[PathBuf::from(file)]).ok());
        Ok(usual.find(|keys| keys.id().as_deref() == Some(id)).unwrap_or(given))
    }
}

#[derive(Debug, Args)]
pub struct DataKeyFiles {
    /// Check that the data key in this file decrypts the stored secrets.
    #[arg(long, value_name = "FILE")]
    data_key_file: Option<PathBuf>,
    /// File with an earlier data key that some secrets may still have. May be repeated.
    #[arg(long, value_name = "FILE", requires = "data_key_file")]
    previous_data_key_file: Vec<PathBuf>,
}

impl DataKeyFiles {
    #[expect(clippy::disallowed_methods, reason = "the variable is only named in a warning")]
    pub fn read(&self) -> Result<Option<DataKey>, Failure> {
        if self.data_key_file.is_none() && std::env::var("MUSTER_DATA_KEY_FILE").is_ok() {
            crate::output::write_stderr_line(
                "warning: MUSTER_DATA_KEY_FILE has no effect here: to check the key, set --data-key-file",
            );
        }
        let Some(current) = &self.data_key_file else { return Ok(None) };
        let previous = self.previous_data_key_file.iter().map(|file| read_data_key(file));
        let previous: Vec<DataKey> = previous.collect::<Result<_, _>>()?;
        Ok(Some(read_data_key(current)?.with_previous(previous)))
    }
}

pub fn read_data_key(file: &Path) -> Result<DataKey, Failure> {
    let text = muster_text::read(file).map_err(|error| {
        Failure::new(format!("cannot read {}", file_name(file))).caused_by(&error)
    })?;
    DataKey::from_text(text.trim()).ok_or_else(|| {
        Failure::new(format!("{} has fewer than {KEY_TEXT_BYTES_MIN} bytes", file_name(file)))
            .hint("openssl rand -hex 32 creates a data key")
    })
}
