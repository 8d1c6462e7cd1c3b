//! A bundle: a tar archive with the files of one host, without folders.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use muster_base::runtime::clock::{Clock as _, SystemClock};

use super::files;
use crate::output::Failure;

pub(super) const SETTINGS: &str = "muster.toml";
/// Variables in the format of systemd, such as the credentials of a bucket.
pub(super) const ENVIRONMENT: &str = "environment";

/// A bundle has about 20 KiB, or some more with a logo and a company's CAs.
const BYTES_MAX: u64 = 4 << 20;
/// A complete archive ends with this.
const END: [u8; 1024] = [0; 1024];

#[derive(Clone, Default)]
pub(super) struct Bundle {
    pub(super) files: BTreeMap<String, Vec<u8>>,
}

impl Bundle {
    pub(super) fn add(&mut self, name: &str, content: impl Into<Vec<u8>>) {
        self.files.insert(name.to_owned(), content.into());
    }

    pub(super) fn add_if_present(&mut self, path: &Path) -> Result<(), Failure> {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        if path.is_file() && is_plain_name(name) {
            self.add(name, fs::read(path).map_err(|error| files::failure("read", path, &error))?);
        }
        Ok(())
    }

    pub(super) fn add_folder(&mut self, folder: &Path) -> Result<(), Failure> {
        let failed = |error: io::Error| files::failure("read", folder, &error);
        for entry in fs::read_dir(folder).map_err(failed)? {
            self.add_if_present(&entry.map_err(failed)?.path())?;
        }
        Ok(())
    }

    /// Empty if there is no such file.
    pub(super) fn text(&self, name: &str) -> String {
        let content = self.files.get(name).map_or_default(Vec::as_slice);
        muster_text::read_from(content).unwrap_or_default()
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), Failure> {
        let archive = self.archive().map_err(|error| files::failure("write", path, &error))?;
        files::write(path, archive)
    }

    fn archive(&self) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, content) in &self.files {
            let mut header = tar::Header::new_ustar();
            header.set_size(content.len().try_into().map_err(io::Error::other)?);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(SystemClock.now().0 / 1_000_000);
            archive.append_data(&mut header, name, content.as_slice())?;
        }
        archive.into_inner()
    }

    /// The errors of the archive are left out, because they can quote a secret.
    pub(super) fn read(input: impl Read) -> Result<Bundle, Failure> {
        let bundle = Bundle::unpack(input).filter(|bundle| bundle.files.contains_key(SETTINGS));
        bundle.ok_or_else(|| {
            Failure::new("this is not the complete bundle of a replica, or it has more than 4 MiB")
                .hint("use a file from the bundles directory that muster init created")
        })
    }

    pub(super) fn unpack(input: impl Read) -> Option<Bundle> {
        let mut bytes = Vec::new();
        let mut input = input.take(BYTES_MAX);
        input.read_to_end(&mut bytes).ok()?;
        if input.limit() == 0 || !bytes.ends_with(&END) {
            return None;
        }

        let mut bundle = Bundle::default();
        for entry in tar::Archive::new(bytes.as_slice()).entries().ok()? {
            let mut entry = entry.ok()?;
            let name = entry.path().ok()?.to_str()?.to_owned();
            if !is_plain_name(&name) || !entry.header().entry_type().is_file() {
                return None;
            }
            let mut content = Vec::new();
            entry.read_to_end(&mut content).ok()?;
            bundle.add(&name, content);
        }
        Some(bundle)
    }
}

fn is_plain_name(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('.') && !name.contains('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_archives_without_folders_are_read() {
        let mut bundle = Bundle::default();
        bundle.add(SETTINGS, "name = 'a'");
        bundle.add("peer.key", "key");
        let archive = bundle.archive().unwrap();
        assert_eq!(Bundle::read(archive.as_slice()).unwrap().files, bundle.files);

        assert!(Bundle::read(&archive[..1024]).is_err());
        assert!(Bundle::read(io::repeat(0)).is_err());
        bundle.add("data/identity", "other");
        assert!(Bundle::read(bundle.archive().unwrap().as_slice()).is_err());
    }
}
