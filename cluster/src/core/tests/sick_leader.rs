//! A leader with problems yields, and leadership settles.

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::core::Input;
use crate::disk::DiskHealth;
use crate::impairment::Impairment;
use crate::members::{LeaderPreference, MembershipCommand, Placement};
use crate::types::ReplicaId;

/// The replicas that lead one after the other during 300 ticks.
fn leaders(group: &mut TestGroup) -> Vec<ReplicaId> {
    let mut leaders = Vec::new();
    for _ in 0..300 {
        leaders.extend(group.leader());
        group.tick();
    }
    leaders.dedup();
    leaders
}

fn impair(group: &mut TestGroup, id: ReplicaId, impairment: Impairment) {
    group.step(id, vec![Input::Impairment(impairment)]);
}

#[test]
fn leadership_moves_only_to_a_less_impaired_voter() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    for id in group.running() {
        impair(&mut group, id, Impairment::FAILS_TASK);
    }
    let first = group.elect();
    assert_eq!(leaders(&mut group), [first]);

    let better = group.follower();
    impair(&mut group, better, Impairment::MINOR);
    assert_eq!(leaders(&mut group), [first, better]);
}

#[test]
fn a_leader_with_a_low_or_stalled_disk_yields() {
    for disk in [DiskHealth::Low, DiskHealth::Stalled] {
        let mut group = TestGroup::new(3, NO_SNAPSHOTS);
        let first = group.elect();
        group.health.insert(first, disk);
        assert_eq!(leaders(&mut group).len(), 2, "{disk}");
    }
}

#[test]
fn health_comes_before_the_preferred_region() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    for id in group.running() {
        let placement = Placement { region: format!("region-{}", id.0), ..Placement::default() };
        group.placements.insert(id, placement);
        group.crash(id);
        group.start(id);
    }
    let preferred = group.elect();
    assert_eq!(leaders(&mut group), [preferred]);
    let regions = vec![format!("region-{}", preferred.0)];
    let preference = LeaderPreference { regions, interval_us: 1_000_000 };
    group.execute_membership(preferred, MembershipCommand::SetLeaderPreference(preference));

    impair(&mut group, preferred, Impairment::MINOR);
    assert_eq!(leaders(&mut group).len(), 2);
    impair(&mut group, preferred, Impairment::NONE);
    assert_eq!(leaders(&mut group)[1..], [preferred]);
}

#[test]
fn a_leader_whose_entries_are_lost_steps_down_if_the_others_can_elect() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let first = group.elect();
    group.write(first, "small");
    let stopped = group.follower();
    group.crash(stopped);
    group.small_mtu.insert(first);
    group.propose(first, &"large".repeat(400));
    assert_eq!(leaders(&mut group), [first]);

    group.start(stopped);
    assert_eq!(leaders(&mut group).len(), 2);
    group.write(stopped, "after the election");
}
