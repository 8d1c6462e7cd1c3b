//! Groups in several regions: timeouts, leader placement, observers and snapshots.

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::core::message::{Kind, PeerMessage, Pong};
use crate::core::{Input, SnapshotPolicy, TimeoutTicks};
use crate::members::{
    LeaderPreference, MembershipCommand, MembershipOutcome, MembershipRejection, Placement,
    Timeouts,
};
use crate::types::ReplicaId;

const SNAPSHOTS: SnapshotPolicy =
    SnapshotPolicy { every_entries: 10, keep_entries: 2, ..NO_SNAPSHOTS };

/// Voters in these regions, which are 100 ms apart, with a tick of 50 ms.
fn group(regions: &[&str], policy: SnapshotPolicy) -> TestGroup {
    let mut group = TestGroup::new(regions.len() as u64, policy);
    group.remote_delay = 50_000;
    for (id, region) in (1..).map(ReplicaId).zip(regions) {
        let placement = Placement { region: (*region).to_owned(), ..Placement::default() };
        group.placements.insert(id, placement);
        group.start(id);
    }
    group.until("regions and round trips", |group| {
        group.running().into_iter().map(|id| group.record(id)).all(|record| {
            record.round_trip_us > 0
                && record.members.keys().all(|id| !record.region(*id).is_empty())
        })
    });
    group
}

fn run(group: &mut TestGroup, ticks: u32) {
    (0..ticks).for_each(|_| group.tick());
}

fn prefer(group: &mut TestGroup, regions: &[&str], interval_us: u64) {
    let regions = regions.iter().map(|region| (*region).to_owned()).collect();
    let command = MembershipCommand::SetLeaderPreference(LeaderPreference { regions, interval_us });
    assert_eq!(group.execute_membership(ReplicaId(1), command), MembershipOutcome::Done);
}

fn await_leader(group: &mut TestGroup, id: u64) {
    group.until("the preferred leader", |group| group.leader() == Some(ReplicaId(id)));
}

fn timeouts(group: &TestGroup) -> TimeoutTicks {
    group.replicas[&ReplicaId(1)].core.status().timeouts
}

#[test]
fn timeouts_follow_the_round_trip_time_unless_they_are_fixed() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    assert_eq!(timeouts(&group), TimeoutTicks { election: 16, heartbeat: 2 });
    group.remote_delay = 100_000;
    group
        .until("longer timeouts", |it| timeouts(it) == TimeoutTicks { election: 32, heartbeat: 4 });

    let mut fix = |election_us, heartbeat_us| {
        let command = MembershipCommand::SetTimeouts(Some(Timeouts { election_us, heartbeat_us }));
        (group.execute_membership(ReplicaId(1), command), timeouts(&group))
    };
    let fixed = TimeoutTicks { election: 60, heartbeat: 5 };
    assert_eq!(fix(3_000_000, 250_000), (MembershipOutcome::Done, fixed));
    let rejected = MembershipOutcome::Rejected(MembershipRejection::InvalidTimeouts);
    assert_eq!(fix(500_000, 250_000), (rejected, fixed));
    assert_eq!(fix(150_000, 50_000).1.election, 16, "four round trips are the minimum");

    group.execute_membership(ReplicaId(1), MembershipCommand::SetTimeouts(None));
    run(&mut group, 4);
    group.remote_delay = 0;
    group.until("the settings", |it| timeouts(it) == TimeoutTicks { election: 10, heartbeat: 2 });
}

#[test]
fn the_group_recovers_from_a_sudden_rise_of_the_round_trip_beyond_its_timeout() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    group.remote_delay = 0;
    group.until("a local network", |group| group.record(ReplicaId(1)).round_trip_us == 0);

    group.remote_delay = 400_000;
    run(&mut group, 20);
    group.until("the new round trip", |it| it.record(ReplicaId(1)).round_trip_us >= 800_000);
}

#[test]
fn timeouts_shorten_promptly_when_the_network_recovers_in_steps() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    let mut adapt_to = |delay: u64| {
        let start = group.now;
        group.remote_delay = delay;
        group.until("the new round trip", |it| {
            it.record(ReplicaId(1)).round_trip_us.abs_diff(2 * delay) <= delay / 2
        });
        group.now - start
    };
    adapt_to(250_000);
    adapt_to(150_000);
    let needed = adapt_to(50_000);
    assert!(needed <= 2_000_000, "after {needed} µs");
}

