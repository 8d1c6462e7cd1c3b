//! A lock ends the access of one person, and of nobody else.

mod adopted_accounts;
mod brake;
mod coverage;
mod directory;
mod directory_model;
mod model;
mod offboarding;
mod scim;
mod site;

use std::time::Duration;

use muster_log::Person;
use muster_state::level;
use muster_state::provider::inheritance::{AddressClaim, Claimant};

use self::site::{Login, Site};

#[test]
fn a_login_name_of_two_people_is_refused() {
    let mut site = Site::new(level::NEWEST);
    let ann = site.enter(Login::ldap("ann", "ann@x")).unwrap();
    let stranger =
        site.enter(Login { connector: "other", ..Login::ldap("ann", "ann@elsewhere") }).unwrap();

    assert!(site.run("user-lock user:ann").contains("several people"));
    assert!(site.groups_of(&ann).is_some());
    site.run("user-lock user:ldap:id-of-ann");
    assert!(site.groups_of(&ann).is_none() && site.groups_of(&stranger).is_some());
}

#[test]
fn only_another_person_is_kept_from_the_roles_of_an_address() {
    let inherits = |site: &Site, connector: &str, name: &str| {
        let person = Person {
            user_id: "new-id".to_owned(),
            preferred_username: name.to_owned(),
            email: "Ann@x".to_owned(),
            email_verified: true,
            ..Person::default()
        };
        let later = site.state().time() + Duration::from_hours(48);
        let claimant = Claimant::of_login(connector, "", &person);
        site.state().people().judge_claim(&claimant, later) == AddressClaim::Denied
    };
    let mut site = Site::new(level::NEWEST);
    site.enter(Login::ldap("ann", "ann@x")).unwrap();
    assert!(!inherits(&site, "ldap", "anna"), "the address has no roles");

    site.run("bind user:ann@x licenseAdmin");
    assert!(inherits(&site, "ldap", "anna"), "another login name");
    assert!(!inherits(&site, "ldap", "ANN"), "a rebuilt directory");
    assert!(!inherits(&site, "other", "anna"), "a move to another provider");

    site.enter(Login::ldap("ann", "ann.smith@x")).unwrap();
    assert!(inherits(&site, "ldap", "ann"), "the owner has moved to another address");
    assert_eq!(site.run("user-release user:ann@x"), "done");
    assert!(!inherits(&site, "ldap", "anna"), "an administrator has released the address");
}

#[test]
fn ending_all_sessions_of_a_user_ends_the_tokens_in_clusters() {
    let mut site = Site::new(level::NEWEST);
    let [ann, bob] = ["ann", "bob"].map(|name| site.enter(Login::ldap(name, name)).unwrap());
    site.run("sessions-end none user=user:ann");
    assert!(site.groups_of(&ann).is_none() && site.groups_of(&bob).is_some());
    assert!(site.groups_at_cluster(&ann).is_none());
}

#[test]
fn a_reused_account_is_released_without_the_address_of_the_leaver() {
    let mut site = Site::new(level::NEWEST);
    site.enter(Login::ldap("u1", "leaver@x")).unwrap();
    site.run("user-lock user:leaver@x");
    assert_eq!(site.enter(Login::ldap("u1", "new@x")), None);
    site.run("user-unlock user:new@x");
    assert_eq!(site.state().people().applying_lock("user:new@x").unwrap().user, "user:leaver@x");

    assert_ne!(site.run("user-release user:new@x account=ldap:wrong"), "done");
    assert_eq!(site.run("user-release user:new@x account=ldap:id-of-u1"), "done");
    let token = site.enter(Login::ldap("u1", "new@x")).unwrap();
    site.run("user-lock user:leaver@x");
    assert!(site.groups_of(&token).is_some());
    assert_eq!(site.enter(Login::ldap("u2", "leaver@x")), None);
}

