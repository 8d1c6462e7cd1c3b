use muster_log::caller::Who;
use muster_log::command::Kind;
use muster_log::{Caller, Command, ConfigureAudit, DeleteCluster, Internal};
use muster_replica::audit::verify;
use muster_state::{LogTime, State};
use tempfile::TempDir;

use super::*;

/// A state with that many records. Different `salt`s give different histories.
fn state(records: u64, salt: &str) -> State {
    let mut state = State::default();
    add(&mut state, records, salt);
    state
}

fn add(state: &mut State, records: u64, salt: &str) {
    for _ in 0..records {
        let kind = Kind::DeleteCluster(DeleteCluster { id: salt.to_owned() });
        let (index, command) =
            (state.index() + 1, Command { kind: Some(kind), ..Command::default() });
        state.apply(&command, index, LogTime::from_micros(index));
    }
}

fn set_retention(state: &mut State, records: u64) {
    let caller = Caller { who: Some(Who::Internal(Internal::AuthServer.into())) };
    let kind = Some(Kind::ConfigureAudit(ConfigureAudit { records, seconds: 0 }));
    let command = Command { caller: Some(caller), kind, ..Command::default() };
    state.apply(&command, state.index() + 1, LogTime::NEVER);
}

struct TestSink {
    folder: TempDir,
    bytes_max: u64,
}

impl TestSink {
    fn new() -> TestSink {
        TestSink { folder: tempfile::tempdir().unwrap(), bytes_max: 1 << 20 }
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("audit.jsonl")
    }

    fn open(&self) -> Sink {
        self.try_open().unwrap()
    }

    fn try_open(&self) -> Result<Sink, SinkError> {
        let bytes_max = self.bytes_max;
        Sink::open(SinkOptions { path: self.path(), bytes_max, files_max: 2 })
    }

    /// The sequence numbers in the file, whose hash chain is verified.
    fn numbers(&self) -> Vec<u64> {
        numbers(&self.path())
    }
}

fn numbers(path: &Path) -> Vec<u64> {
    let text = fs::read_to_string(path).unwrap();
    verify(text.as_bytes()).unwrap();
    text.lines().map(|line| AuditLine::read(line).unwrap().record.sequence).collect()
}

fn write_all_records(sink: &mut Sink, state: &State) {
    while sink.last.sequence < state.audit().last().sequence {
        sink.catch_up(state.audit(), Replay::Complete).unwrap();
    }
}

#[test]
fn a_start_continues_after_the_last_complete_line() {
    let test = TestSink::new();
    let mut state = state(3, "a");
    write_all_records(&mut test.open(), &state);
    let mut file = OpenOptions::new().append(true).open(test.path()).unwrap();
    file.write_all(b"{\"sequence\":4,\"ti\0\0\0\n{\"half").unwrap();
    add(&mut state, BATCH * 2, "a");
    write_all_records(&mut test.open(), &state);
    assert_eq!(test.numbers(), (1..=3 + BATCH * 2).collect::<Vec<_>>());
}

#[test]
fn the_sink_waits_for_a_state_that_is_behind_the_file() {
    let test = TestSink::new();
    write_all_records(&mut test.open(), &state(5, "a"));
    let mut sink = test.open();
    let behind = state(2, "a");
    sink.catch_up(behind.audit(), Replay::InProgress).unwrap();
    assert_eq!(
        sink.lag(behind.audit(), 7_000_000),
        Lag { records: 3, age_us: 1000 },
        "the lag is unknown, so it must not be 0"
    );
    assert_eq!(sink.lag(behind.audit(), 9_000_000), Lag { records: 3, age_us: 2_000_000 });
    let state = state(6, "a");
    write_all_records(&mut sink, &state);
    assert_eq!(test.numbers(), [1, 2, 3, 4, 5, 6]);
    assert_eq!(sink.lag(state.audit(), 9_000_000), Lag { records: 0, age_us: 0 });
}

/// A restored state is older than the file, and the log has no further entries.
#[test]
fn a_restored_state_gets_a_new_file() {
    for salt in ["a", "b"] {
        let test = TestSink::new();
        write_all_records(&mut test.open(), &state(5, "a"));
        let mut restored = state(2, salt);
        let mut sink = test.open();
        sink.catch_up(restored.audit(), Replay::Complete).unwrap();
        assert_eq!(sink.lag(restored.audit(), 9_000_000), Lag { records: 0, age_us: 0 });
        add(&mut restored, 1, "new");
        write_all_records(&mut sink, &restored);
        assert_eq!(test.numbers(), [1, 2, 3]);
        assert_eq!(numbers(&numbered(&test.path(), 1)), [1, 2, 3, 4, 5]);
    }
}

#[test]
fn an_empty_restored_state_rotates_the_file_once() {
    let test = TestSink::new();
    write_all_records(&mut test.open(), &state(5, "a"));
    for _ in 0..5 {
        test.open().catch_up(State::default().audit(), Replay::Complete).unwrap();
    }
    assert_eq!(numbers(&numbered(&test.path(), 1)), [1, 2, 3, 4, 5]);
    test.open().catch_up(state(1, "b").audit(), Replay::Complete).unwrap();
    assert_eq!(test.numbers(), [1]);
}

#[test]
fn full_files_are_rotated() {
    let test = TestSink { bytes_max: 1, ..TestSink::new() };
    let mut sink = test.open();
    let mut state = State::default();
    for _ in 0..4 {
        add(&mut state, 2, "a");
        write_all_records(&mut sink, &state);
    }
    assert_eq!(test.numbers(), [7, 8]);
    assert_eq!(numbers(&numbered(&test.path(), 1)), [5, 6]);
    assert_eq!(numbers(&numbered(&test.path(), 2)), [3, 4]);
    assert!(!numbered(&test.path(), 3).exists());
}

