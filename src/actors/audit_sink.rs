//! Writes the audit log to a file of JSON lines, on its own thread. Requests never wait for it:
//! records stay in the replicated state until their retention ends.
//!
//! There is no separate checkpoint: after a start, the sink continues after the last complete line
//! of the file. If records were pruned before they were written, the sequence numbers have a gap,
//! which is counted. A full file is renamed to `NAME.1`. If the file was moved or deleted, a new
//! one is created.
//!
//! If the state has fewer records than the file, it is either not fully replayed yet, or it was
//! restored and has a different history. The sink waits until the replica has caught up, and
//! reports the lag.
//!
//! Streams such as `/dev/stdout` or a pipe cannot be read back. After each start, the newest
//! records are repeated, because the last ones may have been dropped when the process was killed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use muster_base::runtime::supervisor::TaskGuard;
use muster_cluster::folder::sync_parent;
use muster_replica::audit::line::AuditLine;
use muster_replica::health::{Check, HealthProblem, ProblemKind};
use muster_state::audit::AuditLog;
use muster_state::audit::chain::ChainLink;

use crate::context::ServerContext;

/// How often the state is checked for new records.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Retry delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Records per write and fsync.
const BATCH: u64 = 500;
/// Records that are repeated in a stream after a start.
const REPEATED: u64 = 100;
/// The last complete line is searched in this many bytes at the end of the file, which is more than
/// a batch.
const TAIL_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug)]
pub struct SinkOptions {
    pub path: PathBuf,
    /// The size at which the file is rotated.
    pub bytes_max: u64,
    /// Rotated files to keep: `NAME.1`, the newest, to `NAME.N`.
    pub files_max: u32,
}

/// Why an audit file cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file has other content.
    #[error("{} is not empty and does not end with an audit record", .0.display())]
    OtherContent(PathBuf),
}

/// An open audit file and its position in the audit log.
#[derive(Debug)]
pub struct Sink {
    options: SinkOptions,
    file: File,
    kind: SinkKind,
    /// The size of all complete lines. Bytes after it are left from a failed write.
    length: u64,
    /// The record after which the sink continues.
    last: ChainLink,
    /// Since when the file has had more records than the state, in microseconds since the Unix
    /// epoch.
    ahead_since: Option<u64>,
    is_failing: bool,
}

/// The type of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SinkKind {
    /// A regular file, which can be continued, truncated and renamed.
    File,
    /// A stream without any record from this process.
    NewStream,
    /// A stream whose first record has been chosen.
    Stream,
}

/// Whether the local state has everything that was committed when this replica started.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replay {
    InProgress,
    Complete,
}

/// Where the complete lines of a file end.
#[derive(Clone, Copy, Default)]
struct FileEnd {
    last: ChainLink,
    /// The size of the file up to the end of the last record's line.
    length: u64,
}

/// How far the file and the state are apart.
#[derive(Debug, PartialEq, Eq)]
struct Lag {
    records: u64,
    age_us: u64,
}

/// The running sink thread.
#[derive(Debug)]
pub struct SinkThread {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Sink {
    /// Opens or creates the file and finds its last record.
    ///
    /// # Errors
    /// If the file cannot be read and written, or has other content.
    pub fn open(options: SinkOptions) -> Result<Sink, SinkError> {
        if let Some(stream) = open_stream(&options.path)? {
            return Ok(Sink::new(options, stream, SinkKind::NewStream, FileEnd::default()));
        }

        let mut file = open_file(&options.path)?;
        let mut end = find_end(&mut file, &options.path)?;
        // Just after a rotation, the last record is in the previous file.
        if end.length == 0
            && let Ok(mut rotated) = File::open(numbered(&options.path, 1))
            && let Ok(rotated_end) = find_end(&mut rotated, &options.path)
        {
            end.last = rotated_end.last;
        }

        file.set_len(end.length)?;
        Ok(Sink::new(options, file, SinkKind::File, end))
    }

    fn new(options: SinkOptions, file: File, kind: SinkKind, end: FileEnd) -> Sink {
        let FileEnd { last, length } = end;
        Sink { options, file, kind, length, last, ahead_since: None, is_failing: false }
    }

    pub fn start(
        mut self,
        server: &'static ServerContext,
        guard: TaskGuard,
    ) -> io::Result<SinkThread> {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("audit file".to_owned()).spawn(move || {
            let _guard = guard;
            self.run(server, &stopped);
        })?;
        Ok(SinkThread { stop, thread })
    }

    fn run(&mut self, server: &ServerContext, stopped: &mpsc::Receiver<()>) {
        loop {
            let delay = self.poll(server);
            let text = "it cannot write its audit file: see its log, and check that disk";
            let problem =
                self.is_failing.then(|| HealthProblem::new(ProblemKind::AuditFileFailing, text));
            server.replica.report(Check::AuditFile, problem);

            if stopped.recv_timeout(delay) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }

        // The shutdown may have added records.
        self.poll(server);
    }

