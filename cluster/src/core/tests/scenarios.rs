//! Scenarios with a whole group.

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::core::CommandProperties;
use crate::core::{Input, Output, RaftRole, SnapshotPolicy};
use crate::disk::DiskHealth;
use crate::types::{ClockReading, ReplicaId};

const GROWING: CommandProperties = CommandProperties { grows_state: true, is_routine: false };

#[test]
fn three_replicas_elect_one_leader_and_replicate() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    for number in 0..20 {
        group.write(leader, &number.to_string());
    }
    group.until_equal();
    assert_eq!(group.commands(ReplicaId(3)).len(), 20);
    let leaders = group
        .running()
        .into_iter()
        .filter(|id| group.replicas[id].core.status().leadership.role == RaftRole::Leader);
    assert_eq!(leaders.count(), 1);
}

#[test]
fn a_single_replica_leads_at_the_first_tick() {
    let mut group = TestGroup::new(1, NO_SNAPSHOTS);
    group.tick();
    assert_eq!(group.leader(), Some(ReplicaId(1)));
    group.write(ReplicaId(1), "alone");
}

#[test]
fn followers_forward_proposals() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    group.elect();
    let follower = group.follower();
    group.write(follower, "through the leader");
    assert_eq!(group.replicas[&follower].responses[&1], "1");
    group.until_equal();
}

#[test]
fn pitfall15_proposals_of_one_step_share_one_write() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "settle");
    for number in 0..50 {
        group.propose(leader, &number.to_string());
    }
    let inputs: Vec<Input> = group.replicas.get_mut(&leader).unwrap().inbox.drain(..).collect();
    let mut out = Vec::new();
    let core = &mut group.replicas.get_mut(&leader).unwrap().core;
    core.step(ClockReading::default(), inputs, &mut out).unwrap();
    let writes: Vec<usize> = out
        .iter()
        .filter_map(|output| match output {
            Output::Persist { batch, .. } => Some(batch.entries.len()),
            _ => None,
        })
        .collect();
    assert_eq!(writes, [50]);
    assert_eq!(out.iter().filter(|output| matches!(output, Output::Send { .. })).count(), 2);
}

#[test]
fn a_follower_read_sees_previous_writes() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "before");
    let written = group.replicas[&leader].state.index();
    let follower = group.follower();
    group.replicas.get_mut(&follower).unwrap().inbox.push_back(Input::Read { ticket: 7 });
    group.until("a read", |group| group.replicas[&follower].reads.contains_key(&7));
    assert!(group.replicas[&follower].reads[&7] >= written);
}

#[test]
fn pitfall06_reads_continue_after_a_leader_failure() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    let follower = group.follower();
    group.disconnected.insert(leader);
    group.replicas.get_mut(&follower).unwrap().inbox.push_back(Input::Read { ticket: 1 });
    group.until("a read", |group| group.replicas[&follower].reads.contains_key(&1));
    group.replicas.get_mut(&leader).unwrap().inbox.push_back(Input::Read { ticket: 2 });
    for _ in 0..50 {
        group.tick();
    }
    assert!(!group.replicas[&leader].reads.contains_key(&2), "an isolated leader served a read");
}

#[test]
fn leadership_can_be_transferred() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "first");
    let follower = group.follower();
    let request = Input::TransferLeadership { to: Some(follower) };
    // Any replica forwards the request to the leader.
    group.replicas.get_mut(&follower).unwrap().inbox.push_back(request);
    group.until("the transfer", |group| group.leader() == Some(follower));
    group.write(leader, "second");
    group.until_equal();
}

#[test]
fn pitfall18_pending_proposals_survive_a_leader_failure_and_are_applied_once() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "settle");
    let follower = group.follower();
    let sequences: Vec<u64> =
        (0..10).map(|number| group.propose(follower, &number.to_string())).collect();
    // The forwarded proposals are replicated, but no response arrives.
    group.stalled.insert(leader);
    group.run();
    group.crash(leader);
    group
        .until("responses", |group| sequences.iter().all(|one| group.has_response(follower, *one)));
    group.start(leader);
    group.until_equal();
    assert_eq!(group.commands(leader).len(), 11);
}

