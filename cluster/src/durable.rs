//! Small files that are replaced atomically and have a checksum.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// Created files are readable by their owner only, regardless of folder and umask.
pub(crate) fn private_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

pub(crate) fn create_private_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Removes the permissions of group and others from `path`, or from all files below it. Ignores
/// everything that is neither a file nor a folder.
pub(crate) fn make_private(path: &Path) -> io::Result<()> {
    let found = match fs::symlink_metadata(path) {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if found.is_dir() {
        return fs::read_dir(path)?.try_for_each(|file| make_private(&file?.path()));
    }
    let mode = found.permissions().mode();
    if found.is_file() && mode & 0o077 != 0 {
        fs::set_permissions(path, Permissions::from_mode(mode & 0o700))?;
    }
    Ok(())
}

/// Removes the permissions of group and others, unless the folder is meant for all users, like `/tmp`.
pub(crate) fn make_folder_private(folder: &Path) -> io::Result<()> {
    const STICKY: u32 = 0o1000;
    let mode = fs::metadata(folder)?.permissions().mode();
    if mode & STICKY != 0 {
        return Ok(());
    }
    fs::set_permissions(folder, Permissions::from_mode(mode & 0o700))
}

pub(crate) fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Syncs the directory entries of `folder`. Succeeds if the process may not read the folder.
///
/// # Errors
/// When the folder does not exist or its disk fails.
pub fn sync_parent(folder: &Path) -> io::Result<()> {
    match sync_folder(folder) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Atomically renames the finished file `from` to `to` in the same folder, and syncs the folder.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    match to.parent() {
        Some(folder) => sync_folder(folder),
        None => Ok(()),
    }
}

/// Atomically writes `text`, which is one line, and a line with its checksum.
pub(crate) fn write_checksummed(path: &Path, text: &str) -> io::Result<()> {
    let draft = path.with_extension("new");
    let mut file = private_options().write(true).create(true).truncate(true).open(&draft)?;
    file.write_all(append_checksum(text).as_bytes())?;
    file.sync_all()?;
    drop(file);
    rename(&draft, path)
}

pub(crate) enum ChecksummedFile {
    Missing,
    Corrupt,
    Text(String),
}

pub(crate) fn read_checksummed(path: &Path) -> io::Result<ChecksummedFile> {
    let content = match fs::read(path) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(ChecksummedFile::Missing);
        }
        Err(error) => return Err(error),
    };
    Ok(verify_checksum(content).map_or(ChecksummedFile::Corrupt, ChecksummedFile::Text))
}

fn verify_checksum(content: Vec<u8>) -> Option<String> {
    let content = String::from_utf8(content).ok()?;
    let (text, _) = content.split_once('\n')?;
    (append_checksum(text) == content).then(|| text.to_owned())
}

fn append_checksum(text: &str) -> String {
    format!("{text}\ncrc32c {:08x}\n", crc32c::crc32c(text.as_bytes()))
}