    /// Writes new records and returns the delay until the next check.
    fn poll(&mut self, server: &ServerContext) -> Duration {
        // The replay is checked before the state is read, so that `Complete` holds for that state.
        let replay =
            if server.reader.has_caught_up() { Replay::Complete } else { Replay::InProgress };
        let state = server.reader.local();

        let result = self.catch_up(state.audit(), replay);
        self.report(&result, state.audit(), server.now().as_micros());
        match result {
            Ok(()) if self.has_next_batch(state.audit()) => Duration::ZERO,
            Ok(()) => POLL_INTERVAL,
            Err(_) => RETRY_DELAY,
        }
    }

    /// Whether more records can be written at once. A new stream still waits for the replay.
    fn has_next_batch(&self, audit: &AuditLog) -> bool {
        self.kind != SinkKind::NewStream && self.last.sequence < audit.last().sequence
    }

    /// Writes and syncs the next batch of records, unless the sink must wait for the replay.
    fn catch_up(&mut self, audit: &AuditLog, replay: Replay) -> io::Result<()> {
        let is_ahead_of_state = audit.last().sequence < self.last.sequence;
        let is_new_stream = self.kind == SinkKind::NewStream;
        if replay == Replay::InProgress && (is_ahead_of_state || is_new_stream) {
            return Ok(());
        }

        if is_new_stream {
            self.last = stream_start(audit);
            self.kind = SinkKind::Stream;
        }
        self.ensure_continuity(audit)?;
        self.write_batch(audit)
    }

    fn write_batch(&mut self, audit: &AuditLog) -> io::Result<()> {
        let end = audit.last().sequence.min(self.last.sequence.saturating_add(BATCH));
        let first = self.last.sequence.saturating_add(1);
        if first > end {
            return Ok(());
        }

        let mut text = String::new();
        let mut last = self.last;
        for record in audit.after(last.sequence).take_while(|record| record.sequence <= end) {
            let line = AuditLine { record: record.as_ref().clone(), previous: Some(last.hash) };
            text.push_str(&line.text());
            last = ChainLink::of(&record);
        }
        self.write(&text)?;

        let written = last.sequence - self.last.sequence;
        self.last = last;
        metrics::counter!("muster_audit_records_total", "sink" => "file").increment(written);
        Ok(())
    }

    /// Makes sure that the next record of `audit` can follow `self.last`. In two cases it cannot,
    /// and the sink continues with the oldest record that the state still has:
    ///
    /// 1. The next record was pruned. The file gets a gap.
    /// 2. The file has another history than the state, such as after a restore. A new file starts.
    fn ensure_continuity(&mut self, audit: &AuditLog) -> io::Result<()> {
        let last_pruned = audit.anchor();
        if self.last.sequence < last_pruned.sequence {
            // An empty file has no gap: it starts with the oldest record that is kept.
            if self.last.sequence > 0 {
                report_gap(last_pruned.sequence - self.last.sequence);
            }
            self.last = last_pruned;
            return Ok(());
        }

        let has_same_history = match audit.get(self.last.sequence) {
            Some(record) => record.hash.as_ref() == self.last.hash,
            None => last_pruned == self.last,
        };
        if has_same_history {
            return Ok(());
        }

        // An empty file needs no rotation.
        if self.length > 0 {
            tracing::warn!(
                "the audit file does not match the audit log, possibly because of a restore; starting a new file"
            );
            self.rotate()?;
        }
        self.last = last_pruned;
        Ok(())
    }

    fn write(&mut self, text: &str) -> io::Result<()> {
        if self.kind != SinkKind::File {
            self.file.write_all(text.as_bytes())?;
            return self.file.flush();
        }

        if !self.is_file_at_path() {
            self.open_new_file()?;
        } else if self.length >= self.options.bytes_max {
            self.rotate()?;
        }

        // A failed write may have left a partial line. Log rotation by copying and truncating makes
        // the file shorter.
        self.length = self.length.min(self.file.metadata()?.len());
        self.file.set_len(self.length)?;
        self.file.write_all(text.as_bytes())?;
        self.file.sync_data()?;
        self.length += u64::try_from(text.len()).unwrap_or(0);
        Ok(())
    }

    /// Returns false if the open file was moved or deleted.
    fn is_file_at_path(&self) -> bool {
        let Ok(at_path) = fs::metadata(&self.options.path) else { return false };
        self.file.metadata().is_ok_and(|opened| opened.ino() == at_path.ino())
    }

    /// Rotates the files, deletes the oldest one and creates a new one.
    fn rotate(&mut self) -> io::Result<()> {
        let path = self.options.path.clone();
        for number in (1..self.options.files_max).rev() {
            rename_if_exists(&numbered(&path, number), &numbered(&path, number + 1))?;
        }

        if self.options.files_max == 0 {
            fs::remove_file(&path)?;
        } else {
            rename_if_exists(&path, &numbered(&path, 1))?;
        }
        self.open_new_file()
    }

