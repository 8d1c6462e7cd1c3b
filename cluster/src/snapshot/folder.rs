//! The file operations that the snapshots need; the simulator replaces them.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::durable;

/// A snapshot is synced after each part of this size.
const SYNC_BYTES: usize = 4 << 20;

/// A folder in which only synced data is durable: file contents by [`DraftFile::sync`], names by
/// [`SnapshotFolder::sync`].
pub trait SnapshotFolder: fmt::Debug + Send + Sync {
    /// The names of the files, in any order.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file; truncates an existing one.
    fn create(&self, name: &str) -> io::Result<Box<dyn DraftFile>>;

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>>;

    /// Renames a file; `to` must not exist.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and deletions durable.
    fn sync(&self) -> io::Result<()>;

    /// The path of a file; `None` for simulated folders.
    fn path(&self, name: &str) -> Option<PathBuf>;
}

pub trait DraftFile: Write + Send {
    fn sync(&mut self) -> io::Result<()>;
}

#[derive(Debug)]
pub(super) struct OsFolder(PathBuf);

impl OsFolder {
    pub(super) fn open(path: &Path) -> io::Result<OsFolder> {
        durable::create_private_folder(path)?;
        if let Some(parent) = path.parent() {
            durable::sync_folder(parent)?;
        }
        Ok(OsFolder(path.to_owned()))
    }
}

impl SnapshotFolder for OsFolder {
    fn names(&self) -> io::Result<Vec<String>> {
        let name = |file: io::Result<fs::DirEntry>| Ok(file?.file_name().into_string().ok());
        fs::read_dir(&self.0)?.map(name).filter_map(Result::transpose).collect()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DraftFile>> {
        let mut options = durable::private_options();
        let file = options.write(true).create(true).truncate(true).open(self.0.join(name))?;
        Ok(Box::new(SyncedInParts { file, unsynced_bytes: 0 }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(File::open(self.0.join(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        durable::sync_folder(&self.0)
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        Some(self.0.join(name))
    }
}

/// A file that is synced in parts while it is written. One sync of a large file at its end would
/// delay the syncs of the log, and so all writes of clients.
struct SyncedInParts<F> {
    file: F,
    unsynced_bytes: usize,
}

impl<F: DraftFile> Write for SyncedInParts<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= SYNC_BYTES {
            self.file.sync()?;
            self.unsynced_bytes = 0;
        }
        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl<F: DraftFile> DraftFile for SyncedInParts<F> {
    fn sync(&mut self) -> io::Result<()> {
        self.file.sync()
    }
}

impl DraftFile for File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records its length at each sync.
    #[derive(Default)]
    struct RecordingFile {
        length: usize,
        synced_at: Vec<usize>,
    }

    impl Write for RecordingFile {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.length += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl DraftFile for RecordingFile {
        fn sync(&mut self) -> io::Result<()> {
            self.synced_at.push(self.length);
            Ok(())
        }
    }

    #[test]
    fn a_snapshot_is_synced_after_every_four_mebibytes() {
        let mut draft = SyncedInParts { file: RecordingFile::default(), unsynced_bytes: 0 };
        let mebibyte = vec![0; 1 << 20];
        for _ in 0..10 {
            draft.write_all(&mebibyte).unwrap();
        }
        draft.sync().unwrap();
        assert_eq!(draft.file.synced_at, [4 << 20, 8 << 20, 10 << 20]);
    }
}
