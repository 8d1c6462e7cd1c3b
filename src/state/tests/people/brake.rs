//! The brake holds mistakes, and nothing else.

use std::ops::Range;

use muster_log::command::Kind;
use muster_log::{Absence, DecideRemovals, Finding, RecordFindings};
use muster_state::directory::decisions::version;
use muster_state::directory::reason::{Reason, part_of};
use muster_state::level;

use super::directory::{finding, many};
use super::site::{Login, Site};

/// All users are in all groups. Each of them but `staff` has a role.
fn company(users: u32, groups: &[&str]) -> (Site, Vec<String>) {
    let (mut site, tokens) = company_at(level::NEWEST, users, groups);
    site.remove_due();
    (site, tokens)
}

fn company_at(level: u32, users: u32, groups: &[&str]) -> (Site, Vec<String>) {
    let mut site = Site::new(level);
    for group in groups.iter().filter(|group| **group != "staff") {
        site.run(&format!("bind group:{group} fleetViewer"));
    }
    let groups: Vec<String> = groups.iter().map(ToString::to_string).collect();
    let enter = |n| {
        let (id, email) = (format!("u{n}"), format!("u{n}@x"));
        site.enter(Login { groups: &groups, ..Login::ldap(&id, &email) }).unwrap()
    };
    let tokens = (0..users).map(enter).collect();
    (site, tokens)
}

fn leaving(numbers: Range<u32>, groups: &[&str]) -> Vec<Finding> {
    let lost_groups: Vec<String> = groups.iter().map(ToString::to_string).collect();
    let findings = many(numbers, Absence::None).into_iter();
    findings.map(|finding| Finding { lost_groups: lost_groups.clone(), ..finding }).collect()
}

impl Site {
    fn held_names(&self) -> Vec<String> {
        self.review().held_reasons.iter().map(Reason::name).collect()
    }

    fn decide_reason(&mut self, name: &str, approves: bool) {
        let reason = Reason::named(name).unwrap();
        let held = self.review().held.into_iter().map(|removal| removal.finding);
        let held = held.filter(|finding| Reason::all_of(finding).contains(&reason));
        let parts: Vec<_> = held.map(|it| part_of(&it, &[reason.clone()].into())).collect();
        let decision = DecideRemovals {
            connector_id: "ldap".to_owned(),
            version: version(&parts),
            approves,
            reason: Some(reason.to_message()),
        };
        assert_eq!(self.apply(Kind::DecideRemovals(decision)), "done");
        self.remove_due();
    }
}

#[test]
fn the_brake_holds_until_exactly_that_removal_is_approved() {
    let (mut site, tokens) = Site::with_users(18);
    site.find(many(0..6, Absence::NotFound));
    site.find(many(6..12, Absence::NotFound));
    let seen = site.held_version();
    site.replica.now += 3600;
    site.find(vec![finding("u12", Absence::NotFound), finding("u13", Absence::Expired)]);
    assert_eq!(site.count_valid(&tokens), 11);
    assert_eq!(site.review_with(100).due.len(), 7);

    assert_eq!(site.decide(seen, true), "rejected: REMOVALS_CHANGED");
    assert_eq!(site.decide(site.held_version(), true), "done");
    site.find(many(14..15, Absence::NotFound));
    assert_eq!(site.count_valid(&tokens), 3);
}

#[test]
fn a_search_that_misses_a_whole_team_removes_nobody() {
    let (mut site, tokens) = Site::with_users(3);
    let first = RecordFindings { has_more: true, ..site.findings(many(0..1, Absence::NotFound)) };
    site.apply(Kind::RecordFindings(first));
    site.remove_due();
    site.find(many(1..3, Absence::NotFound));
    assert_eq!(site.review().held.len(), 3);

    site.find(many(0..3, Absence::None));
    assert!(site.review().held.is_empty());
    assert_eq!(site.count_valid(&tokens), 3);
}

#[test]
fn a_held_group_shields_neither_a_leaver_nor_another_group() {
    let (mut site, tokens) = company(14, &["admins", "data", "staff"]);
    site.find(leaving(0..14, &["admins", "staff"]));
    assert_eq!(site.held_names(), ["group:admins"]);
    assert_eq!(site.groups_of(&tokens[0]).unwrap(), ["admins", "data"]);

    site.find(vec![finding("u0", Absence::NotFound)]);
    site.find(leaving(1..2, &["admins", "data"]));
    assert_eq!(site.groups_of(&tokens[0]), None);
    assert_eq!(site.groups_of(&tokens[1]).unwrap(), ["admins"]);
    assert_eq!(site.review().held.len(), 13);
}