#[test]
fn pitfall08_a_proposal_that_was_not_sent_is_reported_as_not_sent() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let only = ReplicaId(1);
    group.disconnected.insert(only);
    let sequence = group.propose(only, "not sent");
    group.run();
    group.replicas.get_mut(&only).unwrap().inbox.push_back(Input::CancelProposal { sequence });
    group.run();
    assert!(group.replicas[&only].dropped.contains(&sequence));
}

#[test]
fn a_conditional_proposal_is_appended_at_its_index_or_not_at_all() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "before");
    // A new leader appends entries of its own.
    (0..50).for_each(|_| group.tick());
    let at = group.replicas[&leader].state.index();
    let [first, second] = ["first", "second"].map(|it| group.propose_conditional(leader, at, it));
    group.until("a response", |group| group.has_response(leader, first));
    let late = group.propose_conditional(leader, at, "late");
    let follower = group.follower();
    group.until_equal();
    let end = group.replicas[&follower].state.index();
    let elsewhere = group.propose_conditional(follower, end, "elsewhere");
    group.run();
    for (id, sequence) in [(leader, second), (leader, late), (follower, elsewhere)] {
        assert!(group.replicas[&id].dropped.contains(&sequence), "{id}: {sequence}");
    }
    assert_eq!(group.commands(leader), ["before", "first"]);
}

#[test]
fn a_conditional_proposal_is_not_repeated_after_a_leader_change() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let old = group.elect();
    group.write(old, "before");
    group.until_equal();
    let at = group.replicas[&old].state.index();
    group.disconnected.insert(old);
    let lost = group.propose_conditional(old, at, "lost");
    group.run();
    assert!(!group.replicas[&old].dropped.contains(&lost), "it was appended by the old leader");
    let new = group.elect();
    group.write(new, "after");
    group.disconnected.remove(&old);
    group.until_equal();
    group.write(old, "last");
    group.until_equal();
    assert_eq!(group.commands(new), ["before", "after", "last"]);
}

#[test]
fn acknowledged_writes_survive_a_crash_of_all_replicas() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    for number in 0..10 {
        group.write(leader, &number.to_string());
    }
    let before = group.commands(leader);
    for id in group.running() {
        group.crash(id);
    }
    for id in group.voters.clone() {
        group.start(id);
    }
    let leader = group.elect();
    group.write(leader, "after");
    group.until_equal();
    assert_eq!(group.commands(leader)[..10], before[..]);
    assert_eq!(group.commands(leader).len(), 11);
}

/// A leader, and a partitioned follower whose next entry is compacted.
fn group_with_lagging_follower() -> (TestGroup, ReplicaId, ReplicaId) {
    let policy = SnapshotPolicy { every_entries: 20, keep_entries: 5, ..NO_SNAPSHOTS };
    let mut group = TestGroup::new(3, policy);
    let leader = group.elect();
    let behind = group.follower();
    group.disconnected.insert(behind);
    for number in 0..100 {
        group.write(leader, &number.to_string());
    }
    assert!(group.disks[&leader].log.compacted.index > 50, "the log was not compacted");
    (group, leader, behind)
}

#[test]
fn a_lagging_replica_catches_up_from_a_snapshot() {
    let (mut group, _, behind) = group_with_lagging_follower();
    group.disconnected.clear();
    group.until_equal();
    assert!(group.snapshots_sent > 0);
    group.write(behind, "after the snapshot");
    group.until_equal();
    group.crash(behind);
    group.start(behind);
    group.until_equal();
}

#[test]
fn pitfall10_an_aborted_snapshot_transfer_is_restarted() {
    let (mut group, leader, behind) = group_with_lagging_follower();
    let head = Input::PeerDown(behind);
    group.disconnected.clear();
    group.until("an offer", |group| group.snapshots_sent > 0);
    group.crash(behind);
    group.replicas.get_mut(&leader).unwrap().inbox.push_back(head);
    group.run();
    group.start(behind);
    group.until_equal();
}

