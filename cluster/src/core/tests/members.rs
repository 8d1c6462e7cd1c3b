//! Membership changes.

use bytes::Bytes;

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::client_sessions::Envelope;
use crate::core::message::{Forward, Kind, PeerMessage};
use crate::core::{Input, NotReady, PromotionBlocker, RaftRole, SnapshotPolicy, last_conf};
use crate::disk::DiskHealth;
use crate::members::{
    JoinDigest, MemberRole, MembershipCommand, MembershipOutcome, MembershipRejection, Placement,
};
use crate::stall::StallAction;
use crate::types::{ReplicaId, RequestId};

fn ids(ids: &[u64]) -> Vec<ReplicaId> {
    ids.iter().copied().map(ReplicaId).collect()
}

fn promote(wanted: &[u64], force: bool) -> MembershipCommand {
    MembershipCommand::Promote { ids: ids(wanted), force }
}

fn remove(unwanted: &[u64], force: bool) -> MembershipCommand {
    MembershipCommand::Remove { ids: ids(unwanted), force }
}

fn group_of(count: u64) -> TestGroup {
    let mut group = TestGroup::new(1, NO_SNAPSHOTS);
    group.elect();
    group.write(ReplicaId(1), "first");
    for id in 2..=count {
        group.join(ReplicaId(1), id);
    }
    let all: Vec<u64> = (1..=count).collect();
    until_voters_are(&mut group, &all);
    group
}

fn until_voters_are(group: &mut TestGroup, voters: &[u64]) {
    group.until("the voters", |group| {
        group
            .running()
            .iter()
            .all(|id| group.conf(*id) == voters && !group.replicas[id].core.conf().is_joint())
    });
}

#[test]
fn a_group_grows_to_three_voters_automatically() {
    let mut group = group_of(3);
    until_voters_are(&mut group, &[1, 2, 3]);
    group.write(ReplicaId(3), "second");
    group.until_equal();
    assert_eq!(group.commands(ReplicaId(2)).len(), 2);
    // Now the group tolerates one failure.
    group.crash(ReplicaId(1));
    let leader = group.elect();
    group.write(leader, "third");
}

#[test]
fn a_second_replica_alone_stays_an_observer() {
    let mut group = TestGroup::new(1, NO_SNAPSHOTS);
    group.elect();
    group.join(ReplicaId(1), 2);
    for _ in 0..100 {
        group.tick();
    }
    assert_eq!(group.conf(ReplicaId(2)), [1], "two voters tolerate no more failures than one");
    assert_eq!(group.record(ReplicaId(2)).members[&ReplicaId(2)].role, MemberRole::Observer);
    group.write(ReplicaId(2), "through an observer");
    group.replicas.get_mut(&ReplicaId(2)).unwrap().inbox.push_back(Input::Read { ticket: 1 });
    group.until("a read at an observer", |group| {
        group.replicas[&ReplicaId(2)].reads.contains_key(&1)
    });
    let refused = group.execute_change(ReplicaId(2), promote(&[2], false));
    assert_eq!(refused, Err(MembershipRejection::EvenVoters(2)));
    group.execute_change(ReplicaId(2), promote(&[2], true)).unwrap();
    until_voters_are(&mut group, &[1, 2]);
    group.execute_change(ReplicaId(1), remove(&[2], false)).unwrap();
    assert!(group.removed.contains(&ReplicaId(2)));
    group.write(ReplicaId(1), "alone again");
}

