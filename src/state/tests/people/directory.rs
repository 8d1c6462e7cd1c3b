//! What an LDAP directory says ends the access of leavers, and of nobody else.

use std::ops::Range;

use muster_log::command::Kind;
use muster_log::{Absence, DecideRemovals, Finding, RecordFindings, RemoveAccess};
use muster_state::directory::brake::Review;
use muster_state::{State, level};

use super::site::{Login, Site};

fn finding(id: &str, absence: Absence) -> Finding {
    Finding { user_id: format!("id-of-{id}"), absence: absence.into(), ..Finding::default() }
}

fn many(numbers: Range<u32>, absence: Absence) -> Vec<Finding> {
    numbers.map(|number| finding(&format!("u{number}"), absence)).collect()
}

impl Site {
    pub(super) fn with_users(count: u32) -> (Site, Vec<String>) {
        let mut site = Site::new(level::NEWEST);
        let enter = |n| site.enter(Login::ldap(&format!("u{n}"), &format!("u{n}@x"))).unwrap();
        let tokens = (0..count).map(enter).collect();
        (site, tokens)
    }

    fn findings(&self, findings: Vec<Finding>) -> RecordFindings {
        RecordFindings {
            connector_id: "ldap".to_owned(),
            connector_version: self.state().identity().connectors().get("ldap").unwrap().version,
            asked_us: self.state().time().0,
            findings,
            ..RecordFindings::default()
        }
    }

    fn find(&mut self, findings: Vec<Finding>) {
        assert_eq!(self.apply(Kind::RecordFindings(self.findings(findings))), "done");
        self.remove_due();
    }

    pub(super) fn review(&self) -> Review {
        self.state().review_removals("ldap", 20)
    }

    /// Does what the leader does, and checks that a snapshot would lose nothing.
    pub(super) fn remove_due(&mut self) {
        let loaded = State::from_records(self.state().records()).unwrap();
        assert_eq!(loaded.digest(), self.state().digest());
        let command = RemoveAccess {
            connector_id: "ldap".to_owned(),
            user_ids: loaded.review_removals("ldap", 20).due,
            reviewed_index: self.state().index(),
        };
        assert_eq!(self.apply(Kind::RemoveAccess(command)), "done");
    }

    pub(super) fn decide(&mut self, version: String, approves: bool) -> String {
        let decision = DecideRemovals { connector_id: "ldap".to_owned(), version, approves };
        let reply = self.apply(Kind::DecideRemovals(decision));
        self.remove_due();
        reply
    }

    pub(super) fn count_valid(&self, tokens: &[String]) -> usize {
        tokens.iter().filter(|token| self.groups_of(token).is_some()).count()
    }
}

#[test]
fn a_return_ends_the_lock_of_the_directory_but_not_that_of_an_administrator() {
    let (mut site, tokens) = Site::with_users(4);
    site.run("user-lock user:u1@x");
    site.find(many(0..3, Absence::Disabled));
    site.run("user-lock user:u2@x");
    assert_eq!(site.count_valid(&tokens), 1);
    let lock = site.state().applying_lock("user:u0@x").unwrap();
    assert_eq!([&lock.locked_by, &lock.reason], ["connector:ldap", "disabled in the directory"]);

    site.find(many(0..3, Absence::None));
    assert_eq!(site.count_valid(&tokens), 1);
    assert!(site.enter(Login::ldap("u0", "u0@x")).is_some());
    assert_eq!(site.enter(Login::ldap("u1", "u1@x")), None);
    assert_eq!(site.enter(Login::ldap("u2", "u2@x")), None);
}

