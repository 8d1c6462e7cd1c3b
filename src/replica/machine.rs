//! Implements the state machine of the `muster-cluster` crate with Muster's state.

use bytes::Bytes;
use muster_cluster::state_machine::{CommittedCommand, LoadError, StateMachine};
use muster_log::{Command, Record, RejectionKind, Reply, reply};
use muster_state::snapshot::StateLoadError;
use muster_state::{LogTime, State, level, rejection};
use prost::Message as _;

#[derive(Clone, Debug, Default)]
pub struct Machine(State);

impl StateMachine for Machine {
    type View = State;

    const FORMAT: u32 = level::NEWEST;
    const FLOOR: u32 = level::FLOOR;

    fn empty() -> Machine {
        let mut machine = Machine::default();
        if let Some(level) = level_for_tests() {
            machine.set_format(level);
        }
        machine
    }

    fn apply(&mut self, entry: CommittedCommand<'_>) -> Bytes {
        let reply = match Command::decode(entry.command) {
            Ok(command) => self.0.apply(&command, entry.index, LogTime::from_micros(entry.time.0)),
            // The log has checksums, so a command that cannot be decoded was written by a newer
            // version. All replicas of this version reject it.
            Err(_) => Reply {
                kind: Some(reply::Kind::Rejected(rejection::new(RejectionKind::CommandIncomplete))),
            },
        };
        reply.encode_to_vec().into()
    }

    fn format(&self) -> u32 {
        self.0.level()
    }

    fn set_format(&mut self, format: u32) {
        self.0.raise_level(format);
    }

    fn view(&self) -> State {
        self.0.clone()
    }

    fn save(view: &State) -> Box<dyn Iterator<Item = Bytes> + Send + '_> {
        Box::new(view.records().map(|record| record.encode_to_vec().into()))
    }

    fn load(records: &mut dyn Iterator<Item = Bytes>) -> Result<Machine, LoadError> {
        load(records, |decoded| State::from_records(decoded)).map(Machine)
    }
}

/// Checks a snapshot with little memory: see [`State::outline_of_records`].
#[derive(Clone, Debug)]
pub struct Outline(Machine);

impl StateMachine for Outline {
    type View = State;

    const FORMAT: u32 = Machine::FORMAT;
    const FLOOR: u32 = Machine::FLOOR;

    fn empty() -> Outline {
        Outline(Machine::empty())
    }

    fn apply(&mut self, entry: CommittedCommand<'_>) -> Bytes {
        self.0.apply(entry)
    }

    fn format(&self) -> u32 {
        self.0.format()
    }

    fn set_format(&mut self, format: u32) {
        self.0.set_format(format);
    }

    fn view(&self) -> State {
        self.0.view()
    }

    fn save(view: &State) -> Box<dyn Iterator<Item = Bytes> + Send + '_> {
        Machine::save(view)
    }

    fn load(records: &mut dyn Iterator<Item = Bytes>) -> Result<Outline, LoadError> {
        load(records, State::outline_of_records).map(Machine).map(Outline)
    }
}

fn load(
    records: &mut dyn Iterator<Item = Bytes>,
    build: fn(&mut dyn Iterator<Item = Record>) -> Result<State, StateLoadError>,
) -> Result<State, LoadError> {
    // One record at a time: all of them together need half as much memory as the state.
    let mut undecodable = None;
    let state = build(
        &mut records
            .map_while(|bytes| Record::decode(bytes).map_err(|it| undecodable = Some(it)).ok()),
    );
    match undecodable {
        Some(error) => Err(LoadError::Damaged(error.to_string())),
        None => state.map_err(|error| load_error(&error)),
    }
}

fn load_error(error: &StateLoadError) -> LoadError {
    if matches!(error, StateLoadError::FormatUnknown(found) if *found > level::NEWEST) {
        LoadError::NewerFormat(error.to_string())
    } else {
        LoadError::Damaged(error.to_string())
    }
}