#[test]
fn a_group_grows_to_five_voters_and_shrinks_to_one() {
    let mut group = group_of(5);
    for number in 0..30 {
        group.write(ReplicaId(1 + number % 5), &number.to_string());
    }
    group.until_equal();
    let leader = group.elect();
    let followers: Vec<u64> = (1..=5).filter(|id| ReplicaId(*id) != leader).collect();
    group.execute_change(leader, remove(&followers[..2], false)).unwrap();
    for gone in &followers[..2] {
        group.until("the removal is reported", |group| group.removed.contains(&ReplicaId(*gone)));
    }
    group.write(leader, "with three");
    // The leader itself is removed: it transfers leadership first.
    let others = [leader.0, followers[2]];
    group.execute_change(ReplicaId(followers[3]), remove(&others, false)).unwrap();
    let last = ReplicaId(followers[3]);
    group.until("the last voter leads", |group| group.leader() == Some(last));
    group.write(last, "alone");
    assert_eq!(group.conf(last), [last.0]);
    assert_eq!(group.record(last).tombstones.len(), 4);
    assert_eq!(group.commands(last).len(), 33);
    let refused = group.execute_change(last, remove(&[last.0], true));
    assert_eq!(refused, Err(MembershipRejection::LastVoter));
}

#[test]
fn a_new_leader_continues_the_change() {
    let mut group = group_of(3);
    let leader = group.elect();
    group.join(leader, 4);
    group.join(leader, 5);
    let follower = group.follower();
    let change = match group.execute_membership(follower, promote(&[4, 5], false)) {
        MembershipOutcome::Started { change } => change,
        other => panic!("{other:?}"),
    };
    group.crash(leader);
    let next = group.elect();
    group.until("the end of the change", |group| {
        group.record(next).finished_change(change).is_some()
    });
    group.start(leader);
    until_voters_are(&mut group, &[1, 2, 3, 4, 5]);
}

#[test]
fn a_change_survives_a_restart_of_all_replicas_in_a_joint_configuration() {
    let policy = SnapshotPolicy { every_entries: 10, keep_entries: 3, ..NO_SNAPSHOTS };
    for ticks in 0..12 {
        let mut group = TestGroup::new(3, policy);
        let leader = group.elect();
        group.join(leader, 4);
        group
            .until("the observer", |group| group.replicas[&leader].core.conf().learners.len() == 1);
        for number in 0..15 {
            group.write(leader, &number.to_string());
        }
        let old = group.follower();
        group.propose_membership(
            leader,
            MembershipCommand::Replace { old, new: ReplicaId(4), force: false },
        );
        for _ in 0..ticks {
            group.tick();
        }
        let live = group.running();
        for id in &live {
            group.crash(*id);
        }
        let remaining: Vec<ReplicaId> =
            live.into_iter().filter(|id| !group.removed.contains(id)).collect();
        for id in remaining {
            group.start(id);
        }
        group.elect();
        for _ in 0..60 {
            group.tick();
        }
        let leader = group.elect();
        group.write(leader, "after");
        group.until_equal();
        let voters = group.conf(leader);
        assert_eq!(voters.len(), 3, "after {ticks} ticks: {voters:?}");
        assert!(!group.replicas[&leader].core.conf().is_joint());
    }
}

#[test]
fn a_new_member_starts_from_a_snapshot_and_restarts() {
    let policy = SnapshotPolicy { every_entries: 20, keep_entries: 5, ..NO_SNAPSHOTS };
    let mut group = TestGroup::new(1, policy);
    group.elect();
    for number in 0..100 {
        group.write(ReplicaId(1), &number.to_string());
    }
    // The newest snapshot does not contain the new member, and the log is compacted.
    group.join(ReplicaId(1), 2);
    group.until_equal();
    assert!(group.snapshots_sent > 0);
    group.crash(ReplicaId(2));
    group.start(ReplicaId(2));
    group.write(ReplicaId(2), "as itself");
    group.until_equal();
    assert_eq!(group.record(ReplicaId(2)), group.record(ReplicaId(1)));
}

