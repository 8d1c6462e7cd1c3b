//! Sets the content of an outdated data directory aside, so that the replica can join under a new ID.
//! The content moves to a subdirectory, because the data directory itself is often a mount point.

use std::path::{Path, PathBuf};

use super::OfflineError;
use super::swap::{exists, io_error, move_if_exists, sync};
use crate::{durable, folder};

/// Followed by a number, once all files were moved.
const PREFIX: &str = "outdated-";
const IN_PROGRESS: &str = "outdated-incomplete";

/// Returns the subdirectory, which is a complete data directory.
pub fn set_aside(path: &Path) -> Result<PathBuf, OfflineError> {
    let _lock = folder::lock(path)?;
    let incomplete = path.join(IN_PROGRESS);
    durable::create_private_folder(&incomplete)
        .map_err(|source| io_error(&incomplete, "be created", source))?;
    sync(path)?;

    for name in folder::OWN_FILES.into_iter().filter(|name| *name != folder::LOCK) {
        move_if_exists(&path.join(name), &incomplete.join(name))?;
    }
    sync(&incomplete)?;
    sync(path)?;

    let numbered = |number: u32| path.join(format!("{PREFIX}{number}"));
    let mut number = 1;
    while exists(&numbered(number))? {
        number += 1;
    }
    move_if_exists(&incomplete, &numbered(number))?;
    sync(path)?;
    Ok(numbered(number))
}

/// Completes [`set_aside`] if it was interrupted.
pub fn resume(path: &Path) -> Result<(), OfflineError> {
    if path.join(IN_PROGRESS).is_dir() {
        set_aside(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_interrupted_move_is_completed_and_keeps_earlier_data() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::write(path.join("log.wal"), "first").unwrap();
        resume(path).unwrap();
        assert!(!path.join("outdated-1").exists());
        set_aside(path).unwrap();

        fs::create_dir(path.join(IN_PROGRESS)).unwrap();
        fs::write(path.join("log.wal"), "second").unwrap();
        resume(path).unwrap();
        let read = |name| fs::read_to_string(path.join(name)).unwrap();
        assert_eq!([read("outdated-1/log.wal"), read("outdated-2/log.wal")], ["first", "second"]);
    }
}
