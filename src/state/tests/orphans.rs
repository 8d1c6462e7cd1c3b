//! The logins of a deleted client or connector, if one log entry cannot end them all.

use muster_state::limits::ORPHANS_PER_ENTRY_MAX;

use crate::command;
use crate::company::{CLIENT, CONNECTOR, Company};

const PEOPLE: usize = 3 * ORPHANS_PER_ENTRY_MAX;

fn sessions_and_refresh_tokens(company: &Company) -> (usize, usize) {
    let identity = company.state.identity();
    (identity.sign_ins().sessions.len(), identity.refresh_tokens().len())
}

#[test]
fn the_logins_of_a_deleted_connector_end_in_batches() {
    let mut company = Company::new(1, PEOPLE);
    let before = company.state.clone();
    assert!(!before.has_orphaned_logins());

    company.apply(&command(&format!("connector-delete {CONNECTOR} as=root")));
    assert_eq!(sessions_and_refresh_tokens(&company).0, PEOPLE - ORPHANS_PER_ENTRY_MAX);
    for _ in 0..2 {
        assert!(company.state.has_orphaned_logins());
        company.apply(&command("grants-delete-expired as=internal"));
    }

    assert!(!company.state.has_orphaned_logins());
    assert_eq!(sessions_and_refresh_tokens(&company), (0, 0));
    let revoked = company.state.identity().revoked_grants();
    assert!(before.identity().refresh_tokens().iter().all(|it| revoked.contains(&it.grant_id)));
    assert!(
        before.identity().sign_ins().sessions.iter().all(|it| revoked.contains_session(&it.id))
    );
}

#[test]
fn a_successor_with_the_same_id_inherits_no_login() {
    let mut company = Company::new(1, PEOPLE);
    company.apply(&command(&format!("client-delete {CLIENT} as=root")));
    assert_eq!(sessions_and_refresh_tokens(&company), (PEOPLE, PEOPLE - ORPHANS_PER_ENTRY_MAX));
    company.apply(&command(&format!("client-create {CLIENT} name=n secret=s as=root")));
    assert_eq!(sessions_and_refresh_tokens(&company), (PEOPLE, 0));
    assert!(company.state.identity().codes().is_empty());

    company.apply(&command(&format!("connector-delete {CONNECTOR} as=root")));
    company.apply(&command(&format!("connector-create {CONNECTOR} name=n config=c as=root")));
    assert_eq!(sessions_and_refresh_tokens(&company), (0, 0));
}

#[test]
fn the_deletion_of_another_client_ends_nothing() {
    let mut company = Company::new(1, PEOPLE);
    company.apply(&command("client-create other name=n secret=s as=root"));
    company.apply(&command("client-delete other as=root"));
    assert_eq!(sessions_and_refresh_tokens(&company), (PEOPLE, PEOPLE));
}