#[test]
fn joins_before_the_snapshot_are_not_applied_to_its_record_again() {
    let policy = SnapshotPolicy { every_entries: 10, keep_entries: 1_000, ..NO_SNAPSHOTS };
    let mut group = TestGroup::new(1, policy);
    let me = group.elect();
    for name in ["x", "y"] {
        let digest = JoinDigest::new(name);
        let create = MembershipCommand::CreateToken { digest, ttl_us: 1_000_000 };
        group.execute_membership(me, create);
        let (address, zone) = (format!("{name}:1"), String::new());
        let join = MembershipCommand::Join { digest, name: name.to_owned(), address, zone };
        let outcome = group.execute_membership(me, join);
        assert!(matches!(outcome, MembershipOutcome::Added { .. }), "{outcome:?}");
        // The token expires, and the next request deletes it.
        for _ in 0..40 {
            group.tick();
        }
    }
    assert_eq!(group.record(me).tokens.len(), 1);
    for number in 0..10 {
        group.write(me, &number.to_string());
    }
    let disk = &group.disks[&me];
    let (_, (snapshot, _)) = disk.snapshots.last_key_value().unwrap();
    assert!(snapshot.index > group.record(me).revision, "the snapshot contains the joins");
    assert_eq!(disk.log.compacted.index, 0, "the log still contains them, too");
    let stored = last_conf(&disk.log, Some(snapshot)).unwrap().unwrap();
    assert_eq!(&stored.record.unwrap(), group.record(me));
}

#[test]
fn a_disconnected_replica_learns_of_its_removal_later() {
    let mut group = group_of(3);
    let leader = group.elect();
    group.join(leader, 4);
    let away = group.follower();
    group.disconnected.insert(away);
    group.until("the observer catches up", |group| group.commands(ReplicaId(4)).len() == 1);
    let replace = MembershipCommand::Replace { old: away, new: ReplicaId(4), force: false };
    group.execute_change(leader, replace).unwrap();
    assert!(!group.removed.contains(&away));
    group.disconnected.clear();
    group.until("the removal is reported", |group| group.removed.contains(&away));
    // It stays removed after a restart.
    group.start(away);
    group.until("the removal is reported again", |group| !group.replicas.contains_key(&away));
    group.write(leader, "without it");
}

#[test]
fn a_change_must_leave_a_majority_in_contact() {
    let mut group = group_of(5);
    let leader = group.elect();
    let others: Vec<ReplicaId> = group.running().into_iter().filter(|id| *id != leader).collect();
    for dead in &others[..2] {
        group.crash(*dead);
    }
    for _ in 0..30 {
        group.tick();
    }
    let refused = group.execute_change(leader, remove(&[others[2].0, others[3].0], false));
    assert_eq!(refused, Err(MembershipRejection::BelowQuorum { healthy: 1, needed: 2 }));
    group.write(leader, "still three of five");
    group.execute_change(leader, remove(&[others[0].0, others[1].0], false)).unwrap();
    group.crash(others[2]);
    group.elect();
    group.write(leader, "two of three");
}

#[test]
fn observers_that_lag_are_not_promoted() {
    let mut group = group_of(3);
    let leader = group.elect();
    group.join(leader, 4);
    group.join(leader, 5);
    group.until("observers", |group| group.replicas[&leader].core.conf().learners.len() == 2);
    group.disconnected.insert(ReplicaId(5));
    for _ in 0..6 {
        group.tick();
    }
    let refused = group.execute_change(leader, promote(&[4, 5], false));
    assert_eq!(refused, Err(MembershipRejection::NotCaughtUp(ReplicaId(5))));
    group.disconnected.clear();
    group.until("both promotions", |group| group.conf(leader) == [1, 2, 3, 4, 5]);
}