#[test]
fn a_start_after_a_rotation_duplicates_no_record() {
    let test = TestSink::new();
    let mut state = state(3, "a");
    write_all_records(&mut test.open(), &state);
    fs::rename(test.path(), numbered(&test.path(), 1)).unwrap();
    add(&mut state, 1, "a");
    write_all_records(&mut test.open(), &state);
    assert_eq!(test.numbers(), [4]);
}

#[test]
fn a_deleted_file_is_created_again_without_a_gap() {
    let test = TestSink::new();
    let mut state = state(2, "a");
    let mut sink = test.open();
    write_all_records(&mut sink, &state);
    fs::remove_file(test.path()).unwrap();
    add(&mut state, 1, "a");
    write_all_records(&mut sink, &state);
    assert_eq!(test.numbers(), [3]);
}

#[test]
fn records_pruned_before_export_leave_a_visible_gap() {
    let test = TestSink::new();
    let mut sink = test.open();
    let mut state = state(3, "a");
    write_all_records(&mut sink, &state);
    set_retention(&mut state, 2);
    add(&mut state, 5, "a");
    write_all_records(&mut sink, &state);
    let text = fs::read_to_string(test.path()).unwrap();
    let numbers: Vec<u64> =
        text.lines().map(|line| AuditLine::read(line).unwrap().record.sequence).collect();
    assert_eq!(numbers, [1, 2, 3, 8, 9]);
    assert!(verify(text.as_bytes()).is_err());
}

#[test]
fn a_different_history_gets_a_new_file() {
    let test = TestSink::new();
    write_all_records(&mut test.open(), &state(4, "a"));
    write_all_records(&mut test.open(), &state(6, "b"));
    assert_eq!(test.numbers(), [1, 2, 3, 4, 5, 6]);
    assert_eq!(numbers(&numbered(&test.path(), 1)), [1, 2, 3, 4]);
}

#[test]
fn a_partial_write_is_overwritten() {
    let test = TestSink::new();
    let mut sink = test.open();
    let mut state = state(2, "a");
    write_all_records(&mut sink, &state);
    let mut other = OpenOptions::new().append(true).open(test.path()).unwrap();
    other.write_all(b"{\"sequence\":3,").unwrap();
    add(&mut state, 1, "a");
    write_all_records(&mut sink, &state);
    assert_eq!(test.numbers(), [1, 2, 3]);
}

#[test]
fn a_file_with_other_content_is_rejected_and_not_changed() {
    let test = TestSink::new();
    for content in ["dear diary\n", "dear diary", "{\"sequence\":\"ACGT\"}\n"] {
        fs::write(test.path(), content).unwrap();
        assert!(matches!(test.try_open(), Err(SinkError::OtherContent(_))));
        assert_eq!(fs::read_to_string(test.path()).unwrap(), content);
    }
}

#[test]
fn a_start_replaces_an_incomplete_first_line() {
    let test = TestSink::new();
    let state = state(1, "a");
    write_all_records(&mut test.open(), &state);
    let line = fs::read(test.path()).unwrap();

    for length in [1, 20, line.len() - 1] {
        fs::write(test.path(), &line[..length]).unwrap();
        write_all_records(&mut test.open(), &state);
        assert_eq!(test.numbers(), [1]);
    }
}

#[test]
fn a_stream_pauses_while_it_waits_for_the_replay() {
    let options = SinkOptions { path: "/dev/null".into(), bytes_max: 1 << 20, files_max: 2 };
    let mut sink = Sink::open(options).unwrap();
    let mut state = state(3, "a");

    sink.catch_up(state.audit(), Replay::InProgress).unwrap();
    assert!(!sink.has_next_batch(state.audit()));

    sink.catch_up(state.audit(), Replay::Complete).unwrap();
    add(&mut state, 1, "a");
    assert!(sink.has_next_batch(state.audit()));
}

#[test]
fn a_truncated_file_continues_with_complete_lines() {
    let test = TestSink::new();
    let (mut state, mut sink) = (state(3, "a"), test.open());
    write_all_records(&mut sink, &state);
    File::create(test.path()).unwrap();
    add(&mut state, 2, "a");
    write_all_records(&mut sink, &state);
    assert_eq!(test.numbers(), [4, 5]);
    drop(sink);
    add(&mut state, 1, "a");
    write_all_records(&mut test.open(), &state);
    assert_eq!(test.numbers(), [4, 5, 6]);
}

#[test]
fn a_stream_starts_with_the_newest_records() {
    let mut state = state(REPEATED + 20, "a");
    let mut sink = Sink::open(SinkOptions { path: "/dev/null".into(), bytes_max: 1, files_max: 2 });
    let sink = sink.as_mut().unwrap();
    sink.catch_up(state.audit(), Replay::InProgress).unwrap();
    assert_eq!(sink.last, ChainLink::default(), "the replica has not caught up yet");
    let (mut reader, writer) = io::pipe().unwrap();
    sink.file = std::os::fd::OwnedFd::from(writer).into();
    write_all_records(sink, &state);
    add(&mut state, 1, "a");
    write_all_records(sink, &state);
    sink.file = File::open("/dev/null").unwrap();
    let mut text = String::new();
    reader.read_to_string(&mut text).unwrap();
    verify(text.as_bytes()).unwrap();
    let numbers = text.lines().map(|line| AuditLine::read(line).unwrap().record.sequence);
    assert_eq!(numbers.collect::<Vec<_>>(), (21..=REPEATED + 21).collect::<Vec<_>>());
}
