//! What an LDAP directory says ends the access of leavers, and of nobody else.

use std::ops::Range;

use muster_log::command::Kind;
use muster_log::{
    Absence, DecideRemovals, EntryChange, Finding, RecordFindings, RemoveAccess, ReviewDirectory,
};
use muster_state::directory::brake::{Brake, Review};
use muster_state::directory::decisions::version;
use muster_state::directory::reason::Reason;
use muster_state::directory::reported::Reported;
use muster_state::{State, level};

use super::site::{Login, Site};

pub(super) fn finding(id: &str, absence: Absence) -> Finding {
    Finding { user_id: format!("id-of-{id}"), absence: absence.into(), ..Finding::default() }
}

pub(super) fn many(numbers: Range<u32>, absence: Absence) -> Vec<Finding> {
    numbers.map(|number| finding(&format!("u{number}"), absence)).collect()
}

impl Site {
    pub(super) fn with_users(count: u32) -> (Site, Vec<String>) {
        let mut site = Site::new(level::NEWEST);
        let enter = |n| site.enter(Login::ldap(&format!("u{n}"), &format!("u{n}@x"))).unwrap();
        let tokens = (0..count).map(enter).collect();
        (site, tokens)
    }

    pub(super) fn findings(&self, findings: Vec<Finding>) -> RecordFindings {
        RecordFindings {
            connector_id: "ldap".to_owned(),
            connector_version: self.state().identity().connectors().get("ldap").unwrap().version,
            asked_us: self.state().time().as_micros(),
            findings,
            ..RecordFindings::default()
        }
    }

    pub(super) fn find(&mut self, findings: Vec<Finding>) {
        assert_eq!(self.apply(Kind::RecordFindings(self.findings(findings))), "done");
        self.remove_due();
    }

    pub(super) fn review_with(&self, percent_max: u8) -> Review {
        let brake = Brake { percent_max, reported: &Reported::default(), now: self.state().time() };
        self.state().directory_view().review_removals("ldap", brake)
    }

    pub(super) fn review(&self) -> Review {
        self.review_with(20)
    }

    pub(super) fn held_version(&self) -> String {
        version(self.review().held.iter().map(|removal| &removal.finding))
    }

    /// Does what the leader does, and checks that a snapshot would lose nothing.
    pub(super) fn remove_due(&mut self) {
        let loaded = State::from_records(self.state().records()).unwrap();
        assert_eq!(loaded.digest(), self.state().digest());
        let review = self.review();
        let held: Vec<_> = review.held_reasons.iter().map(Reason::to_message).collect();
        let command = RemoveAccess {
            connector_id: "ldap".to_owned(),
            user_ids: review.due,
            reviewed_index: self.state().index(),
            held: held.clone(),
        };
        assert_eq!(self.apply(Kind::RemoveAccess(command)), "done");

        let review = ReviewDirectory { held, ..self.empty_review() };
        if self.state().directory_view().is_new_review(&review) {
            assert_eq!(self.apply(Kind::ReviewDirectory(review)), "done");
        }
    }

    pub(super) fn empty_review(&self) -> ReviewDirectory {
        let RecordFindings { connector_id, connector_version, .. } = self.findings(Vec::new());
        ReviewDirectory { connector_id, connector_version, is_followed: true, held: Vec::new() }
    }

    pub(super) fn decide(&mut self, version: String, approves: bool) -> String {
        let connector_id = "ldap".to_owned();
        let decision = DecideRemovals { connector_id, version, approves, reason: None };
        let reply = self.apply(Kind::DecideRemovals(decision));
        self.remove_due();
        reply
    }

    fn move_entry(&mut self, id: &str, address: &str) {
        let user_id = format!("id-of-{id}");
        let change = EntryChange { user_id, address: address.to_owned(), ..EntryChange::default() };
        let command = RecordFindings { entry_changes: vec![change], ..self.findings(Vec::new()) };
        assert_eq!(self.apply(Kind::RecordFindings(command)), "done");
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
    let lock = site.state().people().applying_lock("user:u0@x").unwrap();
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

#[test]
fn a_lost_group_ends_whichever_connector_the_person_has_used_last() {
    let mut site = Site::new(level::NEWEST);
    let login = Login { groups: &["a".to_owned(), "b".to_owned()], ..Login::ldap("ann", "ann@x") };
    let first = site.enter(login).unwrap();
    let second = site.enter(Login { connector: "other", ..login }).unwrap();
    let colleague = site.enter(Login { connector: "other", id: "bob", email: "bob@x", ..login });

    site.find(vec![Finding { lost_groups: vec!["a".to_owned()], ..finding("ann", Absence::None) }]);
    assert_eq!(site.groups_of(&first).unwrap(), ["b"]);
    assert_eq!(site.groups_of(&second).unwrap(), ["b"]);
    assert_eq!(site.groups_of(&colleague.unwrap()).unwrap(), ["a", "b"]);
}

#[test]
fn locks_use_the_address_that_the_directory_has_now() {
    let (mut site, tokens) = Site::with_users(4);
    site.run("user-lock user:early@x");
    for (id, address) in [("u0", "married@x"), ("u1", "early@x"), ("u2", "moved@x")] {
        site.move_entry(id, address);
    }
    assert_eq!(site.count_valid(&tokens), 1, "the tokens of the former addresses end");
    assert_eq!(site.enter(Login::ldap("u1", "early@x")), None);

    site.run("user-lock user:married@x");
    assert_eq!(site.enter(Login::ldap("u0", "any@x")), None);

    let elsewhere =
        site.enter(Login { connector: "other", ..Login::ldap("u2", "moved@x") }).unwrap();
    site.find(many(2..3, Absence::Disabled));
    assert_eq!(site.groups_of(&elsewhere), None);
    assert_eq!(site.count_valid(&tokens), 1);
}

#[test]
fn the_return_of_one_account_does_not_end_the_lock_of_another() {
    let mut site = Site::new(level::NEWEST);
    let gone = Login::ldap("u0", "shared@x");
    let back = Login::ldap("u1", "shared@x");
    site.enter(gone).unwrap();
    site.enter(back).unwrap();
    site.find(many(0..2, Absence::Disabled));

    site.find(many(1..2, Absence::None));
    assert_eq!(site.enter(gone), None);
    assert!(site.enter(back).or_else(|| site.enter(back)).is_some());
    assert_eq!(site.enter(gone), None);
}

#[test]
fn turning_the_removal_off_is_recorded_once() {
    let (mut site, _) = Site::with_users(1);
    site.remove_due();
    let stop = ReviewDirectory { is_followed: false, ..site.empty_review() };
    let outdated = ReviewDirectory { connector_version: 99, ..stop.clone() };
    assert_ne!(site.apply(Kind::ReviewDirectory(outdated)), "done");

    site.apply(Kind::ReviewDirectory(stop.clone()));
    assert!(!site.state().directory_view().is_new_review(&stop));
    site.apply(Kind::ReviewDirectory(stop));
    let records = site.state().audit().iter();
    assert_eq!(records.filter(|record| record.rpc == "StopFollowingDirectory").count(), 1);
}

#[test]
fn a_mistyped_address_does_not_make_two_people_one() {
    let (mut site, tokens) = Site::with_users(2);
    site.move_entry("u0", "u1@x");
    site.move_entry("u0", "u0@x");
    site.run("user-lock user:u0@x");
    assert!(site.groups_of(&tokens[1]).is_some());
}