#[test]
fn observers_with_an_unhealthy_disk_are_not_promoted() {
    for health in [DiskHealth::Low, DiskHealth::Full, DiskHealth::Stalled] {
        let mut group = group_of(3);
        let leader = group.elect();
        let ill = ReplicaId(5);
        group.health.insert(ill, health);
        group.join(leader, 4);
        group.join(leader, 5);
        let waits = |group: &TestGroup| {
            let status = group.replicas[&group.leader()?].core.status();
            status.members.iter().find(|member| member.id == ill)?.promotion_blocker
        };
        group.until("the health report", |group| {
            waits(group) == Some(PromotionBlocker::NotReady(NotReady::Disk(health)))
        });
        let refused = group.execute_change(leader, promote(&[4, 5], false));
        assert_eq!(refused, Err(MembershipRejection::Disk { replica: ill, health }));
        // A new leader has to collect the health reports again.
        group.crash(leader);
        let next = group.elect();
        group.start(leader);
        for _ in 0..60 {
            group.tick();
        }
        assert_eq!(group.conf(next), [1, 2, 3]);
        group.health.clear();
        group.until("both promotions", |group| group.conf(next) == [1, 2, 3, 4, 5]);
        assert_eq!(waits(&group), None);
    }
}

#[test]
fn a_new_member_with_an_older_release_than_the_group_stops() {
    let mut group = TestGroup::new(1, NO_SNAPSHOTS);
    group.upgrade(ReplicaId(1), 2);
    group.formats.insert(ReplicaId(3), 3);
    group.elect();
    group.until("the format upgrade", |group| group.record(ReplicaId(1)).formats.state == 2);
    group.join(ReplicaId(1), 2);
    group.join(ReplicaId(1), 3);
    group.until("the replica stops", |group| group.unsupported.contains(&ReplicaId(2)));
    for _ in 0..60 {
        group.tick();
    }
    assert_eq!(group.conf(ReplicaId(1)), [1]);
    group.upgrade(ReplicaId(2), 2);
    group.until("both promotions", |group| group.conf(ReplicaId(1)) == [1, 2, 3]);
}

#[test]
fn formats_are_raised_once_every_voter_supports_them() {
    let mut group =
        TestGroup::new(3, SnapshotPolicy { every_entries: 10, keep_entries: 2, ..NO_SNAPSHOTS });
    let state = |group: &TestGroup, id| group.record(ReplicaId(id)).formats.state;
    for (id, command) in [(1, "first"), (2, "second")] {
        group.elect();
        group.write(ReplicaId(id), command);
        group.upgrade(ReplicaId(id), 2);
    }
    group.elect();
    for _ in 0..60 {
        group.tick();
    }
    assert_eq!(
        [1, 2, 3].map(|id| state(&group, id)),
        [1; 3],
        "one voter still runs the older release"
    );
    group.upgrade(ReplicaId(3), 2);
    group.until("the format upgrade", |group| [1, 2, 3].iter().all(|id| state(group, *id) == 2));
    assert_eq!(
        group.replicas[&ReplicaId(2)].state.machine().1,
        2,
        "the state machine uses the new format"
    );
    for number in 0..30 {
        group.write(ReplicaId(1), &number.to_string());
    }
    // A downgrade fails, both from the log and from a snapshot.
    group.upgrade(ReplicaId(3), 1);
    group.until("the replica stops", |group| group.unsupported.contains(&ReplicaId(3)));
    group.upgrade(ReplicaId(3), 2);
    group.until_equal();
}

#[test]
fn a_majority_raises_the_format_to_the_floor_unless_an_older_voter_runs() {
    let mut group = group_of(3);
    let state = |group: &TestGroup, id| group.record(ReplicaId(id)).formats.state;
    group.elect();
    group.write(ReplicaId(1), "old");
    group.upgrade(ReplicaId(1), 3);
    group.upgrade(ReplicaId(2), 3);
    group.elect();
    for _ in 0..60 {
        group.tick();
    }
    assert_eq!([1, 2, 3].map(|id| state(&group, id)), [1; 3], "the older voter still runs");

    group.crash(ReplicaId(3));
    group.until("the floor", |group| [1, 2].iter().all(|id| state(group, *id) == 2));
    for _ in 0..60 {
        group.tick();
    }
    assert_eq!([1, 2].map(|id| state(&group, id)), [2; 2], "the newest format needs all voters");

    group.upgrade(ReplicaId(3), 3);
    group.until("the newest format", |group| [1, 2, 3].iter().all(|id| state(group, *id) == 3));
    group.until_equal();
}