    fn open_new_file(&mut self) -> io::Result<()> {
        self.file = open_file(&self.options.path)?;
        self.length = self.file.metadata()?.len();
        if let Some(folder) = self.options.path.parent()
            && !folder.as_os_str().is_empty()
        {
            sync_parent(folder)?;
        }
        Ok(())
    }

    /// The number of records that the file lacks, and the age of the oldest one.
    ///
    /// If the file is ahead of the state, the real lag is unknown and must not look like 0. The
    /// result then has the surplus records, and for how long the file has been ahead.
    fn lag(&mut self, audit: &AuditLog, now_us: u64) -> Lag {
        let last = audit.last().sequence;
        if last < self.last.sequence {
            let since = *self.ahead_since.get_or_insert(now_us);
            let age_us = now_us.saturating_sub(since).max(1000);
            return Lag { records: self.last.sequence - last, age_us };
        }

        self.ahead_since = None;
        let oldest = audit.get(self.last.sequence.saturating_add(1));
        let age_us = oldest.map_or(0, |record| now_us.saturating_sub(record.time_us));
        Lag { records: last - self.last.sequence, age_us }
    }

    /// Updates the metrics, and logs the first failure and the recovery.
    fn report(&mut self, result: &io::Result<()>, audit: &AuditLog, now_us: u64) {
        let Lag { records, age_us } = self.lag(audit, now_us);
        metrics::gauge!("muster_audit_lag_records").set(float(records));
        metrics::gauge!("muster_audit_lag_seconds").set(float(age_us / 1000) / 1000.0);

        match result {
            Ok(()) if self.is_failing => tracing::info!("audit file is writable again"),
            Err(error) => {
                metrics::counter!("muster_audit_failures_total", "sink" => "file").increment(1);
                if !self.is_failing {
                    let path = self.options.path.display();
                    tracing::error!(%error, %path, "cannot write the audit file, retrying");
                }
            }
            Ok(()) => (),
        }
        self.is_failing = result.is_err();
    }
}

impl SinkThread {
    /// Writes the remaining records and stops the thread. Blocks for one write at most.
    pub fn stop(self) {
        // Fails only if the thread has already stopped.
        let _ = self.stop.send(());
        drop(self.thread.join());
    }
}

fn report_gap(dropped: u64) {
    metrics::counter!("muster_audit_dropped_total", "sink" => "file").increment(dropped);
    tracing::error!(
        lost = dropped,
        "audit records were pruned before they were written to the audit file"
    );
}

#[expect(
    clippy::as_conversions,
    clippy::cast_precision_loss,
    reason = "a metric may lose precision"
)]
fn float(value: u64) -> f64 {
    value as f64
}

/// The stream at that path; `None` for a regular file. Standard output and error are duplicated
/// instead of opened: they may be a socket, which cannot be opened, or a file with other writers.
fn open_stream(path: &Path) -> io::Result<Option<File>> {
    let standard_stream = match path.to_str() {
        Some("/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1") => {
            Some(io::stdout().as_fd().try_clone_to_owned()?)
        }
        Some("/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2") => {
            Some(io::stderr().as_fd().try_clone_to_owned()?)
        }
        _ => None,
    };
    if let Some(descriptor) = standard_stream {
        return Ok(Some(descriptor.into()));
    }

    if fs::metadata(path).map_or(true, |metadata| metadata.is_file()) {
        return Ok(None);
    }
    // Opening a pipe only for writing would block until the pipe has a reader.
    OpenOptions::new().read(true).write(true).open(path).map(Some)
}

/// The record after which a stream starts.
fn stream_start(audit: &AuditLog) -> ChainLink {
    let before = audit.last().sequence.saturating_sub(REPEATED);
    audit.get(before).map_or_else(|| audit.anchor(), |record| ChainLink::of(&record))
}

fn open_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)
}

fn rename_if_exists(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    name.into()
}

/// Finds the last complete record. Bytes after its line were never synced.
fn find_end(file: &mut File, path: &Path) -> Result<FileEnd, SinkError> {
    let file_length = file.metadata()?.len();
    let tail_start = file_length.saturating_sub(TAIL_BYTES);
    file.seek(SeekFrom::Start(tail_start))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;

    let mut line_end = tail.len();
    for line in tail.split_inclusive(|byte| *byte == b'\n').rev() {
        if let Some(content) = line.strip_suffix(b"\n")
            && let Ok(parsed) = AuditLine::read(&String::from_utf8_lossy(content))
        {
            let length = tail_start + u64::try_from(line_end).unwrap_or(0);
            return Ok(FileEnd { last: ChainLink::of(&parsed.record), length });
        }
        line_end -= line.len();
    }

    // A crash or a full disk can leave only a part of the first line.
    if tail_start > 0 || !AuditLine::is_incomplete(&tail) {
        return Err(SinkError::OtherContent(path.to_owned()));
    }
    Ok(FileEnd::default())
}

#[cfg(test)]
#[path = "audit_sink_tests.rs"]
mod tests;
