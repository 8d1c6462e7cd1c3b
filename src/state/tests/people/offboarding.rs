//! The rules that keep an address from its leaver's roles. `tests/it/management/people` combines them.

use muster_log::CarriedOver;
use muster_state::level::{self, Feature};
use muster_state::people::offboarding::files::Meaning;
use muster_state::people::offboarding::plan::Successor;

use super::site::{Login, Site};

const ANN: &str = "user:ann@x";

fn with_leaver(level: u32) -> Site {
    let mut site = Site::new(level);
    site.enter(Login::ldap("ann", "ann@x")).unwrap();
    site.run("user-lock user:ann@x");
    site
}

#[test]
fn an_address_gets_no_role_until_it_has_a_new_owner_and_none_from_old_files() {
    let mut site = with_leaver(level::NEWEST);
    assert!(site.run("offboard group:ann begins").starts_with("rejected"));
    assert_eq!(site.run("offboard user:ann@x begins named=policy:pay"), "done");
    assert!(site.run("bind user:Ann@x debugger").contains("must sign in"));
    assert_eq!(site.enter(Login::ldap("anna", "ann@x")), None);

    assert_eq!(site.run("offboard user:ann@x ends"), "done");
    assert_eq!(site.enter(Login::ldap("ann", "ann@elsewhere")), None, "the leaver stays locked");
    assert_eq!(site.run("bind user:ann@x debugger"), "done");

    let meaning = |site: &Site, entry| site.state().people().meaning_in_file(entry, ANN, &[]);
    assert_eq!(meaning(&site, "policy:pay"), Meaning::Leaver);
    assert_eq!(meaning(&site, "policy:new"), Meaning::Itself);
    let renamed = [("policy:salaries".to_owned(), vec![ANN.to_owned()])].into();
    let people = site.state().people();
    let changes = people.changes_for_files(&renamed, |_| false);
    assert_eq!(people.meaning_in_file("policy:salaries", ANN, &changes), Meaning::Leaver);

    site.run("offboard user:ann@x unnamed=policy:pay");
    assert_eq!(meaning(&site, "policy:pay"), Meaning::Itself);
}

#[test]
fn an_unlock_ends_the_offboarding() {
    let mut site = with_leaver(level::NEWEST);
    site.run("offboard user:ann@x begins named=policy:pay");
    site.run("user-unlock user:ann@x");
    assert!(site.enter(Login::ldap("ann", "ann@x")).is_some());
    assert_eq!(site.state().people().meaning_in_file("policy:pay", ANN, &[]), Meaning::Itself);
}

#[test]
fn the_finalization_protects_a_released_address_without_a_new_owner() {
    for has_new_owner in [false, true] {
        let mut site = with_leaver(Feature::Offboardings.level() - 1);
        assert!(site.run("offboard user:ann@x begins").starts_with("rejected"));
        assert_eq!(site.run("user-release user:ann@x"), "done");
        if has_new_owner {
            site.enter(Login::ldap("anna", "ann@x")).unwrap();
        }

        site.replica.state.raise_level(level::NEWEST);
        let management = site.state().management();
        assert_eq!(management.locks().is_locked(ANN), !has_new_owner);
        assert_eq!(management.offboardings().active(ANN).is_some(), !has_new_owner);
    }
}

#[test]
fn a_restore_keeps_a_new_address_in_the_policies_that_still_name_it() {
    const NEW: &str = "user:ann.lee@x";
    let mut site = Site::new(level::NEWEST);
    site.enter(Login::ldap("ann", "ann@x")).unwrap();
    for name in ["kept", "left"] {
        let policy = format!("policy {name} for={ANN},group:pay roles=repoReader");
        assert_eq!(site.run(&policy), "done");
    }
    let backup = site.state().clone();

    site.enter(Login::ldap("ann", "ann.lee@x")).unwrap();
    let now = site.state().time();
    for step in site.state().release_steps(ANN, Successor::NewAddress(NEW), now) {
        assert_eq!(site.apply(step), "done");
    }
    site.run("policy left for=group:pay roles=repoReader");

    let newest = std::mem::replace(&mut site.replica.state, backup);
    site.run("restore-state");
    site.replica.state.carry_over(Some(&newest), CarriedOver::default());
    let policies = site.state().management().policies();
    assert_eq!(policies.get("kept").unwrap().definition.principals, ["group:pay", NEW]);
    assert_eq!(policies.get("left").unwrap().definition.principals, ["group:pay"]);
}