#[test]
fn only_members_may_propose() {
    let mut group = group_of(3);
    let leader = group.elect();
    let stranger = ReplicaId(99);
    let request = RequestId { replica: stranger, incarnation: 1, sequence: 1 };
    let envelope = Envelope::new(request, 1, Bytes::from_static(b"injected")).write();
    let forward = Forward {
        sequences: vec![1],
        envelopes: vec![envelope],
        incarnation: 1,
        growing: vec![false],
        is_routine: false,
    };
    let payload = PeerMessage::payload(Kind::Forward(forward));
    let received = Input::Received { from: stranger, payload };
    group.replicas.get_mut(&leader).unwrap().inbox.push_back(received);
    group.write(leader, "valid");
    assert!(!group.commands(leader).contains(&Bytes::from_static(b"injected")));
}

#[test]
fn a_leader_with_a_wrong_clock_does_not_change_log_time() {
    const YEAR: i64 = 365 * 86_400 * 1_000_000;
    for off in [YEAR, -YEAR, 5_000_000] {
        let mut group = TestGroup::new(3, NO_SNAPSHOTS);
        let leader = group.elect();
        group.write(leader, "before");
        for _ in 0..30 {
            group.tick();
        }
        group.clock_offsets.insert(leader, off);
        group.write(leader, "with a wrong clock");
        let time = group.replicas[&leader].state.time().0;
        assert!(time.abs_diff(group.now) < 1_000_000, "{off}: {time} at {}", group.now);
    }
}

#[test]
fn the_status_contains_why_an_observer_is_not_promoted() {
    let mut group = TestGroup::new(1, NO_SNAPSHOTS);
    group.elect();
    group.join(ReplicaId(1), 2);
    let waits = |group: &TestGroup| {
        group.replicas[&ReplicaId(1)].core.status().members.get(1)?.promotion_blocker
    };
    group.until("the stabilization time", |group| {
        matches!(waits(group), Some(PromotionBlocker::Stabilizing { .. }))
    });
    group.until("an odd number of voters", |group| {
        waits(group) == Some(PromotionBlocker::EvenVoters)
    });
    assert_eq!(
        group.execute_membership(ReplicaId(1), MembershipCommand::SetTargetVoters { voters: 1 }),
        MembershipOutcome::Done
    );
    group.until("the target number", |group| waits(group) == Some(PromotionBlocker::TargetReached));
    group.disconnected.insert(ReplicaId(2));
    group.until("no contact", |group| {
        waits(group) == Some(PromotionBlocker::NotReady(NotReady::NoContact))
    });
}

/// Adds replica 7 with the name of another member, and starts it.
fn join_with_name_of(group: &mut TestGroup, other: ReplicaId) {
    let id = Some(ReplicaId(7));
    let (name, address, zone) = (format!("r{}", other.0), "r7:1".to_owned(), String::new());
    let add = MembershipCommand::Add { id, name, address, zone, standby: false };
    let leader = group.elect();
    assert_eq!(
        group.execute_membership(leader, add),
        MembershipOutcome::Added { replica: ReplicaId(7) }
    );
    group.disks.insert(ReplicaId(7), super::test_group::PersistedState::default());
    group.start(ReplicaId(7));
}

#[test]
fn a_replica_with_a_lost_disk_is_replaced_under_a_new_id() {
    let mut group = group_of(3);
    let leader = group.elect();
    let wiped = group.follower();
    group.crash(wiped);
    group.disks.remove(&wiped);
    join_with_name_of(&mut group, wiped);
    group.until("the replacement", |group| group.record(leader).tombstones.contains_key(&wiped));
    assert_eq!(group.conf(leader).len(), 3);
    assert!(group.conf(leader).contains(&7));
    group.write(ReplicaId(7), "back");
}

