//! A leader with problems yields, and leadership settles.

use super::NO_SNAPSHOTS;
use super::test_group::TestGroup;
use crate::core::Input;
use crate::disk::DiskHealth;
use crate::impairment::Impairment;
use crate::links::{Contact, LinkTable};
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

/// Tells all replicas that only the link between these two is broken.
fn report_broken_link(group: &mut TestGroup, ends: [ReplicaId; 2]) {
    let ids = group.running();
    let contact = |one, other| {
        let is_broken = [one, other] == ends || [other, one] == ends;
        if is_broken { Contact::Silent } else { Contact::BothWays }
    };
    let row = |own| ids.iter().map(|peer| (*peer, contact(own, *peer))).collect();
    let links: LinkTable = ids.iter().map(|own| (*own, row(*own))).collect();
    for id in group.running() {
        group.step(id, vec![Input::Links(links.clone())]);
    }
}

fn followers(group: &TestGroup) -> Vec<ReplicaId> {
    group.running().into_iter().filter(|id| Some(*id) != group.leader()).collect()
}

#[test]
fn a_stopping_or_sick_leader_chooses_a_voter_that_reaches_everybody() {
    for input in [Input::TransferLeadership { to: None }, Input::Impairment(Impairment::FAILS_TASK)]
    {
        let mut group = TestGroup::new(5, NO_SNAPSHOTS);
        let first = group.elect();
        let [one, other, cut_one, cut_other] = followers(&group)[..] else { panic!() };
        report_broken_link(&mut group, [cut_one, cut_other]);
        assert_eq!(leaders(&mut group), [first]);

        group.step(first, vec![input]);
        let last = *leaders(&mut group).last().unwrap();
        assert!(last == one || last == other, "{last}");
    }
}

#[test]
fn a_leader_with_a_broken_link_hands_over_once_unless_more_would_fail() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let first = group.elect();
    let [middle, far] = followers(&group)[..] else { panic!() };
    impair(&mut group, middle, Impairment::FAILS_TASK);
    assert_eq!(leaders(&mut group), [first]);
    report_broken_link(&mut group, [first, far]);
    assert_eq!(leaders(&mut group), [first]);

    impair(&mut group, middle, Impairment::MINOR);
    assert_eq!(leaders(&mut group), [first, middle]);
    assert_eq!(leaders(&mut group), [middle]);
}

#[test]
fn a_leader_cuts_off_a_member_only_if_something_fails_otherwise() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    let first = group.elect();
    let ends = followers(&group).try_into().unwrap();
    report_broken_link(&mut group, ends);

    impair(&mut group, first, Impairment::MINOR);
    assert_eq!(leaders(&mut group), [first]);
    impair(&mut group, first, Impairment::FAILS_TASK);
    assert_eq!(leaders(&mut group).len(), 2);
}

#[test]
fn a_preferred_region_does_not_lead_while_it_would_cut_off_another_one() {
    let mut group = TestGroup::new(3, NO_SNAPSHOTS);
    for id in group.running() {
        group
            .placements
            .insert(id, Placement { region: format!("region{}", id.0), ..Placement::default() });
        group.start(id);
    }
    let first = group.elect();
    let [preferred, third] = followers(&group)[..] else { panic!() };
    report_broken_link(&mut group, [preferred, third]);
    leaders(&mut group);

    let regions = vec![format!("region{}", preferred.0)];
    let preference = LeaderPreference { regions, interval_us: 60_000_000 };
    group.execute_membership(first, MembershipCommand::SetLeaderPreference(preference));
    assert_eq!(leaders(&mut group), [first]);

    for id in group.running() {
        group.step(id, vec![Input::Links(LinkTable::default())]);
    }
    assert_eq!(leaders(&mut group), [first, preferred]);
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

#[test]
fn a_voter_at_which_requests_fail_is_elected_only_if_no_other_can_be() {
    for are_both_impaired in [false, true] {
        for position in 0..2 {
            let mut group = TestGroup::new(3, NO_SNAPSHOTS);
            group.until("a leader", |group| group.leader().is_some());
            let leader = group.leader().unwrap();
            group.write(leader, "first");
            group.crash(leader);
            let followers = group.running();
            for (at, &id) in followers.iter().enumerate() {
                if at == position || are_both_impaired {
                    impair(&mut group, id, Impairment::FAILS_SOME_REQUESTS);
                }
                group.step(id, vec![Input::PeerDown(leader)]);
            }

            let leaders = leaders(&mut group);
            assert_eq!(leaders.len(), 1);
            assert!(are_both_impaired || leaders[0] != followers[position]);
        }
    }
}
