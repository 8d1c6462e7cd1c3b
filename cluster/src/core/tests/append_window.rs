//! The appends that a follower has not acknowledged.

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::core::append_window::MESSAGES_MAX;
use crate::types::ReplicaId;

const WINDOW_BYTES: usize = 64 << 10;

/// A group with its leader and a follower that responds to heartbeats, but acknowledges no append.
fn group_with_slow_follower() -> (TestGroup, ReplicaId, ReplicaId) {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    group.append_window_bytes = WINDOW_BYTES;
    for id in group.running() {
        group.upgrade(id, 1);
    }
    let (leader, follower) = (group.elect(), group.follower());
    group.write(leader, "first");
    group.until_equal();
    group.stalled.insert(follower);
    (group, leader, follower)
}

/// The number and the size of the entries that wait for the follower's disk.
fn unacknowledged(group: &TestGroup, follower: ReplicaId) -> (usize, usize) {
    let entries = group.replicas[&follower].writes.iter().flat_map(|(_, batch)| &batch.entries);
    (entries.clone().count(), entries.map(|entry| entry.data.len()).sum())
}

#[test]
fn a_slow_follower_gets_no_more_bytes_than_the_window() {
    let (mut group, leader, follower) = group_with_slow_follower();
    for _ in 0..20 {
        group.write(leader, &"x".repeat(WINDOW_BYTES / 8));
    }
    assert_eq!(unacknowledged(&group, follower).1 / (WINDOW_BYTES / 8), 8);
    group.stalled.clear();
    // Acknowledgements alone continue the replication: no tick is needed.
    group.run();
    assert_eq!(group.commands(follower).len(), 21);
}

#[test]
fn heartbeat_responses_do_not_widen_the_window() {
    let (mut group, leader, follower) = group_with_slow_follower();
    for _ in 0..2 * MESSAGES_MAX {
        group.write(leader, "x");
    }
    let (entries, bytes) = unacknowledged(&group, follower);
    assert!(entries == MESSAGES_MAX && bytes < WINDOW_BYTES, "{entries} entries, {bytes} bytes");
}

#[test]
fn replication_continues_after_a_full_window_was_lost() {
    for loses_appends in [true, false] {
        let (mut group, leader, follower) = group_with_slow_follower();
        if loses_appends {
            group.disconnected.insert(follower);
        }
        for _ in 0..20 {
            group.propose(leader, &"x".repeat(WINDOW_BYTES / 8));
            group.run();
        }
        // The acknowledgements are lost, too, and no broken connection is reported.
        group.disconnected.insert(follower);
        group.stalled.clear();
        group.run();
        group.disconnected.clear();
        group.until("the follower", |group| group.commands(follower).len() == 21);
    }
}
