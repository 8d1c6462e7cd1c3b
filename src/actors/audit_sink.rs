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
//! records are repeated, because the last ones may have been lost when the process was killed.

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
use muster_replica::health::{Check, Problem, ProblemKind};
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
/// Where the last complete line is searched, from the end of the file: more than a batch.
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
    last: ChainLink,
    /// Since when the file has had more records than the state, in microseconds since the Unix
    /// epoch.
    ahead_since: Option<u64>,
    failing: bool,
}

/// The type of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SinkKind {
    /// A regular file, which can be continued, truncated and renamed.
    File,
    /// A stream without any record from this process.
    NewStream,
    Stream,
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
        let (file, kind, last, length) = if let Some(stream) = stream(&options.path)? {
            (stream, SinkKind::NewStream, ChainLink::default(), 0)
        } else {
            let mut file = open(&options.path)?;
            let (mut last, length) = last_record(&mut file, &options.path)?;
            if length == 0
                && let Ok(mut full) = File::open(numbered(&options.path, 1))
            {
                last = last_record(&mut full, &options.path)
                    .map_or(ChainLink::default(), |(last, _)| last);
            }
            file.set_len(length)?;
            (file, SinkKind::File, last, length)
        };
        Ok(Sink { options, file, kind, length, last, ahead_since: None, failing: false })
    }

    pub fn start(
        mut self,
        server: &'static ServerContext,
        guard: TaskGuard,
    ) -> io::Result<SinkThread> {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("audit file".to_owned()).spawn(move || {
            let _guard = guard;
            loop {
                let wait = self.poll(server);
                let text = "it cannot write its audit file: see its log, and check that disk";
                let problem =
                    self.failing.then(|| Problem::new(ProblemKind::AuditFileFailing, text));
                server.replica.report(Check::AuditFile, problem);
                if stopped.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            // Records that were written during the shutdown.
            self.poll(server);
        })?;
        Ok(SinkThread { stop, thread })
    }

    /// Writes new records and returns the delay until the next check.
    fn poll(&mut self, server: &ServerContext) -> Duration {
        // Checked first, so that the state below includes everything up to that position.
        let is_whole = server.reader.has_caught_up();
        let state = server.reader.local();
        let caught_up = self.catch_up(state.audit(), is_whole);
        self.report(&caught_up, state.audit(), server.now().0);
        match caught_up {
            // More records are available.
            Ok(()) if self.last.sequence < state.audit().last().sequence => Duration::ZERO,
            Ok(()) => POLL_INTERVAL,
            Err(_) => RETRY_DELAY,
        }
    }

    /// Writes and syncs the next batch of records. `is_whole`: `audit` has everything that was
    /// committed when this replica started.
    fn catch_up(&mut self, audit: &AuditLog, is_whole: bool) -> io::Result<()> {
        if audit.last().sequence < self.last.sequence && !is_whole {
            return Ok(());
        }
        if self.kind == SinkKind::NewStream {
            if !is_whole {
                return Ok(());
            }
            self.last = stream_start(audit);
            self.kind = SinkKind::Stream;
        }
        self.check_continuity(audit)?;
        let end = audit.last().sequence.min(self.last.sequence.saturating_add(BATCH));
        let first = self.last.sequence.saturating_add(1);
        if first > end {
            return Ok(());
        }
        let mut text = String::new();
        let mut last = self.last;
        for record in (first..=end).filter_map(|number| audit.get(number)) {
            let line = AuditLine { record: record.as_ref().clone(), previous: last.hash };
            text.push_str(&line.text());
            last = ChainLink::of(record);
        }
        self.write(&text)?;
        let written = last.sequence - self.last.sequence;
        self.last = last;
        metrics::counter!("muster_audit_records_total", "sink" => "file").increment(written);
        Ok(())
    }

    /// Checks that the file matches this audit log and that the next record was not pruned.
    fn check_continuity(&mut self, audit: &AuditLog) -> io::Result<()> {
        let anchor = audit.anchor();
        if self.last.sequence < anchor.sequence {
            let lost = anchor.sequence - self.last.sequence;
            // An empty file has no gap: it starts with the oldest record that is kept.
            if self.last.sequence > 0 {
                metrics::counter!("muster_audit_dropped_total", "sink" => "file").increment(lost);
                tracing::error!(
                    lost,
                    "audit records were pruned before they were written to the audit file"
                );
            }
            self.last = anchor;
            return Ok(());
        }
        let known = match audit.get(self.last.sequence) {
            Some(record) => record.hash.as_ref() == self.last.hash,
            None => anchor == self.last,
        };
        if !known {
            // An empty file needs no rotation.
            if self.length > 0 {
                tracing::warn!(
                    "audit file does not match the audit log (restored?), starting a new file"
                );
                self.rotate()?;
            }
            self.last = anchor;
        }
        Ok(())
    }

    fn write(&mut self, text: &str) -> io::Result<()> {
        if self.kind != SinkKind::File {
            self.file.write_all(text.as_bytes())?;
            return self.file.flush();
        }
        let is_here = fs::metadata(&self.options.path)
            .and_then(|named| Ok(named.ino() == self.file.metadata()?.ino()))
            .unwrap_or(false);
        if !is_here {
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

    /// Rotates the files, deletes the oldest one and creates a new one.
    fn rotate(&mut self) -> io::Result<()> {
        let path = self.options.path.clone();
        for number in (1..self.options.files_max).rev() {
            rename(&numbered(&path, number), &numbered(&path, number + 1))?;
        }
        if self.options.files_max == 0 {
            fs::remove_file(&path)?;
        } else {
            rename(&path, &numbered(&path, 1))?;
        }
        self.open_new_file()
    }

    fn open_new_file(&mut self) -> io::Result<()> {
        self.file = open(&self.options.path)?;
        self.length = self.file.metadata()?.len();
        if let Some(folder) = self.options.path.parent().filter(|it| !it.as_os_str().is_empty()) {
            sync_parent(folder)?;
        }
        Ok(())
    }

    /// The number of records that are missing in the file, and the age of the oldest one in
    /// microseconds. If the file has more records than the state, it returns the difference and how
    /// long it has existed, and never 0.
    fn lag(&mut self, audit: &AuditLog, now_us: u64) -> (u64, u64) {
        let last = audit.last().sequence;
        if last < self.last.sequence {
            let since = *self.ahead_since.get_or_insert(now_us);
            return (self.last.sequence - last, now_us.saturating_sub(since).max(1000));
        }
        self.ahead_since = None;
        let oldest = audit.get(self.last.sequence.saturating_add(1));
        let age_us = oldest.map_or(0, |record| now_us.saturating_sub(record.time_us));
        (last - self.last.sequence, age_us)
    }

    /// Updates the metrics, and logs the first failure and the recovery.
    fn report(&mut self, caught_up: &io::Result<()>, audit: &AuditLog, now_us: u64) {
        let (records, age_us) = self.lag(audit, now_us);
        metrics::gauge!("muster_audit_lag_records").set(float(records));
        metrics::gauge!("muster_audit_lag_seconds").set(float(age_us / 1000) / 1000.0);
        match caught_up {
            Ok(()) if self.failing => tracing::info!("audit file is writable again"),
            Err(error) => {
                metrics::counter!("muster_audit_failures_total", "sink" => "file").increment(1);
                if !self.failing {
                    let path = self.options.path.display();
                    tracing::error!(%error, %path, "cannot write the audit file, retrying");
                }
            }
            Ok(()) => (),
        }
        self.failing = caught_up.is_err();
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
fn stream(path: &Path) -> io::Result<Option<File>> {
    let own = match path.to_str() {
        Some("/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1") => {
            Some(io::stdout().as_fd().try_clone_to_owned()?)
        }
        Some("/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2") => {
            Some(io::stderr().as_fd().try_clone_to_owned()?)
        }
        _ => None,
    };
    if let Some(own) = own {
        return Ok(Some(own.into()));
    }
    if fs::metadata(path).map_or(true, |metadata| metadata.is_file()) {
        return Ok(None);
    }
    // Also for reading: otherwise, opening a pipe blocks until it has a reader.
    OpenOptions::new().read(true).write(true).open(path).map(Some)
}

/// The record after which a stream starts.
fn stream_start(audit: &AuditLog) -> ChainLink {
    let before = audit.last().sequence.saturating_sub(REPEATED);
    audit.get(before).map_or_else(|| audit.anchor(), |record| ChainLink::of(record))
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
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

/// The last complete record and the end of its line. Bytes after it were never synced.
fn last_record(file: &mut File, path: &Path) -> Result<(ChainLink, u64), SinkError> {
    let length = file.metadata()?.len();
    let start = length.saturating_sub(TAIL_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    let mut end = tail.len();
    while let Some(line_break) = tail.get(..end).and_then(|it| it.iter().rposition(|b| *b == b'\n'))
    {
        let before = tail.get(..line_break).unwrap_or_default();
        let begin = before.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
        let line = tail.get(begin..line_break).map(String::from_utf8_lossy);
        if let Some(Ok(line)) = line.map(|text| AuditLine::read(&text)) {
            let last = ChainLink::of(&line.record);
            let end = start + u64::try_from(line_break + 1).unwrap_or(0);
            return Ok((last, end));
        }
        end = line_break;
    }
    if length == 0 {
        Ok((ChainLink::default(), 0))
    } else {
        Err(SinkError::OtherContent(path.to_owned()))
    }
}

#[cfg(test)]
#[path = "audit_sink_tests.rs"]
mod tests;
