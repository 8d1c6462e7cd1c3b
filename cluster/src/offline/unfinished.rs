//! Marks a data folder while a group is created in it. Only with the mark is data without an identity
//! deleted; otherwise it is the data of a damaged folder.

use std::path::Path;
use std::{fs, io};

use super::OfflineError;
use super::swap::{exists, io_error, sync};
use crate::{durable, folder};

const MARK: &str = "restoring";

pub(super) fn mark(path: &Path) -> Result<(), OfflineError> {
    let mark = path.join(MARK);
    let created = durable::private_options().write(true).create(true).truncate(true).open(&mark);
    created.map_err(|source| io_error(&mark, "be created", source))?;
    sync(path)
}

pub(super) fn unmark(path: &Path) -> Result<(), OfflineError> {
    remove(&path.join(MARK))?;
    sync(path)
}

/// Deletes what an interrupted restore has written, unless it is complete. Does nothing in any other
/// folder.
pub fn discard_unfinished(path: &Path) -> Result<(), OfflineError> {
    if !path.join(MARK).is_file() {
        return Ok(());
    }
    let _held = folder::lock(path)?;
    if !exists(&path.join("identity"))? {
        for name in ["snapshots", "admission", "admission.new", "log.wal", "identity.new"] {
            remove(&path.join(name))?;
        }
        sync(path)?;
    }
    unmark(path)
}

fn remove(path: &Path) -> Result<(), OfflineError> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error(path, "be removed", error))
        }
        _ => Ok(()),
    }
}