#[test]
fn a_lost_offer_is_repeated_within_an_election_timeout() {
    let (mut group, leader, behind) = group_with_lagging_follower();
    group.disconnected.clear();
    group.until_exactly("an offer", |group| group.snapshots_sent > 0);
    group.replicas.get_mut(&behind).unwrap().inbox.clear();
    // The sender would abort the transfer after 300 ticks.
    for _ in 0..12 {
        group.tick();
    }
    assert_eq!(group.commands(behind), group.commands(leader));
}

#[test]
fn an_offered_snapshot_that_was_deleted_is_replaced_at_once() {
    let (mut group, leader, behind) = group_with_lagging_follower();
    group.disconnected.clear();
    group.until_exactly("an offer", |group| group.snapshots_sent > 0);
    group.disconnected.insert(behind);
    let offered = *group.disks[&leader].snapshots.keys().last().unwrap();
    for number in 0..50 {
        group.write(leader, &number.to_string());
    }
    group.disks.get_mut(&leader).unwrap().snapshots.remove(&offered);
    group.disconnected.clear();
    // The receiver repeats its request after 30 ticks; the sender's timeout is 300.
    for _ in 0..50 {
        group.tick();
    }
    assert_eq!(group.commands(behind).len(), 150);
}

#[test]
fn an_unreadable_newest_snapshot_is_not_offered_again_but_replaced() {
    let (mut group, leader, behind) = group_with_lagging_follower();
    group.disks.get_mut(&leader).unwrap().snapshots.pop_last();
    group.write(leader, "after the snapshot");
    group.disconnected.clear();
    for _ in 0..50 {
        group.tick();
    }
    assert_eq!((group.commands(behind).len(), group.snapshots_sent), (101, 2));
}

#[test]
fn a_snapshot_that_is_synced_slowly_is_offered_once() {
    let (mut group, ..) = group_with_lagging_follower();
    group.slow_snapshots = true;
    group.disconnected.clear();
    group.until("an offer", |group| !group.delayed.is_empty());
    let sent = group.snapshots_sent;
    // Twice the timeout of a transfer without progress.
    for _ in 0..700 {
        group.tick();
    }
    assert_eq!(group.snapshots_sent, sent);
    group.slow_snapshots = false;
    for (id, input) in std::mem::take(&mut group.delayed) {
        group.replicas.get_mut(&id).unwrap().inbox.push_back(input);
    }
    group.until_equal();
    assert_eq!(group.snapshots_sent, sent);
}

#[test]
fn a_leader_with_a_stalled_disk_transfers_leadership() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "settle");
    group.stalled.insert(leader);
    let sequence = group.propose(leader, "under way");
    group.run();
    group
        .replicas
        .get_mut(&leader)
        .unwrap()
        .inbox
        .push_back(Input::TransferLeadership { to: None });
    group.until("another leader", |group| group.leader().is_some_and(|next| next != leader));
    let next = group.leader().unwrap();
    group.write(next, "without its disk");
    group.stalled.clear();
    group.until("the response", |group| group.has_response(leader, sequence));
    group.until_equal();
    assert_eq!(group.commands(leader).len(), 3);
}

#[test]
fn a_candidate_whose_sync_takes_longer_than_its_election_timeout_is_elected() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.disconnected.insert(group.follower());
    let slow = group.follower();
    group.write(leader, "the other follower cannot win without this entry");
    group.crash(leader);
    group.disconnected.clear();
    group.stalled.insert(slow);
    for _ in 0..3 {
        for _ in 0..50 {
            group.tick();
        }
        group.flush(slow);
    }
    assert_eq!(group.leader(), Some(slow));
}

#[test]
fn a_leader_with_a_full_disk_leads_only_until_another_voter_has_space() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    group.health.extend((1..=3).map(|id| (ReplicaId(id), DiskHealth::Full)));
    let leader = group.elect();
    for _ in 0..100 {
        group.tick();
        assert_eq!(group.leader(), Some(leader));
    }
    let follower = group.follower();
    group.health.insert(follower, DiskHealth::Low);
    for _ in 0..5 {
        group.tick();
    }
    assert_eq!(group.leader(), Some(follower));
}