#[test]
fn a_directory_only_suspends_reusable_tokens_but_an_administrator_ends_them() {
    let (mut site, tokens) = Site::with_users(2);
    site.run("bind user:u0@x clusterAdmin");
    let admin = &tokens[0];
    assert_eq!(site.run(&format!("invite lasting for=c1 uses=any as={admin}")), "done");
    assert_eq!(site.run(&format!("invite once as={admin}")), "done");
    let invalid = "rejected: ENROLLMENT_TOKEN_INVALID";

    site.find(many(0..1, Absence::Disabled));
    assert_eq!(site.run("enroll c1 agent=a token=lasting"), invalid);
    site.find(many(0..1, Absence::None));
    assert_eq!(site.run("enroll c1 agent=a token=lasting"), "done");
    assert_eq!(site.run("enroll c2 agent=a token=once"), invalid);

    site.find(many(0..1, Absence::Disabled));
    site.run("user-lock user:u0@x");
    site.run("user-unlock user:u0@x");
    assert_eq!(site.run("enroll c1 agent=a token=lasting"), invalid);
}

#[test]
fn a_lost_group_ends_everywhere_unless_a_later_login_has_it() {
    let mut site = Site::new(level::NEWEST);
    let login = Login { groups: &["a".to_owned(), "b".to_owned()], ..Login::ldap("ann", "ann@x") };
    let token = site.enter(login).unwrap();
    let loss = vec![Finding { lost_groups: vec!["a".to_owned()], ..finding("ann", Absence::None) }];

    let outdated = site.findings(loss.clone());
    site.enter(login).unwrap();
    site.apply(Kind::RecordFindings(outdated));
    site.remove_due();
    assert_eq!(site.groups_of(&token).unwrap(), ["a", "b"]);

    site.find(loss);
    assert_eq!(site.groups_of(&token).unwrap(), ["b"]);
}

#[test]
fn the_address_of_a_leaver_goes_to_its_next_owner_in_the_same_directory_only() {
    let (mut site, tokens) = Site::with_users(2);
    site.enter(Login::ldap("rehired", "u1@x")).unwrap();
    site.find(many(0..2, Absence::Disabled));
    assert_eq!(site.count_valid(&tokens), 0);
    assert!(site.enter(Login::ldap("rehired", "u1@x")).is_some());

    // The server announces a locked address before the login, which takes two attempts here.
    let mut twice = |login| site.enter(login).or_else(|| site.enter(login));
    assert_eq!(twice(Login { connector: "other", ..Login::ldap("u0", "u0@x") }), None);
    assert!(twice(Login::ldap("next", "u0@x")).is_some());
    assert_eq!(twice(Login::ldap("u0", "u0@x")), None);
}

#[test]
fn the_brake_holds_until_exactly_that_removal_is_approved() {
    let (mut site, tokens) = Site::with_users(18);
    site.find(many(0..6, Absence::NotFound));
    site.find(many(6..12, Absence::NotFound));
    let seen = site.review().version();
    site.replica.now += 3600;
    site.find(vec![finding("u12", Absence::NotFound), finding("u13", Absence::Expired)]);
    assert_eq!(site.count_valid(&tokens), 11);
    assert_eq!(site.state().review_removals("ldap", 80).due.len(), 7);

    assert_eq!(site.decide(seen, true), "rejected: REMOVALS_CHANGED");
    assert_eq!(site.decide(site.review().version(), true), "done");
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
fn findings_of_earlier_settings_are_dropped() {
    let (mut site, tokens) = Site::with_users(2);
    let outdated = site.findings(many(0..1, Absence::NotFound));
    site.apply(Kind::RecordFindings(outdated.clone()));
    let version = outdated.connector_version + 1;
    assert_eq!(
        site.run(&format!("connector-update ldap name=n config=d version={version}")),
        "done"
    );

    assert_ne!(site.apply(Kind::RecordFindings(outdated)), "done");
    site.remove_due();
    assert_eq!(site.count_valid(&tokens), 2);

    let too_many = RemoveAccess { user_ids: vec![String::new(); 100], ..RemoveAccess::default() };
    assert!(site.apply(Kind::RemoveAccess(too_many)).contains("TOO_MANY"));
}
