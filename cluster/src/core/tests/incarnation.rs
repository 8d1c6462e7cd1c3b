//! A process gets only the responses to its own requests, whatever its disk remembers.

use bytes::Bytes;

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::client_sessions::Envelope;
use crate::core::message::{Forward, Kind, PeerMessage};
use crate::core::{Input, SnapshotPolicy};
use crate::types::{ReplicaId, RequestId};

fn restart(group: &mut TestGroup, id: ReplicaId) {
    group.crash(id);
    group.start(id);
}

fn has_command(group: &TestGroup, id: ReplicaId, command: &str) -> bool {
    group.commands(id).iter().any(|it| it == command)
}

/// Lets the leader commit a request in the name of a follower, whose process has not sent it.
fn commit_foreign(group: &mut TestGroup, request: RequestId) {
    let forward = Forward {
        sequences: vec![request.sequence],
        envelopes: vec![Envelope::new(request, 1, Bytes::from_static(b"foreign")).write()],
        incarnation: request.incarnation,
        growing: vec![false],
        is_routine: false,
    };
    let leader = group.leader().unwrap();
    let payload = PeerMessage::payload(Kind::Forward(forward));
    group.step(leader, vec![Input::Received { from: request.replica, payload }]);
    group.until("the foreign entry", |group| has_command(group, leader, "foreign"));
}

#[test]
fn a_repeated_or_lower_counter_loses_no_write() {
    let snapshots = SnapshotPolicy { every_entries: 2, keep_entries: 0, ..NO_SNAPSHOTS };
    for (policy, later_starts) in [(NO_SNAPSHOTS, 1), (NO_SNAPSHOTS, 3), (snapshots, 1)] {
        let mut group = TestGroup::new(3, policy);
        group.until("a leader", |group| group.leader().is_some());
        let follower = group.follower();
        let old_counter = group.disks[&follower].incarnation;
        for _ in 0..later_starts {
            restart(&mut group, follower);
        }
        group.write(follower, "lock ann");
        let leader = group.leader().unwrap();
        for filler in ["a", "b", "c"] {
            group.write(leader, filler);
        }
        group.until_equal();
        let seen = group.disks[&follower].incarnation;

        group.disks.get_mut(&follower).unwrap().incarnation = old_counter;
        restart(&mut group, follower);
        group.write(follower, "lock bob");

        assert!(has_command(&group, follower, "lock bob"));
        assert_eq!(group.disks[&follower].incarnation, seen + 1);
    }
}

#[test]
fn a_write_without_a_quorum_waits_and_is_certainly_not_done() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let alone = ReplicaId(1);
    group.disconnected.insert(alone);
    let sequence = group.propose(alone, "early");
    group.tick();

    group.step(alone, vec![Input::CancelProposal { sequence }]);
    assert!(group.replicas[&alone].dropped.contains(&sequence));
    group.disconnected.clear();
    group.write(alone, "late");
    assert!(!has_command(&group, alone, "early"));
}

/// As after the restore of a machine with its memory, or if a predecessor's entry is committed late.
#[test]
fn the_response_to_a_foreign_entry_is_not_accepted() {
    let snapshots = SnapshotPolicy { every_entries: 2, keep_entries: 0, ..NO_SNAPSHOTS };
    for (policy, higher_by) in [(NO_SNAPSHOTS, 0), (NO_SNAPSHOTS, 5), (snapshots, 0)] {
        let mut group = TestGroup::new(3, policy);
        group.until("a leader", |group| group.leader().is_some());
        let follower = group.follower();
        group.write(follower, "first");

        group.disconnected.insert(follower);
        let incarnation = group.disks[&follower].incarnation + higher_by;
        commit_foreign(&mut group, RequestId { replica: follower, incarnation, sequence: 2 });
        let leader = group.leader().unwrap();
        for number in 0..30 {
            group.write(leader, &number.to_string());
            group.tick();
        }
        let colliding = group.propose(follower, "lock bob");
        assert_eq!(colliding, 2);
        group.disconnected.clear();
        group.until_equal();

        group.write(follower, "lock carl");
        assert!(has_command(&group, follower, "lock carl"));
        assert!(!group.has_response(follower, colliding));
    }
}
