//! An administrator changes a user between the search for the user and the reading of the groups.

use muster_identity::connectors::directory::{AccountStatus, KnownAccount, LookupScope};
use serde_json::{Value, json};

use super::super::ldap_connector::{check_password, connector};
use super::mock::{self, entry};

const OLD_DN: &str = "cn=ann,ou=old,dc=example";
const NEW_DN: &str = "cn=ann,ou=new,dc=example";

/// Only the first search finds `ann` at her old DN.
fn start() -> Value {
    let mut next_dn = OLD_DN;
    let mut config = mock::start(move |request| {
        if request.contains(OLD_DN) {
            return None;
        }
        if request.contains(NEW_DN) {
            return Some(vec![entry(NEW_DN, &[("tokenGroups", &["\u{1}staff".to_owned()])])]);
        }
        if request.contains("\u{3}ann") {
            let dn = std::mem::replace(&mut next_dn, NEW_DN);
            let name = ["ann".to_owned()];
            return Some(vec![entry(dn, &[("uid", &name), ("mail", &name)])]);
        }
        Some(vec![entry("cn=staff,dc=example", &[("cn", &["staff".to_owned()])])])
    });
    config["groupSearch"]["userMatchers"] =
        json!([{"userAttr": "tokenGroups", "groupAttr": "objectSid"}]);
    config
}

#[tokio::test]
async fn a_round_reads_the_groups_at_the_new_place() {
    let ann =
        KnownAccount { user_id: "ann".into(), email: "ann".into(), ..KnownAccount::default() };

    let statuses = connector(&start()).look_up(vec![ann], LookupScope::Groups).await.unwrap();

    let groups = Some(vec!["staff".to_owned()]);
    assert_eq!(statuses.accounts[0].0, AccountStatus::Present { email: "ann".into(), groups });
}

#[tokio::test]
async fn a_login_names_the_move_and_not_the_configuration() {
    let error = check_password(&start(), "ann", "secret").await.unwrap_err().to_string();

    assert!(error.ends_with("was moved or deleted while it was read: try again"), "{error}");
}
