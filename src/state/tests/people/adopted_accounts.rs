//! A rollback of volumes takes the accounts from the newest backup. `tests/it/management/people` combines that
//! with other events.

use muster_log::command::Kind;
use muster_log::{Account, AdoptAccounts};
use muster_state::State;
use muster_state::level::{self, Feature};

use super::site::{Login, Site};

/// Ann has got a new address, and `site` has lost that. Returns the newer state.
fn lose_a_move(site: &mut Site) -> State {
    site.enter(Login::ldap("ann", "ann@x")).unwrap();
    let older = site.state().clone();
    site.enter(Login::ldap("ann", "ann.lee@x")).unwrap();
    let newer = std::mem::replace(&mut site.replica.state, older);
    site.run("grants-delete-expired as=internal");
    newer
}

fn take_over(site: &mut Site, newer: &State) {
    for command in site.state().access_ended_in(newer).commands() {
        assert_eq!(site.apply(command), "done");
    }
}

#[test]
fn a_lock_covers_an_address_from_the_lost_time() {
    for level in [Feature::AdoptedAccounts.level() - 1, level::NEWEST] {
        let mut site = Site::new(level);
        let newer = lose_a_move(&mut site);
        take_over(&mut site, &newer);
        site.run("user-lock user:ann@x");
        let is_locked = site.state().management().locks().is_locked("user:ann.lee@x");
        assert_eq!(is_locked, level == level::NEWEST);
    }
}

#[test]
fn a_login_since_the_rollback_stays_the_latest() {
    let mut site = Site::new(level::NEWEST);
    let newer = lose_a_move(&mut site);
    site.enter(Login::ldap("ann", "ann.kim@x")).unwrap();
    take_over(&mut site, &newer);

    let accounts = site.state().accounts();
    let addresses = ["ann@x", "ann.lee@x", "ann.kim@x"];
    assert_eq!(addresses.map(|it| accounts.is_held(it)), [true; 3]);
    assert_eq!(addresses.map(|it| accounts.is_current(it)), [false, false, true]);
}

#[test]
fn a_command_has_a_limited_number_of_accounts() {
    let accounts = vec![Account::default(); 101];
    let reply = Site::new(level::NEWEST).apply(Kind::from(AdoptAccounts { accounts }));
    assert!(reply.starts_with("rejected"), "{reply}");
}
