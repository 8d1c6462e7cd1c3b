//! Snapshots in files. Each is written to a temporary file, verified by reading it back, and
//! renamed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use muster_hooks::mutant;

use super::folder::{self, OsFolder, SnapshotFolder};
use super::frames::{FrameReader, FrameWriter, SnapshotFrameError};
use super::{
    ChunkSink, MAX_CHUNK, SnapshotError, SnapshotMeta, SnapshotReader, SnapshotReceiver,
    SnapshotStore,
};

const SNAPSHOTS_KEPT: usize = 2;
const ENDING: &str = ".snap";
const TEMPORARY_EXTENSION: &str = ".draft";

#[derive(Clone, Debug)]
pub struct FileSnapshots {
    folder: Arc<SnapshotFiles>,
}

#[derive(Debug)]
struct SnapshotFiles {
    files: Box<dyn SnapshotFolder>,
    next_temporary: AtomicU64,
    /// Serializes renames and deletions.
    rename_lock: Mutex<()>,
}

impl FileSnapshots {
    /// Opens or creates the folder and deletes temporary files of a previous process.
    pub fn open(path: &Path) -> Result<FileSnapshots, SnapshotError> {
        let files = OsFolder::open(path).map_err(access_error)?;
        Self::with_folder(Box::new(files))
    }

    /// Like [`FileSnapshots::open`], for a folder that may be simulated.
    pub fn with_folder(files: Box<dyn SnapshotFolder>) -> Result<FileSnapshots, SnapshotError> {
        for name in files.names().map_err(access_error)? {
            if name.ends_with(TEMPORARY_EXTENSION) {
                files.remove(&name).map_err(access_error)?;
            }
        }
        // A rename by a killed process may not be durable yet.
        files.sync().map_err(access_error)?;
        Ok(FileSnapshots {
            folder: Arc::new(SnapshotFiles {
                files,
                next_temporary: AtomicU64::new(0),
                rename_lock: Mutex::new(()),
            }),
        })
    }

    fn create(&self, meta: SnapshotMeta) -> Result<SnapshotWriter, SnapshotError> {
        let number = self.folder.next_temporary.fetch_add(1, Ordering::Relaxed);
        let name = format!("{number}{TEMPORARY_EXTENSION}");
        let out = self.folder.files.create(&name).map_err(write_error)?;
        let temporary = TemporaryFile { folder: Arc::clone(&self.folder), name: Some(name) };
        let writer = FrameWriter::write_header(BufWriter::new(out), &meta).map_err(write_error)?;
        Ok(SnapshotWriter { temporary, writer: Some(writer), meta })
    }
}

impl SnapshotStore for FileSnapshots {
    fn write(
        &self,
        meta: SnapshotMeta,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<SnapshotMeta, SnapshotError> {
        let mut draft = self.create(meta)?;
        for chunk in chunks {
            draft.push(&chunk)?;
        }
        draft.publish(None)
    }

    fn latest(&self) -> Result<Option<SnapshotMeta>, SnapshotError> {
        match self.folder.names()?.last() {
            Some(name) => Ok(Some(self.folder.verify(*name)?)),
            None => Ok(None),
        }
    }

    fn open(&self, index: u64) -> Result<SnapshotReader, SnapshotError> {
        let name = self.folder.find(index).ok_or(SnapshotError::Missing { index })?;
        // The digest is at the end of the file, and receivers need it first: read the whole file.
        let open = || self.folder.files.open(&name.file()).map_err(read_error);
        reader(open, &name.file(), self.folder.verify(name)?)
    }

    fn receive(&self, meta: SnapshotMeta) -> Result<SnapshotReceiver, SnapshotError> {
        Ok(SnapshotReceiver { sink: Box::new(self.create(meta)?) })
    }

    fn path(&self, index: u64) -> Option<PathBuf> {
        self.folder.files.path(&self.folder.find(index)?.file())
    }
}

impl SnapshotFiles {
    /// All snapshots, oldest first.
    fn names(&self) -> Result<BTreeSet<SnapshotName>, SnapshotError> {
        let names = self.files.names().map_err(access_error)?;
        Ok(names.iter().filter_map(|name| SnapshotName::parse(name)).collect())
    }

    fn find(&self, index: u64) -> Option<SnapshotName> {
        self.names().ok()?.iter().rfind(|name| name.index == index).copied()
    }

