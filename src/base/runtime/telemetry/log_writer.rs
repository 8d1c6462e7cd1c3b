//! Writes log lines to stderr on a separate thread with a bounded queue, so that a reader that
//! stalls blocks only the log.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use muster_text::escape::escape_log_line;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::recent_lines::RecentLines;
use crate::runtime::supervisor::TaskGuard;

/// Lines in the queue, and at most as many being written: a few MiB.
const LINES_MAX: usize = 8192;

/// The timeout for writing the last lines at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A queue of log lines. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct LogQueue(Arc<LogQueueInner>);

#[derive(Debug, Default)]
struct LogQueueInner {
    state: Mutex<LogQueueState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct LogQueueState {
    waiting: VecDeque<Vec<u8>>,
    is_writing: bool,
    has_priorities: bool,
    dropped: u64,
    /// Includes dropped lines.
    recent: RecentLines,
}

impl LogQueue {
    /// Starts the writer thread.
    pub(super) fn start(
        mut out: impl Write + Send + 'static,
        guard: TaskGuard,
    ) -> io::Result<LogQueue> {
        let lines = LogQueue::default();
        let written = lines.clone();
        thread::Builder::new().name("muster-stderr".to_owned()).spawn(move || -> ! {
            let _guard = guard;
            loop {
                for line in written.next_batch() {
                    // A failed write to stderr cannot be reported anywhere.
                    drop(out.write_all(&line));
                }
            }
        })?;
        Ok(lines)
    }

    fn lock(&self) -> MutexGuard<'_, LogQueueState> {
        self.0.state.lock()
    }

    /// Starts each line with its priority, in the form that systemd's journal reads and removes.
    pub(super) fn add_priorities(&self) {
        self.lock().has_priorities = true;
    }

    fn push(&self, level: Level, line: &[u8]) {
        let mut state = self.lock();
        state.recent.push(line);
        if state.waiting.len() < LINES_MAX {
            let prefix = if state.has_priorities { journal_priority(level) } else { "" };
            state.waiting.push_back([prefix.as_bytes(), line].concat());
            drop(state);
            self.0.changed.notify_all();
        } else {
            state.dropped += 1;
        }
    }

    /// Marks the previous batch as written, then waits for lines and returns all of them.
    fn next_batch(&self) -> VecDeque<Vec<u8>> {
        let mut state = self.lock();
        state.is_writing = false;
        self.0.changed.notify_all();
        while state.waiting.is_empty() {
            self.0.changed.wait(&mut state);
        }
        state.is_writing = true;
        std::mem::take(&mut state.waiting)
    }

    /// The number of lines dropped because the queue was full.
    pub(super) fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// The last lines.
    pub(super) fn recent(&self) -> String {
        let bytes = self.lock().recent.concat();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits until all lines are written, at most for `timeout`.
    fn flush_within(&self, timeout: Duration) {
        let is_busy = |state: &mut LogQueueState| state.is_writing || !state.waiting.is_empty();
        self.0.changed.wait_while_for(&mut self.lock(), is_busy, timeout);
    }
}

/// See sd-daemon(3).
fn journal_priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

pub(super) struct EventWriter<'a> {
    queue: &'a LogQueue,
    level: Level,
}

impl Write for EventWriter<'_> {
    /// The formatter writes each event with one call. It becomes exactly one line, whatever text of
    /// other servers or clients its message and fields have.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let line = escape_log_line(text.strip_suffix('\n').unwrap_or(&text));
        self.queue.push(self.level, format!("{line}\n").as_bytes());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = EventWriter<'a>;

    fn make_writer(&'a self) -> EventWriter<'a> {
        EventWriter { queue: self, level: Level::INFO }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> EventWriter<'a> {
        EventWriter { queue: self, level: *event.level() }
    }
}

/// Writes the remaining lines when it is dropped.
#[derive(Debug)]
#[must_use = "the last lines of the log are lost without it"]
pub struct LogGuard(pub(super) LogQueue);

impl Drop for LogGuard {
    fn drop(&mut self) {
        self.0.flush_within(FLUSH_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// Blocks like a full pipe until the other side reads.
    struct Pipe(SyncSender<Vec<u8>>);

    impl Write for Pipe {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.send(line.to_owned()).map_err(io::Error::other)?;
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn pipe() -> (LogQueue, Receiver<Vec<u8>>) {
        let (near, far) = sync_channel(0);
        (
            LogQueue::start(
                Pipe(near),
                crate::runtime::supervisor::Supervisor::default().guard("log"),
            )
            .unwrap(),
            far,
        )
    }

    #[test]
    fn a_stalled_reader_does_not_block_and_dropped_lines_are_counted() {
        let (lines, reader) = pipe();
        for _ in 0..3 * LINES_MAX {
            lines.push(Level::INFO, b"line");
        }
        // One batch is being written, another one waits.
        let dropped = lines.dropped();
        let lines_max = u64::try_from(LINES_MAX).unwrap();
        assert!((1..=2 * lines_max).contains(&dropped), "{dropped}");
        lines.flush_within(Duration::from_millis(10));
        let written_lines = 3 * lines_max - dropped;
        for _ in 0..written_lines {
            assert_eq!(reader.recv().unwrap(), b"line");
        }
        lines.push(Level::INFO, b"later");
        assert_eq!(reader.recv().unwrap(), b"later");
    }

    #[test]
    fn each_event_is_one_line_without_control_characters() {
        let guard = crate::runtime::supervisor::Supervisor::default().guard("log");
        let lines = LogQueue::start(io::sink(), guard).unwrap();
        let text = "a\nERROR b\r\u{1b}[2J\u{9b}\u{85}\u{2028}\n";
        let log = || {
            let _span = tracing::info_span!("span", field = %text).entered();
            let error = io::Error::other(text);
            let error: &dyn std::error::Error = &error;
            tracing::warn!(shown = %text, quoted = text, error, "message {text}");
        };
        let format = || tracing_subscriber::fmt().with_writer(lines.clone()).with_ansi(false);
        tracing::subscriber::with_default(format().finish(), log);
        tracing::subscriber::with_default(format().json().finish(), log);
        let written = lines.recent();
        let written: Vec<&str> = written.split_terminator('\n').collect();
        assert_eq!(written.len(), 2, "{written:?}");
        assert!(!written.concat().contains(|c: char| c.is_control() || c == '\u{2028}'));
        let json: serde_json::Value = serde_json::from_str(written[1]).unwrap();
        assert_eq!(json["fields"]["shown"], text);
    }

    #[test]
    fn flushing_writes_all_lines() {
        let (lines, reader) = pipe();
        let read = thread::spawn(move || reader.iter().take(100).count());
        for _ in 0..100 {
            lines.push(Level::INFO, b"line");
        }
        lines.flush_within(Duration::from_mins(1));
        assert_eq!(read.join().unwrap(), 100);
        assert!(lines.lock().waiting.is_empty());
    }
}