#[test]
fn small_groups_are_held_together_and_decided_one_by_one() {
    let (mut site, tokens) = company(12, &["a", "b", "c"]);
    site.find([leaving(0..4, &["a"]), leaving(4..8, &["b"]), leaving(8..12, &["c"])].concat());
    assert_eq!(site.held_names(), ["group:a", "group:b", "group:c"]);

    site.decide_reason("group:a", true);
    site.decide_reason("group:b", false);
    site.replica.now += 3600;
    site.remove_due();
    site.remove_due();
    assert_eq!(site.held_names(), ["group:c"]);
    assert_eq!(site.groups_of(&tokens[0]).unwrap(), ["b", "c"]);
    assert_eq!(site.groups_of(&tokens[4]).unwrap(), ["a", "b", "c"]);
    assert_eq!(site.groups_of(&tokens[8]).unwrap(), ["a", "b", "c"]);
}

#[test]
fn a_hold_lasts_until_the_repair_has_ended() {
    let (mut site, tokens) = Site::with_users(14);
    site.find(many(0..13, Absence::NotFound));
    for number in 0..12 {
        site.replica.now += 300;
        site.find(many(number..number + 1, Absence::None));
    }
    assert_eq!(site.count_valid(&tokens), 14);

    // The last one has really left.
    site.replica.now += 601;
    site.find(Vec::new());
    assert_eq!(site.groups_of(&tokens[12]), None);
    assert_eq!(site.count_valid(&tokens), 13);
}

#[test]
fn an_upgrade_releases_nothing_that_the_operator_has_yet_to_decide() {
    let (mut site, tokens) = company_at(5, 14, &["admins"]);
    let findings = [leaving(1..12, &["admins"]), many(0..1, Absence::NotFound)].concat();
    assert_eq!(site.apply(Kind::RecordFindings(site.findings(findings))), "done");
    assert_eq!(site.review().held.len(), 12);
    assert!(site.review().due.is_empty());

    site.replica.state.raise_level(level::NEWEST);
    site.remove_due();
    site.replica.now += 3600;
    site.remove_due();
    assert_eq!(site.held_names(), ["not-found", "group:admins"]);
    assert_eq!(site.count_valid(&tokens), 14);

    site.decide_reason("not-found", true);
    assert_eq!(site.groups_of(&tokens[0]), None);
    site.find(many(13..14, Absence::NotFound));
    assert_eq!(site.groups_of(&tokens[13]), None);
    assert_eq!(site.held_names(), ["group:admins"]);
}

#[test]
fn an_upgrade_releases_a_group_without_roles_and_the_leaver_who_waited_for_it() {
    let (mut site, tokens) = company_at(5, 14, &["staff"]);
    let findings = [leaving(1..12, &["staff"]), many(0..1, Absence::NotFound)].concat();
    assert_eq!(site.apply(Kind::RecordFindings(site.findings(findings))), "done");

    // Release 0.5 counts every group, and so holds all twelve.
    site.replica.state.raise_level(level::NEWEST);
    site.remove_due();
    assert!(site.review().held.is_empty());
    assert_eq!(site.groups_of(&tokens[0]), None);
    assert_eq!(site.groups_of(&tokens[1]).unwrap(), [""; 0]);
    assert_eq!(site.groups_of(&tokens[12]).unwrap(), ["staff"]);
}

#[test]
fn a_leaver_does_not_wait_for_the_members_of_a_group() {
    let (mut site, _) = company(4, &["staff"]);
    let findings = [leaving(0..3, &["staff"]), many(3..4, Absence::Disabled)].concat();
    site.apply(Kind::RecordFindings(site.findings(findings)));
    assert_eq!(site.review().due, ["id-of-u3", "id-of-u0", "id-of-u1", "id-of-u2"]);
}

#[test]
fn a_leaver_right_after_an_approval_is_not_held() {
    for reason in [None, Reason::named("not-found")] {
        let (mut site, tokens) = Site::with_users(20);
        site.find(many(0..12, Absence::NotFound));
        let decision = DecideRemovals {
            connector_id: "ldap".to_owned(),
            version: site.held_version(),
            approves: true,
            reason: reason.as_ref().map(Reason::to_message),
        };
        assert_eq!(site.apply(Kind::DecideRemovals(decision)), "done");

        site.find(many(12..13, Absence::NotFound));
        assert_eq!(site.count_valid(&tokens), 7);
    }
}