#[test]
fn a_leader_with_a_full_disk_skips_a_voter_that_lags() {
    let (mut group, leader, behind) = group_with_lagging_follower();
    let current = group.follower();
    group.chunks_max = 0;
    group.disconnected.clear();
    group.health.insert(current, DiskHealth::Low);
    for _ in 0..20 {
        group.tick();
    }
    group.health.insert(leader, DiskHealth::Full);
    group.tick();
    assert_eq!(group.leader(), Some(current), "{behind} has no snapshot yet");
}

#[test]
fn a_leader_without_ticks_is_replaced() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "settle");
    group.stalled.insert(leader);
    // It gets no ticks, but still receives and sends messages.
    for _ in 0..60 {
        group.now += 50_000;
        for id in group.running().into_iter().filter(|id| *id != leader) {
            group.replicas.get_mut(&id).unwrap().inbox.push_back(Input::Tick);
        }
        group.run();
    }
    let next = group.leader().unwrap();
    assert_ne!(next, leader);
    group.write(next, "after the election");
}

#[test]
fn pitfall01_equal_inputs_give_equal_outputs() {
    let trace = || {
        let policy = SnapshotPolicy { every_entries: 20, keep_entries: 5, ..NO_SNAPSHOTS };
        let mut group = TestGroup::new(3, policy);
        for round in 0..4 {
            let leader = group.elect();
            for number in 0..15 {
                group.write(group.follower(), &format!("{round}.{number}"));
            }
            group.crash(leader);
            group.elect();
            group.start(leader);
        }
        group.until_equal();
        group.trace
    };
    assert_eq!(trace(), trace());
}

#[test]
fn a_broken_connection_to_the_leader_shortens_the_election_timeout() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    group.write(leader, "before");
    group.until_equal();
    let lost = |group: &mut TestGroup| {
        for id in group.running() {
            if id != leader {
                group.step(id, vec![Input::PeerDown(leader)]);
            }
        }
    };
    // The leader is alive: its next heartbeat ends the suspicion.
    let term = group.replicas[&leader].core.status().leadership.term;
    lost(&mut group);
    for _ in 0..100 {
        group.tick();
        group.run();
    }
    assert_eq!(group.leader(), Some(leader));
    assert_eq!(group.replicas[&leader].core.status().leadership.term, term);
    // The leader is down: another one is elected well before the election timeout.
    group.crash(leader);
    lost(&mut group);
    let mut ticks = 0;
    while group.leader().is_none() {
        group.tick();
        group.run();
        ticks += 1;
        assert!(ticks < 10, "no leader after {ticks} ticks");
    }
    group.write(group.leader().unwrap(), "after");
    group.until_equal();
}

#[test]
fn a_leader_with_low_disk_space_rejects_growing_proposals_of_all_replicas() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    let follower = group.follower();
    group.write(leader, "settle");
    group.health.insert(follower, DiskHealth::Low);
    group.tick();
    let sequence = group.propose_as(follower, "follower is low", GROWING);
    group.until("a response", |group| group.has_response(follower, sequence));

    group.health = [(leader, DiskHealth::Low)].into();
    group.tick();
    for id in [leader, follower] {
        let growth = group.propose_as(id, "growing", GROWING);
        let other = group.propose(id, "not growing");
        group.until("both responses", |group| {
            group.has_response(id, other) && group.replicas[&id].rejected.contains(&growth)
        });
    }

    group.health.clear();
    group.tick();
    let sequence = group.propose_as(follower, "space is available", GROWING);
    group.until("a response", |group| group.has_response(follower, sequence));
    group.until_equal();
    let all = ["settle", "follower is low", "not growing", "not growing", "space is available"];
    assert_eq!(group.commands(leader), all);
}

#[test]
fn proposals_that_may_be_appended_are_accepted_despite_low_disk_space() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let leader = group.elect();
    let follower = group.follower();
    group.write(follower, "settle");
    // Either the request or the response is lost.
    group.disconnected.insert(leader);
    let sequence = group.propose_as(follower, "once", GROWING);
    group.run();
    group.disconnected.clear();
    group.health.insert(leader, DiskHealth::Low);
    group.until("a response", |group| group.has_response(follower, sequence));
    assert!(group.replicas[&follower].rejected.is_empty());
}