#[test]
fn only_a_token_that_the_user_can_hold_withdraws_the_clusters_key_and_only_once() {
    let mut site = Site::new(level::NEWEST);
    for line in ["apps", "first clusters", "second clusters after=first"] {
        assert_eq!(site.run(&format!("key-publish {line} as=internal")), "done");
    }
    site.enter(Login::ldap("ann", "ann@x")).unwrap();
    site.log_in(Login::ldap("ann", "ann@x"), "app", "wiki");
    site.log_in(Login::ldap("bob", "bob@x"), "payroll", "console");
    site.log_in(Login::ldap("eve", "eve@x"), "payroll", "console");

    site.run("user-lock user:ann");
    assert_eq!(site.run("keys clusters"), "apps first second due=none");
    site.run("user-lock user:bob");
    site.run("user-lock user:eve");
    assert_eq!(site.run("keys clusters"), "apps second due=publish");

    site.run("key-publish third clusters after=second as=internal");
    site.run("at=200000 grants-delete-expired as=internal");
    assert_eq!(site.run("keys clusters"), "apps second third due=none");
    assert_eq!(site.run("at=2600000 key-rotate second third clusters as=internal"), "done");
    assert_eq!(site.run("keys clusters"), "apps third second due=publish");
}

#[test]
fn a_user_with_another_account_stays_signed_in_from_level_12() {
    for (level, stays) in [(11, false), (12, true)] {
        let mut site = Site::new(level);
        site.enter(Login { connector: "other", ..Login::ldap("ann", "ann@x") }).unwrap();
        let ann = site.enter(Login::ldap("ann", "ann@x")).unwrap();
        site.run("connector-delete other");
        site.run("accounts-forget other");
        assert_eq!(site.groups_of(&ann).is_some(), stays, "level {level}");
    }
}

#[test]
fn the_users_of_a_deleted_connector_are_signed_out_but_not_locked() {
    let mut site = Site::new(level::NEWEST);
    let ann = site.enter(Login { connector: "other", ..Login::ldap("ann", "ann@x") }).unwrap();
    let bob = site.enter(Login::ldap("bob", "bob@x")).unwrap();
    assert!(site.run("accounts-forget other").contains("still exists"));

    site.run("connector-delete other");
    assert!(site.groups_of(&ann).is_some());
    site.run("accounts-forget other");
    assert!(site.groups_of(&ann).is_none() && site.groups_of(&bob).is_some());
    let ann = site.enter(Login::ldap("ann", "ann@x")).unwrap();
    assert!(site.groups_of(&ann).is_some());
}

#[test]
fn after_an_upgrade_server_and_agent_agree_on_the_addresses_of_a_lock() {
    let mut site = Site::new(4);
    for email in ["first@x", "second@x", "third@x"] {
        site.enter(Login::ldap("leaver", email)).unwrap();
    }
    site.run("user-lock user:third@x");
    site.log_in(Login::ldap("new", "first@x"), "app", "wiki");
    assert_ne!(site.run("user-release user:second@x"), "done");

    site.replica.state.raise_level(level::NEWEST);
    site.run("user-lock user:third@x");
    let token = site.enter(Login::ldap("new", "first@x")).unwrap();
    assert!(site.groups_of(&token).is_some());
    assert_eq!(site.enter(Login::ldap("next", "second@x")), None);
    assert_eq!(site.enter(Login::ldap("leaver", "home@x")), None);
}

#[test]
fn a_repeated_lock_does_not_catch_the_next_owner_of_a_login_name() {
    let mut site = Site::new(level::NEWEST);
    site.enter(Login::ldap("lee", "first@x")).unwrap();
    site.run("user-lock user:lee");
    let newcomer = site.enter(Login::ldap("Lee", "second@x")).unwrap();

    assert!(site.run("user-lock user:lee").contains("several people"));
    assert!(site.groups_of(&newcomer).is_some());
}

#[test]
fn an_upgrade_ends_what_renamed_users_have_kept_under_earlier_addresses() {
    let mut site = Site::new(4);
    let groups = &["admins".to_owned()];
    let passed_on = site.enter(Login::ldap("jo", "jo@x")).unwrap();
    site.enter(Login::ldap("jo", "jo2@x")).unwrap();
    site.enter(Login::ldap("next", "jo@x")).unwrap();
    let demoted = site.enter(Login { groups, ..Login::ldap("bo", "bo@x") }).unwrap();
    site.enter(Login::ldap("bo", "bo2@x")).unwrap();

    site.replica.state.raise_level(level::NEWEST);
    site.run("grants-delete-expired as=internal");
    assert_eq!(site.groups_of(&passed_on), None);
    assert_eq!(site.groups_of(&demoted), Some(Vec::new()));
}
