//! The replicated state with any sequence of commands.

use bolero::{TypeGenerator, check};
use bytes::Bytes;
use muster_cluster::client_sessions::{AppliedResponse, Envelope, ReplicatedState, encode_context};
use muster_cluster::log::LogEntry;
use muster_cluster::state_machine::StateMachine as _;
use muster_cluster::types::Timestamp;
use muster_fuzz::{Mutation, samples};
use muster_replica::Machine;
use muster_state::invariants::first_broken;

/// A log entry, and what the second replica does before and after it.
#[derive(Clone, Debug, TypeGenerator)]
struct Step {
    command: Mutation,
    origin: bool,
    /// Skips or repeats sequence numbers.
    skip: u8,
    /// Seconds since the previous entry.
    later: u16,
    /// Whether the second replica loads a snapshot before this entry.
    reload: bool,
    ends_batch: bool,
}

const STEPS_MAX: usize = 24;

fn entries(steps: &[Step], good: &[Vec<u8>]) -> Vec<LogEntry> {
    let mut now = 1_700_000_000_000_000_u64;
    let mut sequence = 0;
    (1..)
        .zip(steps.iter().take(STEPS_MAX))
        .map(|(index, step)| {
            now += u64::from(step.later) * 1_000_000;
            // 0 repeats the previous request.
            sequence += u64::from(step.skip % 4);
            let envelope = Envelope {
                origin: u64::from(step.origin) + 1,
                incarnation: 1 + u64::from(step.skip) / 200,
                sequence: sequence.max(1),
                command: Bytes::from(step.command.apply(good)),
                ..Envelope::default()
            };
            let (data, context) = (envelope.write(), encode_context(Timestamp(now)));
            LogEntry { index, term: 1, kind: 0, data, context }
        })
        .collect()
}

fn apply(state: &mut ReplicatedState<Machine>, entry: &LogEntry) -> Option<AppliedResponse> {
    state.apply(entry).unwrap().and_then(|outcome| outcome.response)
}

fn reloaded(state: &ReplicatedState<Machine>) -> ReplicatedState<Machine> {
    let records: Vec<Bytes> = state.snapshot().records().collect();
    ReplicatedState::load(&mut records.into_iter()).unwrap()
}

/// Two replicas have the same responses and state after the same entries, although one of them loads
/// snapshots in between and has readers of previous states. The invariants hold after each entry.
#[test]
fn command_sequences() {
    let good = samples("commands");
    check!().with_iterations(1_500).with_type::<Vec<Step>>().for_each(|steps| {
        let (mut one, mut other) =
            (ReplicatedState::<Machine>::empty(), ReplicatedState::<Machine>::empty());
        let mut published = other.machine().view();
        for (entry, step) in entries(steps, &good).iter().zip(steps) {
            if step.reload {
                other = reloaded(&other);
            }
            assert_eq!(apply(&mut one, entry), apply(&mut other, entry));
            let view = one.machine().view();
            assert_eq!(first_broken(&view), None);
            if step.ends_batch {
                published = other.machine().view();
                assert_eq!(published.digest(), view.digest());
            }
        }
        drop(published);
        assert_eq!(one.machine().view().digest(), other.machine().view().digest());
        let (one, other) = (one.snapshot(), other.snapshot());
        assert!(one.records().eq(other.records()));
    });
}

/// Damaged state records with valid checksums.
#[test]
fn state_records() {
    let good = samples("commands");
    let mut state = ReplicatedState::<Machine>::empty();
    let steps: Vec<Step> = (0..)
        .map(|sample| Step {
            command: Mutation::unchanged(sample),
            origin: sample % 2 == 0,
            skip: 1,
            later: 1,
            reload: false,
            ends_batch: true,
        })
        .take(STEPS_MAX)
        .collect();
    for entry in entries(&steps, &good) {
        apply(&mut state, &entry);
    }
    let records: Vec<Vec<u8>> = state.snapshot().records().map(|record| record.to_vec()).collect();
    check!().with_iterations(3_000).with_type::<(u8, Mutation)>().for_each(|(at, damage)| {
        let mut given: Vec<Bytes> = records.iter().cloned().map(Bytes::from).collect();
        let at = usize::from(*at) % given.len();
        given[at] = damage.apply(&records[at..=at]).into();
        if let Ok(loaded) = ReplicatedState::<Machine>::load(&mut given.into_iter()) {
            drop(reloaded(&loaded));
        }
    });
}