#[test]
fn fixed_timeouts_that_are_too_short_for_an_election_are_ignored() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    group.remote_delay = 0;
    group.until("a local network", |group| group.record(ReplicaId(1)).round_trip_us == 0);
    let fixed = Timeouts { election_us: 150_000, heartbeat_us: 50_000 };
    group.execute_membership(ReplicaId(1), MembershipCommand::SetTimeouts(Some(fixed)));
    run(&mut group, 2);
    let leader = group.elect();
    group.crash(leader);
    group.remote_delay = 200_000;
    group.elect();
}

#[test]
fn responses_after_a_pause_do_not_change_the_timeouts() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    let (leader, follower) = (group.elect(), group.follower());
    group.step(leader, vec![Input::PeerDown(follower)]);
    let pongs = (1..=5).map(|seconds| {
        let pong = Pong { sent_us: group.now - seconds * 500_000, applied: 0 };
        Input::Received { from: follower, payload: PeerMessage::payload(Kind::Pong(pong)) }
    });
    group.step(leader, pongs.collect());
    for _ in 0..60 {
        group.tick();
        assert_eq!(group.record(leader).round_trip_us, 100_000);
    }
}

#[test]
fn a_lost_region_is_replaced_by_one_election_and_keeps_the_timeouts() {
    let mut group = group(&["eu", "eu", "us", "us", "ap"], NO_SNAPSHOTS);
    prefer(&mut group, &["eu", "us"], 0);
    group.until("a leader in eu", |group| group.leader().is_some_and(|id| id.0 <= 2));
    run(&mut group, 20);
    let term = |group: &TestGroup| group.replicas[&ReplicaId(3)].core.status().leadership.term;
    let (before, lost) = (term(&group), group.now);
    group.disconnected.extend([ReplicaId(1), ReplicaId(2)]);
    await_leader(&mut group, 3);
    assert_eq!(term(&group), before + 1);
    assert!(group.now - lost <= 1_200_000, "one timeout and two round trips");
    run(&mut group, 100);
    assert_eq!(group.record(ReplicaId(3)).round_trip_us, 100_000);
}

#[test]
fn leadership_returns_to_a_preferred_region_once_per_interval() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    prefer(&mut group, &["us"], 0);
    await_leader(&mut group, 2);
    prefer(&mut group, &["ap", "eu"], 15_000_000);
    await_leader(&mut group, 3);
    let moved = group.now;
    run(&mut group, 10);
    group.crash(ReplicaId(3));
    await_leader(&mut group, 1);
    group.start(ReplicaId(3));
    await_leader(&mut group, 3);
    assert!(group.now - moved >= 14_500_000, "after {} µs", group.now - moved);
}

#[test]
fn leadership_stays_while_a_voter_comes_and_goes() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    group.changes.reconnect_grace_ticks = 60;
    (1..=3).for_each(|id| group.start(ReplicaId(id)));
    prefer(&mut group, &["eu"], 0);
    await_leader(&mut group, 1);
    for round in 0..4 {
        group.disconnected.insert(ReplicaId(3));
        run(&mut group, 30);
        if round == 0 {
            prefer(&mut group, &["us"], 0);
        }
        group.disconnected.clear();
        run(&mut group, 20);
        assert_eq!(group.leader(), Some(ReplicaId(1)));
    }
    // A voter that stays down is no disturbance.
    group.crash(ReplicaId(3));
    await_leader(&mut group, 2);
}

#[test]
fn a_replica_with_the_role_observer_is_never_promoted() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    for id in [4, 5] {
        let placement = Placement { is_observer_only: true, ..Placement::default() };
        group.placements.insert(ReplicaId(id), placement);
        group.join(ReplicaId(1), id);
    }
    run(&mut group, 200);
    assert_eq!(group.conf(ReplicaId(1)), [1, 2, 3]);
    let (old, new) = (ReplicaId(3), ReplicaId(4));
    for command in [
        MembershipCommand::Promote { ids: vec![new], force: true },
        MembershipCommand::Replace { old, new, force: true },
    ] {
        let result = group.execute_change(ReplicaId(1), command);
        assert_eq!(result, Err(MembershipRejection::ObserverOnly(new)));
    }
    for id in [4, 5].map(ReplicaId) {
        group.placements.insert(id, Placement::default());
        group.start(id);
    }
    group.until("five voters", |group| group.conf(ReplicaId(1)).len() == 5);
}

