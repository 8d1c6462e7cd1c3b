//! A leader that can send but not receive is replaced quickly, and a lossy link causes no further elections.

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::core::Input;
use crate::core::message::{Kind, PeerMessage};
use crate::types::ReplicaId;

const ELECTION_TICKS: usize = 10;

fn run_ticks(group: &mut TestGroup, ticks: usize) {
    for _ in 0..ticks {
        group.tick();
    }
}

fn term(group: &TestGroup, id: ReplicaId) -> u64 {
    group.replicas[&id].core.node.raft.term
}

fn ticks_until_successor(group: &mut TestGroup, leader: ReplicaId) -> usize {
    let mut ticks = 0;
    group.until("a successor", |group| {
        ticks += 1;
        group.leader().is_some_and(|id| id != leader)
    });
    ticks - 1
}

/// The leader receives nothing for these ticks, directly after a response.
fn interrupt(group: &mut TestGroup, leader: ReplicaId, ticks: usize) {
    group.write(leader, "before the interruption");
    group.deaf.insert(leader);
    run_ticks(group, ticks);
    group.deaf.clear();
    run_ticks(group, 2 * ELECTION_TICKS);
}

#[test]
fn a_leader_that_receives_nothing_has_a_successor_within_one_and_a_half_timeouts() {
    for voters in [3, 5] {
        // raft-rs checks the quorum once in each election timeout, and the fault may start at any time.
        for phase in 0..ELECTION_TICKS {
            let mut group = TestGroup::new(voters, NO_SNAPSHOTS);
            let leader = group.elect();
            let first_term = term(&group, leader);
            run_ticks(&mut group, 20 + phase);
            group.write(leader, "before");

            group.deaf.insert(leader);
            let ticks = ticks_until_successor(&mut group, leader);
            assert!(ticks <= 14, "{voters} voters, phase {phase}: {ticks} ticks");
            let successor = group.leader().unwrap();
            assert_eq!(term(&group, successor), first_term + 1);
            group.write(successor, "after");
        }
    }
}

#[test]
fn on_an_unreliable_link_a_leader_survives_the_silences_that_raft_tolerates() {
    // The check of raft-rs needs one whole interval without a response. Of the 10 phases, a silence of
    // 14 ticks and the wait for the next heartbeat cover such an interval in at most 6.
    let survives = |phase: usize, is_unreliable: bool| {
        let mut group = TestGroup::new(3, NO_SNAPSHOTS);
        let leader = group.elect();
        let first_term = term(&group, leader);
        run_ticks(&mut group, 20 + phase);
        if is_unreliable {
            interrupt(&mut group, leader, 6);
        }
        interrupt(&mut group, leader, 14);
        term(&group, leader) == first_term
    };
    let survivals =
        |is_unreliable| (0..ELECTION_TICKS).filter(|phase| survives(*phase, is_unreliable)).count();
    assert!(survivals(true) >= 4, "{}", survivals(true));
    assert_eq!(survivals(false), 0);
}

#[test]
fn an_announcement_counts_only_from_the_leader_of_the_current_term() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    let current = term(&group, leader);
    let followers: Vec<_> = group.running().into_iter().filter(|id| *id != leader).collect();
    let [one, other] = followers[..] else { panic!() };
    group.write(leader, "before");

    // No heartbeat can hide the effect of an announcement.
    group.disconnected.insert(leader);
    for (from, to, term) in [
        (leader, one, current - 1),
        (leader, other, current - 1),
        (one, other, current),
        (other, one, current),
    ] {
        let payload = PeerMessage::payload(Kind::SteppedDown(term));
        group.step(to, vec![Input::Received { from, payload }]);
    }
    run_ticks(&mut group, ELECTION_TICKS / 2);
    assert_eq!([term(&group, one), term(&group, other)], [current; 2]);
}
