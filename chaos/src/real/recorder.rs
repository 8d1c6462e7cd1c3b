use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use muster_system::saturating_cast;

use crate::history::{Op, Record, RecordType, RecordValue};

/// The records of one run. Times are microseconds since its start.
pub(super) struct Recorder {
    started: Instant,
    data: Mutex<RecordedData>,
}

#[derive(Default)]
struct RecordedData {
    records: Vec<Record>,
    processes: u64,
    /// Times of acknowledged writes.
    acknowledged: Vec<u64>,
    reads: u64,
    /// Times and codes of failed attempts.
    failed: Vec<(u64, tonic::Code)>,
}

pub(super) struct Attempt {
    record: Record,
}

pub(super) enum AttemptResult {
    /// The response, also if the request was rejected, and its log index.
    Response(RecordValue, Option<u64>),
    /// It was not applied.
    NotDone(tonic::Code),
    Unknown(tonic::Code),
}

impl Recorder {
    pub(super) fn new() -> Recorder {
        Recorder { started: Instant::now(), data: Mutex::default() }
    }

    fn data(&self) -> MutexGuard<'_, RecordedData> {
        self.data.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn time(&self) -> u64 {
        saturating_cast::<u64>(self.started.elapsed().as_micros())
    }

    pub(super) fn now(&self) -> u64 {
        self.time()
    }

    /// A new process number. Clients need another one after an unknown outcome.
    pub(super) fn new_process(&self) -> u64 {
        let mut book = self.data();
        book.processes += 1;
        book.processes
    }

    pub(super) fn record_start(
        &self,
        process: u64,
        op: Op,
        key: &str,
        value: RecordValue,
        request: Option<String>,
    ) -> Attempt {
        let mut book = self.data();
        let record = Record {
            process,
            phase: RecordType::Invoke,
            op,
            key: key.to_owned(),
            value,
            time: self.time(),
            index: None,
            request,
        };
        book.records.push(record.clone());
        Attempt { record }
    }

    /// Records the end of an attempt and returns the type of the record.
    pub(super) fn end(&self, attempt: Attempt, end: AttemptResult) -> RecordType {
        let mut book = self.data();
        let time = self.time();
        let (phase, value, index) = match end {
            AttemptResult::Response(value, index) => {
                if attempt.record.op.is_read() {
                    book.reads += 1;
                } else {
                    book.acknowledged.push(time);
                }
                (RecordType::Ok, value, index)
            }
            AttemptResult::NotDone(code) => {
                book.failed.push((time, code));
                (RecordType::Fail, RecordValue::default(), None)
            }
            AttemptResult::Unknown(code) => {
                book.failed.push((time, code));
                (RecordType::Info, RecordValue::default(), None)
            }
        };
        book.records.push(Record { phase, value, time, index, ..attempt.record });
        phase
    }

    /// The longest time without an acknowledged write between `from` and `to`, microseconds.
    pub(super) fn longest_outage(&self, from: u64, to: u64) -> u64 {
        let book = self.data();
        let first = book.acknowledged.partition_point(|time| *time <= from);
        let inside = book.acknowledged.iter().skip(first).copied().take_while(|time| *time < to);
        let mut longest = 0;
        let mut last = from;
        for time in inside.chain([to]) {
            longest = longest.max(time - last);
            last = time;
        }
        longest
    }

    /// Whether a write was acknowledged after `from`.
    pub(super) fn acknowledged_since(&self, from: u64) -> bool {
        self.data().acknowledged.last().is_some_and(|time| *time > from)
    }

    /// Number of failed attempts between `from` and `to`: UNAVAILABLE, and other errors.
    pub(super) fn failed_attempts(&self, from: u64, to: u64) -> (u64, u64) {
        let mut unavailable = 0;
        let mut others = 0;
        for (time, code) in &self.data().failed {
            if (from..=to).contains(time) {
                let count =
                    if *code == tonic::Code::Unavailable { &mut unavailable } else { &mut others };
                *count += 1;
            }
        }
        (unavailable, others)
    }

    /// Number of acknowledged writes, and of reads with a response.
    pub(super) fn response_counts(&self) -> (u64, u64) {
        let book = self.data();
        (book.acknowledged.len() as u64, book.reads)
    }

    pub(super) fn records(&self) -> Vec<Record> {
        self.data().records.clone()
    }
}
