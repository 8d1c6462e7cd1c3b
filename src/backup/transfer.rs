//! Moves one file to or from a destination, with only a small part of it in memory.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Buf as _, Bytes, BytesMut};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use muster_system::saturating_cast;
use object_store::path::Path as ObjectPath;
use object_store::{
    GetResult, GetResultPayload, MultipartUpload, ObjectStore, ObjectStoreExt as _, PutPayload,
};
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

use super::cloud::errors;
use super::encryption::Stream;
use super::store::BackupError;

/// A file is uploaded in parts of this size.
const PART_BYTES: usize = 16 << 20;
/// The progress of a transfer is noticed after each piece of this size.
const PIECE_BYTES: usize = 256 << 10;

const DRAFT_PREFIX: &str = ".muster-";
/// The length of the random part that `tempfile` appends.
const DRAFT_SUFFIX_CHARS: usize = 6;

/// Receives the transferred and the total bytes.
#[derive(Clone)]
pub(super) struct Progress(pub(super) Arc<dyn Fn(u64, u64) + Send + Sync>);

impl Progress {
    pub(super) fn report(&self, done: usize, total: u64) {
        self.0(saturating_cast::<u64>(done), total);
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Progress")
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| BackupError::io("process the backup")(error.into()))?
}

/// Creates a file atomically, and returns its size. None if it exists already.
pub(super) fn create_file(
    folder: &Path,
    name: &str,
    mut content: Stream<'_>,
) -> io::Result<Option<u64>> {
    let mut draft = tempfile::Builder::new().prefix(DRAFT_PREFIX).tempfile_in(folder)?;
    let bytes = io::copy(
        &mut io::BufReader::with_capacity(PIECE_BYTES, &mut content),
        draft.as_file_mut(),
    )?;
    draft.as_file().sync_all()?;
    match draft.persist_noclobber(folder.join(name)) {
        Ok(_) => File::open(folder)?.sync_all().map(|()| Some(bytes)),
        Err(refused) if refused.error.kind() == io::ErrorKind::AlreadyExists => Ok(None),
        Err(refused) => Err(refused.error),
    }
}

/// Deletes the drafts of [`create_file`] that have not grown since the time `before`, because their writers were killed.
pub(super) fn delete_drafts(folder: &Path, before: SystemTime) -> io::Result<()> {
    for entry in folder.read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        let suffix = name.to_str().and_then(|name| name.strip_prefix(DRAFT_PREFIX));
        if suffix.is_some_and(|it| it.len() == DRAFT_SUFFIX_CHARS)
            && entry.metadata()?.modified()? < before
        {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

pub(super) struct Upload<'a> {
    pub(super) objects: &'a dyn ObjectStore,
    pub(super) location: ObjectPath,
    pub(super) progress: &'a Progress,
    /// For the progress.
    pub(super) expected_bytes: u64,
}

impl Upload<'_> {
    /// Creates the object, and returns its size. Small files go in parts too, so that a destination that
    /// takes the first backup also takes the large ones.
    pub(super) async fn run(&self, content: Stream<'static>) -> Result<u64, BackupError> {
        let mut upload =
            self.objects.put_multipart(&self.location).await.map_err(|it| refusal(&it))?;
        let sent = self.in_parts(&mut *upload, content).await;
        if sent.is_err() {
            let _also_done_by_a_lifecycle_rule = upload.abort().await;
        }
        sent
    }

    async fn in_parts(
        &self,
        upload: &mut dyn MultipartUpload,
        content: Stream<'static>,
    ) -> Result<u64, BackupError> {
        let (mut part, mut rest) = read_part(content).await?;
        let mut sent = 0;
        while part.content_length() > 0 {
            sent += part.content_length();
            upload.put_part(part).await.map_err(|it| refusal(&it))?;
            self.progress.report(sent, self.expected_bytes.max(saturating_cast(sent)));
            (part, rest) = read_part(rest).await?;
        }
        upload.complete().await.map_err(|it| refusal(&it))?;
        Ok(saturating_cast(sent))
    }
}

fn refusal(error: &object_store::Error) -> BackupError {
    let explanation = errors::explain_upload(error);
    if errors::is_full(&explanation) {
        BackupError::Full(explanation)
    } else {
        BackupError::Store(explanation)
    }
}

async fn read_part(
    mut content: Stream<'static>,
) -> Result<(PutPayload, Stream<'static>), BackupError> {
    blocking(move || {
        let mut pieces = Vec::new();
        for _ in 0..PART_BYTES / PIECE_BYTES {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            let read = content.by_ref().take(saturating_cast(PIECE_BYTES)).read_to_end(&mut piece);
            if read.map_err(BackupError::io("read the snapshot"))? == 0 {
                break;
            }
            pieces.push(Bytes::from(piece));
        }
        Ok((pieces.into_iter().collect(), content))
    })
    .await
}

/// Lets `work` read the object on a thread of its own, while it arrives.
pub(super) async fn download<T: Send + 'static>(
    found: GetResult,
    progress: &Progress,
    work: impl FnOnce(Stream<'static>) -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let total = found.meta.size;
    let mut pieces = pieces_of(found);
    let (sender, receiver) = mpsc::channel(4);
    let receive = async move {
        let mut received = 0;
        while let Some(piece) = pieces.try_next().await? {
            received += piece.len();
            progress.report(received, total);
            if sender.send(piece).await.is_err() {
                break;
            }
        }
        Ok::<_, BackupError>(())
    };

    let arriving = Arriving { receiver, piece: Bytes::new() };
    let (received, done) = tokio::join!(receive, blocking(move || work(Box::new(arriving))));
    // To `work`, a failed download looks like a file that is cut off.
    received.and(done)
}

fn pieces_of(found: GetResult) -> BoxStream<'static, Result<Bytes, BackupError>> {
    match found.payload {
        GetResultPayload::Stream(pieces) => Box::pin(pieces.map_err(BackupError::from)),
        // The stream of `object_store` would change threads for every 8 KiB.
        GetResultPayload::File(file, _) => Box::pin(futures::stream::try_unfold(
            tokio::fs::File::from_std(file),
            |mut file| async {
                let mut piece = BytesMut::with_capacity(PIECE_BYTES);
                let read =
                    file.read_buf(&mut piece).await.map_err(BackupError::io("read the backup"))?;
                Ok((read > 0).then(|| (piece.freeze(), file)))
            },
        )),
    }
}

struct Arriving {
    receiver: mpsc::Receiver<Bytes>,
    piece: Bytes,
}

impl Read for Arriving {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.receiver.blocking_recv() else { return Ok(0) };
            self.piece = piece;
        }
        (&mut self.piece).reader().read(buffer)
    }
}