/// Lets tests with real processes create a group at an earlier feature level, at which it stays while
/// finalization is deferred. Release builds ignore the variable.
#[expect(clippy::disallowed_methods, reason = "only for tests")]
fn level_for_tests() -> Option<u32> {
    if !cfg!(debug_assertions) {
        return None;
    }
    std::env::var("MUSTER_TEST_FEATURE_LEVEL").ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use muster_log::record::Kind;
    use muster_log::{FleetEvent, Incident};
    use muster_state::events::Details;

    use muster_cluster::types::Timestamp;
    use muster_log::{Caller, ConfigureServer, Internal, caller, command};

    use super::*;

    fn configure() -> Vec<u8> {
        Command {
            caller: Some(Caller {
                who: Some(caller::Who::Internal(Internal::LicenseServer.into())),
            }),
            kind: Some(command::Kind::ConfigureServer(ConfigureServer {
                cluster_id: "c".into(),
                deployment_id: "d".into(),
            })),
            ..Command::default()
        }
        .encode_to_vec()
    }

    #[test]
    fn snapshots_restore_the_state() {
        let mut machine = Machine::empty();
        machine.apply(CommittedCommand { index: 1, time: Timestamp(5), command: &configure() });
        let view = machine.view();
        let loaded = Machine::load(&mut Machine::save(&view)).unwrap();
        assert_eq!(loaded.view().digest(), view.digest());
        assert_eq!(loaded.view().server().cluster_id, "c");
    }

    #[test]
    fn records_are_loaded_one_at_a_time_and_must_all_be_decodable() {
        let view = Machine::empty().view();
        let mut damaged = Machine::save(&view).chain([Bytes::from_static(b"\xff")]);
        assert!(Machine::load(&mut damaged).unwrap_err().to_string().contains("decode"));
        // Without the summary, the first record is the last one that is read.
        let mut rest = Machine::save(&view).skip(1);
        Machine::load(&mut rest).unwrap_err();
        assert!(rest.next().is_some());
    }

    #[test]
    fn undecodable_commands_are_rejected_without_changes() {
        let mut machine = Machine::empty();
        let before = machine.view().digest();
        let reply =
            machine.apply(CommittedCommand { index: 1, time: Timestamp(5), command: b"\xff" });
        let Some(reply::Kind::Rejected(rejection)) = Reply::decode(reply).unwrap().kind else {
            panic!("no rejection");
        };
        assert_eq!(rejection.kind(), RejectionKind::CommandIncomplete);
        assert_eq!(machine.view().digest(), before);
    }

    /// The events and incidents among the records of a snapshot.
    fn history(records: impl Iterator<Item = Record>) -> (Vec<FleetEvent>, Vec<Incident>) {
        let mut events = Vec::new();
        let mut incidents = Vec::new();
        for record in records {
            match record.kind {
                Some(Kind::FleetEvents(chunk)) => events.extend(chunk.events),
                Some(Kind::Incidents(chunk)) => incidents.extend(chunk.incidents),
                _ => {}
            }
        }
        (events, incidents)
    }

    #[test]
    fn the_events_and_incidents_of_all_releases_are_stored_as_they_were_loaded() {
        let released = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released");
        let files =
            std::fs::read_dir(released).unwrap().map(|it| it.unwrap().path().join("snapshot"));
        let mut compared = 0;
        // `tests/released/check` restores the encrypted ones.
        let is_plain = |bytes: Vec<u8>| !bytes.starts_with(b"MUSTENC");
        for file in files.filter(|file| std::fs::read(file).is_ok_and(is_plain)) {
            let chunks = muster_cluster::snapshot::read(&file).unwrap();
            // The first chunks belong to Raft, and are no records of the state.
            let stored = history(chunks.filter_map(|chunk| Record::decode(chunk.unwrap()).ok()));
            let state = muster_cluster::offline::read_snapshot::<Machine>(&file).unwrap().machine.0;

            assert_eq!(history(state.records()), stored, "{}", file.display());
            let other = state.events().after(0).find(|it| matches!(it.details, Details::Other(_)));
            assert_eq!(other, None, "{}", file.display());
            compared += stored.0.len() + stored.1.len();
        }
        assert!(compared > 100, "{compared}");
    }
}
