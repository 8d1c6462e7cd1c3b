//! The files of `muster debug collect`, their list and their archive.

use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use muster_base::secrets::redact;
use muster_cli::format::table::Table;
use muster_cli::output::Failure;
use muster_text::escape::escape;

#[derive(Debug, Default)]
pub(super) struct Bundle {
    files: Vec<BundleFile>,
    /// What could not be collected, with the reason.
    missing: Vec<String>,
}

#[derive(Debug)]
struct BundleFile {
    path: String,
    description: &'static str,
    text: String,
}

impl Bundle {
    /// Removes the credentials of URLs, which users may have put into any name or address.
    pub(super) fn add(&mut self, path: impl Into<String>, description: &'static str, text: &str) {
        let text = redact::url_credentials(text).into_owned();
        self.files.push(BundleFile { path: path.into(), description, text });
    }

    pub(super) fn add_missing(&mut self, what: &str, failure: &Failure) {
        let line = format!("missing: {what}: {}", failure.summary()).replace('\n', " ");
        self.missing.push(format!("{}\n", escape(&redact::url_credentials(&line))));
    }

    /// The list of the files, and of what is missing.
    pub(super) fn contents(&self) -> String {
        let files = Table::of(&self.files)
            .column("FILE", |it| &it.path)
            .column("BYTES", |it| it.text.len())
            .column("CONTENT", |it| it.description);
        files.text() + &self.missing.concat()
    }

    /// A tar.gz archive with all files in `folder`, and their list. `time` is in seconds since the
    /// Unix epoch.
    pub(super) fn archive(&self, folder: &str, time: u64) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        let contents = self.contents();
        let files = self.files.iter().map(|file| (file.path.as_str(), file.text.as_str()));
        for (path, text) in [("contents.txt", contents.as_str())].into_iter().chain(files) {
            let mut header = tar::Header::new_gnu();
            header.set_size(u64::try_from(text.len()).map_err(io::Error::other)?);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(time);
            archive.append_data(&mut header, format!("{folder}/{path}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()
    }
}