/// Three voters, observer 4, which stays one because the number of voters would be even, and a new
/// member with the name of one of them.
fn group_with_replacement_for(
    choose: impl FnOnce(&TestGroup) -> ReplicaId,
) -> (TestGroup, ReplicaId) {
    let mut group = group_of(3);
    let leader = group.elect();
    assert_eq!(
        group.execute_membership(leader, MembershipCommand::SetTargetVoters { voters: 3 }),
        MembershipOutcome::Done
    );
    group.join(leader, 4);
    let old = choose(&group);
    join_with_name_of(&mut group, old);
    (group, old)
}

#[test]
fn a_restarting_member_is_not_replaced() {
    let choices: [fn(&TestGroup) -> ReplicaId; 3] =
        [TestGroup::follower, |group| group.leader().unwrap(), |_| ReplicaId(4)];
    for choose in choices {
        let (mut group, old) = group_with_replacement_for(choose);
        for _ in 0..3 {
            for _ in 0..50 {
                group.tick();
            }
            // Longer than an election timeout.
            group.crash(old);
            for _ in 0..30 {
                group.tick();
            }
            group.start(old);
        }
        for _ in 0..100 {
            group.tick();
        }
        let leader = group.elect();
        assert!(group.record(leader).members.contains_key(&old), "a restart removed {old}");
        let waits = |group: &TestGroup| {
            let status = group.replicas[&group.leader()?].core.status();
            status.members.iter().find(|member| member.id == ReplicaId(7))?.promotion_blocker
        };
        let told = waits(&group).unwrap().to_string();
        let does = if old == ReplicaId(4) { "remove" } else { "replace" };
        assert!(told.contains(&format!("`muster replica {does} {old}")), "{told}");
        // Now it stays down.
        group.crash(old);
        group.until("the replacement", |group| {
            group.leader().is_some_and(|leader| group.record(leader).tombstones.contains_key(&old))
        });
    }
}

#[test]
fn a_dead_voter_is_replaced_only_if_enabled() {
    let mut group = group_of(5);
    let leader = group.elect();
    group.join(leader, 6);
    group.until("an observer", |group| group.replicas[&leader].core.conf().learners.len() == 1);
    let dead = group.follower();
    group.crash(dead);
    for _ in 0..200 {
        group.tick();
    }
    assert!(group.conf(leader).contains(&dead.0), "automatic replacement is disabled by default");
    let on = MembershipCommand::SetDeadAfter { dead_after_us: Some(50 * 50_000) };
    assert_eq!(group.execute_membership(leader, on), MembershipOutcome::Done);
    group.until("the replacement", |group| group.record(leader).tombstones.contains_key(&dead));
    assert!(group.conf(leader).contains(&6));
    assert_eq!(group.conf(leader).len(), 5);
}

#[test]
fn a_dead_voter_of_three_is_replaced_only_by_an_existing_observer() {
    let mut group = group_of(3);
    let leader = group.elect();
    let on = MembershipCommand::SetDeadAfter { dead_after_us: Some(50 * 50_000) };
    assert_eq!(group.execute_membership(leader, on), MembershipOutcome::Done);
    let dead = group.follower();
    group.crash(dead);
    for _ in 0..300 {
        group.tick();
    }
    assert!(group.conf(leader).contains(&dead.0), "there is no observer to replace it");
    group.join(leader, 4);
    group.until("the replacement", |group| group.record(leader).tombstones.contains_key(&dead));
    assert!(group.conf(leader).contains(&4));
    assert_eq!(group.conf(leader).len(), 3);
    group.until_equal();
}

#[test]
fn pitfall05_a_new_leader_that_is_already_being_removed_stops() {
    // The follower becomes leader while the entry that removes it is replicated.
    let mut group = group_of(3);
    let leader = group.elect();
    let successor = group.follower();
    group.propose_membership(leader, remove(&[successor.0], true));
    for _ in 0..4 {
        group.tick();
        let request = Input::TransferLeadership { to: Some(successor) };
        if let Some(replica) = group.replicas.get_mut(&leader) {
            replica.inbox.push_back(request);
        }
        group.run();
    }
    group.until("the removal", |group| group.removed.contains(&successor));
    let leader = group.elect();
    group.write(leader, "after the removal");
    group.until_equal();
}