    fn verify(&self, name: SnapshotName) -> Result<SnapshotMeta, SnapshotError> {
        let file = name.file();
        let meta = read_and_verify(self.files.open(&file).map_err(read_error)?, &file)?.meta;
        if (SnapshotName { index: meta.index, term: meta.term }) != name {
            return Err(corrupt(&file, "its content does not match its name".to_owned()));
        }
        Ok(meta)
    }

    /// Deletes all snapshots except the latest ones and `published`, which may be older.
    fn prune(&self, published: SnapshotName) -> Result<(), SnapshotError> {
        let names = self.names()?;
        for name in names.iter().rev().skip(SNAPSHOTS_KEPT).filter(|name| **name != published) {
            self.files
                .remove(&name.file())
                .map_err(|source| SnapshotError::Io { doing: "be removed", source })?;
        }
        Ok(())
    }
}

/// Index and term of a snapshot, from which its file name is derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SnapshotName {
    index: u64,
    term: u64,
}

impl SnapshotName {
    fn file(self) -> String {
        format!("{:016x}-{:016x}{ENDING}", self.index, self.term)
    }

    fn parse(file: &str) -> Option<SnapshotName> {
        let (index, term) = file.strip_suffix(ENDING)?.split_once('-')?;
        let name = SnapshotName {
            index: u64::from_str_radix(index, 16).ok()?,
            term: u64::from_str_radix(term, 16).ok()?,
        };
        (name.file() == file).then_some(name)
    }
}

/// A snapshot that is being written. If it is dropped before `publish`, its file is deleted.
struct SnapshotWriter {
    temporary: TemporaryFile,
    writer: Option<FrameWriter<BufWriter<Box<dyn folder::DraftFile>>>>,
    meta: SnapshotMeta,
}

/// A temporary file, deleted on drop unless it was renamed.
struct TemporaryFile {
    folder: Arc<SnapshotFiles>,
    name: Option<String>,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Some(name) = &self.name {
            // If this fails, the next `FileSnapshots::open` deletes the file.
            drop(self.folder.files.remove(name));
        }
    }
}

impl SnapshotWriter {
    /// Completes, verifies and renames the file, then deletes old snapshots. Fails if the digest is
    /// not `announced`.
    fn publish(mut self, announced: Option<u32>) -> Result<SnapshotMeta, SnapshotError> {
        let writer = self.writer.take().ok_or_else(already_failed)?;
        let draft = self.temporary.name.as_ref().ok_or_else(already_failed)?;

        let (out, digest) = writer.finish().map_err(write_error)?;
        if announced.is_some_and(|announced| announced != digest.crc) {
            return Err(SnapshotError::Rejected {
                what: "its checksum differs from the announced one".to_owned(),
            });
        }
        let mut file = out.into_inner().map_err(|error| write_error(error.into_error()))?;
        if !mutant!(SnapshotUnsynced) {
            file.sync().map_err(write_error)?;
        }
        drop(file);

        let meta = SnapshotMeta { digest: digest.crc, ..self.meta };
        let folder = &self.temporary.folder;
        let read = read_and_verify(folder.files.open(draft).map_err(read_error)?, draft)?;
        if read.meta != meta {
            return Err(corrupt(
                draft,
                "the written file does not contain the expected data".to_owned(),
            ));
        }

        let name = SnapshotName { index: meta.index, term: meta.term };
        let rename_guard = folder.rename_lock.lock().unwrap_or_else(PoisonError::into_inner);
        folder.files.rename(draft, &name.file()).map_err(write_error)?;
        if !mutant!(SnapshotNameUnsynced) {
            folder.files.sync().map_err(write_error)?;
        }
        folder.prune(name)?;
        drop(rename_guard);
        self.temporary.name = None;
        Ok(meta)
    }
}

impl ChunkSink for SnapshotWriter {
    fn push(&mut self, chunk: &Bytes) -> Result<(), SnapshotError> {
        if chunk.len() > MAX_CHUNK {
            self.writer = None;
            return Err(SnapshotError::TooLarge { length: chunk.len() });
        }
        let pushed = self.writer.as_mut().ok_or_else(already_failed)?.chunk(chunk);
        if pushed.is_err() {
            self.writer = None;
        }
        pushed.map_err(write_error)
    }

    fn finish(self: Box<Self>) -> Result<SnapshotMeta, SnapshotError> {
        let announced = self.meta.digest;
        self.publish(Some(announced))
    }
}

/// The chunks of a file; ends after the first error.
struct Chunks {
    name: String,
    reader: Option<FrameReader<SnapshotInput>>,
}