/// A group whose leader is replica 1, and whose replica 3 is stopped and needs a snapshot.
fn with_lagging_replica(regions: &[&str]) -> TestGroup {
    let mut group = group(regions, SNAPSHOTS);
    prefer(&mut group, &["eu"], 0);
    await_leader(&mut group, 1);
    group.crash(ReplicaId(3));
    run(&mut group, 40);
    for number in 0..25 {
        group.write(ReplicaId(1), &format!("{number}{}", "x".repeat(200_000)));
    }
    group.start(ReplicaId(3));
    let connections = [1, 2].map(|id| Input::PeerUp(ReplicaId(id)));
    group.step(ReplicaId(3), connections.to_vec());
    group
}

fn senders(group: &TestGroup) -> Vec<u64> {
    let mut senders: Vec<u64> = group.chunks_sent.iter().map(|(from, _)| from.0).collect();
    senders.dedup();
    senders
}

#[test]
fn a_snapshot_comes_from_the_nearest_replica() {
    let mut group = with_lagging_replica(&["eu", "us", "us"]);
    group.until_equal();
    assert_eq!(senders(&group), [2]);
}

#[test]
fn the_leader_sends_the_snapshot_if_the_nearest_replica_fails() {
    let mut group = with_lagging_replica(&["eu", "us", "us"]);
    group.chunks_max = 2;
    group.until("two chunks", |group| group.chunks_sent.len() == 2);
    group.crash(ReplicaId(2));
    group.chunks_max = usize::MAX;
    group.until_equal();
    assert_eq!(senders(&group), [2, 1]);
}

#[test]
fn an_interrupted_snapshot_continues_at_the_first_missing_chunk() {
    // The sender either notices the broken connection, or does not.
    for (regions, sender, notices) in [
        (["eu", "us", "ap"], 1, true),
        (["eu", "us", "ap"], 1, false),
        (["eu", "us", "us"], 2, true),
    ] {
        let mut group = with_lagging_replica(&regions);
        group.chunks_max = 3;
        group.until("three chunks", |group| group.chunks_sent.len() == 3);
        run(&mut group, 5);
        if notices {
            group.step(ReplicaId(sender), vec![Input::PeerDown(ReplicaId(3))]);
        }
        group.chunks_max = usize::MAX;
        group.until_equal();
        let numbers: Vec<u64> = group.chunks_sent.iter().map(|(_, number)| *number).collect();
        assert!(numbers.len() > 3, "{numbers:?}");
        assert_eq!(numbers, (0..numbers.len() as u64).collect::<Vec<_>>());
        assert_eq!(senders(&group), [sender]);
    }
}

#[test]
fn a_large_snapshot_is_saved_again_when_the_entries_have_cost_half_of_its_size() {
    let mut group = TestGroup::new(1, SNAPSHOTS);
    let only = group.elect();
    group.step(only, vec![Input::SnapshotSize((2 << 20) + 2 * 50_000)]);
    // Each costs about 1,550 bytes.
    for _ in 0..25 {
        group.write(only, &"x".repeat(1000));
    }
    assert!(group.disks[&only].snapshots.is_empty());
    for _ in 0..10 {
        group.write(only, &"x".repeat(1000));
    }
    assert_eq!(group.disks[&only].snapshots.len(), 1);
}

#[test]
fn a_read_at_a_distant_follower_takes_two_round_trips() {
    let mut group = group(&["eu", "us", "ap"], NO_SNAPSHOTS);
    group.remote_delay = 100_000;
    let follower = group.follower();
    for ticket in 1..4 {
        group.step(follower, vec![Input::Read { ticket }]);
        // To the leader, to its quorum and back: longer than the timeout of a round.
        run(&mut group, 8);
        assert!(group.replicas[&follower].reads.contains_key(&ticket), "read {ticket}");
    }
}