/// The group, its leader and the other voter.
fn two_voters() -> (TestGroup, ReplicaId, ReplicaId) {
    let (stays, goes) = (ReplicaId(1), ReplicaId(2));
    let mut group = TestGroup::new(1, NO_SNAPSHOTS);
    group.elect();
    group.join(stays, goes.0);
    group.execute_change(stays, promote(&[goes.0], true)).unwrap();
    until_voters_are(&mut group, &[1, 2]);
    (group, stays, goes)
}

/// Two voters. The second one leads and is being removed: both have persisted the entry, but it was
/// not committed before the previous leader crashed.
fn two_voters_with_leader_removal_pending() -> (TestGroup, ReplicaId, ReplicaId) {
    let (mut group, stays, goes) = two_voters();
    start_leader_removal(&mut group, stays, goes);
    (group, stays, goes)
}

fn start_leader_removal(group: &mut TestGroup, stays: ReplicaId, goes: ReplicaId) {
    let sequence = group.propose_membership(stays, remove(&[goes.0], false));
    group.run();
    assert!(group.replicas[&stays].outcomes.contains_key(&sequence), "the change started");
    // Only the other replica persists the entry.
    group.stalled.insert(stays);
    group.tick();
    group.crash(stays);
    group.start(stays);
}

#[test]
fn a_removed_leader_informs_the_last_voter_before_it_stops() {
    let (mut group, stays, goes) = two_voters_with_leader_removal_pending();
    group.until("the removal", |group| group.removed.contains(&goes));
    assert_eq!(group.elect(), stays);
    group.write(stays, "alone");
    assert_eq!(group.conf(stays), [stays.0]);
}

#[test]
fn a_removed_leader_that_crashes_early_restarts_as_a_member() {
    let (mut group, stays, goes) = two_voters_with_leader_removal_pending();
    // Both have persisted the entry, but only the leader knows that it is committed.
    group.until_exactly("the commit", |group| {
        group.replicas.get(&goes).is_some_and(|replica| replica.core.has_own_removal())
    });
    group.crash(stays);
    group.start(stays);
    group.crash(goes);
    group.start(goes);
    group.until("the removal", |group| group.removed.contains(&goes));
    assert_eq!(group.elect(), stays);
    group.write(stays, "alone");
}

#[test]
fn a_removed_leader_that_steps_down_early_still_votes() {
    let (mut group, stays, goes) = two_voters_with_leader_removal_pending();
    group.until_exactly("the commit", |group| {
        group.replicas.get(&goes).is_some_and(|replica| replica.core.has_own_removal())
    });
    // The other voter is down until the leader steps down, and restarts without knowing of the
    // commit.
    group.crash(stays);
    let led =
        |group: &TestGroup| group.replicas[&goes].core.status().leadership.role == RaftRole::Leader;
    group.until("the leader steps down", |group| !led(group));
    group.start(stays);
    group.until("the removal", |group| group.removed.contains(&goes));
    assert_eq!(group.elect(), stays);
    group.write(stays, "alone");
    assert_eq!(group.conf(stays), [stays.0]);
}

#[test]
fn an_observer_does_not_stop_a_removed_voter_whose_vote_is_needed() {
    let (mut group, stays, goes) = two_voters();
    let observer = ReplicaId(3);
    group.placements.insert(observer, Placement { is_observer_only: true, ..Placement::default() });
    group.join(stays, observer.0);
    group.write(observer, "joined");
    start_leader_removal(&mut group, stays, goes);
    group.until_exactly("the commit", |group| {
        group.replicas.get(&goes).is_some_and(|replica| replica.core.has_own_removal())
    });
    // The observer learns of the commit, the remaining voter does not.
    group.crash(stays);
    group.until("the observer's removal", |group| group.conf(observer) == [stays.0]);
    for _ in 0..40 {
        group.tick();
    }
    assert!(group.removed.is_empty(), "the remaining voter cannot be elected alone");

    // After a restart, the observer reads the removal from its snapshot.
    group.step(observer, vec![Input::SaveSnapshot { ticket: 1 }]);
    group.run();
    group.crash(observer);
    group.start(observer);
    assert!(group.record(observer).tombstones.contains_key(&goes));
    assert!(group.replicas[&observer].core.persisted_removals().is_empty());

    group.start(stays);
    group.until("the removal", |group| group.removed.contains(&goes));
    assert_eq!(group.elect(), stays);
    group.write(stays, "alone");
}

