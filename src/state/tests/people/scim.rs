//! Which account a SCIM request concerns, and what it takes from it.

use muster_log::command::Kind;
use muster_log::{ChangeScimResource, MemberChanges, ScimContent, ScimKind};
use muster_state::level;

use super::site::{Login, Site};

pub(super) fn active(name: &str) -> ScimContent {
    ScimContent { name: name.to_owned(), ..ScimContent::default() }
}

pub(super) fn inactive(name: &str) -> ScimContent {
    ScimContent { is_inactive: true, ..active(name) }
}

impl Site {
    pub(super) fn send(&mut self, mut command: ChangeScimResource) -> String {
        let table = self.state().directory_view().scim_table("ldap");
        command.connector_id = "ldap".to_owned();
        command.revision = table.get(command.kind(), command.id).map_or(0, |it| it.revision);
        let reply = self.apply(Kind::ChangeScimResource(command));
        self.remove_due();
        reply
    }

    pub(super) fn put_user(&mut self, id: u64, content: ScimContent) -> String {
        self.send(ChangeScimResource { id, content: Some(content), ..Default::default() })
    }

    pub(super) fn put_group(&mut self, name: &str, added: Vec<u64>) {
        let reply = self.send(ChangeScimResource {
            id: 100,
            kind: ScimKind::Group.into(),
            content: Some(active(name)),
            members: Some(MemberChanges { replaces_all: true, added, removed: Vec::new() }),
            group_prefix: "co/".to_owned(),
            ..ChangeScimResource::default()
        });
        assert_eq!(reply, "done");
    }
}

#[test]
fn a_link_outlasts_a_rename_and_the_next_owner_of_the_name() {
    let (mut site, tokens) = Site::with_users(1);
    site.put_user(1, active("U0@x"));
    assert_eq!(site.put_user(2, active("u0@X")), "rejected: SCIM_NAME_TAKEN");
    site.put_user(1, active("renamed@x"));
    site.put_user(2, active("u0@x"));
    site.put_user(2, inactive("u0@x"));
    assert_eq!(site.count_valid(&tokens), 1);

    site.put_user(1, inactive("deleted-renamed@x"));
    assert_eq!(site.count_valid(&tokens), 0);
}

#[test]
fn a_deleted_user_returns_as_a_new_one_and_other_connectors_are_untouched() {
    let (mut site, tokens) = Site::with_users(1);
    let other = site.enter(Login { connector: "other", ..Login::ldap("bob", "bob@x") }).unwrap();
    site.put_user(1, ScimContent { external_id: "id-of-u0".to_owned(), ..active("someone") });
    site.put_user(2, inactive("bob@x"));
    site.send(ChangeScimResource { id: 1, ..ChangeScimResource::default() });
    assert_eq!(site.count_valid(&tokens), 0);
    assert!(site.groups_of(&other).is_some());

    site.put_user(3, ScimContent { emails: vec!["u0@x".to_owned()], ..active("someone") });
    assert!(site.enter(Login::ldap("u0", "u0@x")).is_some());
}

#[test]
fn a_first_login_does_not_escape_an_earlier_deactivation() {
    let mut site = Site::new(level::NEWEST);
    site.put_user(1, inactive("ann@x"));
    assert_eq!(site.enter(Login::ldap("ann", "ann@x")), None);

    site.put_user(1, active("ann@x"));
    let token = site.enter(Login::ldap("ann", "ann@x")).unwrap();
    site.put_user(1, inactive("deleted-ann@x"));
    assert_eq!(site.groups_of(&token), None);
}

#[test]
fn only_a_member_who_leaves_loses_the_group_and_joining_grants_nothing() {
    let mut site = Site::new(level::NEWEST);
    let groups = &["co/data".to_owned(), "co/staff".to_owned()];
    let ann = site.enter(Login { groups, ..Login::ldap("ann", "ann@x") }).unwrap();
    let nested = site.enter(Login { groups, ..Login::ldap("bob", "bob@x") }).unwrap();
    site.put_user(1, active("ann"));
    site.put_user(2, active("bob"));

    site.put_group("data", vec![1]);
    site.put_group("renamed", vec![1]);
    assert_eq!(site.groups_of(&ann).unwrap(), groups);
    site.put_group("renamed", vec![]);
    site.put_group("data", vec![1]);
    assert_eq!(site.groups_of(&ann).unwrap(), ["co/staff"]);
    assert_eq!(site.groups_of(&nested).unwrap(), groups);
}

#[test]
fn the_brake_stops_a_stream_of_deactivations() {
    let (mut site, tokens) = Site::with_users(13);
    for number in 0..13 {
        assert_eq!(site.put_user(number + 1, inactive(&format!("u{number}"))), "done");
    }
    site.put_user(13, active("u12"));
    assert_eq!(site.review().held.len(), 2);

    assert_eq!(site.decide(site.held_version(), false), "done");
    assert!(site.review().held.is_empty());
    assert_eq!(site.count_valid(&tokens), 3);
}

#[test]
fn a_second_user_with_the_same_address_does_not_bring_a_leaver_back() {
    let (mut site, _) = Site::with_users(1);
    let second = ScimContent { emails: vec!["u0@x".to_owned()], ..active("u0-admin") };
    site.put_user(1, active("u0"));
    site.put_user(2, second.clone());

    site.send(ChangeScimResource { id: 1, ..ChangeScimResource::default() });
    site.put_user(2, second);
    assert_eq!(site.enter(Login::ldap("u0", "u0@x")), None);
}

#[test]
fn a_lock_finds_a_renamed_user_by_the_new_name() {
    let (mut site, tokens) = Site::with_users(2);
    site.put_user(1, active("u0@x"));
    site.put_user(1, active("married@x"));
    site.run("user-lock user:married@x");
    assert_eq!(site.groups_of(&tokens[0]), None);
    assert!(site.groups_of(&tokens[1]).is_some());
}

#[test]
fn an_inactive_user_locks_no_colleague() {
    let (mut site, tokens) = Site::with_users(3);
    let emails = ["left@x", "u0@x", "new@x"].map(str::to_owned).into();
    site.put_user(1, ScimContent { emails, ..inactive("left") });
    site.put_user(2, ScimContent { external_id: "id-of-u2".to_owned(), ..inactive("u1@x") });

    let valid: Vec<bool> = tokens.iter().map(|token| site.groups_of(token).is_some()).collect();
    assert_eq!(valid, [true, true, false]);
    assert!(site.enter(Login::ldap("new", "new@x")).is_some());
}

#[test]
fn a_removal_lets_agents_add_no_group_but_a_login_does() {
    let mut site = Site::new(level::NEWEST);
    let login = Login {
        groups: &["co/data".to_owned(), "co/staff".to_owned()],
        ..Login::ldap("ann", "ann@x")
    };
    let only_removes =
        |site: &Site| site.state().management().users().spellings("user:ann@x")[0].only_removes;
    site.enter(login).unwrap();
    site.put_user(1, active("ann"));
    site.put_group("data", vec![1]);
    site.put_group("data", vec![]);
    assert!(only_removes(&site));

    site.enter(login).unwrap();
    assert!(!only_removes(&site));
}
