//! Reads and writes the files of an installation, most of which are secret.

use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::output::Failure;

#[derive(Clone, Copy, Debug)]
pub(super) struct Owner {
    pub(super) user: u32,
    pub(super) group: u32,
}

pub(super) fn failure(action: &str, path: &Path, error: &dyn std::error::Error) -> Failure {
    Failure::new(format!("cannot {action} {}", muster_text::file_name(path))).caused_by(error)
}

pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    muster_text::read(path).map_err(|error| failure("read", path, &error))
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(path).map_err(|error| failure("use", path, &error))
}

pub(crate) fn create_private_folder(path: &Path) -> Result<(), Failure> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| failure("create", path, &error))
}

pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), Failure> {
    write_for(None, path, content.as_ref())
}

/// Replaces a file atomically. Only its owner can read it, who by default is the current user.
pub(super) fn write_for(owner: Option<Owner>, path: &Path, content: &[u8]) -> Result<(), Failure> {
    let folder = path.parent().unwrap_or(path);
    create_private_folder(folder)?;

    let replace = || -> io::Result<()> {
        let mut file = NamedTempFile::new_in(folder)?;
        if let Some(Owner { user, group }) = owner {
            std::os::unix::fs::fchown(&file, Some(user), Some(group))?;
        }
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(folder)?.sync_all()
    };
    replace().map_err(|error| failure("write", path, &error))
}

/// Without a `content`, the file is removed if it exists.
pub(super) fn set(
    owner: Option<Owner>,
    path: &Path,
    content: Option<&[u8]>,
) -> Result<(), Failure> {
    match content {
        Some(content) => write_for(owner, path, content),
        None if path.exists() => {
            std::fs::remove_file(path).map_err(|error| failure("remove", path, &error))
        }
        None => Ok(()),
    }
}