#[test]
fn a_removal_is_reported_only_after_its_commit_is_persisted() {
    let (mut group, stays, goes) = two_voters();
    group.propose_membership(stays, remove(&[goes.0], false));
    group.until_exactly("the removal", |group| group.conf(stays) == [1]);
    group.stalled.insert(stays);
    for _ in 0..40 {
        group.tick();
    }
    assert!(group.removed.is_empty(), "after a crash, the other voter would need its vote");

    group.crash(stays);
    group.start(stays);
    group.until("the removal", |group| group.removed.contains(&goes));
    group.write(stays, "alone");
}

#[test]
fn a_replacement_that_is_cancelled_after_the_promotion_is_completed() {
    let mut group = group_of(3);
    let (leader, lost) = (group.elect(), group.follower());
    group.crash(lost);
    join_with_name_of(&mut group, lost);
    group.until("the observer catches up", |group| group.commands(ReplicaId(7)).len() == 1);
    // The same configuration as after the first step of a replacement across zones.
    group.execute_change(leader, promote(&[7], true)).unwrap();
    group.until("the removal", |group| group.record(leader).tombstones.contains_key(&lost));
    assert_eq!(group.conf(leader).len(), 3);
}

#[test]
fn a_leader_finds_a_successor_with_a_healthy_disk_at_every_tick() {
    // Longer than an election timeout, after which raft-rs considers all peers inactive.
    for ticks in 14..26 {
        let mut group = TestGroup::new(3, NO_SNAPSHOTS);
        let leader = group.elect();
        let others: Vec<_> = group.running().into_iter().filter(|id| *id != leader).collect();
        group.health.insert(others[1], DiskHealth::Low);
        for _ in 0..ticks {
            group.tick();
        }
        group.step(leader, StallAction::Continue.inputs(DiskHealth::Stalled));
        group.run();
        assert_eq!(group.leader(), Some(others[0]), "after {ticks} ticks");
    }
}

#[test]
fn a_dead_voter_is_not_replaced_by_the_namesake_of_a_running_one() {
    let (mut group, running) = group_with_replacement_for(TestGroup::follower);
    let leader = group.elect();
    let dead = (1..=3).map(ReplicaId).find(|id| ![leader, running].contains(id)).unwrap();
    let enable = MembershipCommand::SetDeadAfter { dead_after_us: Some(1_000_000) };
    assert_eq!(group.execute_membership(leader, enable), MembershipOutcome::Done);
    group.crash(dead);
    group.until("the replacement", |group| group.record(leader).tombstones.contains_key(&dead));
    assert!(group.conf(leader).contains(&4) && !group.conf(leader).contains(&7));
}

#[test]
fn a_leader_with_a_full_disk_does_not_return_leadership_to_a_voter_that_is_removed() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let old = group.elect();
    let others: Vec<_> = group.running().into_iter().filter(|id| *id != old).collect();
    let new = ReplicaId(4);
    group.join(old, new.0);
    group.until_equal();
    group.health.insert(others[0], DiskHealth::Full);
    group.crash(others[1]);
    group.crash(new);
    let result = group.execute_change(old, MembershipCommand::Replace { old, new, force: false });
    assert_eq!(result, Err(MembershipRejection::BelowQuorum { healthy: 1, needed: 2 }));
}
