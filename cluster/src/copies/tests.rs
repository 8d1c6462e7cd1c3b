use std::time::Duration;

use super::*;
use crate::types::ReplicaId;

const A: ReplicaId = ReplicaId(1);
const B: ReplicaId = ReplicaId(2);
const ORIGINAL: Caller =
    Caller { replica: A, process: ProcessId(10), incarnation: 4, log_end: 100 };
const NEXT: Caller = Caller { process: ProcessId(11), incarnation: 5, ..ORIGINAL };

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The original is connected, and has stored 100 entries.
fn peer() -> KnownReplicas {
    let mut known = KnownReplicas::default();
    known.admit(ORIGINAL, at(0)).unwrap();
    known.note_stored(ORIGINAL, 100);
    known
}

fn answer_of(known: &KnownReplicas, now: Duration) -> Answer {
    Answer {
        has_successor_here: false,
        replica: B,
        process: ProcessId(20),
        phase: Phase::Running,
        is_at_own_address: false,
        peer_records: known.peer_records(now).collect(),
    }
}

fn twin(phase: Phase, is_at_own_address: bool) -> Answer {
    let process = ORIGINAL.process;
    Answer {
        replica: A,
        process,
        phase,
        is_at_own_address,
        peer_records: Vec::new(),
        has_successor_here: false,
    }
}

#[test]
fn a_process_keeps_its_place_until_it_closes_or_falls_silent() {
    let mut known = peer();
    known.note_message(ORIGINAL, at(50));
    assert_eq!(known.admit(NEXT, at(52)), Err(RejectionReason::OtherProcess));
    assert_eq!(known.admit(NEXT, at(53)), Ok(()));
    assert!(!known.is_current(ORIGINAL));

    let mut known = peer();
    known.admit(ORIGINAL, at(0)).unwrap();
    known.note_closed(ORIGINAL);
    assert_eq!(known.admit(NEXT, at(1)), Err(RejectionReason::OtherProcess), "one lane is open");
    known.note_closed(ORIGINAL);
    assert_eq!(known.admit(NEXT, at(1)), Ok(()));
}

#[test]
fn a_shorter_log_is_refused_even_from_the_same_process() {
    for caller in [ORIGINAL, NEXT] {
        let set_back = Caller { log_end: 99, ..caller };
        assert_eq!(peer().admit(set_back, at(100)), Err(RejectionReason::OldData));
    }
}

#[test]
fn a_restarted_replica_learns_from_its_peers() {
    let mut restarted = KnownReplicas::default();
    for peer_record in peer().peer_records(at(1)) {
        restarted.adopt(peer_record, at(0));
    }
    assert_eq!(restarted.admit(NEXT, at(1)), Err(RejectionReason::OtherProcess));
    let set_back = Caller { log_end: 99, ..NEXT };
    assert_eq!(restarted.admit(set_back, at(100)), Err(RejectionReason::OldData));
    assert_eq!(restarted.admit(ORIGINAL, at(1)), Ok(()));
}

#[test]
fn only_a_running_original_makes_a_process_a_copy() {
    let judge = |answer| StartCheck::new(A, NEXT.process, 100).judge(&[answer]);
    assert_eq!(judge(twin(Phase::Running, false)), StartDecision::Copy { answer: 0 });
    assert_eq!(judge(twin(Phase::Starting, true)), StartDecision::Wait);
    assert_eq!(judge(twin(Phase::Starting, false)), StartDecision::Start);
    assert_eq!(judge(twin(Phase::Copy, true)), StartDecision::Start);
    assert_eq!(judge(twin(Phase::OldData, true)), StartDecision::Start);

    let itself = Answer { process: NEXT.process, ..twin(Phase::Starting, true) };
    assert_eq!(judge(itself), StartDecision::Start);
}

#[test]
fn the_successor_of_a_dead_host_waits_for_seconds() {
    let mut check = StartCheck::new(A, NEXT.process, 100);
    assert_eq!(check.judge(&[answer_of(&peer(), at(2))]), StartDecision::Wait);
    assert_eq!(check.judge(&[answer_of(&peer(), at(3))]), StartDecision::Start);
}

#[test]
fn old_data_is_excluded_until_the_rejecting_peer_is_rolled_back_too() {
    let mut check = StartCheck::new(A, NEXT.process, 99);
    let stays_out = StartDecision::OldData { rejecting_peer: B };
    assert_eq!(check.judge(&[answer_of(&peer(), at(100))]), stays_out);
    assert_eq!(check.judge(&[]), stays_out);

    let set_back = answer_of(&KnownReplicas::default(), at(0));
    assert_eq!(check.judge(&[Answer { phase: Phase::OldData, ..set_back.clone() }]), stays_out);
    assert_eq!(check.judge(std::slice::from_ref(&set_back)), StartDecision::Start);

    // After a second revert to the same snapshot, the peer remembers only the successor.
    assert_eq!(check.judge(&[Answer { has_successor_here: true, ..set_back }]), stays_out);
}
