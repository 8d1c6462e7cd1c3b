//! Replaces the content of a data folder. After a crash at any point, the folder is either complete
//! or reported as incomplete.

use std::path::Path;
use std::{fs, io};

use super::OfflineError;
use crate::durable;
use crate::folder::{self, RECOVERY_SUBFOLDER};

/// Files that the new content replaces.
const REPLACED: [&str; 4] = ["log.wal", "incarnation", "admission", "snapshots"];
/// Files that only the old content has.
const OLD_ONLY: [&str; 2] = ["log.fence", "promise"];
/// Moved out first and moved in last: without it no replica starts.
const IDENTITY: &str = "identity";

/// Moves complete new content from `next` to its place, or deletes incomplete content. Does nothing
/// if there is none.
pub(super) fn finish(path: &Path) -> Result<(), OfflineError> {
    let next = path.join(RECOVERY_SUBFOLDER);
    if !exists(&next)? {
        return Ok(());
    }

    let _lock = folder::lock(path)?;
    if exists(&next.join(IDENTITY))? {
        move_into_place(path, &next)?;
    }
    fs::remove_dir_all(&next).map_err(|source| io_error(&next, "be removed", source))?;
    sync(path)
}

/// Moves the old content of `path` to a backup folder, and the content of `next` to `path`.
fn move_into_place(path: &Path, next: &Path) -> Result<(), OfflineError> {
    let backup = path.join(format!("before-epoch-{}", folder::read_identity(next)?.lineage.epoch));
    let made = durable::create_private_folder(&backup);
    made.map_err(|source| io_error(&backup, "be created", source))?;

    move_to_backup(path, &backup, IDENTITY)?;
    for name in OLD_ONLY {
        move_to_backup(path, &backup, name)?;
    }
    for name in REPLACED {
        // Files that are missing in `next` were moved before an interruption.
        if exists(&next.join(name))? {
            move_to_backup(path, &backup, name)?;
            move_if_exists(&next.join(name), &path.join(name))?;
        }
    }

    sync(&backup)?;
    sync(path)?;
    move_if_exists(&next.join(IDENTITY), &path.join(IDENTITY))?;
    sync(path)
}

fn move_to_backup(path: &Path, backup: &Path, name: &str) -> Result<(), OfflineError> {
    if exists(&backup.join(name))? {
        return Ok(());
    }
    move_if_exists(&path.join(name), &backup.join(name))
}

/// Moves a file if it exists.
pub(super) fn move_if_exists(from: &Path, to: &Path) -> Result<(), OfflineError> {
    match fs::rename(from, to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error(from, "be moved", error))
        }
        _ => Ok(()),
    }
}

pub(super) fn exists(path: &Path) -> Result<bool, OfflineError> {
    path.try_exists().map_err(|source| io_error(path, "be accessed", source))
}

pub(super) fn sync(path: &Path) -> Result<(), OfflineError> {
    durable::sync_folder(path).map_err(|source| io_error(path, "be synced", source))
}

pub(super) fn io_error(path: &Path, doing: &'static str, source: io::Error) -> OfflineError {
    OfflineError::Io { path: path.to_owned(), doing, source }
}