impl Iterator for Chunks {
    type Item = Result<Bytes, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.reader.as_mut()?.next();
        if !matches!(next, Ok(Some(_))) {
            self.reader = None;
        }
        next.map_err(|error| to_snapshot_error(&self.name, error)).transpose()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    pub meta: SnapshotMeta,
    /// Number of chunks.
    pub records: u64,
    pub content_bytes: u64,
    pub file_bytes: u64,
}

/// Opens any snapshot file, regardless of its name, and verifies all of it.
pub fn read(path: &Path) -> Result<SnapshotReader, SnapshotError> {
    let open = || -> Result<Box<dyn Read + Send>, SnapshotError> {
        Ok(Box::new(File::open(path).map_err(read_error)?))
    };
    let name = path.display().to_string();
    let meta = read_and_verify(open()?, &name)?.meta;
    reader(open, &name, meta)
}

/// Like [`read`], for the content of a file with this `name`.
pub fn read_bytes(name: &str, content: &Bytes) -> Result<SnapshotReader, SnapshotError> {
    let open = || -> Result<Box<dyn Read + Send>, SnapshotError> {
        Ok(Box::new(io::Cursor::new(content.clone())))
    };
    let meta = read_and_verify(open()?, name)?.meta;
    reader(open, name, meta)
}

/// Reads a snapshot in one pass, which verifies it only as it goes. The metadata lacks the digest.
pub fn read_once(name: &str, input: Box<dyn Read + Send>) -> Result<SnapshotReader, SnapshotError> {
    let (reader, meta) = read_header(input, name)?;
    let chunks = Chunks { name: name.to_owned(), reader: Some(reader) };
    Ok(SnapshotReader { meta, chunks: Box::new(chunks) })
}

fn reader(
    open: impl Fn() -> Result<Box<dyn Read + Send>, SnapshotError>,
    name: &str,
    meta: SnapshotMeta,
) -> Result<SnapshotReader, SnapshotError> {
    let (reader, _) = read_header(open()?, name)?;
    let chunks = Chunks { name: name.to_owned(), reader: Some(reader) };
    Ok(SnapshotReader { meta, chunks: Box::new(chunks) })
}

/// Verifies any snapshot file, regardless of its name.
pub fn inspect(path: &Path) -> Result<SnapshotInfo, SnapshotError> {
    let file = File::open(path).map_err(read_error)?;
    let VerifiedSnapshot { meta, records, bytes } =
        read_and_verify(Box::new(file), &path.display().to_string())?;
    let file_bytes = fs::metadata(path).map_err(read_error)?.len();
    Ok(SnapshotInfo { meta, records, content_bytes: bytes, file_bytes })
}

type SnapshotInput = BufReader<Box<dyn Read + Send>>;

struct VerifiedSnapshot {
    meta: SnapshotMeta,
    records: u64,
    bytes: u64,
}

fn read_and_verify(
    input: Box<dyn Read + Send>,
    name: &str,
) -> Result<VerifiedSnapshot, SnapshotError> {
    let (mut reader, meta) = read_header(input, name)?;
    while reader.next().map_err(|error| to_snapshot_error(name, error))?.is_some() {}
    let digest = reader.digest();
    let meta = SnapshotMeta { digest: digest.crc, ..meta };
    Ok(VerifiedSnapshot { meta, records: digest.records, bytes: digest.bytes })
}

fn read_header(
    input: Box<dyn Read + Send>,
    name: &str,
) -> Result<(FrameReader<SnapshotInput>, SnapshotMeta), SnapshotError> {
    FrameReader::read_header(BufReader::new(input)).map_err(|error| to_snapshot_error(name, error))
}

fn to_snapshot_error(name: &str, error: SnapshotFrameError) -> SnapshotError {
    match error {
        SnapshotFrameError::Io(source) => read_error(source),
        SnapshotFrameError::Corrupt(what) => corrupt(name, what),
    }
}

fn corrupt(name: &str, what: String) -> SnapshotError {
    SnapshotError::Corrupt { name: name.to_owned(), what }
}

fn access_error(source: io::Error) -> SnapshotError {
    SnapshotError::Io { doing: "be accessed", source }
}

fn already_failed() -> SnapshotError {
    SnapshotError::Rejected { what: "an earlier chunk failed".to_owned() }
}

fn write_error(source: io::Error) -> SnapshotError {
    SnapshotError::Io { doing: "be written", source }
}

fn read_error(source: io::Error) -> SnapshotError {
    SnapshotError::Io { doing: "be read", source }
}
